//! Raft errors, classified by how the caller can respond.

use std::io;

use super::status::LogPosition;

/// Why a proposal did not succeed (P/R4).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Not applied: this node is not the leader. Another node may be.
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader's Raft ID, if known.
        leader: Option<u64>,
    },
    /// Not applied: there is no leader, or this one cannot reach a majority.
    #[error("cannot reach a majority of voters")]
    NoQuorum,
    /// Not applied: too many proposals are pending (P/O1).
    #[error("too many pending proposals")]
    Overloaded,
    /// The command may have been applied, may be applied later, or may never be.
    #[error("the outcome is unknown")]
    OutcomeUnknown,
    /// Raft has stopped on this node. The outcome is unknown.
    #[error("Raft has stopped on this node")]
    Stopped,
}

/// Why a read index could not be obtained.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadIndexError {
    /// This node is not the leader.
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader's Raft ID, if known.
        leader: Option<u64>,
    },
    /// No majority confirmed the leadership before the deadline.
    #[error("timed out confirming leadership with a majority of voters")]
    NoQuorum,
    /// Raft has stopped on this node.
    #[error("Raft has stopped on this node")]
    Stopped,
}

/// Why a leadership transfer failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This node is not the leader.
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader's Raft ID, if known.
        leader: Option<u64>,
    },
    /// No other voter is eligible, reachable and caught up.
    #[error("no other voter is caught up")]
    NoCandidate,
    /// The requested voter is not responding to this leader.
    #[error("node {target} is not responding")]
    Silent {
        /// The voter's Raft ID.
        target: u64,
    },
    /// The chosen voter did not take over in time. This node may still be the leader.
    #[error("node {target} did not take over in time")]
    TimedOut {
        /// The voter's Raft ID.
        target: u64,
    },
    /// Raft has stopped on this node.
    #[error("Raft has stopped on this node")]
    Stopped,
}

/// Why the membership was not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// Not changed: this node is not the leader.
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader's Raft ID, if known.
        leader: Option<u64>,
    },
    /// Not changed: the membership differs from the expected one.
    #[error("the membership has changed; read it and retry")]
    Changed {
        /// The log position of the current membership.
        now: Option<LogPosition>,
    },
    /// Not changed: another change is not committed yet. Try again.
    #[error("another membership change is in progress; try again")]
    InProgress,
    /// Not changed: the member is not in the Raft membership.
    #[error("member {0} is not in the Raft membership")]
    UnknownMember(u64),
    /// Not changed: the change is invalid or unsafe.
    #[error("{0}")]
    Refused(String),
    /// The change may take effect now, later or never. It may also stop at a joint configuration, which the
    /// leader completes.
    #[error("the outcome is unknown; check the membership")]
    OutcomeUnknown,
    /// Raft has stopped on this node. The outcome is unknown.
    #[error("Raft has stopped on this node")]
    Stopped,
}

/// Why bootstrap failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InitializeError {
    /// The node already has a log or a vote. After a crash during bootstrap, this means success.
    #[error("the node already has a log or a vote")]
    NotEmpty,
    /// The voter set is empty or does not include this node.
    #[error("invalid initial members: {0}")]
    BadMembers(String),
    /// Raft has stopped on this node.
    #[error("Raft has stopped on this node")]
    Stopped,
}

/// Why Raft failed to start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The log or snapshot is corrupt or belongs to another node. The node enters quarantine (P/N10).
    #[error("{0}")]
    Corrupt(String),
    /// The node was a member, but its data directory has no log. The node reports `DISK_LOST` (P/N1).
    #[error("{0}")]
    DiskLost(String),
    /// The data was written by a newer binary. The node enters quarantine (P/O3).
    #[error("{0}")]
    Unsupported(String),
    /// The configuration, such as the timings, is invalid. The process exits with code 78.
    #[error("{0}")]
    Config(String),
    /// A read or write failed. The process exits with code 74.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory.
        path: String,
        /// The underlying error.
        source: io::Error,
    },
}
