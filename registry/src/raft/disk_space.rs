//! Tracks which members have full disks, and how the leader reacts (P/W5).
//!
//! Every response from a follower reports whether its disk is full. The leader rejects writes that grow the
//! state unless a majority, including itself, has space. Committed entries therefore always fit on a
//! majority, and the reserves remain for writes that shrink the state. A leader whose own disk is full
//! transfers leadership if a majority has space without it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::consensus::Consensus;
use super::status::RaftStatus;

/// Poll interval for disk space.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Interval at which the log retries an allocation on a full disk.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A voter that has been silent for longer does not count toward the majority.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of a leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay after a transfer, so that leadership does not flap between intermittently full disks.
const PAUSE_AFTER_SUCCESS: Duration = Duration::from_secs(30);
/// Delay after a failed transfer.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// Whether there is disk space for writes that grow the state, as the leader sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum DiskSpace {
    /// A majority, including the leader, has space.
    Available = 0,
    /// The leader's disk is full, but a majority has space. Leadership is about to move.
    LeaderFull = 1,
    /// No majority has space.
    QuorumFull = 2,
}

/// The known state of the members' disks, shared by all clones.
#[derive(Debug, Clone, Default)]
pub(crate) struct DiskTracker {
    full: Arc<Mutex<BTreeSet<u64>>>,
    space: Arc<AtomicU8>,
}

impl DiskTracker {
    /// Records a member's report about its disk.
    pub(crate) fn record(&self, member: u64, is_full: bool) {
        let mut full = self.full.lock();
        if is_full {
            full.insert(member);
        } else {
            full.remove(&member);
        }
    }

    /// Forgets the other members' reports, which only the leader keeps receiving.
    fn forget_others(&self, own: u64) {
        self.full.lock().retain(|member| *member == own);
    }

    /// The members whose last report was a full disk.
    pub(crate) fn full(&self) -> BTreeSet<u64> {
        self.full.lock().clone()
    }

    /// The result of the last poll.
    pub(crate) fn space(&self) -> DiskSpace {
        match self.space.load(Ordering::Relaxed) {
            0 => DiskSpace::Available,
            1 => DiskSpace::LeaderFull,
            _ => DiskSpace::QuorumFull,
        }
    }
}

/// Polls disk space until Raft stops.
pub(super) async fn monitor(consensus: Consensus) {
    let mut last_retry = Instant::now();
    let mut next_transfer = Instant::now();
    while consensus.status().failed.is_none() {
        sleep(POLL_INTERVAL).await;
        let tracker = consensus.disk_tracker();
        let is_full = consensus.wal().is_full();
        tracker.record(consensus.raft_id(), is_full);
        let status = consensus.status();
        if status.leadership().is_none() {
            tracker.forget_others(consensus.raft_id());
        }
        let space = classify(&status, &tracker.full());
        tracker.space.store(space as u8, Ordering::Relaxed);
        if is_full && last_retry.elapsed() >= RETRY_INTERVAL {
            last_retry = Instant::now();
            if let Err(error) = consensus.wal().retry_allocation() {
                tracing::debug!(%error, "the log is closed");
            }
        }
        let due = Instant::now() >= next_transfer;
        if space == DiskSpace::LeaderFull && due && status.leadership().is_some() {
            next_transfer = Instant::now() + transfer_leadership(&consensus, &tracker.full()).await;
        }
    }
}

/// Transfers leadership to a voter with space. Returns the delay before the next attempt.
async fn transfer_leadership(consensus: &Consensus, full: &BTreeSet<u64>) -> Duration {
    match consensus.transfer_leadership(None, full, Instant::now() + TRANSFER_TIMEOUT).await {
        Ok(leadership) => {
            tracing::warn!(%leadership, "disk full: transferred leadership");
            PAUSE_AFTER_SUCCESS
        }
        Err(error) => {
            tracing::warn!(%error, "disk full: failed to transfer leadership");
            PAUSE_AFTER_FAILURE
        }
    }
}

/// Classifies the disk space, given the members with full disks. A node that is not the leader, or has no
/// quorum acknowledgement yet, reports `Available`.
fn classify(status: &RaftStatus, full: &BTreeSet<u64>) -> DiskSpace {
    let is_sole_voter = status.membership.voters().len() == 1;
    let has_reports = status.leadership().is_some() && (is_sole_voter || status.last_quorum_acked.is_some());
    if full.is_empty() || !has_reports {
        return DiskSpace::Available;
    }
    let responsive = |member: &u64| {
        let contact = status.followers.get(member).and_then(|follower| follower.last_contact);
        *member == status.raft_id || contact.is_some_and(|at| at.elapsed() < CONTACT_TIMEOUT)
    };
    let majority = status.membership.configs.iter().all(|voters| {
        let with_space = voters.iter().filter(|voter| !full.contains(voter) && responsive(voter));
        with_space.count() > voters.len() / 2
    });
    match (majority, full.contains(&status.raft_id)) {
        (true, false) => DiskSpace::Available,
        (true, true) => DiskSpace::LeaderFull,
        (false, _) => DiskSpace::QuorumFull,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::raft::{Follower, Membership, Role, Vote};

    /// The status of leader 1, which has recent contact with the members in `responsive`.
    fn status(voters: &[u64], responsive: &[u64]) -> RaftStatus {
        let contact = Follower { last_contact: Some(Instant::now()), ..Follower::default() };
        let membership =
            Membership { configs: vec![voters.iter().copied().collect()], ..Membership::default() };
        RaftStatus {
            raft_id: 1,
            role: Role::Leader,
            term: 1,
            vote: Vote { committed: true, ..Vote::default() },
            leader: Some(1),
            leader_contact: None,
            membership: Arc::new(membership),
            last_log_index: None,
            committed: None,
            applied: None,
            snapshot: None,
            purged: None,
            last_quorum_acked: Some(Instant::now()),
            followers: Arc::new(responsive.iter().map(|id| (*id, contact)).collect::<BTreeMap<_, _>>()),
            failed: None,
        }
    }

    fn with_full(voters: &[u64], responsive: &[u64], full: &[u64]) -> DiskSpace {
        classify(&status(voters, responsive), &full.iter().copied().collect())
    }

    #[tokio::test]
    async fn growth_needs_a_majority_with_space() {
        let three = [1, 2, 3];
        assert_eq!(with_full(&three, &[2, 3], &[]), DiskSpace::Available);
        assert_eq!(with_full(&three, &[2, 3], &[3]), DiskSpace::Available);
        assert_eq!(with_full(&three, &[2, 3], &[1]), DiskSpace::LeaderFull);
        assert_eq!(with_full(&three, &[2, 3], &[2, 3]), DiskSpace::QuorumFull);
        assert_eq!(with_full(&three, &[2, 3], &[1, 2, 3]), DiskSpace::QuorumFull);
        assert_eq!(with_full(&[1], &[], &[1]), DiskSpace::QuorumFull);
    }

    #[tokio::test]
    async fn silent_voter_does_not_count() {
        let three = [1, 2, 3];
        assert_eq!(with_full(&three, &[2], &[2]), DiskSpace::QuorumFull, "3 is dead, 2 is full");
        assert_eq!(with_full(&three, &[2], &[3]), DiskSpace::Available, "only the dead voter is full");
        assert_eq!(with_full(&three, &[], &[]), DiskSpace::Available, "no disk is full");
    }

    #[tokio::test]
    async fn new_leader_or_follower_rejects_nothing() {
        let mut status = status(&[1, 2, 3], &[]);
        assert_eq!(classify(&status, &[2].into()), DiskSpace::QuorumFull, "no follower responded recently");
        status.last_quorum_acked = None;
        assert_eq!(classify(&status, &[2].into()), DiskSpace::Available);
        let tracker = DiskTracker::default();
        tracker.record(1, true);
        tracker.record(2, true);
        tracker.forget_others(1);
        assert_eq!(tracker.full(), [1].into(), "a follower tracks only its own disk");
    }

    #[tokio::test]
    async fn joint_configuration_needs_both_majorities() {
        let mut joint = status(&[1, 2, 3], &[2, 3, 4, 5]);
        let configs = vec![[1, 2, 3].into(), [1, 4, 5].into()];
        joint.membership = Arc::new(Membership { configs, ..Membership::default() });
        assert_eq!(classify(&joint, &[2].into()), DiskSpace::Available);
        assert_eq!(classify(&joint, &[4, 5].into()), DiskSpace::QuorumFull);
    }

    #[test]
    fn later_report_replaces_the_earlier_one() {
        let tracker = DiskTracker::default();
        tracker.record(2, true);
        tracker.record(3, false);
        assert_eq!(tracker.full(), [2].into());
        tracker.record(2, false);
        assert!(tracker.full().is_empty());
    }
}
