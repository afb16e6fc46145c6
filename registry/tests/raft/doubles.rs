//! Test doubles for the peer services other than Raft.

use std::net::IpAddr;

use futures::StreamExt as _;
use registry::api::grpc::peer::{
    ForwardCalls, IdentityCalls, Incoming, MembershipCalls, OwnIdentity, RenewalCalls,
};
use registry::raft::Consensus;
use registry_proto::internal as pb;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tonic::Status;

use crate::cluster::CLUSTER;

/// An incoming read index request, to which the test responds.
pub(crate) type PendingReadIndex = oneshot::Sender<pb::ReadIndexResponse>;

/// Stands in for the rest of a node.
pub(crate) struct Doubles {
    pub(crate) id: u64,
    pub(crate) consensus: Consensus,
    pub(crate) read_index_sender: mpsc::Sender<PendingReadIndex>,
}

#[tonic::async_trait]
impl IdentityCalls for Doubles {
    fn own(&self) -> OwnIdentity {
        OwnIdentity { cluster_id: CLUSTER.into(), raft_id: self.id }
    }

    async fn raft(&self) -> Result<Consensus, Status> {
        Ok(self.consensus.clone())
    }

    fn removed_at(&self, raft_id: u64) -> Option<u64> {
        let published = self.consensus.published();
        published.state.is_removed(raft_id).then(|| published.applied_index())
    }

    fn heard(&self, _: u64, _: IpAddr) {}

    fn seal(&self) -> Result<(), Status> {
        Ok(())
    }

    async fn hello(&self, _: pb::HelloRequest) -> Result<pb::HelloResponse, Status> {
        Err(Status::unimplemented("not in this test"))
    }

    async fn prepare(&self, _: pb::PrepareRequest) -> Result<pb::PrepareResponse, Status> {
        Err(Status::unimplemented("not in this test"))
    }

    async fn adopt(&self, _: pb::AdoptRequest) -> Result<pb::AdoptResponse, Status> {
        Err(Status::unimplemented("not in this test"))
    }

    async fn renew(&self, _: pb::RenewRequest) -> Result<pb::RenewResponse, Status> {
        Err(Status::unimplemented("not in this test"))
    }

    async fn probe(&self) -> Result<pb::ProbeResponse, Status> {
        Err(Status::unimplemented("not in this test"))
    }

    async fn goodbye(&self, _: pb::GoodbyeRequest) {}
}

#[tonic::async_trait]
impl MembershipCalls for Doubles {
    async fn join(&self, _: pb::JoinRequest) -> Result<pb::JoinResponse, Status> {
        Err(Status::unimplemented("not in this test"))
    }
}

#[tonic::async_trait]
impl ForwardCalls for Doubles {
    async fn read_index(&self) -> Result<pb::ReadIndexResponse, Status> {
        let (responder, response) = oneshot::channel();
        let no_response = || Status::unavailable("the test did not respond");
        self.read_index_sender.send(responder).await.map_err(|_| no_response())?;
        response.await.map_err(|_| no_response())
    }

    async fn forward_writes(
        &self,
        _: u64,
        _: Incoming<pb::ForwardWritesRequest>,
    ) -> Result<Incoming<pb::ForwardWritesResponse>, Status> {
        Err(Status::unimplemented("not in this test"))
    }

    async fn cluster_view(&self) -> Result<pb::ClusterViewResponse, Status> {
        Err(Status::unimplemented("not in this test"))
    }
}

#[tonic::async_trait]
impl RenewalCalls for Doubles {
    async fn forward_renewals(
        &self,
        _: u64,
        requests: Incoming<pb::ForwardRenewalsRequest>,
    ) -> Result<Incoming<pb::ForwardRenewalsResponse>, Status> {
        let respond = |request: pb::ForwardRenewalsRequest| pb::ForwardRenewalsResponse {
            sequence: request.sequence,
            ..pb::ForwardRenewalsResponse::default()
        };
        Ok(requests.map(move |request| request.map(respond)).boxed())
    }

    async fn await_watches(
        &self,
        _: pb::AwaitWatchesRequest,
        _: Instant,
    ) -> Result<pb::AwaitWatchesResponse, Status> {
        Err(Status::unimplemented("not in this test"))
    }
}
