//! Encoding of entries, votes and memberships.
//!
//! The log, snapshots and the peer protocol share the messages of `registry.internal.v1`, whose field numbers
//! never change. Stored values start with a format number, and unknown formats are rejected (P/O3).

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes};
use openraft::EntryPayload;
use openraft::vote::RaftLeaderId as _;
use prost::Message;
use registry_proto::internal as pb;

use super::status::{Leadership, LogPosition, Member, Membership, Vote};
use super::types::{CommandBytes, Entry, LogId, RaftLeaderId, RaftMembership, RaftVote, StoredMembership};

/// Newest format of stored entries and votes that this binary reads.
pub(crate) const FORMAT: u8 = 1;
/// Format written. A newer one may only be written once the feature level allows it, or rollback would fail.
const WRITE_FORMAT: u8 = 1;

/// A decoding failure.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CodecError {
    /// Written by a newer binary.
    #[error("{what} has unsupported format {found} (this binary supports up to {FORMAT}); upgrade this node")]
    Newer { what: &'static str, found: u8 },
    /// Not a valid encoding.
    #[error("{what} is malformed: {reason}")]
    Malformed { what: &'static str, reason: String },
}

impl CodecError {
    fn missing(what: &'static str, field: &str) -> Self {
        Self::Malformed { what, reason: format!("{field} is missing") }
    }
}

impl From<CodecError> for std::io::Error {
    fn from(error: CodecError) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

impl From<CodecError> for tonic::Status {
    fn from(error: CodecError) -> Self {
        Self::invalid_argument(error.to_string())
    }
}

fn encode_stored(message: &impl Message) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(1 + message.encoded_len());
    bytes.put_u8(WRITE_FORMAT);
    message.encode_raw(&mut bytes);
    bytes
}

fn decode_stored<M: Message + Default>(what: &'static str, bytes: Bytes) -> Result<M, CodecError> {
    match bytes.first() {
        Some(1..=FORMAT) => M::decode(bytes.slice(1..))
            .map_err(|error| CodecError::Malformed { what, reason: error.to_string() }),
        Some(&found) => Err(CodecError::Newer { what, found }),
        None => Err(CodecError::missing(what, "the format number")),
    }
}

pub(crate) fn entry_to_bytes(entry: &Entry) -> Vec<u8> {
    encode_stored(&entry_to_proto(entry))
}

/// Decodes a stored entry. Its command shares the buffer of `bytes`.
pub(crate) fn entry_from_bytes(bytes: Bytes) -> Result<Entry, CodecError> {
    entry_from_proto(decode_stored("log entry", bytes)?)
}

pub(crate) fn vote_to_bytes(vote: &RaftVote) -> Vec<u8> {
    encode_stored(&vote_to_proto(vote))
}

pub(crate) fn vote_from_bytes(bytes: Bytes) -> Result<RaftVote, CodecError> {
    vote_from_proto(Some(decode_stored("vote", bytes)?))
}

pub(crate) fn log_id_to_bytes(id: &LogId) -> Vec<u8> {
    encode_stored(&log_id_to_proto(id))
}

pub(crate) fn log_id_from_bytes(bytes: Bytes) -> Result<LogId, CodecError> {
    Ok(log_id_from_proto(decode_stored("log id", bytes)?))
}

pub(crate) fn log_id_to_proto(id: &LogId) -> pb::LogId {
    pb::LogId { term: id.leader_id.term, raft_id: id.leader_id.node_id, index: id.index }
}

pub(crate) fn log_id_from_proto(id: pb::LogId) -> LogId {
    LogId::new(RaftLeaderId::new(id.term, id.raft_id), id.index)
}

pub(crate) fn vote_to_proto(vote: &RaftVote) -> pb::Vote {
    pb::Vote { term: vote.leader_id.term, raft_id: vote.leader_id.node_id, committed: vote.committed }
}

pub(crate) fn vote_from_proto(vote: Option<pb::Vote>) -> Result<RaftVote, CodecError> {
    let vote = vote.ok_or_else(|| CodecError::missing("message", "vote"))?;
    Ok(RaftVote { leader_id: RaftLeaderId::new(vote.term, vote.raft_id), committed: vote.committed })
}

pub(crate) fn entry_to_proto(entry: &Entry) -> pb::LogEntry {
    let payload = match &entry.payload {
        EntryPayload::Blank => None,
        EntryPayload::Normal(command) => Some(pb::log_entry::Payload::Command(command.0.clone())),
        EntryPayload::Membership(membership) => {
            Some(pb::log_entry::Payload::Membership(membership_to_proto(membership)))
        }
    };
    pb::LogEntry { log_id: Some(log_id_to_proto(&entry.log_id)), payload }
}

pub(crate) fn entry_from_proto(entry: pb::LogEntry) -> Result<Entry, CodecError> {
    let log_id = entry.log_id.ok_or_else(|| CodecError::missing("log entry", "log_id"))?;
    let payload = match entry.payload {
        None => EntryPayload::Blank,
        Some(pb::log_entry::Payload::Command(command)) => EntryPayload::Normal(CommandBytes(command)),
        Some(pb::log_entry::Payload::Membership(membership)) => {
            EntryPayload::Membership(membership_from_proto(membership)?)
        }
    };
    Ok(Entry { log_id: log_id_from_proto(log_id), payload })
}

pub(crate) fn membership_to_proto(membership: &RaftMembership) -> pb::Membership {
    let configs = membership.get_joint_config().iter();
    let members = membership.nodes().map(|(id, member)| pb::NodeIdentity {
        cluster_id: String::new(),
        raft_id: *id,
        disk_id: member.disk_id.clone(),
        node_id: member.name.clone(),
        peer_endpoint: member.peer_endpoint.clone(),
        client_endpoint: member.client_endpoint.clone(),
    });
    pb::Membership {
        configs: configs.map(|set| pb::VoterSet { raft_ids: set.iter().copied().collect() }).collect(),
        members: members.collect(),
    }
}

pub(crate) fn membership_from_proto(membership: pb::Membership) -> Result<RaftMembership, CodecError> {
    let malformed = |reason: String| CodecError::Malformed { what: "membership", reason };
    let configs: Vec<BTreeSet<u64>> =
        membership.configs.into_iter().map(|set| set.raft_ids.into_iter().collect()).collect();
    let mut members = BTreeMap::new();
    for identity in membership.members {
        let member = Member {
            name: identity.node_id,
            peer_endpoint: identity.peer_endpoint,
            client_endpoint: identity.client_endpoint,
            disk_id: identity.disk_id,
        };
        if members.insert(identity.raft_id, member).is_some() {
            return Err(malformed(format!("member {} is listed twice", identity.raft_id)));
        }
    }
    if configs.is_empty() && members.is_empty() {
        return Ok(RaftMembership::default());
    }
    RaftMembership::new(configs, members).map_err(|error| malformed(error.to_string()))
}

pub(crate) fn position_from_raft(id: &LogId) -> LogPosition {
    LogPosition { leadership: leadership_from_raft(&id.leader_id), index: id.index }
}

pub(crate) fn position_to_raft(position: LogPosition) -> LogId {
    LogId::new(leadership_to_raft(position.leadership), position.index)
}

pub(crate) fn leadership_from_raft(id: &RaftLeaderId) -> Leadership {
    Leadership { term: id.term, node: id.node_id }
}

pub(crate) fn leadership_to_raft(leadership: Leadership) -> RaftLeaderId {
    RaftLeaderId::new(leadership.term, leadership.node)
}

pub(crate) fn vote_from_raft(vote: &RaftVote) -> Vote {
    Vote { leadership: leadership_from_raft(&vote.leader_id), committed: vote.committed }
}

pub(crate) fn membership_from_raft(stored: &StoredMembership, committed: bool) -> Membership {
    Membership {
        position: stored.log_id().as_ref().map(position_from_raft),
        committed,
        configs: stored.membership().get_joint_config().clone(),
        members: stored.nodes().map(|(id, member)| (*id, member.clone())).collect(),
    }
}

#[cfg(test)]
mod tests;
