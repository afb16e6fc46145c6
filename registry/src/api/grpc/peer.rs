//! The gRPC service on the peer port.
//!
//! Checks the cluster and target in each request header (P/N2), then dispatches to a handler.

pub mod forward;
pub mod identity;
pub(super) mod raft;
pub mod renewals;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use registry_proto::internal as pb;
use registry_proto::internal::peer_service_server::{PeerService as Rpc, PeerServiceServer};
use registry_proto::internal::{
    AwaitWatchesRequest, AwaitWatchesResponse, ClusterViewResponse, ForwardRenewalsRequest,
    ForwardRenewalsResponse, ForwardWritesRequest, ForwardWritesResponse, GoodbyeRequest, HelloRequest,
    HelloResponse, PeerErrorReason, PrepareRequest, PrepareResponse, ProbeResponse, ReadIndexResponse,
};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use self::raft::{HasHeader, check_caller, open_stream};
use crate::api::grpc::admin::Caller;
use crate::cluster::membership::Membership;
use crate::error::peer::PeerError;
use crate::raft::peers::MAX_PEER_MESSAGE_BYTES;
use crate::raft::{Consensus, Witness};

/// The messages of a stream whose header has been checked, including the first message.
pub type Incoming<T> = BoxStream<'static, Result<T, Status>>;

/// The handlers of the peer RPCs.
#[derive(Clone)]
pub struct PeerService {
    /// Identity and lifecycle RPCs.
    pub identity: Arc<dyn IdentityCalls>,
    /// Reads and writes that followers forward to the leader.
    pub forward: Arc<dyn ForwardCalls>,
    /// Renewals that followers forward to the leader, and the drain handshake.
    pub renewals: Arc<dyn RenewalCalls>,
    /// Membership requests to the leader.
    pub membership: Arc<dyn MembershipCalls>,
}

/// The local identity that request headers are checked against.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnIdentity {
    /// The cluster UUID, or empty if the node has no identity.
    pub cluster_id: String,
    /// This node's Raft ID, or 0 if it has no identity.
    pub raft_id: u64,
}

/// Identity RPCs, and the checks that precede Raft RPCs.
#[tonic::async_trait]
pub trait IdentityCalls: Send + Sync + 'static {
    /// The current local identity.
    fn own(&self) -> OwnIdentity;
    /// The running Raft node, for a Raft RPC.
    ///
    /// # Errors
    /// The peer errors DISK_LOST, QUARANTINED and NOT_READY.
    async fn raft(&self) -> Result<Consensus, Status>;
    /// An applied log index at which the member is removed, if it is (P/N5).
    fn removed_at(&self, raft_id: u64) -> Option<u64>;
    /// Records the source address of a member's request as a dial hint (P/N2).
    fn heard(&self, raft_id: u64, from: IpAddr);
    /// Fault-injection hook called before entries are appended.
    fn arriving(&self, _request: &pb::AppendRequest) {}
    /// Fault-injection hook called for each snapshot message.
    fn receiving(&self, _request: &pb::InstallSnapshotRequest) {}
    /// Persists `joined` before the first vote or append is acknowledged (P/N1).
    ///
    /// # Errors
    /// The identity could not be written; the request must then fail.
    fn seal(&self) -> Result<(), Status>;
    /// Handles Hello, in every state.
    async fn hello(&self, request: HelloRequest) -> Result<HelloResponse, Status>;
    /// Handles Prepare.
    async fn prepare(&self, request: PrepareRequest) -> Result<PrepareResponse, Status>;
    /// Handles Adopt: persists the member ID before responding (P/N4, step 2).
    ///
    /// # Errors
    /// NOT_PRISTINE, TARGET_MISMATCH.
    async fn adopt(&self, request: pb::AdoptRequest) -> Result<pb::AdoptResponse, Status>;
    /// Handles Renew: the node resets after responding (P/N5).
    ///
    /// # Errors
    /// NOT_PRISTINE, TARGET_MISMATCH.
    async fn renew(&self, request: pb::RenewRequest) -> Result<pb::RenewResponse, Status>;
    /// Handles Probe, in every state.
    async fn probe(&self) -> Result<ProbeResponse, Status>;
    /// Records that a peer is shutting down.
    async fn goodbye(&self, request: GoodbyeRequest);
}

/// Requests that followers forward to the leader.
#[tonic::async_trait]
pub trait ForwardCalls: Send + Sync + 'static {
    /// Handles ReadIndex.
    async fn read_index(&self) -> Result<ReadIndexResponse, Status>;
    /// Handles a ReadIndex request that includes the sender's vote.
    async fn witnessed_read_index(&self, _witness: Witness) -> Result<ReadIndexResponse, Status> {
        self.read_index().await
    }
    /// Handles the client writes that member `from` forwards.
    async fn forward_writes(
        &self,
        from: u64,
        requests: Incoming<ForwardWritesRequest>,
    ) -> Result<Incoming<ForwardWritesResponse>, Status>;
    /// Handles ClusterView.
    async fn cluster_view(&self) -> Result<ClusterViewResponse, Status>;
}

/// Peer RPCs for leases and watches.
#[tonic::async_trait]
pub trait RenewalCalls: Send + Sync + 'static {
    /// Handles the renewals that member `from` forwards.
    async fn forward_renewals(
        &self,
        from: u64,
        requests: Incoming<ForwardRenewalsRequest>,
    ) -> Result<Incoming<ForwardRenewalsResponse>, Status>;
    /// Handles AwaitWatches, responding shortly before `deadline` at the latest.
    async fn await_watches(
        &self,
        request: AwaitWatchesRequest,
        deadline: Instant,
    ) -> Result<AwaitWatchesResponse, Status>;
}

/// Membership RPCs handled by the leader.
#[tonic::async_trait]
pub trait MembershipCalls: Send + Sync + 'static {
    /// Handles Join (P/N4).
    ///
    /// # Errors
    /// NOT_LEADER with a hint, NO_QUORUM, NOT_INITIALIZED, ALREADY_MEMBER, VERSION_UNSUPPORTED, or NOT_READY
    /// while Raft is not running on this node.
    async fn join(&self, request: pb::JoinRequest) -> Result<pb::JoinResponse, Status>;
}

#[tonic::async_trait]
impl MembershipCalls for Membership {
    async fn join(&self, request: pb::JoinRequest) -> Result<pb::JoinResponse, Status> {
        Ok(Membership::join(self, request).await?)
    }
}

/// Upper bound on the caller's timeout.
const MAX_WAIT: Duration = Duration::from_secs(600);

impl PeerService {
    /// The gRPC server for the peer listener, with the size limits for peer messages.
    pub fn into_server(self) -> PeerServiceServer<Self> {
        PeerServiceServer::new(self)
            .max_decoding_message_size(MAX_PEER_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_PEER_MESSAGE_BYTES)
    }

    /// Checks the request header. Returns the sender's Raft ID and the message.
    fn admit<T: HasHeader>(&self, request: Request<T>) -> Result<(u64, T), Status> {
        let caller = request.extensions().get::<Caller>().copied();
        let message = request.into_inner();
        let from = check_caller(self.identity.as_ref(), &message, caller)?;
        Ok((from, message))
    }

    /// Like [`admit`](Self::admit), for RPCs that need the running Raft node.
    async fn admit_to_raft<T: HasHeader>(&self, request: Request<T>) -> Result<(Consensus, T), Status> {
        let (_, message) = self.admit(request)?;
        Ok((self.identity.raft().await?, message))
    }
}

type RpcResult<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl Rpc for PeerService {
    type AppendStream = Incoming<pb::AppendResponse>;
    type InstallSnapshotStream = Incoming<pb::InstallSnapshotResponse>;
    type ForwardWritesStream = Incoming<ForwardWritesResponse>;
    type ForwardRenewalsStream = Incoming<ForwardRenewalsResponse>;

    async fn hello(&self, request: Request<HelloRequest>) -> RpcResult<HelloResponse> {
        let header = request.get_ref().header.clone().unwrap_or_default();
        let own = self.identity.own();
        if let Some(Caller(address)) = request.extensions().get()
            && !own.cluster_id.is_empty()
            && header.cluster_id == own.cluster_id
            && self.identity.removed_at(header.from_raft_id).is_none()
        {
            self.identity.heard(header.from_raft_id, address.ip());
        }
        self.identity.hello(request.into_inner()).await.map(Response::new)
    }

    async fn prepare(&self, request: Request<PrepareRequest>) -> RpcResult<PrepareResponse> {
        self.identity.prepare(request.into_inner()).await.map(Response::new)
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> RpcResult<pb::JoinResponse> {
        self.membership.join(request.into_inner()).await.map(Response::new)
    }

    async fn adopt(&self, request: Request<pb::AdoptRequest>) -> RpcResult<pb::AdoptResponse> {
        self.identity.adopt(request.into_inner()).await.map(Response::new)
    }

    async fn renew(&self, request: Request<pb::RenewRequest>) -> RpcResult<pb::RenewResponse> {
        self.identity.renew(request.into_inner()).await.map(Response::new)
    }

    async fn append(&self, request: Request<Streaming<pb::AppendRequest>>) -> RpcResult<Self::AppendStream> {
        let (_, requests) = open_stream(&self.identity, request).await?;
        let raft = self.identity.raft().await?;
        let arriving = self.identity.clone();
        let requests = requests.inspect_ok(move |request| arriving.arriving(request));
        let identity = self.identity.clone();
        let sealed = move |response: Result<_, Status>| identity.seal().and(response);
        Ok(Response::new(raft.serve_append(requests).map(sealed).boxed()))
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> RpcResult<pb::VoteResponse> {
        let (raft, message) = self.admit_to_raft(request).await?;
        let response = raft.serve_vote(message).await;
        self.identity.seal()?;
        response.map(Response::new)
    }

    async fn pre_vote(&self, request: Request<pb::PreVoteRequest>) -> RpcResult<pb::PreVoteResponse> {
        let (raft, message) = self.admit_to_raft(request).await?;
        raft.serve_pre_vote(message).await.map(Response::new)
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<pb::InstallSnapshotRequest>>,
    ) -> RpcResult<Self::InstallSnapshotStream> {
        let (_, requests) = open_stream(&self.identity, request).await?;
        let raft = self.identity.raft().await?;
        let receiving = self.identity.clone();
        let requests = requests.inspect_ok(move |request| receiving.receiving(request)).boxed();
        let identity = self.identity.clone();
        let sealed = move |response: Result<_, Status>| identity.seal().and(response);
        Ok(Response::new(raft.serve_install_snapshot(requests).await?.map(sealed).boxed()))
    }

    async fn timeout_now(
        &self,
        request: Request<pb::TimeoutNowRequest>,
    ) -> RpcResult<pb::TimeoutNowResponse> {
        let (raft, message) = self.admit_to_raft(request).await?;
        raft.serve_timeout_now(message).await.map(Response::new)
    }

    async fn read_index(&self, request: Request<pb::ReadIndexRequest>) -> RpcResult<ReadIndexResponse> {
        let (from, message) = self.admit(request)?;
        let response = match message.vote {
            Some(vote) => self.forward.witnessed_read_index(Witness::new(from, vote)),
            None => self.forward.read_index(),
        };
        response.await.map(Response::new)
    }

    async fn forward_writes(
        &self,
        request: Request<Streaming<ForwardWritesRequest>>,
    ) -> RpcResult<Self::ForwardWritesStream> {
        let (from, requests) = open_stream(&self.identity, request).await?;
        self.forward.forward_writes(from, requests).await.map(Response::new)
    }

    async fn forward_renewals(
        &self,
        request: Request<Streaming<ForwardRenewalsRequest>>,
    ) -> RpcResult<Self::ForwardRenewalsStream> {
        let (from, requests) = open_stream(&self.identity, request).await?;
        self.renewals.forward_renewals(from, requests).await.map(Response::new)
    }

    async fn await_watches(&self, request: Request<AwaitWatchesRequest>) -> RpcResult<AwaitWatchesResponse> {
        let deadline = Instant::now() + time_left(&request);
        let (_, message) = self.admit(request)?;
        self.renewals.await_watches(message, deadline).await.map(Response::new)
    }

    async fn goodbye(&self, request: Request<GoodbyeRequest>) -> RpcResult<pb::GoodbyeResponse> {
        let (_, message) = self.admit(request)?;
        self.identity.goodbye(message).await;
        Ok(Response::new(pb::GoodbyeResponse {}))
    }

    /// Served in every state and for any target; the response identifies this node.
    async fn probe(&self, request: Request<pb::ProbeRequest>) -> RpcResult<ProbeResponse> {
        let own = self.identity.own();
        let requested_cluster = request.into_inner().header.unwrap_or_default().cluster_id;
        if !own.cluster_id.is_empty() && requested_cluster != own.cluster_id {
            let reason = format!(
                "request is for cluster {requested_cluster:?}, but this node belongs to {:?}",
                own.cluster_id
            );
            return Err(PeerError::new(PeerErrorReason::ClusterMismatch, reason).into());
        }
        self.identity.probe().await.map(Response::new)
    }

    async fn cluster_view(&self, request: Request<pb::ClusterViewRequest>) -> RpcResult<ClusterViewResponse> {
        self.admit(request)?;
        self.forward.cluster_view().await.map(Response::new)
    }
}

/// Parses `grpc-timeout`: at most eight digits and a unit.
pub(super) fn time_left<T>(request: &Request<T>) -> Duration {
    let header = request.metadata().get("grpc-timeout").and_then(|value| value.to_str().ok());
    let parsed = header.and_then(|value| {
        let (digits, unit) = value.split_at_checked(value.len().checked_sub(1)?)?;
        let amount: u64 = digits.parse().ok()?;
        Some(match unit {
            "H" => Duration::from_secs(amount.saturating_mul(3600)),
            "M" => Duration::from_secs(amount.saturating_mul(60)),
            "S" => Duration::from_secs(amount),
            "m" => Duration::from_millis(amount),
            "u" => Duration::from_micros(amount),
            "n" => Duration::from_nanos(amount),
            _ => return None,
        })
    });
    parsed.unwrap_or(MAX_WAIT).min(MAX_WAIT)
}

#[doc(hidden)]
#[deprecated(note = "use `OwnIdentity`")]
pub type Own = OwnIdentity;
