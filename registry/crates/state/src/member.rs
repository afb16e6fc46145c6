//! Member records, which bind Raft IDs to disks (P/N2). Raft itself tracks which members vote.

use smol_str::SmolStr;

use crate::command::MemberSpec;
use crate::ids::RaftId;

/// A member of the cluster. It keeps its Raft ID until it is removed, which is permanent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its Raft ID.
    pub raft_id: RaftId,
    /// The node's configured name. Two members share a name while one replaces the other (P/N4).
    pub node_id: SmolStr,
    /// The ID of its data directory; unique among members.
    pub disk_id: SmolStr,
    /// `HOST:PORT` for peers.
    pub peer_endpoint: SmolStr,
    /// `HOST:PORT` for clients.
    pub client_endpoint: SmolStr,
}

/// The record of a removed member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tombstone {
    /// Its former Raft ID.
    pub raft_id: RaftId,
    /// Its disk, which cannot rejoin under any Raft ID.
    pub disk_id: SmolStr,
}

impl Member {
    pub(crate) fn new(raft_id: RaftId, spec: &MemberSpec) -> Self {
        Self {
            raft_id,
            node_id: SmolStr::new(&spec.node_id),
            disk_id: SmolStr::new(&spec.disk_id),
            peer_endpoint: SmolStr::new(&spec.peer_endpoint),
            client_endpoint: SmolStr::new(&spec.client_endpoint),
        }
    }
}
