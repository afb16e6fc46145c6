//! Raft's status, in types that are independent of openraft.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use tokio::time::Instant;

/// One node's period as leader, identified by term and Raft ID.
///
/// Two nodes can lead in succession within one term (F6), so the term alone is ambiguous.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Leadership {
    /// Raft term.
    pub term: u64,
    /// The leader's Raft ID.
    pub node: u64,
}

impl fmt::Display for Leadership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "term {} of node {}", self.term, self.node)
    }
}

/// Identifies a log entry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogPosition {
    /// The leadership in which the entry was proposed.
    pub leadership: Leadership,
    /// The entry's index, starting at 0.
    pub index: u64,
}

/// A node's current vote.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Vote {
    /// The term and candidate voted for.
    pub leadership: Leadership,
    /// True once a majority granted it.
    pub committed: bool,
}

/// A member's details, as stored in membership entries and snapshots.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Member {
    /// Configured name, e.g. `registry-node-1`.
    pub name: String,
    /// `HOST:PORT` for other nodes.
    pub peer_endpoint: String,
    /// `HOST:PORT` for clients.
    pub client_endpoint: String,
    /// UUID of the member's data directory.
    pub disk_id: String,
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.name, self.peer_endpoint)
    }
}

/// The voters and learners of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Membership {
    /// The entry that established this membership; `None` before the first.
    pub position: Option<LogPosition>,
    /// True if that entry is committed.
    pub committed: bool,
    /// One voter set, or two during a joint configuration.
    pub configs: Vec<BTreeSet<u64>>,
    /// All members, including learners, by Raft ID.
    pub members: BTreeMap<u64, Member>,
}

impl Membership {
    /// The Raft IDs of the voters in all sets.
    pub fn voters(&self) -> BTreeSet<u64> {
        self.configs.iter().flatten().copied().collect()
    }

    /// Finds a member and its Raft ID by name.
    #[deprecated(note = "search `members`")]
    pub fn member_named(&self, name: &str) -> Option<(u64, &Member)> {
        self.members.iter().find(|(_, member)| member.name == name).map(|(id, member)| (*id, member))
    }
}

/// A node's Raft role.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Role {
    /// Replicates without voting, or is not in any membership.
    #[default]
    Learner,
    /// Replicates and votes.
    Follower,
    /// Is requesting votes.
    Candidate,
    /// Believes that it is the leader.
    Leader,
    /// Raft has stopped on this node.
    Stopped,
}

/// A member's replication progress, as the leader sees it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Follower {
    /// The last entry known to be durable on the member, if any.
    pub matched: Option<LogPosition>,
    /// Send time of the last heartbeat that the member acknowledged.
    pub last_contact: Option<Instant>,
    /// Progress of the snapshot transfer to the member, if one is running.
    pub snapshot_percent: Option<u8>,
}

/// A point-in-time view of Raft on this node. Cheap to clone.
///
/// Every field is a hint that may already be outdated. For a guarantee, use
/// [`Consensus::read_index`](super::Consensus::read_index).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RaftStatus {
    /// This node's Raft ID.
    pub raft_id: u64,
    /// This node's role.
    pub role: Role,
    /// The current term.
    pub term: u64,
    /// The current vote.
    pub vote: Vote,
    /// The leader's Raft ID, which may be this node's. `None` if no leader is known, or if it has been silent
    /// for more than 2 × `election_timeout_max`.
    pub leader: Option<u64>,
    /// On a follower: the time of the last contact with the leader of its vote.
    pub leader_contact: Option<Instant>,
    /// The latest known membership, committed or not.
    pub membership: Arc<Membership>,
    /// Index of the last log entry.
    pub last_log_index: Option<u64>,
    /// Last entry known to be committed.
    pub committed: Option<LogPosition>,
    /// Last entry applied.
    pub applied: Option<LogPosition>,
    /// Last entry in the newest snapshot.
    pub snapshot: Option<LogPosition>,
    /// Last entry removed from the log.
    pub purged: Option<LogPosition>,
    /// On the leader: send time of the latest request that a quorum acknowledged.
    pub last_quorum_acked: Option<Instant>,
    /// On the leader: each member's progress, by Raft ID.
    pub followers: Arc<BTreeMap<u64, Follower>>,
    /// Why Raft stopped, or `None` while it runs. The process must then stop too (P/N10).
    pub failed: Option<Failure>,
}

impl RaftStatus {
    /// This node's leadership, while it believes that it is the leader.
    pub fn leadership(&self) -> Option<Leadership> {
        (self.role == Role::Leader && self.vote.committed).then_some(self.vote.leadership)
    }

    /// The number of entries by which `member` trails the leader's log, if known.
    pub fn lag(&self, member: u64) -> Option<u64> {
        let last = self.last_log_index?;
        if member == self.raft_id {
            return Some(0);
        }
        Some(last.saturating_sub(self.followers.get(&member)?.matched?.index))
    }
}

/// Why Raft stopped on this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// A shutdown was requested.
    Stopped,
    /// The log or a snapshot could not be read or written. The process exits with code 74.
    Storage(String),
    /// This binary does not support an entry. The node enters quarantine (P/N10, P/O3).
    Unsupported(String),
    /// A bug. The process exits with code 70.
    Panicked(String),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stopped => write!(f, "Raft was stopped"),
            Self::Storage(reason) => write!(f, "log or snapshot failed: {reason}"),
            Self::Unsupported(reason) => write!(f, "the log requires a newer binary: {reason}"),
            Self::Panicked(reason) => write!(f, "Raft panicked: {reason}"),
        }
    }
}
