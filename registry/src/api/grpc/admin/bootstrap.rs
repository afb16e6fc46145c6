//! The Initialize call: bootstraps a cluster at the request of an administrator or the operator (P/N3).

use std::time::Duration;

use registry_proto::internal as pb;
use registry_proto::internal::PeerErrorReason as R;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::{AdminService, convert};
use crate::error::peer::PeerError;

/// The polling interval for bootstrap progress.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Passes an Initialize request to the bootstrap task. Clones share it.
#[derive(Debug, Clone)]
pub struct BootstrapRequest {
    state: watch::Sender<RequestState>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum RequestState {
    NotRequested,
    /// The UUID of the new cluster, or empty for a random one.
    Requested(String),
    /// A listed node has data from an existing cluster.
    Refused {
        node_id: String,
        cluster_id: String,
    },
}

impl Default for BootstrapRequest {
    fn default() -> Self {
        Self { state: watch::Sender::new(RequestState::NotRequested) }
    }
}

impl BootstrapRequest {
    /// Requests a bootstrap with this cluster UUID, or a random one if it is empty. The first request holds
    /// until it is refused.
    pub fn submit(&self, cluster_id: &str) {
        self.state.send_if_modified(|state| {
            let is_first = !matches!(state, RequestState::Requested(_));
            if is_first {
                *state = RequestState::Requested(cluster_id.to_owned());
            }
            is_first
        });
    }

    /// Refuses the request, because `node_id` has data from an existing cluster.
    pub fn refuse(&self, node_id: &str, cluster_id: &str) {
        self.state.send_if_modified(|state| {
            let is_requested = matches!(state, RequestState::Requested(_));
            if is_requested {
                *state =
                    RequestState::Refused { node_id: node_id.to_owned(), cluster_id: cluster_id.to_owned() };
            }
            is_requested
        });
    }

    /// Whether a bootstrap has been requested.
    pub fn is_requested(&self) -> bool {
        matches!(&*self.state.borrow(), RequestState::Requested(_))
    }

    /// The requested cluster UUID, if one was given.
    pub fn cluster_id(&self) -> Option<String> {
        match &*self.state.borrow() {
            RequestState::Requested(cluster_id) if !cluster_id.is_empty() => Some(cluster_id.clone()),
            _ => None,
        }
    }

    fn refusal(&self) -> Option<PeerError> {
        let RequestState::Refused { node_id, cluster_id } = &*self.state.borrow() else { return None };
        let reason = format!(
            "cannot bootstrap: {node_id} has data from cluster {cluster_id}; start that cluster's nodes with their disks, or empty the data directory to discard it"
        );
        let error = PeerError::new(R::AlreadyInitialized, reason).with("cluster_id", cluster_id);
        Some(error.with("node_id", node_id))
    }
}

impl AdminService {
    /// Bootstraps the cluster with the listed nodes, or waits until it is bootstrapped.
    pub(super) async fn bootstrap(
        &self,
        message: pb::InitializeRequest,
        deadline: Instant,
    ) -> Result<pb::InitializeResponse, PeerError> {
        self.check_members(&message)?;
        let requested_id = message.cluster_id;
        if !requested_id.is_empty() && uuid::Uuid::try_parse(&requested_id).is_err() {
            return Err(PeerError::bad_field("cluster_id", "must be a UUID"));
        }
        let already = self.bootstrapped().is_some();
        if !already {
            self.parts.word.submit(&requested_id);
        }
        loop {
            let member = self.parts.standing.identity().member;
            if let Some(member) =
                member.filter(|member| !requested_id.is_empty() && member.cluster_id != requested_id)
            {
                let reason = format!("this node already belongs to cluster {}", member.cluster_id);
                return Err(
                    PeerError::new(R::AlreadyInitialized, reason).with("cluster_id", member.cluster_id)
                );
            }
            if let Some(response) = self.bootstrapped() {
                return Ok(pb::InitializeResponse { already, ..response });
            }
            if let Some(refusal) = self.parts.word.refusal() {
                return Err(refusal);
            }
            if Instant::now() >= deadline {
                let detail = self.parts.standing.readiness().err().unwrap_or_default();
                let reason = format!("bootstrap is still in progress: {detail}; try again");
                return Err(PeerError::new(R::PeerUnreachable, reason));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The requested members must equal the configured list, which every node compares during Prepare.
    fn check_members(&self, message: &pb::InitializeRequest) -> Result<(), PeerError> {
        let mut given: Vec<(&str, &str)> = message
            .members
            .iter()
            .map(|member| (member.node_id.as_str(), member.peer_endpoint.as_str()))
            .collect();
        given.sort_unstable();
        let nodes = &self.parts.config.nodes;
        let is_same = given.len() == nodes.len()
            && given.iter().zip(nodes).all(|((node_id, endpoint), node)| {
                *node_id == node.node_id && *endpoint == node.peer_endpoint()
            });
        if !is_same {
            let reason = "the members do not match cluster.nodes in this node's configuration";
            return Err(PeerError::new(R::ConfigMismatch, reason));
        }
        // The list is sorted bytewise by name, and its first node bootstraps the cluster.
        match nodes.first() {
            Some(bootstrap_node) if bootstrap_node.node_id != self.parts.config.node.node_id => {
                let reason = format!("send this request to the bootstrap node, {}", bootstrap_node.node_id);
                Err(PeerError::new(R::TargetMismatch, reason)
                    .with("peer_endpoint", bootstrap_node.peer_endpoint()))
            }
            _ => Ok(()),
        }
    }

    fn bootstrapped(&self) -> Option<pb::InitializeResponse> {
        let membership = self.parts.membership.get()?;
        let published = membership.consensus().published();
        let cluster_id = published.state.cluster_id()?.to_owned();
        let view = convert::membership(&membership.consensus().status().membership);
        Some(pb::InitializeResponse { cluster_id, already: false, membership: Some(view) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_request_holds_until_it_is_refused() {
        let request = BootstrapRequest::default();
        request.refuse("a", "before");
        assert_eq!(
            (request.is_requested(), request.refusal().is_some()),
            (false, false),
            "there was no request to refuse"
        );
        request.submit("one");
        request.submit("two");
        assert_eq!(request.cluster_id().as_deref(), Some("one"));
        request.refuse("a", "old");
        assert_eq!((request.is_requested(), request.cluster_id()), (false, None));
        let refusal = request.refusal().unwrap();
        assert_eq!(refusal.reason(), R::AlreadyInitialized);
        request.submit("");
        assert!(request.is_requested() && request.cluster_id().is_none() && request.refusal().is_none());
    }
}
