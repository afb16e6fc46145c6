//! Node configuration, from a JSON or YAML file, the environment and flags, in increasing precedence.
//!
//! `config/keys.rs` declares every setting. Validation, environment variables, `registry config
//! print-default` and the reference page derive from that table. All errors are reported together (P/S1,
//! P/S2, P/S4).

mod adapters;
mod checks;
mod hosts;
mod keys;
mod layers;
mod nodes;
mod print;
mod security;
mod validate;
mod values;
mod warnings;

#[cfg(test)]
mod config_test;
#[cfg(test)]
mod input_test;

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use registry_state::ClusterSettings;

use crate::model::limits::{CONNECTIONS, CONNECTIONS_PER_ADDRESS};

pub use adapters::{ConsoleConfig, ConsulConfig, DnsConfig, IdScope};
pub use checks::ChecksConfig;
pub(crate) use hosts::{is_loopback, is_wildcard, parse_host};
pub(crate) use keys::variable;
pub use layers::{Sources, is_own_variable};
pub use nodes::{Node, endpoint, nodes_digest};
pub use print::{markdown_reference, print_default};
pub use security::{SecurityConfig, SecurityMode};
pub use validate::{check_all, load};
pub use warnings::warnings;

/// A configuration in which every value is within its bounds and every relation holds.
#[derive(Debug, Clone, PartialEq)]
pub struct ValidConfig {
    /// The node that this process is.
    pub node: Node,
    /// All nodes of the file, sorted by `node_id`. After bootstrap they are only seeds (P/N3). The node itself
    /// may be missing: see [`founds`](Self::founds).
    pub nodes: Vec<Node>,
    /// BLAKE3 of the canonical list of nodes; must match on all bootstrap nodes.
    pub nodes_digest: [u8; 32],
    /// Host that the listeners bind: a name or an address without port.
    pub listen: String,
    /// Port of `/livez`, `/readyz` and `/metrics`.
    pub http_port: u16,
    /// The data directory.
    pub data_dir: PathBuf,
    /// File with the token that AdminService asks for; without it only loopback is answered (P/S3).
    pub admin_token_file: Option<PathBuf>,
    /// Peer endpoints of a running cluster. If set, the node joins instead of bootstrapping.
    pub join: Vec<String>,
    /// Timings of Raft and how much log is kept.
    pub raft: RaftConfig,
    /// Whether this node takes part in fast failover.
    pub fast_failover: bool,
    /// The write-ahead log.
    pub log: LogConfig,
    /// When snapshots are taken.
    pub snapshot: SnapshotConfig,
    /// Bounds of watches at this node.
    pub watch: WatchConfig,
    /// Graceful shutdown timeouts.
    pub shutdown: ShutdownConfig,
    /// Connection and memory limits.
    pub limits: LimitsConfig,
    /// Automatic finalization of upgrades.
    pub upgrade: UpgradeConfig,
    /// TLS, authentication and rate limits.
    pub security: SecurityConfig,
    /// The Consul API.
    pub consul: ConsulConfig,
    /// The DNS server.
    pub dns: DnsConfig,
    /// The web console.
    pub console: ConsoleConfig,
    /// The probe policy of health checks.
    pub checks: ChecksConfig,
    /// Initial cluster settings. Read only at bootstrap, and replicated afterwards (P/S1).
    pub cluster_settings: ClusterSettings,
}

/// Timings of Raft. Should be equal at all nodes; a difference is reported, not refused (P/N2).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftConfig {
    /// How often a leader reports to its followers.
    pub heartbeat_interval: Duration,
    /// Shortest silence of the leader after which a follower asks for votes.
    pub election_timeout_min: Duration,
    /// Longest such silence; also the lease that a follower grants to its leader.
    pub election_timeout_max: Duration,
    /// Log entries kept behind a snapshot so that a follower catches up without one.
    pub max_in_snapshot_log_to_keep: u64,
}

/// Bounds of the write-ahead log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogConfig {
    /// Size of one segment file.
    pub segment_bytes: u64,
    /// Least space kept allocated for the time when the disk is full.
    pub reserve_bytes: u64,
    /// Payload of recent entries kept in memory.
    pub cache_bytes: u64,
}

/// When a snapshot is taken: after so many bytes (or its own size, if larger), or after so long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotConfig {
    /// Payload logged since the last snapshot.
    pub min_bytes: u64,
    /// Age of the last snapshot, if anything was logged since.
    pub max_age: Duration,
}

/// Bounds of watches at one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchConfig {
    /// Open watches.
    pub max_watches: u64,
    /// Events queued for all watches together.
    pub max_queue_bytes: u64,
}

/// Graceful shutdown timeouts (P/N9).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShutdownConfig {
    /// How long the node stays ready after SIGTERM, for connections that are still being routed to it.
    pub linger: Duration,
    /// Longest wait for in-flight requests.
    pub drain: Duration,
}

/// Connection and memory limits of one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LimitsConfig {
    /// Maximum number of client connections.
    pub connections: usize,
    /// Maximum number of client connections from one IP address.
    pub connections_per_address: usize,
    /// Memory available to the node. `None` uses the cgroup limit, and 0 means unlimited.
    pub memory_bytes: Option<u64>,
}

impl Default for LimitsConfig {
    fn default() -> Self {
        Self {
            connections: CONNECTIONS,
            connections_per_address: CONNECTIONS_PER_ADDRESS,
            memory_bytes: None,
        }
    }
}

/// When this node, as leader, raises the feature level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UpgradeConfig {
    /// Whether the level is raised without an administrator's request.
    pub auto_finalize: bool,
    /// How long all members must have supported the new level.
    pub finalize_after: Duration,
}

impl ValidConfig {
    /// Whether the node takes part in bootstrap. A joining or unlisted node waits to be added instead.
    pub fn founds(&self) -> bool {
        self.join.is_empty() && self.nodes.iter().any(|node| node.node_id == self.node.node_id)
    }

    /// Where the listener for clients binds.
    pub fn client_bind(&self) -> String {
        endpoint(&self.listen, self.node.client_port)
    }

    /// Where the listener for nodes and administration binds.
    pub fn peer_bind(&self) -> String {
        endpoint(&self.listen, self.node.raft_port)
    }

    /// Where the HTTP listener binds.
    pub fn http_bind(&self) -> String {
        endpoint(&self.listen, self.http_port)
    }
}

/// Everything that is wrong with a configuration, one line each.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigErrors(pub Vec<String>);

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("\n"))
    }
}

impl std::error::Error for ConfigErrors {}
