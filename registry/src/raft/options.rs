//! Raft's startup options.

use std::path::PathBuf;
use std::time::Duration;

/// This node's Raft identity. It must be durable before Raft is built (P/N1).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftIdentity {
    /// UUID of the cluster.
    pub cluster_id: String,
    /// This node's Raft ID, never 0.
    pub raft_id: u64,
    /// UUID of the data directory.
    pub disk_id: String,
}

/// Raft's timings, which should be equal on all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timings {
    /// Interval between the leader's heartbeats.
    pub heartbeat_interval: Duration,
    /// Minimum time without a leader before an election.
    pub election_timeout_min: Duration,
    /// Maximum election timeout. Also the leader lease, during which a follower rejects other candidates.
    pub election_timeout_max: Duration,
}

impl Default for Timings {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(50),
            election_timeout_min: Duration::from_millis(150),
            election_timeout_max: Duration::from_millis(300),
        }
    }
}

/// Settings of one node (P/S2).
#[derive(Debug, Clone)]
pub struct RaftOptions {
    /// The data directory. The log and snapshots each get a subdirectory.
    pub directory: PathBuf,
    /// This node's identity.
    pub identity: RaftIdentity,
    /// Heartbeat and election timings.
    pub timings: Timings,
    /// True if the `joined` flag is durable, in which case an empty log means that the disk was lost (P/N1).
    pub joined: bool,
    /// Size of a log segment, in bytes.
    pub segment_bytes: u64,
    /// Minimum space reserved for use when the disk is full (P/W5), in bytes.
    pub reserve_bytes: u64,
    /// Size of the in-memory cache of recent entries, in payload bytes.
    pub log_cache_bytes: u64,
    /// A snapshot is taken when the log written since the last one reaches both this size and that snapshot's
    /// size.
    pub snapshot_min_bytes: u64,
    /// A snapshot is taken at this interval if any entry was applied since the last one.
    pub snapshot_max_age: Duration,
    /// Entries retained after a snapshot covers them, so that a follower can catch up from the log.
    pub keep_log_entries: u64,
}

impl RaftOptions {
    /// Creates options with the default settings.
    pub fn new(directory: PathBuf, identity: RaftIdentity) -> Self {
        Self {
            directory,
            identity,
            timings: Timings::default(),
            joined: false,
            segment_bytes: 64 << 20,
            reserve_bytes: 64 << 20,
            log_cache_bytes: 4 << 20,
            snapshot_min_bytes: 64 << 20,
            snapshot_max_age: Duration::from_secs(3600),
            keep_log_entries: 200_000,
        }
    }
}
