//! Tracks peers that are shutting down, so that leadership is not transferred to them (P/N9).

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// The process nonce of each stopping peer, by Raft ID.
#[derive(Debug, Default)]
pub struct StoppingPeers(Mutex<BTreeMap<u64, u64>>);

impl StoppingPeers {
    /// Records that a member's process is shutting down.
    pub fn insert(&self, raft_id: u64, nonce: u64) {
        self.0.lock().insert(raft_id, nonce);
    }

    /// Clears a member's entry if `nonce` shows that it has restarted.
    pub fn observe_process(&self, raft_id: u64, nonce: u64) {
        self.0.lock().retain(|id, stopping| *id != raft_id || *stopping == nonce);
    }

    /// The Raft IDs of the stopping peers.
    pub fn ids(&self) -> Vec<u64> {
        self.0.lock().keys().copied().collect()
    }
}
