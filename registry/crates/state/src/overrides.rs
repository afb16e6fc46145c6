//! Overrides: a state or weight set by an administrator, stored separately from the owner's data.

use std::sync::Arc;

use crate::ids::{InstanceKey, Revision};
use crate::instance::InstanceState;

/// An override as readers see it. Has a state or a weight, or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Override {
    /// State to show instead of the reported one.
    pub state: Option<InstanceState>,
    /// Weight to show instead of the registered one.
    pub weight: Option<u16>,
    /// The reason for the override; informational.
    pub comment: Box<str>,
    /// The author of the override; informational.
    pub actor: Box<str>,
    /// When it was set, in Unix milliseconds; informational.
    pub set_at_unix_ms: u64,
    /// When it expires, in Unix milliseconds. Informational: [`OverrideView::remaining_ms`] controls expiry.
    pub expires_at_unix_ms: Option<u64>,
    /// The revision at which it was set. It is unique, so it also serves as the version that fences expiry
    /// (P/L7).
    pub revision: Revision,
}

/// A stored override, with its key and remaining time.
#[derive(Clone, Debug)]
pub struct OverrideView<'a> {
    /// The instance, registered or not.
    pub key: &'a InstanceKey,
    /// The override.
    pub operator_override: &'a Arc<Override>,
    /// The remaining time that the leader last logged, in milliseconds; `None` if the override is permanent.
    /// A new leader resumes from this value (P/L7).
    pub remaining_ms: Option<u64>,
    /// Whether the instance is registered.
    pub registered: bool,
}

/// A stored override. The remaining time is outside the shared part because it changes periodically and is
/// invisible to readers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OverrideEntry {
    pub(crate) shared: Arc<Override>,
    pub(crate) remaining_ms: Option<u64>,
}
