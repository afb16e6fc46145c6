//! The leader's commands for lease expiry and the mass-expiry guard.

use prost::Message;

use crate::ids::LeaseId;

/// Identifies one version of a lease.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct LeaseVersion {
    /// The lease.
    #[prost(fixed64, tag = "1")]
    pub lease_id: LeaseId,
    /// The lease is skipped unless it still has this version.
    #[prost(uint64, tag = "2")]
    pub version: u64,
    /// For [`Protect`]: the time since the owner's last renewal, in milliseconds.
    #[prost(uint64, tag = "3")]
    pub silent_for_ms: u64,
}

/// Identifies a service.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ServiceName {
    /// Namespace.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Service.
    #[prost(string, tag = "2")]
    pub service_name: String,
}

/// Puts overdue leases under mass-expiry protection (P/L6).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Protect {
    /// How long the guard holds the services of these leases, in milliseconds of leader time. Services that
    /// are already held keep their remaining time.
    #[prost(uint64, tag = "1")]
    pub hold_ms: u64,
    /// At most 256 leases. Each is protected as a whole, across all its services.
    #[prost(message, repeated, tag = "2")]
    pub leases: Vec<LeaseVersion>,
}

/// Ends the protection of leases that were renewed (P/L6). Counts as a renewal.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Unprotect {
    /// The leases.
    #[prost(message, repeated, tag = "1")]
    pub leases: Vec<LeaseVersion>,
}

/// Applies the leader's decisions about the guards of services (P/L6).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct GuardTick {
    /// The decisions.
    #[prost(message, repeated, tag = "1")]
    pub services: Vec<GuardDecision>,
}

/// The leader's decision about one service's guard.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct GuardDecision {
    /// The service.
    #[prost(message, optional, tag = "1")]
    pub service: Option<ServiceName>,
    /// The change to its guard.
    #[prost(oneof = "GuardAction", tags = "2, 3, 4")]
    pub action: Option<GuardAction>,
}

/// A change to a service's guard.
#[derive(Clone, Copy, PartialEq, Eq, prost::Oneof)]
pub enum GuardAction {
    /// Records the remaining hold time in milliseconds. Has no effect unless the guard is holding.
    #[prost(uint64, tag = "2")]
    Hold(u64),
    /// Disarms the guard and releases its leases, which become due.
    #[prost(bool, tag = "3")]
    End(bool),
    /// Rearms a disarmed guard, so that it can activate again.
    #[prost(bool, tag = "4")]
    Arm(bool),
}

/// Ends expired leases (P/L4).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Expire {
    /// The leases; at most 256.
    #[prost(message, repeated, tag = "1")]
    pub leases: Vec<LeaseVersion>,
}
