//! Responses to `AdminService.Status`. Each node reports its own state, and the leader also reports all
//! members.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use registry_proto::internal::ClusterSettings;

/// The result of a status request to a node.
#[derive(Debug, Clone, PartialEq)]
pub enum StatusResult {
    /// No response, with the reason. Includes pods that were not queried because they have no address yet.
    Silent(String),
    /// The node's report.
    Told(Box<NodeReport>),
}

/// A node's report of its own state.
#[derive(Debug, Clone, PartialEq)]
pub struct NodeReport {
    /// Lifecycle state.
    pub state: NodeState,
    /// ID of the cluster that the node belongs or belonged to. Empty if none is known.
    pub cluster_id: String,
    /// Raft ID, or 0 if the node is pristine.
    pub raft_id: u64,
    /// Disk ID.
    pub disk_id: String,
    /// Whether the node serves clients.
    pub ready: bool,
    /// Why the node is not ready.
    pub not_ready_because: String,
    /// Version of the node's binary.
    pub version: String,
    /// Feature level enabled in the cluster, as this member knows it.
    pub feature_level: u32,
    /// Highest feature level that the member's binary supports.
    pub max_feature_level: u32,
    /// The node's current Raft term.
    pub term: u64,
    /// Raft ID of the leader that the node knows, or 0 if none.
    pub leader_raft_id: u64,
    /// Time since the last contact with a leader or, on the leader, with a majority. `None` if there was
    /// none.
    pub leader_contact: Option<Duration>,
    /// Names of all voters and learners in the node's membership, which may be stale.
    pub known_members: Vec<String>,
    /// Voters of that membership: one set, or two during a change.
    pub known_voters: Vec<BTreeSet<u64>>,
    /// ID of the last log entry.
    pub last_log: LogId,
    /// Whether the volume has no space left for the log.
    pub disk_full: bool,
    /// The leader's report, or `None` if this node is not the leader.
    pub leading: Option<LeaderReport>,
}

/// A node's lifecycle state; see `NodeState` in the peer protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NodeState {
    /// A state that this operator does not recognize. The node is left alone.
    NotKnown,
    /// No identity, no data.
    Pristine,
    /// Assigned a Raft ID by a bootstrap that has not completed.
    Prepared,
    /// Has an identity, but does not yet know of a membership that includes it.
    Adopted,
    /// A non-voting member.
    Learner,
    /// A voting member.
    Voter,
    /// Removed from the cluster and waiting for readmission.
    Removed,
    /// Has a member's identity but no log, and is waiting for readmission.
    DiskLost,
    /// Running, but excluded from Raft until an administrator intervenes.
    Quarantined,
}

/// The cluster as its leader sees it.
#[derive(Debug, Clone, PartialEq)]
pub struct LeaderReport {
    /// Time since the last contact with a majority, or `None` if there was none.
    pub quorum_age: Option<Duration>,
    /// The current membership.
    pub membership: ObservedMembership,
    /// All nodes with a Raft ID, including those joining or leaving, keyed by that ID.
    pub members: BTreeMap<u64, ObservedMember>,
    /// The replicated settings; `None` if they could not be read.
    pub settings: Option<ObservedSettings>,
    /// Description of the membership change in progress. Empty if there is none.
    pub busy_with: String,
    /// Description of the last failed membership step. Empty if there is none.
    pub trouble: String,
}

/// A position in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct LogId {
    /// Raft ID of that leader.
    pub term: u64,
    /// Raft id of that leader.
    pub raft_id: u64,
    /// Index of the entry.
    pub index: u64,
}

/// The membership and the log entry that set it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ObservedMembership {
    /// ID of that entry. Membership changes pass it as a precondition.
    pub log_id: LogId,
    /// Whether the entry is committed.
    pub committed: bool,
    /// Voters: one set, or two while the membership changes.
    pub configs: Vec<BTreeSet<u64>>,
}

/// A member as the leader knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedMember {
    /// The member's configured name, which is its pod's name.
    pub name: String,
    /// The disk that its Raft ID is bound to.
    pub disk_id: String,
    /// Its role in the membership.
    pub place: MemberPhase,
    /// The state that the node reports, or `None` if it has not responded to this leader yet.
    pub state: Option<NodeState>,
    /// Whether it has not responded for `dead_member_after`.
    pub dead: bool,
    /// Whether it has announced a graceful shutdown.
    pub stopping: bool,
    /// Time since its last response, or `None` if it has not responded during this leadership.
    pub last_answer: Option<Duration>,
    /// Number of entries by which its log trails the leader's, if known.
    pub lag_entries: Option<u64>,
    /// How long it has been continuously responsive and caught up, or `None` if it is not.
    pub caught_up_for: Option<Duration>,
    /// Version of its binary. Empty if unknown.
    pub version: String,
}

/// A member's role in the membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberPhase {
    /// Has a Raft ID and is about to become a learner.
    Admitted,
    /// Receives the log but does not vote.
    Learner,
    /// Votes. During a membership change, this covers both the old and the new voter set.
    Voter,
    /// Has left the membership. Its Raft ID is about to be tombstoned.
    Leaving,
}

/// The current and desired replicated settings.
#[derive(Debug, Clone, PartialEq)]
pub struct ObservedSettings {
    /// The settings that the leader returned.
    pub now: ClusterSettings,
    /// The current settings overlaid with the spec: membership owner, `voters_target` and `spec.registry`.
    /// The version is ignored.
    pub wanted: ClusterSettings,
}
