//! Commands that need [`Feature::HealthChecks`](crate::Feature::HealthChecks).

use prost::Message;

use super::Target;
use crate::agent::AgentService;
use crate::check::{CheckDefinition, CheckStatus};

/// Marks a [`Registration`](super::Registration) that comes from the Consul API.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AgentRegistration {
    /// The data to store.
    #[prost(message, required, tag = "1")]
    pub service: AgentService,
    /// Whether to delete the checks that the registration omits, and to end maintenance.
    #[prost(bool, tag = "2")]
    pub replace_checks: bool,
    /// The service from which the caller is authorized to move this ID; may be empty.
    #[prost(string, tag = "3")]
    pub moved_from: String,
}

/// Sets the status of a TTL check. Has no effect if the status is unchanged.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ReportCheck {
    /// The instance.
    #[prost(message, optional, tag = "1")]
    pub target: Option<Target>,
    /// The check; empty for the instance's only TTL check.
    #[prost(string, tag = "2")]
    pub check_id: String,
    /// The new status.
    #[prost(enumeration = "CheckStatus", tag = "3")]
    pub status: i32,
    /// The cause of the status.
    #[prost(string, tag = "4")]
    pub reason: String,
}

/// Starts or ends maintenance.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SetMaintenance {
    /// The instance.
    #[prost(message, optional, tag = "1")]
    pub target: Option<Target>,
    /// The reason, which may be empty. `None` ends maintenance.
    #[prost(string, optional, tag = "2")]
    pub reason: Option<String>,
}

/// Adds a check, or redefines the one with the same ID.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct PutCheck {
    /// The instance.
    #[prost(message, optional, tag = "1")]
    pub target: Option<Target>,
    /// Required.
    #[prost(message, optional, tag = "2")]
    pub check: Option<CheckDefinition>,
}

/// Deletes a check, if it exists.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DeleteCheck {
    /// The instance.
    #[prost(message, optional, tag = "1")]
    pub target: Option<Target>,
    /// The check.
    #[prost(string, tag = "2")]
    pub check_id: String,
}

/// Records the results of the leader's probes and timers at one revision.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct UpdateChecks {
    /// At most [`CHECK_UPDATES_MAX`](crate::limits::CHECK_UPDATES_MAX).
    #[prost(message, repeated, tag = "1")]
    pub updates: Vec<CheckUpdate>,
}

/// A decision of the leader about one check.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CheckUpdate {
    /// Namespace.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Service.
    #[prost(string, tag = "2")]
    pub service_name: String,
    /// Instance.
    #[prost(string, tag = "3")]
    pub instance_id: String,
    /// Check.
    #[prost(string, tag = "4")]
    pub check_id: String,
    /// The update is skipped unless the check still has this [version](crate::Check::version).
    #[prost(uint64, tag = "5")]
    pub version: u64,
    /// The new status.
    #[prost(enumeration = "CheckStatus", tag = "6")]
    pub status: i32,
    /// The cause of the status; stored as [`check_reason`](crate::check_reason) returns it.
    #[prost(string, tag = "7")]
    pub reason: String,
    /// Whether a critical check is [dormant](crate::Check::dormant).
    #[prost(bool, tag = "8")]
    pub dormant: bool,
    /// Removes the instance instead, provided that the check is critical.
    #[prost(bool, tag = "9")]
    pub remove: bool,
}
