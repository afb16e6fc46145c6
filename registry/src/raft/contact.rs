//! Tracks the last contact with a leader.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::codec;
use super::status::Leadership;
use super::types::RaftVote;

/// The last sign of life of a leader. openraft keeps reporting a dead leader until the next vote, which a
/// partitioned node never sees.
#[derive(Debug, Clone)]
pub(crate) struct LeaderContact {
    last: Arc<Mutex<Option<(Leadership, Instant)>>>,
    started: Instant,
}

impl LeaderContact {
    pub(crate) fn new() -> Self {
        Self { last: Arc::default(), started: Instant::now() }
    }

    /// Records that a quorum acknowledged this node's leadership at `at`.
    pub(crate) fn record_quorum_ack(&self, leadership: Leadership, at: Instant) {
        let mut last = self.last.lock();
        if last.is_none_or(|(_, known)| known < at) {
            *last = Some((leadership, at));
        }
    }

    /// The time of the last contact with any leader, or else the startup time.
    pub(crate) fn last_known(&self) -> Instant {
        let last = *self.last.lock();
        last.map_or(self.started, |(_, at)| at)
    }

    /// Records a request from the leader that holds `vote`.
    pub(crate) fn record_request(&self, vote: &RaftVote) {
        let leadership = codec::leadership_from_raft(&vote.leader_id);
        let mut last = self.last.lock();
        // A deposed leader keeps sending for a while, which must not hide the silence of its successor.
        if last.is_none_or(|(known, _)| known <= leadership) {
            *last = Some((leadership, Instant::now()));
        }
    }

    /// The time of the last contact with this leader.
    pub(crate) fn last_heard(&self, leadership: Leadership) -> Option<Instant> {
        let last = *self.last.lock();
        last.filter(|(known, _)| *known == leadership).map(|(_, at)| at)
    }
}
