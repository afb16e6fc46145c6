//! Decides when a leader without a quorum may send entries (P/N8).
//!
//! Every request from a leader renews its followers' leader leases (F4). A leader that can send but not
//! receive would block elections forever, so it alternates between silent and sending phases. openraft does
//! this for heartbeats (`quorum_loss_probe_interval`), and this module does it for log streams in the same
//! phases.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use super::super::status::{Leadership, RaftStatus};

/// The phase schedule, derived from the leader lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Phases {
    /// `election_timeout_max`.
    pub(crate) lease: Duration,
}

impl Phases {
    /// The length of a phase (R in P/N8), which is long enough for an election.
    pub(crate) fn interval(self) -> Duration {
        (2 * self.lease).max(Duration::from_secs(1))
    }

    /// Whether a log stream may be opened, given the age of the last quorum acknowledgement. True in the
    /// phases in which openraft sends heartbeats.
    fn may_open(self, age: Duration) -> bool {
        let Some(lost) = age.checked_sub(self.lease) else { return true };
        (lost.as_nanos() / self.interval().as_nanos()) % 2 == 1
    }

    /// Whether a stream may stay open. It gets one extra lease, because an acknowledgement may be in flight.
    fn may_stay_open(self, age: Duration) -> bool {
        age < 2 * self.lease || self.may_open(age)
    }

    /// The age at which to check an open stream again: the end of the second lease, or of the current phase.
    fn next_check(self, age: Duration) -> Duration {
        let two_leases = 2 * self.lease;
        if age < two_leases {
            return two_leases;
        }
        let interval = self.interval();
        let phase = (age - self.lease).as_nanos() / interval.as_nanos();
        let next_phase = u32::try_from(phase).unwrap_or(u32::MAX).saturating_add(1);
        self.lease + interval.saturating_mul(next_phase)
    }
}

/// The time of the last quorum acknowledgement as reported by openraft, shared by all clones.
#[derive(Debug, Clone)]
pub(crate) struct Quorum {
    phases: Phases,
    last: Arc<Mutex<Option<(Leadership, Instant)>>>,
}

impl Quorum {
    pub(crate) fn new(lease: Duration) -> Self {
        Self { phases: Phases { lease }, last: Arc::default() }
    }

    /// Updates from the Raft status. Until its first acknowledgement, a leadership is timed from its start. A
    /// sole voter has no phases.
    pub(crate) fn update(&self, status: &RaftStatus, now: Instant) {
        let mut last = self.last.lock();
        let needs_others =
            status.membership.configs.iter().any(|set| set.len() > 1 || !set.contains(&status.raft_id));
        *last = status.leadership().filter(|_| needs_others).map(|leadership| {
            let started = last.filter(|(known, _)| *known == leadership).map_or(now, |(_, at)| at);
            (leadership, status.last_quorum_acked.map_or(started, |acked| acked.max(started)))
        });
    }

    fn age(&self) -> Option<Duration> {
        let last = *self.last.lock();
        last.map(|(_, at)| at.elapsed())
    }

    /// Whether a log stream may be opened now.
    pub(crate) fn may_open(&self) -> bool {
        self.age().is_none_or(|age| self.phases.may_open(age))
    }

    /// Completes when an open log stream must be closed.
    pub(crate) async fn lost(self) {
        loop {
            let age = self.age().unwrap_or_default();
            if !self.phases.may_stay_open(age) {
                return;
            }
            sleep_until(Instant::now() + (self.phases.next_check(age) - age)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use proptest::prelude::*;

    use super::*;
    use crate::raft::{Membership, Role, Vote};

    const PHASES: Phases = Phases { lease: Duration::from_millis(300) };

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn streams_open_during_the_lease_and_in_alternate_phases() {
        assert_eq!(PHASES.interval(), ms(1_000));
        for (age, open) in [
            (0, true),
            (299, true),
            (300, false),
            (1_299, false),
            (1_300, true),
            (2_299, true),
            (2_300, false),
        ] {
            assert_eq!(PHASES.may_open(ms(age)), open, "{age} ms");
        }
    }

    #[test]
    fn open_stream_closes_after_two_leases() {
        assert!(PHASES.may_stay_open(ms(599)));
        assert!(!PHASES.may_stay_open(ms(600)));
        assert!(PHASES.may_stay_open(ms(1_300)));
        assert!(!PHASES.may_stay_open(ms(2_300)));
    }

    #[test]
    fn long_lease_makes_a_phase_two_leases() {
        assert_eq!(Phases { lease: ms(900) }.interval(), ms(1_800));
    }

    fn leader(term: u64, acked: Option<Instant>, voters: &[u64]) -> RaftStatus {
        let leadership = Leadership { term, node: 1 };
        RaftStatus {
            raft_id: 1,
            role: Role::Leader,
            term,
            vote: Vote { leadership, committed: true },
            leader: Some(1),
            leader_contact: None,
            membership: Arc::new(Membership {
                configs: vec![voters.iter().copied().collect()],
                ..Membership::default()
            }),
            last_log_index: None,
            committed: None,
            applied: None,
            snapshot: None,
            purged: None,
            last_quorum_acked: acked,
            followers: Arc::default(),
            failed: None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn unacknowledged_leadership_is_timed_from_its_start() {
        let quorum = Quorum::new(ms(300));
        quorum.update(&leader(2, None, &[1, 2, 3]), Instant::now());
        assert!(quorum.may_open());
        tokio::time::advance(ms(400)).await;
        quorum.update(&leader(2, None, &[1, 2, 3]), Instant::now());
        assert!(!quorum.may_open());
        quorum.update(&leader(3, None, &[1, 2, 3]), Instant::now());
        assert!(quorum.may_open(), "a new leadership resets the timer");
        tokio::time::advance(ms(400)).await;
        quorum.update(&leader(3, Some(Instant::now()), &[1, 2, 3]), Instant::now());
        assert!(quorum.may_open());
    }

    #[tokio::test(start_paused = true)]
    async fn single_voter_has_no_silent_phases() {
        let quorum = Quorum::new(ms(300));
        quorum.update(&leader(2, None, &[1]), Instant::now());
        tokio::time::advance(ms(400)).await;
        assert!(quorum.may_open());
    }

    #[tokio::test(start_paused = true)]
    async fn quorum_is_lost_two_leases_after_the_last_ack() {
        let quorum = Quorum::new(ms(300));
        let started = Instant::now();
        quorum.update(&leader(2, Some(started), &[1, 2, 3]), started);
        let lost = tokio::spawn(quorum.clone().lost());
        tokio::time::sleep(ms(500)).await;
        quorum.update(&leader(2, Some(Instant::now()), &[1, 2, 3]), started);
        lost.await.unwrap();
        assert_eq!(started.elapsed(), ms(1_100));
    }

    proptest! {
        #[test]
        fn next_check_never_misses_the_end_of_a_phase(
            age in 0_u64..20_000, later in 0_u64..20_000, lease in 50_u64..2_000,
        ) {
            let phases = Phases { lease: ms(lease) };
            let age = ms(age);
            let check = phases.next_check(age);
            prop_assert!(check > age);
            let between = age + ms(later);
            if phases.may_stay_open(age) && between < check {
                prop_assert!(phases.may_stay_open(between), "closed at {between:?}, checked at {check:?}");
            }
        }

        #[test]
        fn may_open_implies_may_stay_open(age in 0_u64..60_000, lease in 50_u64..2_000) {
            let phases = Phases { lease: ms(lease) };
            prop_assert!(!phases.may_open(ms(age)) || phases.may_stay_open(ms(age)));
        }
    }
}
