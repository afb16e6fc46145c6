//! Sends all heartbeats to a follower over one stream.
//!
//! openraft asks for a new stream per heartbeat, and every ReadIndex round is a heartbeat. Opening a gRPC call
//! each time costs several times as much as a message on an open one.

use std::time::Duration;

use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use registry_proto::internal as pb;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::stream::{from_proto, to_proto};
use super::{Connection, Rpc, rpc_error, timed_out, unreachable};
use crate::raft::peers::Purpose;
use crate::raft::types::TypeConfig as C;

/// An open stream with no request in flight.
pub(super) struct IdleStream {
    requests: mpsc::Sender<pb::AppendRequest>,
    responses: Streaming<pb::AppendResponse>,
}

impl Connection {
    /// Sends one heartbeat and waits for its response.
    pub(super) async fn heartbeat(
        &mut self,
        request: AppendEntriesRequest<C>,
        limit: Duration,
    ) -> Rpc<StreamAppendResult<C>> {
        timeout(limit, self.exchange(request)).await.map_err(|_| timed_out("heartbeat", limit))?
    }

    /// The future owns the stream, so cancellation closes it. Otherwise a late response would confirm the
    /// next heartbeat, and with it a read that began after the follower responded.
    async fn exchange(&mut self, request: AppendEntriesRequest<C>) -> Rpc<StreamAppendResult<C>> {
        let stamp = self.links.acknowledgements.stamp(&request.vote);
        let mut stream = match self.heartbeats.take().filter(|stream| !stream.requests.is_closed()) {
            Some(stream) => {
                stream.requests.try_send(to_proto(request, None)).map_err(unreachable)?;
                stream
            }
            None => self.open(request).await?,
        };
        let response = stream.responses.message().await.map_err(rpc_error)?;
        let response = response.ok_or_else(|| unreachable("the follower closed the heartbeat stream"))?;
        self.peers.record_success(self.target);
        self.links.disk_tracker.record(self.target, response.disk_full);
        let result = from_proto(response)?;
        self.links.acknowledgements.record(self.target, stamp, &result);
        // The follower ends the stream after a rejection.
        self.heartbeats = result.is_ok().then_some(stream);
        Ok(result)
    }

    async fn open(&mut self, first: AppendEntriesRequest<C>) -> Rpc<IdleStream> {
        let (requests, outgoing) = mpsc::channel(1);
        requests.try_send(to_proto(first, Some(self.header()))).map_err(unreachable)?;
        let response = self.client(Purpose::Heartbeat)?.append(ReceiverStream::new(outgoing)).await;
        Ok(IdleStream { requests, responses: response.map_err(rpc_error)?.into_inner() })
    }
}
