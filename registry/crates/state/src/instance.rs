//! The stored record of a registered instance.

use std::sync::Arc;

use smol_str::SmolStr;

use crate::check::CheckStatus;
use crate::extension::Extension;
use crate::ids::{LeaseId, Revision, ServiceKey};
use crate::overrides::Override;

/// The serving state of an instance. The numbers are those of `registry.v1.InstanceState`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum InstanceState {
    /// Never stored.
    Unspecified = 0,
    /// Registered but not ready yet.
    Starting = 1,
    /// Ready for traffic.
    Up = 2,
    /// Shutting down; should get no new traffic.
    Draining = 3,
    /// Registered but not serving.
    Down = 4,
}

/// The data that the owner registered. Compared as a whole to distinguish a renewal from an update.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Content {
    /// The DNS name or IP address, without a port or brackets.
    pub host: SmolStr,
    /// The primary port.
    pub port: u16,
    /// The load-balancing weight.
    pub weight: u16,
    /// Zone or rack; empty if none.
    pub zone: SmolStr,
    /// Metadata, sorted by key.
    pub metadata: Box<[(SmolStr, SmolStr)]>,
    /// Tags, sorted and unique.
    pub tags: Box<[SmolStr]>,
    /// Additional ports, sorted by name.
    pub ports: Box<[(SmolStr, u16)]>,
}

impl Content {
    /// The size of the user data, including the instance ID. A named port counts as its name plus 2 bytes.
    pub(crate) fn user_data_bytes(&self, instance_id: &str) -> u64 {
        let metadata: usize = self.metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
        let tags: usize = self.tags.iter().map(|tag| tag.len()).sum();
        let ports: usize = self.ports.iter().map(|(name, _)| name.len() + 2).sum();
        (instance_id.len() + self.host.len() + self.zone.len() + metadata + tags + ports) as u64
    }
}

/// Marks an instance that the mass-expiry guard keeps although its lease is overdue (P/L6).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protection {
    /// The time since the owner's last renewal when protection started, in milliseconds.
    pub silent_for_ms: u64,
    /// When protection started, in Unix milliseconds; informational.
    pub since_unix_ms: u64,
}

/// A registered instance. Immutable: each change creates a new record, so events and readers can keep the old
/// one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceRecord {
    /// Its service.
    pub service: Arc<ServiceKey>,
    /// Its ID within the service.
    pub instance_id: SmolStr,
    /// The data that the owner registered.
    pub content: Arc<Content>,
    /// The state that the owner last reported.
    pub reported_state: InstanceState,
    /// The TTL of its lease in milliseconds; 0 means permanent.
    pub ttl_ms: u32,
    /// Revision of its last visible change.
    pub revision: Revision,
    /// Fencing token: the revision at which the current owner registered.
    pub incarnation: u64,
    /// Its lease. Known only to the owner, and hidden from readers.
    pub lease_id: LeaseId,
    /// When the current owner registered, in Unix seconds; informational.
    pub registered_at_unix_s: u64,
    /// The owner's `request_id.client`; empty if it never sent one (P/R2). Hidden from readers.
    pub client: SmolStr,
    /// The active override, if any.
    pub operator_override: Option<Arc<Override>>,
    /// Set while the mass-expiry guard protects the instance.
    pub protection: Option<Arc<Protection>>,
    /// Checks, maintenance and agent identity, if it has any.
    pub extension: Option<Arc<Extension>>,
}

impl InstanceRecord {
    /// The effective state: an override, else DRAINING during maintenance, else the reported state, which a
    /// critical check turns from UP to DOWN.
    pub fn state(&self) -> InstanceState {
        match (self.operator_override.as_ref().and_then(|o| o.state), self.reported_state) {
            (Some(state), _) => state,
            _ if self.maintenance().is_some() => InstanceState::Draining,
            (_, InstanceState::Up) if self.check_status() == CheckStatus::Critical => InstanceState::Down,
            (_, reported) => reported,
        }
    }

    /// The effective weight: the override's if it has one, else the registered one.
    pub fn weight(&self) -> u16 {
        self.operator_override.as_ref().and_then(|o| o.weight).unwrap_or(self.content.weight)
    }

    /// Whether the mass-expiry guard protects the instance.
    pub fn is_protected(&self) -> bool {
        self.protection.is_some()
    }

    /// The size that counts toward the user data quota, in bytes.
    pub fn user_data_bytes(&self) -> u64 {
        self.content.user_data_bytes(&self.instance_id)
            + self.extension.as_deref().map_or(0, Extension::user_data_bytes)
    }

    /// Whether the records look the same to readers, ignoring their revisions.
    pub(crate) fn is_visibly_equal(&self, other: &Self) -> bool {
        self.reported_state == other.reported_state
            && self.ttl_ms == other.ttl_ms
            && self.incarnation == other.incarnation
            && self.registered_at_unix_s == other.registered_at_unix_s
            && self.operator_override == other.operator_override
            && self.protection == other.protection
            && self.content == other.content
            && self.extension == other.extension
    }
}
