//! The client side of the Raft RPCs.
//!
//! Every call has a deadline, because openraft waits for responses indefinitely. Every failure is reported as
//! `Unreachable`, because openraft retries other errors without backoff.

mod heartbeat;
pub(super) mod phase;
mod piggyback;
mod snapshot;
mod stream;
pub(super) mod transfers;

use std::time::Duration;

use futures::StreamExt;
use openraft::errors::{RPCError, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, StreamAppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{OptionalSend, RaftNetworkFactory};
use registry_proto::internal as pb;
use tokio::time::timeout;
use tonic::{Response, Status};

use self::phase::Quorum;
use self::transfers::Transfers;
use super::acknowledgements::Acknowledgements;
use super::codec;
use super::disk_space::DiskTracker;
use super::failover::Evidence;
use super::snapshot::SnapshotFile;
use super::status::Member;
use super::types::{RaftVote, Snapshot, TypeConfig as C};
use crate::raft::peers::{PeerClient, Peers, Purpose};

pub(super) type Rpc<T> = Result<T, RPCError<C>>;

/// Creates connections for openraft. [`Peers`] owns the underlying channels.
pub(crate) struct Network {
    peers: Peers,
    links: Links,
}

/// State shared by all connections.
#[derive(Debug, Clone)]
pub(crate) struct Links {
    /// The time of the last quorum acknowledgement.
    pub(crate) quorum: Quorum,
    /// Outgoing snapshot transfers.
    pub(crate) transfers: Transfers,
    /// The disk state that followers report.
    pub(crate) disk_tracker: DiskTracker,
    /// Identifies the vote requests of a fast failover.
    pub(crate) evidence: Evidence,
    /// The responses that confirm reads.
    pub(crate) acknowledgements: Acknowledgements,
}

impl Network {
    pub(crate) fn new(peers: Peers, links: Links) -> Self {
        Self { peers, links }
    }

    fn connect(&self, target: u64, member: &Member, purpose: Purpose) -> Connection {
        self.peers.set_endpoint(target, &member.peer_endpoint);
        Connection { peers: self.peers.clone(), links: self.links.clone(), target, purpose, heartbeats: None }
    }
}

impl RaftNetworkFactory<C> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, member: &Member) -> Connection {
        self.connect(target, member, Purpose::Append)
    }

    async fn new_heartbeat_client(&mut self, target: u64, member: &Member) -> Connection {
        self.connect(target, member, Purpose::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, member: &Member) -> Connection {
        self.connect(target, member, Purpose::Snapshot)
    }
}

/// A client for one peer and purpose. openraft creates one per vote, but the underlying channel is reused.
pub(crate) struct Connection {
    peers: Peers,
    links: Links,
    target: u64,
    purpose: Purpose,
    heartbeats: Option<heartbeat::IdleStream>,
}

impl Connection {
    fn client(&self, purpose: Purpose) -> Rpc<PeerClient> {
        self.peers
            .client(self.target, purpose)
            .ok_or_else(|| unreachable(format!("no known address for member {}", self.target)))
    }

    fn header(&self) -> pb::PeerHeader {
        self.peers.header(self.target)
    }
}

pub(super) fn unreachable(reason: impl ToString) -> RPCError<C> {
    RPCError::Unreachable(Unreachable::from_string(reason))
}

pub(super) fn rpc_error(status: Status) -> RPCError<C> {
    unreachable(format!("{:?}: {}", status.code(), status.message()))
}

pub(super) fn timed_out(what: &str, limit: Duration) -> RPCError<C> {
    unreachable(format!("{what}: timed out after {} ms", limit.as_millis()))
}

pub(super) fn malformed(error: codec::CodecError) -> RPCError<C> {
    unreachable(error)
}

pub(super) async fn with_timeout<T>(
    limit: Duration,
    what: &str,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Rpc<T> {
    match timeout(limit, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(rpc_error(status)),
        Err(_) => Err(timed_out(what, limit)),
    }
}

impl NetBackoff<C> for Connection {
    /// Uses the backoff of the Raft configuration.
    fn backoff(&self) -> Option<Backoff> {
        None
    }
}

impl NetStreamAppend<C> for Connection {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> openraft::base::BoxFuture<'s, Rpc<openraft::base::BoxStream<'s, Rpc<StreamAppendResult<C>>>>>
    where
        S: futures::Stream<Item = AppendEntriesRequest<C>> + OptionalSend + Unpin + 'static,
    {
        if self.purpose != Purpose::Heartbeat {
            return Box::pin(stream::append(self, input));
        }
        let limit = option.hard_ttl();
        let responses = futures::stream::unfold((self, input), move |(connection, mut input)| async move {
            let response = connection.heartbeat(input.next().await?, limit).await;
            Some((response, (connection, input)))
        });
        Box::pin(std::future::ready(Ok(responses.boxed())))
    }
}

impl NetVote<C> for Connection {
    async fn vote(&mut self, request: VoteRequest<C>, option: RPCOption) -> Rpc<VoteResponse<C>> {
        let crashed_leader = self.links.evidence.replaced_leader(&request.vote);
        let message = pb::VoteRequest {
            header: Some(self.header()),
            vote: Some(codec::vote_to_proto(&request.vote)),
            last_log_id: request.last_log_id.as_ref().map(codec::log_id_to_proto),
            leadership_transfer: request.leadership_transfer && crashed_leader.is_none(),
            crashed_leader: crashed_leader.as_ref().map(codec::vote_to_proto),
        };
        let mut client = self.client(Purpose::Control)?;
        let response = with_timeout(option.hard_ttl(), "vote", client.vote(message)).await?;
        let vote = codec::vote_from_proto(response.vote).map_err(malformed)?;
        Ok(VoteResponse::new(vote, response.last_log_id.map(codec::log_id_from_proto), response.granted))
    }

    /// The trait's default implementation grants the pre-vote without asking the peer.
    async fn pre_vote(&mut self, request: VoteRequest<C>, option: RPCOption) -> Rpc<VoteResponse<C>> {
        let message = pb::PreVoteRequest {
            header: Some(self.header()),
            vote: Some(codec::vote_to_proto(&request.vote)),
            last_log_id: request.last_log_id.as_ref().map(codec::log_id_to_proto),
            crashed_leader: None,
        };
        let mut client = self.client(Purpose::Control)?;
        let response = with_timeout(option.hard_ttl(), "pre-vote", client.pre_vote(message)).await?;
        let vote = codec::vote_from_proto(response.vote).map_err(malformed)?;
        Ok(VoteResponse::new(vote, response.last_log_id.map(codec::log_id_from_proto), response.granted))
    }
}

impl NetTransferLeader<C> for Connection {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<C>,
        option: RPCOption,
    ) -> Rpc<TransferLeaderResponse<C>> {
        // openraft notifies every voter of a transfer, so that all of them release the leader. But every
        // recipient of `TimeoutNow` campaigns, and two candidates would split the vote, so only the successor
        // gets it. Its vote requests are marked as a transfer and are granted despite the leader lease.
        if *request.to_node_id() != self.target {
            return Ok(Ok(()));
        }
        let message = pb::TimeoutNowRequest {
            header: Some(self.header()),
            vote: Some(codec::vote_to_proto(request.from_leader())),
            last_log_id: request.last_log_id().map(codec::log_id_to_proto),
        };
        let mut client = self.client(Purpose::Control)?;
        let response =
            with_timeout(option.hard_ttl(), "leadership transfer", client.timeout_now(message)).await?;
        Ok(match response.refusal {
            None => Ok(()),
            Some(pb::timeout_now_response::Refusal::VoteChanged(actual)) => {
                Err(TransferLeaderError::VoteChanged {
                    expected: *request.from_leader(),
                    actual: codec::vote_from_proto(Some(actual)).map_err(malformed)?,
                })
            }
            Some(pb::timeout_now_response::Refusal::LogBehind(actual)) => {
                Err(TransferLeaderError::LogNotFlushed {
                    expected: request.last_log_id().copied(),
                    actual: Some(codec::log_id_from_proto(actual)),
                })
            }
        })
    }
}

impl NetSnapshot<C> for Connection {
    type SnapshotData = SnapshotFile;

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: Snapshot,
        cancel: impl Future<Output = openraft::errors::ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            result = snapshot::send(self, vote, snapshot, option.hard_ttl()) => {
                result.map_err(StreamingError::from)
            }
        }
    }
}
