//! `spec.checks`: the policy for health checks.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::security::OBJECT_NAME;

/// The server's default networks.
const PRIVATE: [&str; 5] = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7"];

/// A pattern, because the CEL function `isCIDR` needs Kubernetes 1.31. It admits some invalid IPv6 addresses.
const NETWORK: &str = concat!(
    "^(private|none",
    r"|((25[0-5]|(2[0-4]|1[0-9]|[1-9])?[0-9])\.){3}(25[0-5]|(2[0-4]|1[0-9]|[1-9])?[0-9])(/(3[0-2]|[12]?[0-9]))?",
    "|([0-9a-fA-F]{0,4}:){2,7}[0-9a-fA-F]{0,4}(/(12[0-8]|(1[01]|[1-9])?[0-9]))?)$",
);

/// Health check settings.
#[derive(JsonSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Checks {
    /// Networks that members may probe: CIDRs, IP addresses, private or none (default private). The
    /// NetworkPolicy has an egress rule for probes only if this field or consul.enabled is set.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = 43), regex(pattern = NETWORK)))]
    pub allowed_networks: Vec<String>,
    /// ConfigMap whose key ca.crt holds additional CAs for probes over TLS. Members read it at startup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = OBJECT_NAME))]
    pub ca_config_map: Option<String>,
    /// Seconds after which a critical Consul registration without DeregisterCriticalServiceAfter is hidden
    /// from Consul clients (default 120).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 2_592_000))]
    pub consul_hide_after_seconds: Option<i32>,
    /// Seconds after which a critical Consul registration without DeregisterCriticalServiceAfter is removed
    /// (default 86400).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 2_592_000))]
    pub consul_remove_after_seconds: Option<i32>,
}

impl Checks {
    /// The networks that members may probe, in canonical form.
    pub(crate) fn networks(&self) -> Result<BTreeSet<IpNet>, String> {
        let mut entries: Vec<_> = self.allowed_networks.iter().map(String::as_str).collect();
        if entries.is_empty() || entries.contains(&"private") {
            entries.extend(PRIVATE);
        }
        let parse = |entry: &str| match entry.parse().or_else(|_| entry.parse::<IpAddr>().map(IpNet::from)) {
            Ok(network) => Ok(network.trunc()),
            Err(_) => Err(format!("spec.checks.allowedNetworks: {entry:?} is not a CIDR or an IP address")),
        };
        entries.into_iter().filter(|entry| !matches!(*entry, "private" | "none")).map(parse).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_networks_match_the_servers() {
        let server = registry::config::ChecksConfig::default().allowed_networks;
        assert_eq!(PRIVATE.map(|network| network.parse::<IpNet>().unwrap()), server[..]);
    }
}
