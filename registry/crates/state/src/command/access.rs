//! Commands that need [`Feature::AccessControl`](crate::Feature::AccessControl).

use prost::Message;

use super::{Operation, Target};
use crate::access::{NamespaceQuota, Policy, StaticToken};

/// Changes a policy, a static token or a namespace quota. Does not raise the revision.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ChangeAccess {
    /// Required.
    #[prost(oneof = "AccessChange", tags = "1, 2, 3, 4, 5")]
    pub change: Option<AccessChange>,
}

/// The content of [`ChangeAccess`].
#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum AccessChange {
    /// Creates or replaces a policy.
    #[prost(message, tag = "1")]
    PutPolicy(Policy),
    /// Deletes the named policy, if it exists.
    #[prost(string, tag = "2")]
    DeletePolicy(String),
    /// Stores a token. Its name and hash must be unused.
    #[prost(message, tag = "3")]
    CreateToken(StaticToken),
    /// Deletes the named token, if it exists.
    #[prost(string, tag = "4")]
    RevokeToken(String),
    /// Replaces a quota, or deletes it if it has no limits.
    #[prost(message, tag = "5")]
    SetQuota(NamespaceQuota),
}

impl From<AccessChange> for Operation {
    fn from(change: AccessChange) -> Self {
        Self::ChangeAccess(ChangeAccess { change: Some(change) })
    }
}

/// A [`Drain`](super::Drain) with `by_operator` that also records the author of the override.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OperatorDrain {
    /// The instance.
    #[prost(message, optional, tag = "1")]
    pub target: Option<Target>,
    /// The author; empty if unknown.
    #[prost(string, tag = "2")]
    pub actor: String,
}
