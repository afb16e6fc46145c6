//! Decides from probe results whether a member is dead.

use std::time::Duration;

use registry_proto::internal::{NodeState, ProbeResponse};
use registry_state::{BASE_FEATURE_LEVEL, HASH_VERSION};
use tokio::time::Instant;

use crate::raft::HashMark;

/// Consecutive failed probes before a member can be declared dead (P/N6).
pub(super) const FAILURES_UNTIL_DEAD: u32 = 30;
/// Minimum probe interval. A shorter one would add load without detecting anything sooner.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum probe interval, which keeps the status and the hash comparison fresh however long
/// `dead_member_after` is.
const MAX_INTERVAL: Duration = Duration::from_secs(2);

/// The probe interval for a given `dead_member_after`.
pub(super) fn interval(dead_after: Duration) -> Duration {
    (dead_after / FAILURES_UNTIL_DEAD).clamp(MIN_INTERVAL, MAX_INTERVAL)
}

/// The leader's probe results for one member.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct MemberReport {
    /// The last response with the member's Raft ID and disk ID, if there was one in this leadership.
    pub answer: Option<MemberAnswer>,
    /// When that response arrived.
    pub last_answer: Option<Instant>,
    /// Consecutive failed probes since then.
    pub failures_in_row: u32,
    /// When the first failed probe was sent.
    pub failing_since: Option<Instant>,
    /// True after 30 consecutive failed probes that span `dead_member_after`. The next response clears it.
    pub is_dead: bool,
    /// The response of a node that is at the member's address but is not that member: it has another disk, or
    /// the same disk without membership (PRISTINE, DISK_LOST, REMOVED). Counts as a failed probe.
    pub occupant: Option<MemberAnswer>,
}

impl MemberReport {
    /// Why a member that responds and is not quarantined fails its readiness check.
    pub(crate) fn not_ready(&self) -> Option<&str> {
        let response =
            self.answer.as_ref().filter(|_| self.failures_in_row == 0 && self.quarantine().is_none())?;
        Some(response.not_ready_because.as_str()).filter(|reason| !reason.is_empty())
    }

    /// A readable reason why the member is out of Raft until someone intervenes: quarantine or a lost disk.
    pub fn quarantine(&self) -> Option<&str> {
        let lost = self.occupant.as_ref().filter(|occupant| occupant.state == NodeState::DiskLost);
        let member = self.answer.as_ref().filter(|_| self.failures_in_row == 0);
        let is_out =
            |response: &&MemberAnswer| matches!(response.state, NodeState::Quarantined | NodeState::DiskLost);
        lost.or(member).filter(is_out).map(|response| response.quarantine.as_str())
    }
}

/// A node's response to a probe.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct MemberAnswer {
    /// The node's state.
    pub state: NodeState,
    /// Its Raft ID, or 0 if it has none.
    pub raft_id: u64,
    /// UUID of its data directory.
    pub disk_id: String,
    /// Configured name.
    pub node_id: String,
    /// Version of its binary.
    pub version: String,
    /// Random ID of its process.
    pub process_nonce: u64,
    /// True during a graceful shutdown.
    pub stopping: bool,
    /// A readable reason why it is out of Raft, or empty.
    pub quarantine: String,
    /// Index of its last applied entry, or 0.
    pub applied_index: u64,
    /// Hash of its state at a multiple of 1,024 entries.
    pub hash_mark: Option<HashMark>,
    /// Highest feature level that its binary supports.
    pub supported_feature_level: u32,
    /// Feature level recorded in its data directory.
    pub stored_feature_level: u32,
    /// Why it fails its readiness check; empty if it is ready or does not report readiness.
    pub not_ready_because: String,
}

/// The outcome of one probe.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Outcome {
    /// The member responded.
    Responded(MemberAnswer),
    /// Another node responded, or the same disk without its membership.
    Occupied(MemberAnswer),
    /// The probe failed or timed out.
    Silent,
}

impl Outcome {
    /// Classifies a response for the member with this Raft ID and disk ID (P/N4, step 4; P/N6).
    pub(super) fn of(response: ProbeResponse, raft_id: u64, disk_id: &str) -> Self {
        let response = MemberAnswer::from(response);
        let is_member = match response.state {
            NodeState::Adopted | NodeState::Learner | NodeState::Voter | NodeState::Prepared => true,
            // Out of Raft, but its disk is intact, so it can resume after an administrator's repair.
            NodeState::Quarantined => true,
            NodeState::Pristine | NodeState::Removed | NodeState::DiskLost | NodeState::Unspecified => false,
        };
        let is_same_identity =
            response.raft_id == raft_id && (disk_id.is_empty() || response.disk_id == disk_id);
        if is_member && is_same_identity { Self::Responded(response) } else { Self::Occupied(response) }
    }
}

impl From<ProbeResponse> for MemberAnswer {
    fn from(response: ProbeResponse) -> Self {
        let state = response.state();
        let identity = response.identity.unwrap_or_default();
        let hash = <[u8; 8]>::try_from(response.state_hash.as_ref()).ok().map(u64::from_be_bytes);
        // Nodes that send no version use version 1.
        let hash = hash.filter(|_| response.state_hash_version.max(1) == HASH_VERSION);
        Self {
            state,
            raft_id: identity.raft_id,
            disk_id: identity.disk_id,
            node_id: identity.node_id,
            version: response.version,
            process_nonce: response.process_nonce,
            stopping: response.stopping,
            quarantine: response.quarantine,
            applied_index: response.applied_index,
            supported_feature_level: response.supported_feature_level.max(BASE_FEATURE_LEVEL),
            stored_feature_level: response.stored_feature_level.max(BASE_FEATURE_LEVEL),
            not_ready_because: response.not_ready_because,
            hash_mark: hash.map(|hash| HashMark { index: response.state_hash_index, hash }),
        }
    }
}

impl MemberReport {
    /// Records a probe that was sent at `sent` and completed at `ended`.
    pub(super) fn record(&mut self, outcome: Outcome, sent: Instant, ended: Instant, dead_after: Duration) {
        match outcome {
            Outcome::Responded(response) => {
                *self = Self { answer: Some(response), last_answer: Some(ended), ..Self::default() };
                return;
            }
            Outcome::Occupied(occupant) => self.occupant = Some(occupant),
            // The previous occupant may be gone too.
            Outcome::Silent => self.occupant = None,
        }
        self.failures_in_row = self.failures_in_row.saturating_add(1);
        let since = *self.failing_since.get_or_insert(sent);
        let silent = sent.saturating_duration_since(since);
        self.is_dead = self.failures_in_row >= FAILURES_UNTIL_DEAD && silent >= dead_after;
    }

    /// Discards the failures after a stall of this process, during which they prove nothing (P/N6).
    pub(super) fn reset_failures(&mut self) {
        self.failures_in_row = 0;
        self.failing_since = None;
        self.is_dead = false;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use registry_proto::internal::NodeIdentity;

    use super::*;

    const DEAD_AFTER: Duration = Duration::from_secs(60);

    #[test]
    fn hash_of_another_version_is_ignored() {
        for (state_hash_version, comparable) in [(0, true), (HASH_VERSION, true), (HASH_VERSION + 1, false)] {
            let response =
                ProbeResponse { state_hash: vec![7; 8].into(), state_hash_version, ..Default::default() };
            assert_eq!(MemberAnswer::from(response).hash_mark.is_some(), comparable);
        }
    }

    fn probe_response(state: NodeState, raft_id: u64, disk_id: &str) -> ProbeResponse {
        let identity = NodeIdentity { raft_id, disk_id: disk_id.into(), ..NodeIdentity::default() };
        ProbeResponse { identity: Some(identity), state: state.into(), ..ProbeResponse::default() }
    }

    fn responded() -> Outcome {
        Outcome::of(probe_response(NodeState::Voter, 2, "disk"), 2, "disk")
    }

    /// Records probes sent at these times after the election. Each completes a second later.
    fn report(probes: impl IntoIterator<Item = (Duration, Outcome)>) -> MemberReport {
        let start = Instant::now();
        let mut report = MemberReport::default();
        for (after, outcome) in probes {
            report.record(outcome, start + after, start + after + Duration::from_secs(1), DEAD_AFTER);
        }
        report
    }

    fn silent_every(interval: Duration, count: u32) -> impl Iterator<Item = (Duration, Outcome)> {
        (0..count).map(move |number| (interval * number, Outcome::Silent))
    }

    #[test]
    fn thirty_failures_spanning_the_timeout_mark_a_member_dead() {
        let every = interval(DEAD_AFTER);
        assert_eq!(every, Duration::from_secs(2));
        assert!(!report(silent_every(every, 30)).is_dead, "30 probes span only 58 s");
        assert!(report(silent_every(every, 31)).is_dead);
    }

    #[test]
    fn many_failures_in_a_short_time_are_not_enough() {
        assert!(!report(silent_every(Duration::from_millis(100), 100)).is_dead);
    }

    #[test]
    fn few_failures_over_a_long_time_are_not_enough() {
        assert!(!report(silent_every(Duration::from_secs(10), 29)).is_dead);
        assert!(report(silent_every(Duration::from_secs(10), 30)).is_dead);
    }

    #[test]
    fn one_response_revives_a_member_and_resets_the_count() {
        let every = interval(DEAD_AFTER);
        let probes = silent_every(every, 31).chain([(every * 31, responded())]);
        let recovered = report(probes);
        assert!(!recovered.is_dead && recovered.failures_in_row == 0 && recovered.last_answer.is_some());
        let again = silent_every(every, 30).map(|(after, outcome)| (after + every * 32, outcome));
        let probes = silent_every(every, 31).chain([(every * 31, responded())]).chain(again);
        assert!(!report(probes).is_dead);
    }

    #[test]
    fn failures_before_a_stall_do_not_count() {
        let every = interval(DEAD_AFTER);
        let mut report = report(silent_every(every, 31));
        report.reset_failures();
        assert!(!report.is_dead);
        report.record(Outcome::Silent, Instant::now(), Instant::now(), DEAD_AFTER);
        assert!(!report.is_dead);
    }

    #[test]
    fn other_identity_or_lost_membership_counts_as_occupied() {
        let of = |state, raft_id, disk| Outcome::of(probe_response(state, raft_id, disk), 2, "disk");
        for state in [NodeState::Adopted, NodeState::Learner, NodeState::Voter, NodeState::Quarantined] {
            assert!(matches!(of(state, 2, "disk"), Outcome::Responded(_)), "{state:?}");
            assert!(matches!(of(state, 2, "other"), Outcome::Occupied(_)), "{state:?}");
            assert!(matches!(of(state, 4, "disk"), Outcome::Occupied(_)), "{state:?}");
        }
        for state in [NodeState::Pristine, NodeState::Removed, NodeState::DiskLost] {
            assert!(matches!(of(state, 2, "disk"), Outcome::Occupied(_)), "{state:?}");
        }
    }

    #[test]
    fn probe_interval_is_clamped() {
        assert_eq!(interval(Duration::from_secs(1)), MIN_INTERVAL);
        assert_eq!(interval(Duration::from_secs(6)), Duration::from_millis(200));
        assert_eq!(interval(Duration::from_secs(86_400)), MAX_INTERVAL);
    }

    proptest! {
        /// A member is dead if and only if at least the last 30 probes failed and they span
        /// `dead_member_after`.
        #[test]
        fn dead_means_enough_failures_over_enough_time(
            probes in prop::collection::vec((1_u64..5_000, prop::bool::weighted(0.02)), 1..200),
        ) {
            let mut after = Duration::ZERO;
            let mut failures: Vec<Duration> = Vec::new();
            let mut list = Vec::new();
            for (pause_ms, responds) in probes {
                after += Duration::from_millis(pause_ms);
                if responds { failures.clear() } else { failures.push(after) }
                list.push((after, if responds { responded() } else { Outcome::Silent }));
            }
            let silent = failures.last().zip(failures.first()).map_or(Duration::ZERO, |(last, first)| *last - *first);
            prop_assert_eq!(report(list).is_dead, failures.len() >= 30 && silent >= DEAD_AFTER);
        }
    }
}
