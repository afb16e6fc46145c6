//! The request handling that all services of a node share, and ClusterService.

use std::sync::{Arc, Mutex, MutexGuard};

use registry_client::v1::cluster_service_server::{ClusterService, ClusterServiceServer};
use registry_client::v1::discovery_service_server::DiscoveryServiceServer;
use registry_client::v1::registry_service_server::RegistryServiceServer;
use registry_client::v1::{self, ResponseHeader};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::store::Outcome;
use super::{Fault, Node, Store, no_quorum, rejection_for};

/// Implements the gRPC services of one node.
#[derive(Clone)]
pub(super) struct Service {
    pub(super) node: Arc<Node>,
    pub(super) nodes: Vec<Arc<Node>>,
    pub(super) store: Arc<Mutex<Store>>,
    pub(super) disconnect: Arc<dyn Fn() + Send + Sync>,
}

pub(super) type Reply<T> = Result<Response<T>, Status>;

impl Service {
    pub(super) fn routes(self) -> Routes {
        Routes::new(RegistryServiceServer::new(self.clone()))
            .add_service(DiscoveryServiceServer::new(self.clone()))
            .add_service(ClusterServiceServer::new(self))
    }

    pub(super) fn store(&self) -> MutexGuard<'_, Store> {
        self.store.lock().unwrap()
    }

    pub(super) fn header(&self, store: &Store, revision: u64) -> Option<ResponseHeader> {
        Some(ResponseHeader {
            revision,
            term: store.term,
            epoch: store.epoch,
            node_id: self.node.id.clone(),
            leader_endpoint: store
                .leader
                .map(|leader| self.nodes[leader].endpoint.clone())
                .unwrap_or_default(),
            cluster_id: self.node.cluster_id.lock().unwrap().clone(),
            ..Default::default()
        })
    }

    pub(super) fn current_header(&self) -> Option<ResponseHeader> {
        let store = self.store();
        self.header(&store, store.revision)
    }

    pub(super) fn log(&self, call: String) {
        self.node.log.send_modify(|log| log.push(call));
    }

    /// Records a call and injects the faults that precede it. Returns any fault for [`end`](Self::end).
    pub(super) async fn begin(
        &self,
        method: &'static str,
        id: Option<v1::RequestId>,
    ) -> Result<Option<Fault>, Status> {
        self.node.calls.lock().unwrap().push((method, id));
        let reject = self.store().behavior.reject;
        if let Some(reason) = reject
            && !matches!(method, "cluster_status" | "keep_alive" | "renew")
        {
            return Err(rejection_for(reason));
        }
        match self.node.fault(method) {
            Some(Fault::Reject(status)) => Err(status),
            Some(Fault::Hang) => std::future::pending().await,
            fault => Ok(fault),
        }
    }

    /// Responds, unless `fault` prevents it.
    pub(super) async fn end<T>(&self, fault: Option<Fault>, response: T) -> Reply<T> {
        match fault {
            Some(Fault::LoseResponse) => {
                (self.disconnect)();
                std::future::pending().await
            }
            Some(Fault::ApplyThenFail(status)) => Err(status),
            _ => Ok(Response::new(response)),
        }
    }

    /// Applies a write. Any node accepts it while there is a leader.
    pub(super) fn write(
        &self,
        id: Option<&v1::RequestId>,
        write: impl FnOnce(&mut Store) -> Result<Outcome, Status>,
    ) -> Result<(Outcome, Option<ResponseHeader>), Status> {
        let mut store = self.store();
        if store.leader.is_none() {
            return Err(no_quorum());
        }
        let outcome = store.once(id, write)?;
        let header = self.header(&store, outcome.revision);
        let header = header.map(|header| ResponseHeader { replayed: outcome.replayed, ..header });
        Ok((outcome, header))
    }
}

#[tonic::async_trait]
impl ClusterService for Service {
    async fn cluster_status(&self, _: Request<v1::ClusterStatusRequest>) -> Reply<v1::ClusterStatusResponse> {
        let fault = self.begin("cluster_status", None).await?;
        let response = {
            let store = self.store();
            let member = |node: &Arc<Node>| v1::Member {
                node_id: node.id.clone(),
                raft_id: node.index as u64 + 1,
                client_endpoint: node.endpoint.clone(),
                peer_endpoint: node.peer_endpoint.clone(),
                role: if store.leader == Some(node.index) {
                    v1::NodeRole::Leader
                } else {
                    v1::NodeRole::Follower
                }
                .into(),
                kind: v1::MemberKind::Voter.into(),
                health: (*node.health.lock().unwrap()).into(),
                ..Default::default()
            };
            let available = store.leader.is_some();
            let source = if available { v1::StatusSource::Leader } else { v1::StatusSource::Node };
            v1::ClusterStatusResponse {
                header: self.header(&store, store.revision),
                source: source.into(),
                leader_id: store.leader.map(|leader| self.nodes[leader].id.clone()).unwrap_or_default(),
                term: store.term,
                cluster_id: self.node.cluster_id.lock().unwrap().clone(),
                epoch: store.epoch,
                members: self.nodes.iter().map(member).collect(),
                quorum: Some(v1::QuorumStatus { available, ..Default::default() }),
                ..Default::default()
            }
        };
        self.end(fault, response).await
    }
}
