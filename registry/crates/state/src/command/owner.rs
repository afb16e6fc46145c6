//! Commands from the owners of instances.

use prost::Message;

use super::AgentRegistration;
use crate::check::CheckDefinition;
use crate::ids::LeaseId;

/// One registration, with the default instance ID and namespace already filled in.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Registration {
    /// Namespace, not empty.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Service.
    #[prost(string, tag = "2")]
    pub service_name: String,
    /// Instance, not empty; see [`instance_id_of`].
    #[prost(string, tag = "3")]
    pub instance_id: String,
    /// The DNS name or IP address, without a port or brackets.
    #[prost(string, tag = "4")]
    pub host: String,
    /// The primary port.
    #[prost(uint32, tag = "5")]
    pub port: u32,
    /// The incarnation from the owner's earlier registration; 0 if none.
    #[prost(uint64, tag = "6")]
    pub incarnation: u64,
    /// An open lease to join. With 0, the same owner keeps its lease, and a new owner gets a new one.
    #[prost(fixed64, tag = "7")]
    pub lease_id: LeaseId,
    /// The TTL in milliseconds; 0 means permanent. If unset, the lease's TTL or the cluster's default.
    #[prost(uint64, optional, tag = "8")]
    pub ttl_ms: Option<u64>,
    /// The reported state. `Unspecified` means UP for a new owner, and unchanged otherwise.
    #[prost(enumeration = "crate::instance::InstanceState", tag = "9")]
    pub state: i32,
    /// The load-balancing weight; 100 if unset.
    #[prost(uint32, optional, tag = "10")]
    pub weight: Option<u32>,
    /// Zone; may be empty.
    #[prost(string, tag = "11")]
    pub zone: String,
    /// Metadata, sorted by key, with unique keys.
    #[prost(message, repeated, tag = "12")]
    pub metadata: Vec<Pair>,
    /// Tags, sorted and unique.
    #[prost(string, repeated, tag = "13")]
    pub tags: Vec<String>,
    /// Additional ports, sorted by name, with unique names.
    #[prost(message, repeated, tag = "14")]
    pub ports: Vec<NamedPort>,
    /// Health checks, with unique IDs.
    #[prost(message, repeated, tag = "15")]
    pub checks: Vec<CheckDefinition>,
    /// Set if the registration comes from the Consul API.
    #[prost(message, optional, boxed, tag = "16")]
    pub agent: Option<Box<AgentRegistration>>,
}

/// A metadata pair.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct Pair {
    /// Key.
    #[prost(string, tag = "1")]
    pub key: String,
    /// Value.
    #[prost(string, tag = "2")]
    pub value: String,
}

/// An additional port.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub struct NamedPort {
    /// Name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Port.
    #[prost(uint32, tag = "2")]
    pub port: u32,
}

/// Registers an instance.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Register {
    /// Required.
    #[prost(message, optional, tag = "1")]
    pub registration: Option<Registration>,
    /// A random ID to use if a new lease is needed (P/L5).
    #[prost(fixed64, tag = "2")]
    pub new_lease_id: LeaseId,
}

/// Registers instances atomically, at one revision and under one lease.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct BatchRegister {
    /// The registrations. Their `lease_id` and `ttl_ms` must be unset.
    #[prost(message, repeated, tag = "1")]
    pub registrations: Vec<Registration>,
    /// An open lease to join; 0 opens a new one.
    #[prost(fixed64, tag = "2")]
    pub lease_id: LeaseId,
    /// The TTL of the lease in milliseconds, as in [`Registration`].
    #[prost(uint64, optional, tag = "3")]
    pub ttl_ms: Option<u64>,
    /// A random ID to use if a new lease is needed.
    #[prost(fixed64, tag = "4")]
    pub new_lease_id: LeaseId,
}

/// Selects one instance, or all instances of a lease. With `lease_id`, the other fields must be empty.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Target {
    /// Namespace.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Service.
    #[prost(string, tag = "2")]
    pub service_name: String,
    /// Instance.
    #[prost(string, tag = "3")]
    pub instance_id: String,
    /// The required incarnation; 0 matches any.
    #[prost(uint64, tag = "4")]
    pub incarnation: u64,
    /// The lease.
    #[prost(fixed64, tag = "5")]
    pub lease_id: LeaseId,
}

/// Removes an instance, or all instances of a lease.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Deregister {
    /// The instance or lease.
    #[prost(message, optional, tag = "1")]
    pub target: Option<Target>,
    /// Whether an administrator, not the owner, requested the removal.
    #[prost(bool, tag = "2")]
    pub by_operator: bool,
}

/// Sets the state that the owner reports.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SetState {
    /// The instance or lease.
    #[prost(message, optional, tag = "1")]
    pub target: Option<Target>,
    /// The state.
    #[prost(enumeration = "crate::instance::InstanceState", tag = "2")]
    pub state: i32,
}

/// Sets DRAINING, as the owner or by an override.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Drain {
    /// The instance or lease.
    #[prost(message, optional, tag = "1")]
    pub target: Option<Target>,
    /// Whether to drain with an override. Not allowed for a lease.
    #[prost(bool, tag = "2")]
    pub by_operator: bool,
}

impl Registration {
    /// Sorts and deduplicates the lists, as [`State::apply`](crate::State::apply) requires. Among metadata
    /// pairs or ports with the same name, the last one wins, as in a protobuf map.
    pub fn canonicalize(&mut self) {
        self.metadata.sort_by(|a, b| a.key.cmp(&b.key));
        keep_last(&mut self.metadata, |a, b| a.key == b.key);
        self.ports.sort_by(|a, b| a.name.cmp(&b.name));
        keep_last(&mut self.ports, |a, b| a.name == b.name);
        self.tags.sort();
        self.tags.dedup();
    }
}

/// Keeps the last item of each run of equal items.
fn keep_last<T>(items: &mut Vec<T>, same: impl Fn(&T, &T) -> bool) {
    items.reverse();
    items.dedup_by(|a, b| same(a, b));
    items.reverse();
}

/// The default instance ID: `HOST:PORT`, or `[HOST]:PORT` for IPv6.
pub fn instance_id_of(host: &str, port: u32) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Operation;

    fn pair(key: &str, value: &str) -> Pair {
        Pair { key: key.into(), value: value.into() }
    }

    #[test]
    fn canonicalize_sorts_lists_and_keeps_last_duplicate() {
        let mut registration = Registration {
            metadata: vec![pair("b", "1"), pair("a", "2"), pair("b", "3")],
            tags: vec!["y".into(), "x".into(), "y".into()],
            ports: vec![NamedPort { name: "p".into(), port: 1 }, NamedPort { name: "p".into(), port: 2 }],
            ..Registration::default()
        };
        registration.canonicalize();
        assert_eq!(registration.metadata, [pair("a", "2"), pair("b", "3")]);
        assert_eq!(registration.tags, ["x", "y"]);
        assert_eq!(registration.ports, [NamedPort { name: "p".into(), port: 2 }]);
    }

    #[test]
    fn default_instance_id_is_host_and_port() {
        assert_eq!(instance_id_of("example.org", 80), "example.org:80");
        assert_eq!(instance_id_of("2001:db8::1", 80), "[2001:db8::1]:80");
    }

    #[test]
    fn request_hash_ignores_only_proposer_fields() {
        let hash = |zone: &str, new_lease_id: u64| {
            let registration = Some(Registration { zone: zone.into(), ..Registration::default() });
            Operation::Register(Register { registration, new_lease_id }).request_hash()
        };
        assert_eq!(hash("a", 0), hash("a", 17));
        assert_ne!(hash("a", 0), hash("b", 0));
        let target = Some(Target { lease_id: 7, ..Target::default() });
        let deregister = Operation::Deregister(Deregister { target: target.clone(), by_operator: false });
        let drain = Operation::Drain(Drain { target, by_operator: false });
        assert_ne!(deregister.request_hash(), drain.request_hash(), "the hash covers the operation type");
    }
}
