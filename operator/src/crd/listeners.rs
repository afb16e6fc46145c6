//! `spec.consul`, `spec.dns` and `spec.console`: the optional listeners.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const DNS_LABEL: &str = "^[a-zA-Z0-9]([-a-zA-Z0-9]{0,61}[a-zA-Z0-9])?$";
const DNS_NAME: &str =
    r"^([a-zA-Z0-9]([-a-zA-Z0-9]{0,61}[a-zA-Z0-9])?\.)*[a-zA-Z]([-a-zA-Z0-9]{0,61}[a-zA-Z0-9])?\.?$";

/// Consul API settings.
#[derive(KubeSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Consul {
    /// Whether to serve the API on port 8500 of the Service NAME-consul (default false).
    #[serde(default)]
    pub enabled: bool,
    /// Datacenter name in the API and in DNS names (default dc1).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63), regex(pattern = DNS_LABEL))]
    #[x_kube(validation = Rule::new("!(self.lowerAscii() in ['addr', 'dc', 'node', 'ns', 'service', 'svc'])").message("consul.datacenter must not be a label that DNS names reserve: addr, dc, node, ns, service or svc"))]
    pub datacenter: Option<String>,
    /// Scope of service and check IDs: Address or Cluster (default Address). With Address, each client IP
    /// address has its own IDs. Use Cluster if a proxy or NAT hides client addresses.
    #[serde(default)]
    pub id_scope: IdScope,
}

/// The scope within which Consul service and check IDs are unique.
#[derive(JsonSchema, Clone, Copy, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
pub enum IdScope {
    /// One client IP address.
    #[default]
    Address,
    /// All clients.
    Cluster,
}

/// DNS settings.
#[derive(JsonSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Dns {
    /// Whether to serve DNS on UDP and TCP port 53 of the Service NAME-dns (default false).
    #[serde(default)]
    pub enabled: bool,
    /// Zone that is served in addition to consul (default registry.internal).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 200), regex(pattern = DNS_NAME))]
    pub zone: Option<String>,
    /// TTL of answers in seconds (default 5).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 3600))]
    pub ttl_seconds: Option<i32>,
    /// Fixed IP address of the Service, for the CoreDNS stub. By default Kubernetes assigns one. After
    /// changing it, delete the Service.
    #[serde(default, rename = "clusterIP", skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 45), regex(pattern = r"^([0-9]{1,3}(\.[0-9]{1,3}){3}|[0-9a-f]*:[0-9a-f:]+)$"))]
    pub cluster_ip: Option<String>,
}

/// Web console settings.
#[derive(JsonSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Console {
    /// Whether to serve the console on port 8700 of the Service NAME-console (default false).
    #[serde(default)]
    pub enabled: bool,
    /// Additional host names under which the console may be opened, such as that of an Ingress.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(max = 253), regex(pattern = DNS_NAME)))]
    pub allowed_hosts: Vec<String>,
}
