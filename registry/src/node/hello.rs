//! Client for the Hello and Prepare RPCs, which address nodes by endpoint.

use std::sync::Arc;
use std::time::Duration;

use registry_client::transport::{Channel, ConnectionOptions, Dial};
use registry_proto::internal::peer_service_client::PeerServiceClient;
use registry_proto::internal::{Compatibility, HelloRequest, HelloResponse, PeerHeader, PrepareRequest};
use tokio::time::timeout;

use crate::api::grpc::peer::identity::{IdentityService, compatibility};
use crate::cluster::state::NodeState;
use crate::config::{Node, RaftConfig};
use crate::process::environment::Environment;

/// RPC timeout. Prepare needs several fsyncs.
const RPC_TIMEOUT: Duration = Duration::from_secs(2);

/// Calls other nodes independently of Raft.
#[derive(Debug, Clone)]
pub(super) struct HelloClient {
    pub(super) others: Vec<(Node, Channel)>,
    pub(super) service: IdentityService,
    node_state: NodeState,
    raft: RaftConfig,
    dial: Arc<dyn Dial>,
}

impl HelloClient {
    pub(super) fn new(
        nodes: &[Node],
        raft: RaftConfig,
        environment: &Environment,
        node_state: NodeState,
        service: IdentityService,
    ) -> Self {
        let own = service.identity().node_id;
        let dial = environment.dial.clone();
        let others = nodes
            .iter()
            .filter(|node| node.node_id != own)
            .map(|node| (node.clone(), channel(&dial, &node.peer_endpoint())))
            .collect();
        Self { others, service, node_state, raft, dial }
    }

    /// A new channel to `peer_endpoint`.
    pub(super) fn channel(&self, peer_endpoint: &str) -> Channel {
        channel(&self.dial, peer_endpoint)
    }

    /// The supported versions and Raft timings of this node.
    pub(super) fn compatibility(&self) -> Compatibility {
        compatibility(&self.raft)
    }

    /// A request header without a target.
    pub(super) fn header(&self) -> PeerHeader {
        let identity = self.service.identity();
        PeerHeader {
            cluster_id: identity.cluster_id,
            from_raft_id: identity.raft_id,
            to_raft_id: 0,
            process_nonce: self.node_state.process_nonce(),
        }
    }

    /// Sends Hello to `node_id`. If a different node responds, the next call resolves the name again, because
    /// the IP may have been reassigned.
    pub(super) async fn hello(&self, node_id: &str, channel: &Channel) -> Option<HelloResponse> {
        let response = self.identify(channel.clone()).await?;
        if response.identity.as_ref().is_some_and(|identity| identity.node_id != node_id) {
            channel.reset();
        }
        Some(response)
    }

    /// Sends Hello to any node; `None` if the call fails.
    pub(super) async fn identify(&self, channel: Channel) -> Option<HelloResponse> {
        let request = HelloRequest {
            header: Some(self.header()),
            identity: Some(self.service.identity()),
            compatibility: Some(self.compatibility()),
        };
        let result = timeout(RPC_TIMEOUT, PeerServiceClient::new(channel).hello(request)).await.ok()?;
        result
            .inspect_err(|status| tracing::debug!(%status, "handshake failed"))
            .ok()
            .map(tonic::Response::into_inner)
    }

    /// Proposes a member ID to one node.
    ///
    /// # Errors
    /// A description of the failure.
    pub(super) async fn prepare(&self, channel: &Channel, proposal: PrepareRequest) -> Result<(), String> {
        let request = PrepareRequest { header: Some(self.header()), ..proposal };
        match timeout(RPC_TIMEOUT, PeerServiceClient::new(channel.clone()).prepare(request)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err("request timed out".to_owned()),
        }
    }
}

fn channel(dial: &Arc<dyn Dial>, peer_endpoint: &str) -> Channel {
    let options = ConnectionOptions { connect_timeout: Duration::from_millis(500), ..Default::default() };
    Channel::new(dial.clone(), peer_endpoint, options)
}
