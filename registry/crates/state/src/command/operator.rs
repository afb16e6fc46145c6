//! Administrators' commands, and the leader's commands that time overrides.

use prost::Message;

use super::Target;

/// Sets an override, replacing any existing one.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SetOverride {
    /// The instance, which need not be registered. The incarnation and lease must be unset.
    #[prost(message, optional, tag = "1")]
    pub target: Option<Target>,
    /// The state to show; `Unspecified` does not override the state.
    #[prost(enumeration = "crate::instance::InstanceState", tag = "2")]
    pub state: i32,
    /// The weight to show; `None` does not override the weight.
    #[prost(uint32, optional, tag = "3")]
    pub weight: Option<u32>,
    /// The reason for the override.
    #[prost(string, tag = "4")]
    pub comment: String,
    /// The author of the override.
    #[prost(string, tag = "5")]
    pub actor: String,
    /// The time until it expires, in milliseconds; `None` means never.
    #[prost(uint64, optional, tag = "6")]
    pub ttl_ms: Option<u64>,
}

/// Clears an override.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ClearOverride {
    /// The instance. The incarnation and lease must be unset.
    #[prost(message, optional, tag = "1")]
    pub target: Option<Target>,
}

/// Records the remaining times of overrides, so that a new leader can resume their timers (P/L7).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TickOverrides {
    /// The overrides. Those whose version has changed are skipped.
    #[prost(message, repeated, tag = "1")]
    pub overrides: Vec<OverrideTick>,
}

/// An override and its remaining time.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OverrideTick {
    /// The override.
    #[prost(message, optional, tag = "1")]
    pub target: Option<OverrideVersion>,
    /// The remaining time in milliseconds.
    #[prost(uint64, tag = "2")]
    pub remaining_ms: u64,
}

/// Identifies one version of an override.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OverrideVersion {
    /// Namespace.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Service.
    #[prost(string, tag = "2")]
    pub service_name: String,
    /// Instance.
    #[prost(string, tag = "3")]
    pub instance_id: String,
    /// [`Override::revision`](crate::Override::revision).
    #[prost(uint64, tag = "4")]
    pub version: u64,
}

/// Removes expired overrides. Those whose version has changed are skipped.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EndOverrides {
    /// The overrides.
    #[prost(message, repeated, tag = "1")]
    pub overrides: Vec<OverrideVersion>,
}

/// Ends mass-expiry protection at an administrator's request. The protected leases become due.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct EndProtection {
    /// The service; empty for all services in the namespace.
    #[prost(string, tag = "1")]
    pub service_name: String,
    /// Namespace; empty with `all_namespaces`.
    #[prost(string, tag = "2")]
    pub namespace: String,
    /// Whether to end protection in every namespace.
    #[prost(bool, tag = "3")]
    pub all_namespaces: bool,
}
