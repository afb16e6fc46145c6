//! Decodes and re-encodes Raft's stored data and peer messages without running a node, for fuzz tests.

use std::path::Path;

use bytes::Bytes;
use openraft::EntryPayload;
use registry_proto::internal as pb;
use tonic::Status;

use super::{codec, serve, snapshot};

/// A decoded log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    /// The state machine command, if the entry has one.
    pub command: Option<Bytes>,
    /// The re-encoded entry.
    pub bytes: Vec<u8>,
}

/// Decodes a stored log entry.
///
/// # Errors
/// A description of why the entry is invalid.
pub fn log_entry(bytes: Bytes) -> Result<LogEntry, String> {
    let entry = codec::entry_from_bytes(bytes).map_err(|error| error.to_string())?;
    let bytes = codec::entry_to_bytes(&entry);
    let command = match entry.payload {
        EntryPayload::Normal(command) => Some(command.0),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    };
    Ok(LogEntry { command, bytes })
}

/// Decodes a snapshot file of this cluster, as at startup or after a transfer. Returns its file name and the
/// re-encoded content.
///
/// # Errors
/// A description of why the snapshot is invalid.
pub fn snapshot(bytes: &[u8], cluster_id: &str) -> Result<(String, Vec<u8>), String> {
    let found = snapshot::read_from(Path::new("snapshot"), bytes, cluster_id);
    let found = found.map_err(|error| error.to_string())?;
    let mut written = Vec::new();
    snapshot::write_to(&mut written, cluster_id, &found.meta, &found.state)
        .map_err(|error| error.to_string())?;
    Ok((snapshot::file_name(found.meta.last_log_id), written))
}

/// Validates an append request, as a follower does before passing it to Raft.
pub(crate) fn append(request: pb::AppendRequest) -> Result<(), Status> {
    serve::append_from_proto(request).map(drop).map_err(Status::from)
}

/// Validates the vote in any other Raft request.
pub(crate) fn vote(vote: Option<pb::Vote>) -> Result<(), Status> {
    codec::vote_from_proto(vote).map(drop).map_err(Status::from)
}
