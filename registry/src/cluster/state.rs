//! The local node's shared state, composed of four independent parts.
//!
//! `node` updates it. The peer RPCs, `/readyz` and the status RPCs read it.

mod identity_store;
mod lifecycle;
mod readiness;
mod stopping_peers;

use std::fmt;
use std::sync::Arc;

pub use self::identity_store::IdentityStore;
pub use self::lifecycle::{Cause, Lifecycle, Quarantine, Stage};
pub use self::readiness::ReadinessGate;
pub use self::stopping_peers::StoppingPeers;
use super::identity::{DataDir, Identity, MemberId};
use crate::raft::Consensus;
use crate::thread_safe::ThreadSafe;

/// A handle to the local node's state, shared by all clones. Updates go through its parts.
#[derive(Clone)]
pub struct NodeState {
    shared: Arc<ThreadSafe<Shared>>,
}

struct Shared {
    process_nonce: u64,
    identity_store: IdentityStore,
    lifecycle: Lifecycle,
    readiness_gate: ReadinessGate,
    stopping_peers: StoppingPeers,
}

impl NodeState {
    /// The state of a node that has just opened its data directory.
    pub fn new(dir: DataDir, process_nonce: u64) -> Self {
        let shared = Shared {
            process_nonce,
            identity_store: IdentityStore::new(dir),
            lifecycle: Lifecycle::new(),
            readiness_gate: ReadinessGate::default(),
            stopping_peers: StoppingPeers::default(),
        };
        Self { shared: Arc::new(ThreadSafe::new(shared)) }
    }

    /// Identity persistence.
    pub fn identity_store(&self) -> &IdentityStore {
        &self.shared.identity_store
    }

    /// Startup, quarantine, reset and shutdown.
    pub fn lifecycle(&self) -> &Lifecycle {
        &self.shared.lifecycle
    }

    /// The conditions for receiving traffic.
    pub fn readiness_gate(&self) -> &ReadinessGate {
        &self.shared.readiness_gate
    }

    /// Peers that have announced a graceful shutdown.
    pub fn stopping_peers(&self) -> &StoppingPeers {
        &self.shared.stopping_peers
    }

    /// Random ID of this process.
    pub fn process_nonce(&self) -> u64 {
        self.shared.process_nonce
    }

    /// The persisted identity.
    pub fn identity(&self) -> Identity {
        self.identity_store().identity()
    }

    /// The member ID, once assigned.
    pub fn member(&self) -> Option<MemberId> {
        self.identity_store().member()
    }

    /// The Raft handle, while Raft is running.
    pub fn consensus(&self) -> Option<&Consensus> {
        self.lifecycle().consensus()
    }

    /// The reason for quarantine, if the node is quarantined.
    pub fn quarantined(&self) -> Option<Quarantine> {
        self.lifecycle().quarantined()
    }

    /// Checks whether the node should receive traffic (P/N11).
    ///
    /// # Errors
    /// The readiness message.
    pub fn readiness(&self) -> Result<(), String> {
        self.readiness_gate().check(self.lifecycle().stage())
    }
}

impl fmt::Debug for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeState")
            .field("identity", &self.identity())
            .field("stage", &self.lifecycle().stage())
            .finish()
    }
}
