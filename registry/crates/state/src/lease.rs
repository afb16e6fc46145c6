//! The replicated part of leases. Deadlines exist only in the leader's memory (P/L3).

use crate::ids::LeaseId;
use crate::record_set::RecordSet;

/// The mass-expiry protection status of a lease (P/L6).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum LeaseHold {
    /// Not protected: the lease has a deadline unless it is permanent.
    #[default]
    None,
    /// Protected: the lease has no deadline, even under a new leader.
    Held,
    /// Released by the guard and not renewed since. The lease is due once its TTL has elapsed, and a new
    /// leader restarts the TTL. A renewal is acknowledged only after its Unprotect is applied.
    Released,
}

/// An open lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseView {
    /// Its ID.
    pub id: LeaseId,
    /// Incremented by each write of the owner that touches the lease (P/L4). Fences Expire and Unprotect.
    pub version: u64,
    /// The TTL in milliseconds; 0 means permanent.
    pub ttl_ms: u32,
    /// Its protection status.
    pub hold: LeaseHold,
    /// Number of its instances, at least 1.
    pub instances: u32,
}

/// A change to a lease, for the leader's deadline table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseChange {
    /// The lease was created, and its TTL starts.
    Opened {
        /// The lease.
        id: LeaseId,
        /// Its version.
        version: u64,
        /// Its TTL in milliseconds; 0 means permanent.
        ttl_ms: u32,
    },
    /// The lease was renewed through the log: its TTL restarts, and any protection ends.
    Touched {
        /// The lease.
        id: LeaseId,
        /// Its new version.
        version: u64,
        /// Its TTL in milliseconds; 0 means permanent.
        ttl_ms: u32,
    },
    /// The guard protects the lease, which no longer has a deadline.
    Held {
        /// The lease.
        id: LeaseId,
        /// Its version.
        version: u64,
    },
    /// The guard released the lease, which is due unless it is renewed.
    Released {
        /// The lease.
        id: LeaseId,
        /// Its version.
        version: u64,
    },
    /// The lease ended.
    Closed {
        /// The lease.
        id: LeaseId,
    },
}

/// A stored lease.
#[derive(Clone, Debug, Default)]
pub(crate) struct Lease {
    pub(crate) records: RecordSet,
    pub(crate) version: u64,
    pub(crate) ttl_ms: u32,
    pub(crate) instances: u32,
    pub(crate) hold: LeaseHold,
}
