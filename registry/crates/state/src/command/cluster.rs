//! Commands for bootstrap, membership, settings and the feature level.

use prost::Message;

use crate::ids::{Epoch, RaftId};
use crate::settings::{ClusterSettings, MembershipOwner};

/// Bootstraps the cluster (P/N3). A retry with the same cluster ID changes nothing.
#[derive(Clone, PartialEq, Message)]
pub struct InitCluster {
    /// UUID of the cluster.
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    /// The random epoch; must not be 0.
    #[prost(fixed64, tag = "2")]
    pub epoch: Epoch,
    /// The initial settings; the defaults if unset.
    #[prost(message, optional, tag = "3")]
    pub settings: Option<ClusterSettings>,
    /// The initial members.
    #[prost(message, repeated, tag = "4")]
    pub members: Vec<MemberSpec>,
    /// The Raft ID of the next member to be added; higher than those of `members`.
    #[prost(uint64, tag = "5")]
    pub next_raft_id: RaftId,
}

/// Describes a member in a command.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct MemberSpec {
    /// The Raft ID; 0 in [`AddMember`], which assigns it.
    #[prost(uint64, tag = "1")]
    pub raft_id: RaftId,
    /// The node's configured name.
    #[prost(string, tag = "2")]
    pub node_id: String,
    /// The ID of its data directory.
    #[prost(string, tag = "3")]
    pub disk_id: String,
    /// `HOST:PORT` for peers.
    #[prost(string, tag = "4")]
    pub peer_endpoint: String,
    /// `HOST:PORT` for clients.
    #[prost(string, tag = "5")]
    pub client_endpoint: String,
}

/// Assigns a Raft ID to a disk (P/N4, step 1). A disk that already has one keeps it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AddMember {
    /// The new member, with `raft_id` 0.
    #[prost(message, optional, tag = "1")]
    pub member: Option<MemberSpec>,
    /// The requester, which must be the current membership owner (P/N7).
    #[prost(enumeration = "MembershipOwner", tag = "2")]
    pub owner: i32,
}

/// Removes members permanently (P/N4, step 5).
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RemoveMembers {
    /// The members to remove.
    #[prost(uint64, repeated, tag = "1")]
    pub raft_ids: Vec<RaftId>,
    /// The requester, which must be the current membership owner (P/N7).
    #[prost(enumeration = "MembershipOwner", tag = "2")]
    pub owner: i32,
}

/// Changes the settings (P/S1).
#[derive(Clone, PartialEq, Message)]
pub struct UpdateSettings {
    /// The command is rejected unless the settings have this version.
    #[prost(uint64, tag = "1")]
    pub expected_version: u64,
    /// The complete new settings.
    #[prost(message, optional, tag = "2")]
    pub settings: Option<ClusterSettings>,
}

/// Raises the feature level (P/O3); never lowers it. The proposer must have verified that every member
/// supports the level. A new cluster applies this before [`InitCluster`].
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RaiseFeatureLevel {
    /// The new level.
    #[prost(uint32, tag = "1")]
    pub level: u32,
}
