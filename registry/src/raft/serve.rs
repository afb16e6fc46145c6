//! The server side of the Raft RPCs. The caller's identity has already been checked.

use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use openraft::raft::{
    StreamAppendError, StreamAppendResult, TransferLeaderError, TransferLeaderRequest, VoteRequest,
};
use registry_proto::internal as pb;
use registry_proto::internal::PeerErrorReason;
use registry_proto::internal::install_snapshot_request::Part;
use registry_proto::internal::install_snapshot_response::Result as InstallResult;
use tokio::sync::mpsc;
use tokio::time::{Duration, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::codec::{self, CodecError};
use super::consensus::Consensus;
use super::install_lock::InstallGuard;
use super::snapshot::{FORMAT, IncomingSnapshot, SnapshotError, SnapshotStore};
use super::types::{RaftVote, Snapshot, TypeConfig as C};
use crate::error::peer::PeerError;
use crate::process::file_work::blocking;

/// Timeout for the next part of a snapshot: twice the sender's response timeout.
const PART_TIMEOUT: Duration = Duration::from_secs(10);

type AppendRequest = openraft::raft::AppendEntriesRequest<C>;

impl Consensus {
    /// Handles entries and heartbeats, with one response per request, in order. A transport error or
    /// malformed request ends the stream.
    pub(crate) fn serve_append(
        &self,
        requests: impl Stream<Item = Result<pb::AppendRequest, Status>> + Send + 'static,
    ) -> BoxStream<'static, Result<pb::AppendResponse, Status>> {
        let Ok(permit) = self.append_slots().try_acquire_owned() else {
            let busy = PeerError::new(PeerErrorReason::NotReady, "too many open append streams");
            return futures::stream::once(std::future::ready(Err(busy.into()))).boxed();
        };
        let contact = self.contact();
        let requests = requests
            .map(|request| request.and_then(|request| Ok(append_from_proto(request)?)))
            .take_while(|request| {
                if let Err(error) = request {
                    tracing::debug!(%error, "append stream closed");
                }
                std::future::ready(request.is_ok())
            })
            .filter_map(move |request| {
                // The permit is released when Raft drops the stream, even if the caller abandoned it earlier.
                let _held = &permit;
                if let Ok(request) = &request {
                    contact.record_request(&request.vote);
                }
                std::future::ready(request.ok())
            });
        let wal = self.wal().clone();
        let responses = self.raft().stream_append(requests);
        let encode = move |response| append_to_proto(response, wal.is_full());
        responses.map(move |response| response.map(&encode).map_err(|_| stopped())).boxed()
    }

    pub(crate) async fn serve_vote(&self, request: pb::VoteRequest) -> Result<pb::VoteResponse, Status> {
        let mut message = VoteRequest::new(
            codec::vote_from_proto(request.vote)?,
            request.last_log_id.map(codec::log_id_from_proto),
        );
        message.leadership_transfer = match request.crashed_leader {
            None => request.leadership_transfer,
            leader => self.inner.evidence.saw_crash(&codec::vote_from_proto(leader)?),
        };
        let response = self.raft().vote(message).await.map_err(|_| stopped())?;
        Ok(pb::VoteResponse {
            vote: Some(codec::vote_to_proto(&response.vote)),
            granted: response.vote_granted,
            last_log_id: response.last_log_id.as_ref().map(codec::log_id_to_proto),
        })
    }

    /// Reports whether this node would grant a vote.
    pub(crate) async fn serve_pre_vote(
        &self,
        request: pb::PreVoteRequest,
    ) -> Result<pb::PreVoteResponse, Status> {
        let message = VoteRequest::new(
            codec::vote_from_proto(request.vote)?,
            request.last_log_id.map(codec::log_id_from_proto),
        );
        // Before the log is read, so that the response covers the crashed leader's last entries.
        let crash_witnessed = match request.crashed_leader {
            None => false,
            leader => self.confirm_crash(&codec::vote_from_proto(leader)?).await,
        };
        let response = self.raft().pre_vote(message).await.map_err(|_| stopped())?;
        Ok(pb::PreVoteResponse {
            crash_witnessed,
            vote: Some(codec::vote_to_proto(&response.vote)),
            granted: response.vote_granted,
            last_log_id: response.last_log_id.as_ref().map(codec::log_id_to_proto),
        })
    }

    /// Starts an election at the leader's request.
    pub(crate) async fn serve_timeout_now(
        &self,
        request: pb::TimeoutNowRequest,
    ) -> Result<pb::TimeoutNowResponse, Status> {
        use pb::timeout_now_response::Refusal;
        let message = TransferLeaderRequest::new(
            codec::vote_from_proto(request.vote)?,
            self.raft_id(),
            request.last_log_id.map(codec::log_id_from_proto),
        );
        let response = self.raft().handle_transfer_leader(message).await.map_err(|_| stopped())?;
        let refusal = response.err().map(|error| match error {
            TransferLeaderError::VoteChanged { actual, .. } => {
                Refusal::VoteChanged(codec::vote_to_proto(&actual))
            }
            TransferLeaderError::LogNotFlushed { actual, .. } => {
                Refusal::LogBehind(actual.as_ref().map(codec::log_id_to_proto).unwrap_or_default())
            }
        });
        Ok(pb::TimeoutNowResponse { refusal })
    }

    /// Receives a snapshot and verifies all of it before passing it to Raft (P/W6).
    pub(crate) async fn serve_install_snapshot(
        &self,
        requests: BoxStream<'static, Result<pb::InstallSnapshotRequest, Status>>,
    ) -> Result<BoxStream<'static, Result<pb::InstallSnapshotResponse, Status>>, Status> {
        let Some(guard) = self.install_lock().acquire().await else {
            return Err(
                PeerError::new(PeerErrorReason::NotReady, "another snapshot is being installed").into()
            );
        };
        // A small buffer suffices, because the sender reads responses before it sends more chunks.
        let (responses, outgoing) = mpsc::channel(4);
        let install = Install { consensus: self.clone(), requests, responses, guard };
        tokio::spawn(install.run());
        Ok(ReceiverStream::new(outgoing).boxed())
    }
}

fn stopped() -> Status {
    PeerError::new(PeerErrorReason::NotReady, "Raft has stopped on this node").into()
}

/// Rejects entries that are not consecutive. Raft relies on that, and a gap in the log would be fatal.
pub(crate) fn append_from_proto(request: pb::AppendRequest) -> Result<AppendRequest, CodecError> {
    let mut next = request.prev_log_id.as_ref().map_or(Some(0), |id| id.index.checked_add(1));
    for entry in &request.entries {
        let index = entry.log_id.as_ref().map(|id| id.index);
        if index.is_none() || index != next {
            let reason = format!("received entry {index:?}, expected {next:?}");
            return Err(CodecError::Malformed { what: "append", reason });
        }
        next = index.and_then(|index| index.checked_add(1));
    }
    let entries = request.entries.into_iter().map(codec::entry_from_proto).collect::<Result<_, _>>()?;
    Ok(AppendRequest {
        vote: codec::vote_from_proto(request.vote)?,
        prev_log_id: request.prev_log_id.map(codec::log_id_from_proto),
        entries,
        leader_commit: request.leader_commit.map(codec::log_id_from_proto),
    })
}

fn append_to_proto(response: StreamAppendResult<C>, disk_full: bool) -> pb::AppendResponse {
    use pb::append_response::Result as AppendResult;
    let result = match response {
        Ok(up_to) => {
            AppendResult::Accepted(pb::AppendAccepted { up_to: up_to.as_ref().map(codec::log_id_to_proto) })
        }
        Err(StreamAppendError::Conflict(at)) => AppendResult::Conflict(codec::log_id_to_proto(&at)),
        Err(StreamAppendError::HigherVote(vote)) => AppendResult::HigherVote(codec::vote_to_proto(&vote)),
    };
    pb::AppendResponse { result: Some(result), disk_full }
}

/// An incoming snapshot transfer.
struct Install {
    consensus: Consensus,
    requests: BoxStream<'static, Result<pb::InstallSnapshotRequest, Status>>,
    responses: mpsc::Sender<Result<pb::InstallSnapshotResponse, Status>>,
    guard: InstallGuard,
}

impl Install {
    async fn run(mut self) {
        if let Err(status) = self.receive().await {
            tracing::warn!(reason = status.message(), "failed to install snapshot");
            // The sender may have disconnected.
            drop(self.responses.send(Err(status)).await);
        }
    }

    async fn receive(&mut self) -> Result<(), Status> {
        let (vote, incoming) = self.begin().await?;
        let mut incoming = incoming;
        respond(&self.responses, InstallResult::NextOffset(incoming.next_offset())).await?;
        while !incoming.is_complete() {
            let Some(Part::Chunk(chunk)) = self.next().await? else {
                return Err(Status::invalid_argument("a chunk was expected"));
            };
            let (returned, stored) = blocking(move || {
                let stored = incoming.push(chunk.offset, &chunk.data, chunk.crc32c);
                Ok((incoming, stored))
            })
            .await?;
            incoming = returned;
            stored.map_err(rejection)?;
            respond(&self.responses, InstallResult::NextOffset(incoming.next_offset())).await?;
        }
        let file = blocking(move || Ok(incoming.finish())).await?.map_err(rejection)?;
        self.consensus.crash().pass("snapshot-received");
        let (bytes, received) = (file.size_bytes, file.path.clone());
        let snapshot = Snapshot { meta: file.meta.clone(), snapshot: file };
        let installed = self.consensus.raft().install_full_snapshot(vote, snapshot).await;
        let local_vote = installed.map_err(|_| stopped())?.vote;
        // An installed snapshot was renamed. One that Raft ignored would otherwise use disk space until the
        // next transfer.
        let _ = blocking(move || std::fs::remove_file(received)).await;
        if local_vote > vote {
            return respond(&self.responses, InstallResult::HigherVote(codec::vote_to_proto(&local_vote)))
                .await;
        }
        tracing::info!(bytes, "installed snapshot from the leader");
        respond(&self.responses, InstallResult::Installed(codec::vote_to_proto(&local_vote))).await
    }

    async fn begin(&mut self) -> Result<(RaftVote, IncomingSnapshot), Status> {
        let Some(Part::Begin(begin)) = self.next().await? else {
            return Err(Status::invalid_argument("the first message must describe the snapshot"));
        };
        let reject = |reason: String| Status::from(PeerError::new(PeerErrorReason::SnapshotRefused, reason));
        if !(1..=FORMAT).contains(&begin.format) {
            let reason =
                format!("unsupported snapshot format {} (this node supports up to {FORMAT})", begin.format);
            return Err(reject(reason));
        }
        let digest = <[u8; 32]>::try_from(begin.digest.as_ref());
        let digest = digest.map_err(|_| Status::invalid_argument("the digest must be 32 bytes"))?;
        let vote = codec::vote_from_proto(begin.vote)?;
        let store: SnapshotStore = self.consensus.snapshots().clone();
        let incoming = blocking(move || Ok(store.receive(digest, begin.size_bytes))).await?;
        Ok((vote, incoming.map_err(rejection)?))
    }

    async fn next(&mut self) -> Result<Option<Part>, Status> {
        let request = tokio::select! {
            biased;
            request = timeout(PART_TIMEOUT, self.requests.next()) => request,
            () = self.guard.preempted() => return Err(Status::aborted("superseded by another snapshot transfer")),
        };
        match request {
            Ok(Some(request)) => Ok(request?.part),
            Ok(None) => Ok(None),
            Err(_) => Err(Status::deadline_exceeded("timed out waiting for the next snapshot chunk")),
        }
    }
}

async fn respond(
    responses: &mpsc::Sender<Result<pb::InstallSnapshotResponse, Status>>,
    result: InstallResult,
) -> Result<(), Status> {
    let response = pb::InstallSnapshotResponse { result: Some(result) };
    responses.send(Ok(response)).await.map_err(|_| Status::cancelled("the sender disconnected"))
}

fn rejection(error: SnapshotError) -> Status {
    PeerError::new(PeerErrorReason::SnapshotRefused, error.to_string()).into()
}
