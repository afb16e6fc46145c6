//! Events: the changes that watchers receive.

use std::sync::Arc;

use crate::ids::Revision;
use crate::instance::InstanceRecord;

/// The kind of change to an instance. The numbers are those of `registry.v1.EventKind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum EventKind {
    /// Never produced.
    Unspecified = 0,
    /// The instance was created.
    Added = 1,
    /// The instance changed.
    Updated = 2,
    /// The instance was removed.
    Removed = 3,
}

/// Why an instance changed. The numbers are those of `registry.v1.EventCause`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum EventCause {
    /// Never produced.
    Unspecified = 0,
    /// Its owner registered it or changed its registration.
    Registered = 1,
    /// Another owner took it over.
    Replaced = 2,
    /// Its owner reported a state.
    StateReported = 3,
    /// An administrator set an override.
    OverrideSet = 4,
    /// An override was cleared.
    OverrideCleared = 5,
    /// An override expired.
    OverrideExpired = 6,
    /// The mass-expiry guard started protecting it.
    Protected = 7,
    /// Its owner renewed it, which ended its protection.
    Recovered = 8,
    /// A check changed its status, or was added, redefined or deleted.
    CheckChanged = 9,
    /// Maintenance started, changed or ended.
    MaintenanceChanged = 10,
    /// Its lease expired.
    Expired = 20,
    /// Its owner deregistered it.
    Deregistered = 21,
    /// An administrator deregistered it.
    Operator = 22,
    /// A check was critical for too long.
    CheckFailed = 23,
    /// Its agent registered the same service ID under another service name.
    Moved = 24,
}

/// A change of one instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The kind of change.
    pub kind: EventKind,
    /// The cause of the change.
    pub cause: EventCause,
    /// The instance after the change; for `Removed`, its last value.
    pub instance: Arc<InstanceRecord>,
    /// For `Updated`: the instance before the change.
    pub previous: Option<Arc<InstanceRecord>>,
}

/// All events of one revision, at most one per instance. Empty if no instance changed, for example when an
/// override is set for an unregistered instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RevisionEvents {
    /// The revision.
    pub revision: Revision,
    /// The proposer's wall clock; informational. 0 below feature level 4.
    pub unix_ms: u64,
    /// The changes.
    pub events: Vec<Event>,
    /// The size that counts toward the history's byte limit (P/V3); see [`Event::size_bytes`].
    pub size_bytes: u64,
}

/// The fixed part of an instance's size in the history: numbers, timestamps and protobuf tags. This is a
/// replicated rule: changing it moves the history floor, so it needs a new feature level.
const INSTANCE_FIXED_BYTES: u64 = 96;
/// Fixed part of the size of an event in the history; see [`INSTANCE_FIXED_BYTES`].
const EVENT_FIXED_BYTES: u64 = 16;

impl Event {
    /// The size that counts toward the history's byte limit. It estimates the encoded size from string
    /// lengths, so it stays the same if the encoding changes.
    pub fn size_bytes(&self) -> u64 {
        EVENT_FIXED_BYTES + instance_size(&self.instance) + self.previous.as_deref().map_or(0, instance_size)
    }
}

fn instance_size(instance: &InstanceRecord) -> u64 {
    let content = &instance.content;
    let items = content.metadata.len() + content.tags.len() + content.ports.len();
    let override_bytes =
        instance.operator_override.as_ref().map_or(0, |o| 32 + o.comment.len() + o.actor.len());
    let names = instance.service.namespace.len() + instance.service.name.len();
    let statuses = instance.extension.as_ref().map_or(0, |extension| extension.status_bytes());
    INSTANCE_FIXED_BYTES + instance.user_data_bytes() + (4 * items + override_bytes + names + statuses) as u64
}
