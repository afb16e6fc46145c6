//! Builds the cluster status from one node's information.

mod health;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use registry_proto::v1;
use registry_state::{FEATURE_LEVEL, State};
use tokio::time::Instant;

use self::health::Evidence;
use crate::cluster::health::MemberReport;
use crate::config::Node;
use crate::model::convert;
use crate::raft::{RaftStatus, Role};
use crate::service::header;

#[cfg(test)]
#[path = "view_test.rs"]
mod tests;

/// The inputs of one node's cluster status.
pub(super) struct LocalView<'a> {
    pub(super) raft: &'a RaftStatus,
    pub(super) state: &'a State,
    /// `election_timeout_max`.
    pub(super) lease: Duration,
    pub(super) now: Instant,
    /// Why this node is quarantined, if it is.
    pub(super) quarantine: Option<&'a str>,
    /// The probe results. Only the leader has them.
    pub(super) reports: &'a BTreeMap<u64, MemberReport>,
    /// The members whose state hash differs from the leader's. Only the leader has them.
    pub(super) differing: &'a BTreeSet<u64>,
}

/// A member's identity, without its health.
struct MemberIdentity {
    raft_id: u64,
    node_id: String,
    client_endpoint: String,
    peer_endpoint: String,
}

impl LocalView<'_> {
    /// The status, without the header and the watch count.
    pub(super) fn status(&self) -> v1::ClusterStatusResponse {
        let mut members: Vec<_> =
            self.member_identities().into_iter().map(|member| self.member(member)).collect();
        members.sort_by(|a, b| (&a.node_id, a.raft_id).cmp(&(&b.node_id, b.raft_id)));
        let quorum = self.quorum(&members);
        let is_authoritative = self.is_leader() && quorum.available;
        let source = if is_authoritative { v1::StatusSource::Leader } else { v1::StatusSource::Node };
        let leader = self.raft.leader.and_then(|id| members.iter().find(|member| member.raft_id == id));
        v1::ClusterStatusResponse {
            // Set by the node that responds to the client.
            security_mode: 0,
            header: None,
            source: source as i32,
            cluster_id: self.state.cluster_id().unwrap_or_default().to_owned(),
            leader_id: leader.map(|leader| leader.node_id.clone()).unwrap_or_default(),
            term: self.raft.term,
            quorum: Some(quorum),
            revision: self.state.revision(),
            epoch: self.state.epoch(),
            service_count: count(self.state.service_count()),
            instances: Some(convert::counts(self.state.counts())),
            lease_count: count(self.state.lease_count()),
            watch_count: 0,
            feature_level: self.state.cluster_id().map_or(0, |_| self.state.feature_level()),
            members,
            voter_sets: self.raft.membership.configs.iter().map(voter_set).collect(),
        }
    }

    /// The members of both the state and the Raft membership. A joining or leaving member is in only one of
    /// them.
    fn member_identities(&self) -> Vec<MemberIdentity> {
        let in_raft = self.raft.membership.members.iter().map(|(raft_id, member)| MemberIdentity {
            raft_id: *raft_id,
            node_id: member.name.clone(),
            client_endpoint: member.client_endpoint.clone(),
            peer_endpoint: member.peer_endpoint.clone(),
        });
        let in_state = self.state.members().map(|member| MemberIdentity {
            raft_id: member.raft_id,
            node_id: member.node_id.to_string(),
            client_endpoint: member.client_endpoint.to_string(),
            peer_endpoint: member.peer_endpoint.to_string(),
        });
        let by_id: BTreeMap<u64, MemberIdentity> =
            in_state.chain(in_raft).map(|member| (member.raft_id, member)).collect();
        by_id.into_values().collect()
    }

    fn member(&self, identity: MemberIdentity) -> v1::Member {
        let id = identity.raft_id;
        let kind = self.kind(id);
        let is_self = id == self.raft.raft_id;
        let report = self.reports.get(&id);
        let since_contact = if is_self { Some(Duration::ZERO) } else { self.since_contact(id) };
        let follower = self.raft.followers.get(&id).filter(|_| self.is_leader());
        let evidence = Evidence {
            in_raft: kind != v1::MemberKind::Joining,
            since_contact,
            lag: if self.is_leader() { self.raft.lag(id) } else { None },
            snapshot_percent: follower.and_then(|follower| follower.snapshot_percent),
            report,
            state_differs: self.differing.contains(&id),
        };
        let (health, detail) = self.health(is_self, evidence);
        let probe = report.and_then(|report| report.answer.as_ref());
        let applied = match probe.filter(|_| report.is_some_and(|report| report.failures_in_row == 0)) {
            _ if is_self => Some(self.raft.applied.map_or(0, |applied| applied.index)),
            probe => probe.map(|probe| probe.applied_index),
        };
        let version =
            if is_self { Some(env!("CARGO_PKG_VERSION")) } else { probe.map(|probe| &*probe.version) };
        let since_probe = report.and_then(|report| report.last_answer);
        let since_probe = since_probe.map(|at| self.now.saturating_duration_since(at));
        v1::Member {
            raft_id: id,
            node_id: identity.node_id,
            client_endpoint: identity.client_endpoint,
            peer_endpoint: identity.peer_endpoint,
            role: self.role(id, is_self, kind) as i32,
            kind: kind as i32,
            health: health as i32,
            lag_entries: evidence.lag,
            last_contact: since_contact.into_iter().chain(since_probe).min().map(convert::duration),
            applied_index: applied,
            version: version.unwrap_or_default().to_owned(),
            detail: truncated(&detail),
            stopping: probe.is_some_and(|probe| probe.stopping),
            supported_feature_level: if is_self {
                FEATURE_LEVEL
            } else {
                probe.map_or(0, |probe| probe.supported_feature_level)
            },
            state_differs: evidence.state_differs,
            snapshot_percent: evidence.snapshot_percent.map(u32::from),
        }
    }

    fn is_leader(&self) -> bool {
        self.raft.leadership().is_some()
    }

    /// The time since Raft's last contact with another member.
    fn since_contact(&self, id: u64) -> Option<Duration> {
        let follower = self.raft.followers.get(&id).filter(|_| self.is_leader());
        let contact = match follower {
            Some(follower) => follower.last_contact,
            None if self.raft.leader == Some(id) => self.raft.leader_contact,
            None => None,
        };
        contact.map(|at| self.now.saturating_duration_since(at))
    }

    fn kind(&self, id: u64) -> v1::MemberKind {
        if self.raft.membership.voters().contains(&id) {
            v1::MemberKind::Voter
        } else if self.raft.membership.members.contains_key(&id) {
            v1::MemberKind::Learner
        } else {
            v1::MemberKind::Joining
        }
    }

    fn role(&self, id: u64, is_self: bool, kind: v1::MemberKind) -> v1::NodeRole {
        if is_self {
            header::role(self.raft.role)
        } else if self.raft.leader == Some(id) {
            v1::NodeRole::Leader
        } else if kind == v1::MemberKind::Voter {
            v1::NodeRole::Follower
        } else {
            v1::NodeRole::Learner
        }
    }

    fn health(&self, is_self: bool, evidence: Evidence<'_>) -> (v1::MemberHealth, String) {
        match self.quarantine {
            Some(reason) if is_self => (v1::MemberHealth::Quarantined, reason.to_owned()),
            _ if is_self => (v1::MemberHealth::Healthy, String::new()),
            _ if !self.is_leader() => (v1::MemberHealth::Unknown, String::new()),
            _ => evidence.classify(self.lease, self.now),
        }
    }

    fn quorum(&self, members: &[v1::Member]) -> v1::QuorumStatus {
        let voters = self.raft.membership.voters();
        let needed = self.raft.membership.configs.iter().map(|set| set.len() / 2 + 1).max().unwrap_or(0);
        let is_leader = self.is_leader();
        let is_reachable = |member: &&v1::Member| {
            let health = v1::MemberHealth::try_from(member.health);
            let is_known_leader = self.raft.leader == Some(member.raft_id);
            voters.contains(&member.raft_id)
                && (matches!(health, Ok(v1::MemberHealth::Healthy | v1::MemberHealth::Lagging))
                    || (!is_leader && is_known_leader))
        };
        let reachable = members.iter().filter(is_reachable).count();
        let acked = self.raft.last_quorum_acked;
        let recent = acked.is_some_and(|at| self.now.saturating_duration_since(at) <= self.lease);
        let is_only_voter = voters.len() == 1;
        let available = match self.raft.role {
            Role::Leader => is_leader && (recent || is_only_voter),
            Role::Follower | Role::Learner => self.raft.leader.is_some(),
            Role::Candidate | Role::Stopped => false,
        };
        v1::QuorumStatus {
            available,
            voters: count(voters.len()),
            needed: count(needed),
            reachable: count(reachable),
        }
    }
}

/// The status from the configuration alone, for a node that has not started Raft.
pub(super) fn before_raft(
    own: &Node,
    nodes: &[Node],
    quarantine: Option<&str>,
    not_ready_reason: &str,
) -> v1::ClusterStatusResponse {
    let mut members: Vec<_> = nodes
        .iter()
        .map(|node| {
            let is_self = node.node_id == own.node_id;
            let (health, detail) = match quarantine {
                Some(reason) if is_self => (v1::MemberHealth::Quarantined, truncated(reason)),
                None if is_self => (v1::MemberHealth::Unknown, truncated(not_ready_reason)),
                _ => (v1::MemberHealth::Unknown, String::new()),
            };
            v1::Member {
                node_id: node.node_id.clone(),
                client_endpoint: node.client_endpoint(),
                peer_endpoint: node.peer_endpoint(),
                health: health as i32,
                last_contact: is_self.then(|| convert::duration(Duration::ZERO)),
                version: if is_self { env!("CARGO_PKG_VERSION").to_owned() } else { String::new() },
                detail,
                supported_feature_level: if is_self { FEATURE_LEVEL } else { 0 },
                ..Default::default()
            }
        })
        .collect();
    members.sort_by(|a, b| a.node_id.cmp(&b.node_id));
    v1::ClusterStatusResponse {
        source: v1::StatusSource::Node as i32,
        members,
        quorum: Some(v1::QuorumStatus::default()),
        instances: Some(v1::InstanceCounts::default()),
        ..Default::default()
    }
}

fn voter_set(set: &BTreeSet<u64>) -> v1::VoterSet {
    v1::VoterSet { raft_ids: set.iter().copied().collect() }
}

/// Truncates `text` to at most 256 bytes.
fn truncated(text: &str) -> String {
    text.chars()
        .scan(0, |bytes, char| {
            *bytes += char.len_utf8();
            (*bytes <= 256).then_some(char)
        })
        .collect()
}

fn count(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
