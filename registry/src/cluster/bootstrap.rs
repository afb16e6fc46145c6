//! Bootstrap decisions: forming a new cluster from the configured node list (P/N3).
//!
//! This module performs no I/O; `node/bootstrap.rs` drives it. The node with the bytewise smallest name is
//! the bootstrap node, and the others wait for its Prepare. Bootstrap stops if any listed node has data, so a
//! wiped node cannot create a second cluster.

use std::collections::BTreeMap;

use registry_proto::internal::{HelloResponse, NodeState};

#[cfg(test)]
mod bootstrap_test;

/// The state that a listed node reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerState {
    /// No response yet.
    Silent,
    /// It has a different node list.
    OtherList,
    /// A different node responds at its address.
    OtherNode {
        /// The name of that node.
        node_id: String,
    },
    /// It has neither log nor vote, and at most a prepared member ID.
    Empty {
        /// The node's disk ID.
        disk_id: String,
        /// The prepared cluster ID, if any.
        offered: Option<String>,
    },
    /// It has joined a cluster but has no membership: it is starting, or bootstrap was interrupted.
    Adopted {
        /// The node's disk ID.
        disk_id: String,
        /// The cluster it belongs to.
        cluster_id: String,
    },
    /// It has a log, a vote or a snapshot, or has lost them.
    Settled {
        /// The cluster it belongs to.
        cluster_id: String,
    },
}

impl PeerState {
    /// Classifies a Hello response, given the expected `node_id` and node list `digest`.
    pub fn of(response: &HelloResponse, node_id: &str, digest: &[u8; 32]) -> Self {
        let identity = response.identity.clone().unwrap_or_default();
        if identity.node_id != node_id {
            return Self::OtherNode { node_id: identity.node_id };
        }
        let offered = (!identity.cluster_id.is_empty()).then_some(identity.cluster_id);
        match response.state() {
            // The list only matters for empty nodes: a node with data always stops bootstrap.
            NodeState::Pristine | NodeState::Prepared if response.nodes_digest != digest.as_slice() => {
                Self::OtherList
            }
            NodeState::Pristine | NodeState::Prepared => Self::Empty { disk_id: identity.disk_id, offered },
            NodeState::Adopted => {
                Self::Adopted { disk_id: identity.disk_id, cluster_id: offered.unwrap_or_default() }
            }
            _ => Self::Settled { cluster_id: offered.unwrap_or_default() },
        }
    }
}

/// The local node, which has neither log nor vote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalNode {
    /// The node's name.
    pub node_id: String,
    /// The prepared cluster ID, if any.
    pub cluster_id: Option<String>,
}

/// The next bootstrap step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Retry later. Carries the readiness message.
    Wait(String),
    /// A cluster already exists; join it instead.
    StandAside {
        /// The node that reported the cluster.
        node_id: String,
        /// The ID of that cluster.
        cluster_id: String,
    },
    /// The cluster that this node bootstrapped is running, so the local log was lost.
    DiskLost {
        /// A member of that cluster.
        node_id: String,
    },
    /// Send Prepare to every listed node.
    Offer {
        /// The cluster ID of an earlier attempt; `None` to generate one.
        cluster_id: Option<String>,
    },
}

/// Decides the next step. `responses` holds every other listed node by name.
pub fn decide(own: &LocalNode, responses: &BTreeMap<String, PeerState>) -> Step {
    for (name, response) in responses {
        match response {
            PeerState::Settled { cluster_id } | PeerState::Adopted { cluster_id, .. }
                if own.cluster_id.as_ref() != Some(cluster_id) =>
            {
                return Step::StandAside { node_id: name.clone(), cluster_id: cluster_id.clone() };
            }
            _ => {}
        }
    }
    let bootstrap_node =
        responses.keys().map(String::as_str).chain([own.node_id.as_str()]).min().unwrap_or_default();
    if bootstrap_node != own.node_id {
        // The cluster started without this node. A leader usually contacts it shortly, but it may have been
        // removed already, which only a Join request reveals.
        let has_data = |response: &PeerState| matches!(response, PeerState::Settled { .. });
        if let Some(cluster_id) = own.cluster_id.clone()
            && let Some((name, _)) = responses.iter().find(|(_, response)| has_data(response))
        {
            return Step::StandAside { node_id: name.clone(), cluster_id };
        }
        return match (&own.cluster_id, responses.get(bootstrap_node)) {
            (Some(_), _) => Step::Wait(format!("waiting for {bootstrap_node} to start the cluster")),
            (None, Some(PeerState::Silent) | None) => {
                Step::Wait(format!("waiting for {bootstrap_node}, the bootstrap node, to become reachable"))
            }
            (None, Some(response)) => Step::Wait(match config_error(bootstrap_node, response) {
                Some(config_error) => config_error,
                None => format!("waiting for {bootstrap_node} to bootstrap the cluster"),
            }),
        };
    }
    if let Some(name) = responses.iter().find_map(|(name, response)| {
        // Other nodes have data only after the bootstrap node's first entry was durable.
        matches!(response, PeerState::Settled { .. }).then(|| name.clone())
    }) {
        return Step::DiskLost { node_id: name };
    }
    let errors: Vec<String> =
        responses.iter().filter_map(|(name, response)| config_error(name, response)).collect();
    if !errors.is_empty() {
        return Step::Wait(errors.join("; "));
    }
    let silent: Vec<&str> = responses
        .iter()
        .filter(|(_, response)| **response == PeerState::Silent)
        .map(|(name, _)| name.as_str())
        .collect();
    if !silent.is_empty() {
        return Step::Wait(format!("bootstrapping cluster; waiting for {}", silent.join(", ")));
    }
    Step::Offer { cluster_id: own.cluster_id.clone() }
}

fn config_error(name: &str, response: &PeerState) -> Option<String> {
    match response {
        PeerState::OtherList => Some(format!(
            "cluster.nodes differs on {name}: configure the same list on all nodes and restart them"
        )),
        PeerState::OtherNode { node_id } => Some(format!(
            "{node_id} responds at the address of {name}: correct host or raft_port in cluster.nodes"
        )),
        PeerState::Silent
        | PeerState::Empty { .. }
        | PeerState::Adopted { .. }
        | PeerState::Settled { .. } => None,
    }
}

/// How a node handles a Prepare request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PrepareDecision {
    /// Persist the member ID and accept.
    Take,
    /// Accept: the ID is already stored.
    Known,
    /// Reject: the node lists differ.
    OtherList,
    /// Reject: the request is for a different disk.
    OtherDisk,
    /// Reject: the node has a log, a vote or a final member ID.
    NotEmpty,
}

/// Checks a Prepare request. `is_empty`: the node has neither log nor vote. `same_id`: the proposed ID is
/// already stored. `is_bound`: the node joined or was admitted under the stored ID.
pub fn check_prepare(
    same_list: bool,
    same_disk: bool,
    is_empty: bool,
    same_id: bool,
    is_bound: bool,
) -> PrepareDecision {
    if !same_list {
        PrepareDecision::OtherList
    } else if !same_disk {
        PrepareDecision::OtherDisk
    } else if !is_empty {
        PrepareDecision::NotEmpty
    } else if same_id {
        PrepareDecision::Known
    } else if is_bound {
        PrepareDecision::NotEmpty
    } else {
        PrepareDecision::Take
    }
}
