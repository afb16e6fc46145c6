//! Configuration files.

use registry::config::print_default;

use super::Seed;

const SMALL: &str = "cluster: {nodes: [{node_id: a, host: 127.0.0.1, client_port: 1, raft_port: 2}]}\n";

const POD: &str = "listen: 0.0.0.0
data_dir: /var/lib/registry
host_pattern: '{node_id}.demo-peers.production.svc.cluster.local'
cluster_settings: {membership_owner: operator}
cluster:
  nodes:
    - {node_id: demo-0, host: demo-0.demo-peers.production.svc.cluster.local, client_port: 8080, raft_port: 9080, http_port: 9180}
";

const JOINING: &str = "join: '10.0.0.1:9080, [::1]:9081'
log: {segment_bytes: 2500000, cache_bytes: 8MiB}
snapshot: {max_age: 90m}
cluster:
  nodes:
    - node_id: d
      host: '::1'
      client_port: 8080
      raft_port: 9080
";

const JSON: &str = r#"{
  "cluster": { "nodes": [
    { "node_id": "a", "host": "a.example", "client_port": 8080, "raft_port": 9080 },
    { "node_id": "b", "host": "b.example", "client_port": 8080, "raft_port": 9080 },
    { "node_id": "c", "host": "c.example", "client_port": 8080, "raft_port": 9080 } ] },
  "raft": { "election_timeout_min": 300, "election_timeout_max": 600, "heartbeat_interval": 100 }
}
"#;

/// Covers every setting and each file syntax.
pub(super) fn files() -> Vec<Seed> {
    let all = print_default();
    [("all", all.as_str()), ("small", SMALL), ("pod", POD), ("joining", JOINING), ("json", JSON)]
        .map(|(name, text)| (name.to_owned(), text.as_bytes().to_vec()))
        .into()
}
