//! Identifiers and keys.

use std::cmp::Ordering;
use std::sync::Arc;

use smol_str::SmolStr;

/// A counter that increases by one for each command that makes a visible change (P/R6).
pub type Revision = u64;

/// A lease's random ID, chosen by the proposer (P/L5). Never 0.
pub type LeaseId = u64;

/// A member's Raft ID, assigned through the log and never reused (P/N2). Never 0.
pub type RaftId = u64;

/// The random ID of a cluster's history. Compare it only for equality. Never 0.
pub type Epoch = u64;

/// Identifies a service. Ordered bytewise by namespace, then by name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ServiceKey {
    /// Namespace, never empty.
    pub namespace: SmolStr,
    /// Name within the namespace.
    pub name: SmolStr,
}

impl ServiceKey {
    /// Creates a key.
    pub fn new(namespace: &str, name: &str) -> Self {
        Self { namespace: SmolStr::new(namespace), name: SmolStr::new(name) }
    }
}

impl Ord for ServiceKey {
    /// Most searches stay within a namespace, and testing short strings for equality is cheaper than ordering them.
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        if self.namespace == other.namespace {
            self.name.cmp(&other.name)
        } else {
            self.namespace.cmp(&other.namespace)
        }
    }
}

impl PartialOrd for ServiceKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl std::fmt::Display for ServiceKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.namespace, self.name)
    }
}

/// Identifies an instance, registered or not. Ordered bytewise by service, then by ID.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InstanceKey {
    /// The service.
    pub service: Arc<ServiceKey>,
    /// The ID within the service.
    pub instance_id: SmolStr,
}

impl InstanceKey {
    /// Creates a key.
    pub fn new(namespace: &str, service: &str, instance_id: &str) -> Self {
        Self {
            service: Arc::new(ServiceKey::new(namespace, service)),
            instance_id: SmolStr::new(instance_id),
        }
    }
}

impl std::fmt::Display for InstanceKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.service, self.instance_id)
    }
}
