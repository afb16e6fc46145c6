//! The leader's client for nodes outside the Raft membership: Hello, Adopt and Renew.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use registry_proto::internal::{
    AdoptRequest, Compatibility, HelloRequest, HelloResponse, NodeIdentity, NodeState, PeerErrorReason,
    PeerHeader, RenewRequest,
};
use registry_state::Member;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use crate::error::peer::PeerError;
use crate::raft::peers::Peers;

/// RPC timeout. Adopt needs several fsyncs.
const RPC_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a node to reset and restart.
const RENEW_TIMEOUT: Duration = Duration::from_secs(20);
/// Polling interval during a reset.
const RENEW_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The source of the identity that the local node advertises.
pub trait LocalIdentity: fmt::Debug + Send + Sync + 'static {
    /// The current identity.
    fn identity(&self) -> NodeIdentity;
}

/// Calls nodes by endpoint.
#[derive(Debug, Clone)]
pub struct AdmissionClient {
    peers: Peers,
    identity: Arc<dyn LocalIdentity>,
    compatibility: Compatibility,
}

impl AdmissionClient {
    /// Creates a client that identifies itself as the local node.
    pub fn new(peers: Peers, identity: impl LocalIdentity, compatibility: Compatibility) -> Self {
        Self { peers, identity: Arc::new(identity), compatibility }
    }

    /// The local cluster ID.
    pub fn cluster_id(&self) -> String {
        self.peers.header(0).cluster_id
    }

    fn header(&self) -> PeerHeader {
        self.peers.header(0)
    }

    /// Identifies the node at `endpoint`.
    ///
    /// # Errors
    /// PEER_UNREACHABLE.
    pub async fn hello(&self, endpoint: &str) -> Result<HelloResponse, PeerError> {
        let request = HelloRequest {
            header: Some(self.header()),
            identity: Some(self.identity.identity()),
            compatibility: Some(self.compatibility.clone()),
        };
        let mut client = self.peers.client_at(endpoint);
        into_result(endpoint, timeout(RPC_TIMEOUT, client.hello(request)).await)
    }

    /// Whether the member responds with its disk ID and Raft ID.
    pub async fn is_alive(&self, member: &Member) -> bool {
        let is_member = |raft_id, state| raft_id == member.raft_id && state != NodeState::Pristine;
        self.find(member).await.is_some_and(|(raft_id, state)| is_member(raft_id, state))
    }

    /// Whether the member responds with its disk ID; it may not have stored its Raft ID yet.
    pub async fn is_there(&self, member: &Member) -> bool {
        self.find(member).await.is_some()
    }

    /// The Raft ID and state of the node that holds the member's disk, unless lost or removed.
    async fn find(&self, member: &Member) -> Option<(u64, NodeState)> {
        // The replicated state holds the address at admission; the member may have moved since.
        let current = self.peers.endpoint(member.raft_id);
        let response = self.hello(current.as_deref().unwrap_or(&member.peer_endpoint)).await.ok()?;
        let state = response.state();
        let identity = response.identity.unwrap_or_default();
        let is_lost = matches!(state, NodeState::DiskLost | NodeState::Removed);
        (identity.disk_id == member.disk_id && !is_lost).then_some((identity.raft_id, state))
    }

    /// Makes a node persist its member ID (P/N4, step 2).
    ///
    /// # Errors
    /// PEER_UNREACHABLE, or the node's rejection.
    pub async fn adopt(&self, member: &Member) -> Result<(), PeerError> {
        let request = AdoptRequest {
            header: Some(self.header()),
            cluster_id: self.cluster_id(),
            raft_id: member.raft_id,
            disk_id: member.disk_id.to_string(),
        };
        let mut client = self.peers.client_at(&member.peer_endpoint);
        into_result(&member.peer_endpoint, timeout(RPC_TIMEOUT, client.adopt(request)).await).map(drop)
    }

    /// Resets a node that lost its membership, and waits until it reports PRISTINE (P/N5).
    ///
    /// # Errors
    /// PEER_UNREACHABLE if it does not restart in time, or the node's rejection.
    pub async fn renew(&self, endpoint: &str, known: &NodeIdentity) -> Result<HelloResponse, PeerError> {
        let request = RenewRequest {
            header: Some(self.header()),
            cluster_id: self.cluster_id(),
            raft_id: known.raft_id,
            disk_id: known.disk_id.clone(),
        };
        let mut client = self.peers.client_at(endpoint);
        into_result(endpoint, timeout(RPC_TIMEOUT, client.renew(request)).await)?;
        let deadline = Instant::now() + RENEW_TIMEOUT;
        loop {
            sleep(RENEW_POLL_INTERVAL).await;
            if let Ok(response) = self.hello(endpoint).await
                && response.state() == NodeState::Pristine
            {
                return Ok(response);
            }
            if Instant::now() >= deadline {
                return Err(unreachable(endpoint, "it did not restart with a new disk ID"));
            }
        }
    }
}

fn into_result<T>(
    endpoint: &str,
    result: Result<Result<tonic::Response<T>, Status>, tokio::time::error::Elapsed>,
) -> Result<T, PeerError> {
    match result {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => match PeerError::reason_of(&status) {
            Some(reason) => Err(PeerError::new(reason, format!("{endpoint}: {}", status.message()))),
            None => Err(unreachable(endpoint, status.message())),
        },
        Err(_) => Err(unreachable(endpoint, "request timed out")),
    }
}

fn unreachable(endpoint: &str, cause: &str) -> PeerError {
    let message =
        format!("node at {endpoint} is unreachable: {cause}; start the node or correct the address");
    PeerError::new(PeerErrorReason::PeerUnreachable, message).with("peer_endpoint", endpoint)
}
