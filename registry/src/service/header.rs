//! Response headers and the leader hint of errors.

use std::sync::Arc;

use registry_proto::v1;
use tonic::Status;

use super::keep_alive::HeaderSource;
use super::write::Written;
use crate::error::{Error, LeaderHint};
use crate::model::convert;
use crate::raft::read_index::{Age, ReadIndexer};
use crate::raft::{Consensus, Published, RaftStatus, Role};
use crate::service::read::View;
use crate::watch::Source;

/// Builds the response headers of one node.
#[derive(Debug, Clone)]
pub struct Headers {
    node_id: String,
    consensus: Consensus,
    rounds: ReadIndexer,
}

impl Headers {
    /// Creates the header builder for the node `node_id`.
    pub fn new(node_id: String, consensus: Consensus, rounds: ReadIndexer) -> Self {
        Self { node_id, consensus, rounds }
    }

    /// The header of a response made from `view`.
    pub fn of(&self, view: &View) -> v1::ResponseHeader {
        header(&self.node_id, &self.consensus.brief_status(), &view.published, view.staleness)
    }

    /// The header of a response at `revision`, which is 0 before the first change.
    pub fn at(&self, revision: u64) -> v1::ResponseHeader {
        v1::ResponseHeader { revision, ..self.now() }
    }

    /// The header at the current revision. It reports no staleness, so it must not accompany instance data
    /// that may miss acknowledged writes.
    fn now(&self) -> v1::ResponseHeader {
        header(&self.node_id, &self.consensus.brief_status(), &self.consensus.published(), None)
    }

    /// The header of a watch message, which always reports the age of the data.
    pub fn watching(&self, revision: u64) -> v1::ResponseHeader {
        // Read the age before the state, so that it never understates the state's age.
        let age = self.rounds.age();
        let published = self.consensus.published();
        let header = header(&self.node_id, &self.consensus.brief_status(), &published, Some(age));
        v1::ResponseHeader { revision, ..header }
    }

    /// The header of the response to a write.
    pub(super) fn written<R>(&self, written: &Written<R>) -> v1::ResponseHeader {
        v1::ResponseHeader {
            forwarded: written.forwarded,
            replayed: written.replayed,
            ..self.at(written.revision)
        }
    }

    /// The current leader, for error details.
    pub(super) fn leader_hint(&self) -> LeaderHint {
        hint(&self.consensus.brief_status(), &self.consensus.published())
    }

    /// Encodes an error, with the leader hint, for the node that forwarded a request.
    pub fn status(&self, error: Error) -> Status {
        error.into_status(&self.leader_hint())
    }
}

impl HeaderSource for Headers {
    fn at(&self, revision: u64) -> v1::ResponseHeader {
        self.at(revision)
    }

    fn now(&self) -> v1::ResponseHeader {
        self.now()
    }

    fn status(&self, error: Error) -> Status {
        Self::status(self, error)
    }
}

impl Source for Headers {
    fn published(&self) -> Arc<Published> {
        self.consensus.published()
    }

    fn header(&self, revision: u64) -> v1::ResponseHeader {
        self.watching(revision)
    }

    fn status(&self, error: Error) -> Status {
        Self::status(self, error)
    }
}

/// Builds the header of a response that was read from `published`.
pub fn header(
    node_id: &str,
    raft: &RaftStatus,
    published: &Published,
    staleness: Option<Age>,
) -> v1::ResponseHeader {
    let state = &published.state;
    v1::ResponseHeader {
        revision: state.revision(),
        term: raft.term,
        epoch: state.epoch(),
        role: role(raft.role) as i32,
        node_id: node_id.to_owned(),
        leader_endpoint: hint(raft, published).endpoint,
        cluster_id: state.cluster_id().unwrap_or_default().to_owned(),
        staleness: staleness.map(|age| convert::duration(age.bound)),
        forwarded: false,
        replayed: false,
        staleness_unknown: staleness.is_some_and(|age| age.unknown),
    }
}

/// The current leader, as far as this node knows.
pub fn hint(raft: &RaftStatus, published: &Published) -> LeaderHint {
    let member = raft.leader.and_then(|leader| {
        // The Raft membership has the current address; the state has the address at admission.
        if let Some(member) = raft.membership.members.get(&leader) {
            return Some((member.name.clone(), member.client_endpoint.clone()));
        }
        let member = published.state.member(leader)?;
        Some((member.node_id.to_string(), member.client_endpoint.to_string()))
    });
    let (node_id, endpoint) = member.unwrap_or_default();
    LeaderHint { node_id, endpoint, term: raft.term, revision: published.state.revision() }
}

/// Converts a role to its protobuf value.
pub fn role(role: Role) -> v1::NodeRole {
    match role {
        Role::Leader => v1::NodeRole::Leader,
        Role::Follower => v1::NodeRole::Follower,
        Role::Candidate => v1::NodeRole::Candidate,
        Role::Learner => v1::NodeRole::Learner,
        Role::Stopped => v1::NodeRole::Unspecified,
    }
}
