//! The leader's side of forwarded reads and writes. A request is forwarded at most once.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::unfold;
use prost::Message;
use registry_proto::internal::{
    ClusterViewResponse, ForwardWritesRequest, ForwardWritesResponse, ForwardedReply, ForwardedWrite, LogId,
    PeerErrorReason, ReadIndexResponse, Vote,
};
use tokio::sync::{Semaphore, mpsc};
use tonic::Status;

use super::{ForwardCalls, Incoming};
use crate::error::Error;
use crate::error::peer::PeerError;
use crate::model::convert::duration_ms;
use crate::model::limits;
use crate::raft::{Leadership, LogPosition, Witness};
use crate::service::Caller;
use crate::service::Service;
use crate::service::backend::Backend;
use crate::service::forward::write_reply;

/// Timeout of a ReadIndex round on behalf of a follower, which retries after the same time.
const ROUND_TIMEOUT: Duration = Duration::from_millis(500);

/// Serves the requests that followers forward.
#[derive(Clone)]
pub struct ForwardService {
    service: Service,
}

impl ForwardService {
    /// Creates the adapter.
    pub fn new(service: Service) -> Self {
        Self { service }
    }

    /// The backend, if this node is the leader.
    fn leader(&self) -> Result<&Backend, Status> {
        let starting = || PeerError::new(PeerErrorReason::NotReady, "this node is starting");
        let backend = self.service.backend().ok_or_else(starting)?;
        match backend.consensus.leadership() {
            Some(_) => Ok(backend),
            None => Err(not_leader(backend).into()),
        }
    }
}

fn not_leader(backend: &Backend) -> PeerError {
    let leader = backend.consensus.status().leader;
    let endpoint = leader.and_then(|leader| backend.peers.endpoint(leader));
    PeerError::not_leader(leader.zip(endpoint.as_deref()))
}

/// A read index always belongs to the leadership that it confirms (F7).
fn read_index_response(position: LogPosition, revision: u64) -> ReadIndexResponse {
    let Leadership { term, node: raft_id } = position.leadership;
    ReadIndexResponse {
        read_log_id: Some(LogId { term, raft_id, index: position.index }),
        vote: Some(Vote { term, raft_id, committed: true }),
        revision,
    }
}

#[tonic::async_trait]
impl ForwardCalls for ForwardService {
    async fn read_index(&self) -> Result<ReadIndexResponse, Status> {
        let backend = self.leader()?;
        let caller = Caller::within(ROUND_TIMEOUT);
        let round = backend.rounds.round(caller.deadline).await.map_err(|error| match error {
            Error::NoQuorum => {
                PeerError::new(PeerErrorReason::NoQuorum, "no quorum confirmed the read index")
            }
            Error::Overloaded { .. } => PeerError::new(PeerErrorReason::Overloaded, "too many pending reads"),
            _ => PeerError::new(PeerErrorReason::NotReady, "this node is shutting down"),
        })?;
        if round.leadership.node != backend.peers.raft_id() {
            return Err(not_leader(backend).into());
        }
        Ok(read_index_response(round.position, round.revision))
    }

    async fn witnessed_read_index(&self, witness: Witness) -> Result<ReadIndexResponse, Status> {
        let deadline = Caller::within(ROUND_TIMEOUT).deadline;
        match self.leader()?.consensus.witnessed_read_index(witness, deadline).await {
            Some(read) => Ok(read_index_response(read.position, read.revision)),
            None => self.read_index().await,
        }
    }

    async fn forward_writes(
        &self,
        _from: u64,
        requests: Incoming<ForwardWritesRequest>,
    ) -> Result<Incoming<ForwardWritesResponse>, Status> {
        // Leadership is checked per write, because it can change while the stream stays open.
        let starting = || PeerError::new(PeerErrorReason::NotReady, "this node is starting");
        let backend = self.service.backend().ok_or_else(starting)?.clone();
        let (replies, ready) = mpsc::channel(limits::FORWARD_QUEUE);
        tokio::spawn(apply_writes(backend, requests, replies));
        Ok(unfold(ready, next_message).boxed())
    }

    async fn cluster_view(&self) -> Result<ClusterViewResponse, Status> {
        self.leader()?;
        Ok(ClusterViewResponse { status: self.service.local_status().encode_to_vec().into() })
    }
}

/// Applies the writes of a stream as they arrive, with bounded concurrency.
async fn apply_writes(
    backend: Backend,
    mut requests: Incoming<ForwardWritesRequest>,
    replies: mpsc::Sender<ForwardedReply>,
) {
    let backend = Arc::new(backend);
    let slots = Arc::new(Semaphore::new(limits::FORWARD_QUEUE));
    while let Some(Ok(message)) = requests.next().await {
        for write in message.writes {
            let Ok(slot) = slots.clone().acquire_owned().await else { return };
            let (backend, replies) = (backend.clone(), replies.clone());
            tokio::spawn(async move {
                let reply = apply_write(&backend, write).await;
                // If the stream has ended, the follower reports OUTCOME_UNKNOWN.
                let _ = replies.send(reply).await;
                drop(slot);
            });
        }
    }
}

async fn apply_write(backend: &Backend, write: ForwardedWrite) -> ForwardedReply {
    let timeout = write.timeout.and_then(duration_ms).map_or(limits::UNARY_DEADLINE, Duration::from_millis);
    let caller = Caller::within(timeout.min(limits::UNARY_DEADLINE));
    let result = backend.writer.take(write.method, write.request, &caller).await;
    write_reply(write.sequence, result.map_err(|error| backend.head.status(error)))
}

/// Batches the available replies into one message.
async fn next_message(
    mut ready: mpsc::Receiver<ForwardedReply>,
) -> Option<(Result<ForwardWritesResponse, Status>, mpsc::Receiver<ForwardedReply>)> {
    let mut replies = Vec::new();
    let mut bytes = 0;
    let mut next = ready.recv().await;
    while let Some(reply) = next {
        bytes += reply.encoded_len();
        replies.push(reply);
        if replies.len() >= limits::FORWARD_BATCH || bytes >= limits::FORWARD_BATCH_BYTES {
            break;
        }
        next = ready.try_recv().ok();
    }
    (!replies.is_empty()).then(|| (Ok(ForwardWritesResponse { replies }), ready))
}
