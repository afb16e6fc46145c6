//! The operator's command-line flags. Each can also be set by an environment variable.

use std::net::SocketAddr;

use clap::{Parser, ValueEnum};
use ipnet::IpNet;

/// Default name of the Lease, shared by all operators in a namespace.
const LEASE_NAME: &str = "registry-operator";

/// Manages RegistryCluster resources on Kubernetes.
#[derive(Debug, Clone, Parser)]
#[command(name = "registry-operator", version)]
pub struct Args {
    /// Default image for clusters that do not set spec.image
    #[arg(long, env = "REGISTRY_OPERATOR_NODE_IMAGE", value_name = "IMAGE", value_parser = image)]
    pub node_image: String,
    /// Namespace to watch; repeat the flag or separate names with commas [default: all]
    #[arg(
        long = "watch-namespace",
        env = "REGISTRY_OPERATOR_WATCH_NAMESPACE",
        value_name = "NAMESPACE",
        value_delimiter = ','
    )]
    pub watch_namespaces: Vec<String>,
    /// DNS domain of the Kubernetes cluster
    #[arg(
        long,
        env = "REGISTRY_OPERATOR_CLUSTER_DOMAIN",
        value_name = "DOMAIN",
        default_value = "cluster.local",
        value_parser = domain
    )]
    pub cluster_domain: String,
    /// Listen address for /livez, /readyz and /metrics; the default accepts IPv6 and IPv4
    #[arg(
        long,
        env = "REGISTRY_OPERATOR_HTTP_LISTEN",
        value_name = "ADDRESS:PORT",
        default_value = "[::]:8080"
    )]
    pub http_listen: SocketAddr,
    /// Source of the default user and group IDs of pods
    #[arg(long, env = "REGISTRY_OPERATOR_POD_IDS", value_name = "MODE", default_value = "auto")]
    pub pod_ids: PodIds,
    /// Sync annotated Services with the clusters that set spec.sync.enabled
    #[arg(long, env = "REGISTRY_OPERATOR_SYNC")]
    pub sync: bool,
    /// Network that imported addresses may belong to; repeat the flag or use commas [default: none]
    #[arg(
        long = "sync-import-network",
        env = "REGISTRY_OPERATOR_SYNC_IMPORT_NETWORK",
        value_name = "CIDR",
        value_delimiter = ',',
        value_parser = network,
        requires = "sync"
    )]
    pub sync_import_networks: Vec<IpNet>,
    /// Namespace of the leader election Lease [default: the operator's namespace]
    #[arg(long, env = "REGISTRY_OPERATOR_LEASE_NAMESPACE", value_name = "NAMESPACE")]
    pub lease_namespace: Option<String>,
    /// Name of the leader election Lease
    #[arg(long, env = "REGISTRY_OPERATOR_LEASE_NAME", value_name = "NAME", default_value = LEASE_NAME)]
    pub lease_name: String,
    /// Unique leader election identity, usually the pod name [default: random]
    #[arg(long, env = "REGISTRY_OPERATOR_IDENTITY", value_name = "NAME")]
    pub identity: Option<String>,
    /// Log format
    #[arg(long, env = "REGISTRY_OPERATOR_LOG_FORMAT", value_name = "FORMAT", default_value = "text")]
    pub log_format: LogFormat,
    /// Log filter in RUST_LOG syntax
    #[arg(long, env = "REGISTRY_OPERATOR_LOG", value_name = "FILTER", default_value = "info")]
    pub log: String,
}

/// Source of the default user and group IDs of pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PodIds {
    /// `platform` on OpenShift, otherwise `fixed`.
    Auto,
    /// Use 65532, the image's user.
    Fixed,
    /// Leave the IDs unset. An admission controller must assign fsGroup.
    Platform,
}

/// Log format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

impl Args {
    /// The namespaces to watch, without duplicates. Empty means all namespaces.
    pub fn namespaces(&self) -> Vec<String> {
        let mut names: Vec<String> = self
            .watch_namespaces
            .iter()
            .map(|name| name.trim())
            .filter(|name| !name.is_empty())
            .map(str::to_owned)
            .collect();
        names.sort_unstable();
        names.dedup();
        names
    }
}

fn image(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Err("expected an image reference such as example.com/registry:0.1.0".to_owned()),
        image => Ok(image.to_owned()),
    }
}

fn network(text: &str) -> Result<IpNet, String> {
    text.trim().parse().map_err(|_| "expected a network such as 10.20.0.0/16 or fd00:20::/64".to_owned())
}

/// Validates a DNS domain and strips trailing dots. Pod names are prepended to the result.
fn domain(text: &str) -> Result<String, String> {
    let is_valid = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let domain = text.trim().trim_end_matches('.');
    if domain.split('.').all(is_valid) {
        Ok(domain.to_owned())
    } else {
        Err(format!("{text:?} is not a valid DNS domain (example: cluster.local)"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(flags: &[&str]) -> Result<Args, clap::Error> {
        let base = ["registry-operator", "--node-image", "registry.dev/registry:1"];
        Args::try_parse_from(base.iter().chain(flags))
    }

    #[test]
    fn only_the_image_is_required() {
        let args = parsed(&[]).unwrap();
        assert_eq!(args.cluster_domain, "cluster.local");
        assert_eq!(args.lease_name, "registry-operator");
        assert_eq!(args.http_listen.port(), 8080);
        assert!(args.namespaces().is_empty());
        assert!(Args::try_parse_from(["registry-operator", "--node-image", " "]).is_err());
    }

    #[test]
    fn namespaces_are_merged_and_deduplicated() {
        let args = parsed(&["--watch-namespace", "b,a", "--watch-namespace", "b"]).unwrap();
        assert_eq!(args.namespaces(), ["a", "b"]);
        // The chart renders an empty list as an empty string.
        assert!(parsed(&["--watch-namespace", ""]).unwrap().namespaces().is_empty());
    }

    #[test]
    fn import_networks_must_be_cidrs_and_require_sync() {
        let flag = "--sync-import-network";
        assert_eq!(parsed(&["--sync", flag, "10.0.0.0/8, fd00::/8"]).unwrap().sync_import_networks.len(), 2);
        assert!(parsed(&["--sync", flag, "10.0.0.0/33"]).is_err());
        assert!(parsed(&[flag, "10.0.0.0/8"]).is_err());
    }

    #[test]
    fn domain_is_validated_and_loses_its_trailing_dot() {
        assert_eq!(parsed(&["--cluster-domain", "k8s.example."]).unwrap().cluster_domain, "k8s.example");
        assert!(parsed(&["--cluster-domain", "a..b"]).is_err());
        assert!(parsed(&["--cluster-domain", ""]).is_err());
    }
}
