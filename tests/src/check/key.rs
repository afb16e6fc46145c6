//! The key that identifies an instance in requests and responses.

use std::fmt;

use registry_proto::v1;

/// Identifies an instance cluster-wide. Ordered like API listings: by namespace, service and ID.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    /// The namespace, never empty.
    pub namespace: String,
    /// The service name.
    pub service: String,
    /// The ID within the service.
    pub instance_id: String,
}

impl Key {
    /// The key of an instance in a response.
    pub fn of(instance: &v1::Instance) -> Self {
        Self {
            namespace: instance.namespace.clone(),
            service: instance.service_name.clone(),
            instance_id: instance.instance_id.clone(),
        }
    }

    /// The key that a request names. Without an ID, the address serves as the ID.
    pub fn named(namespace: &str, service: &str, instance_id: &str, host: &str, port: u32) -> Self {
        let instance_id = if !instance_id.is_empty() {
            instance_id.to_owned()
        } else if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        };
        Self { namespace: namespace_of(namespace).to_owned(), service: service.to_owned(), instance_id }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.namespace, self.service, self.instance_id)
    }
}

/// Resolves an empty namespace to `default`.
pub fn namespace_of(given: &str) -> &str {
    if given.is_empty() { "default" } else { given }
}
