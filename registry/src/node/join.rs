//! Sends Join requests to a running cluster, as [`crate::cluster::join`] decides (P/N4, P/N5).

use std::time::Duration;

use parking_lot::Mutex;
use registry_proto::internal::peer_service_client::PeerServiceClient;
use registry_proto::internal::{JoinRequest, PeerErrorReason};
use tokio::time::timeout;
use tonic::Response;

use super::hello::HelloClient;
use crate::cluster::join::{JoinResult, JoinState, NextStep};
use crate::cluster::state::NodeState;
use crate::config::ValidConfig;
use crate::error::peer::PeerError;
use crate::process::environment::Environment;

/// RPC timeout. The leader commits a log entry before it responds.
const RPC_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends Join to the known members in turn.
#[derive(Debug)]
pub(super) struct Joiner {
    environment: Environment,
    hello_client: HelloClient,
    node_state: NodeState,
    state: Mutex<JoinState>,
}

impl Joiner {
    pub(super) fn new(
        config: &ValidConfig,
        environment: &Environment,
        hello_client: &HelloClient,
        node_state: &NodeState,
    ) -> Self {
        let own = config.node.peer_endpoint();
        let mut targets = config.join.clone();
        targets.extend(config.nodes.iter().map(crate::config::Node::peer_endpoint));
        targets.retain(|target| *target != own);
        let mut known = std::collections::BTreeSet::new();
        targets.retain(|target| known.insert(target.clone()));
        let identity = node_state.identity();
        let bound = identity.member.filter(|_| identity.joined).map(|member| member.cluster_id);
        let state = JoinState::new(targets, bound, environment.random.nonzero_u64());
        Self {
            environment: environment.clone(),
            hello_client: hello_client.clone(),
            node_state: node_state.clone(),
            state: Mutex::new(state),
        }
    }

    /// Sends requests until the node must pause or reset. Never returns [`NextStep::AskOn`].
    pub(super) async fn next_step(&self) -> NextStep {
        loop {
            let Some(target) = self.state.lock().target().map(str::to_owned) else {
                let message = "no member to join through: set --join to the HOST:PORT of a member";
                return NextStep::Pause(Duration::from_secs(10), message.to_owned());
            };
            let response = self.send(&target).await;
            tracing::debug!(target, ?response, "sent join request");
            let random = self.environment.random.nonzero_u64();
            match self.state.lock().note(response, random) {
                NextStep::AskOn => {}
                next => return next,
            }
        }
    }

    async fn send(&self, target: &str) -> JoinResult {
        let request = JoinRequest {
            header: Some(self.hello_client.header()),
            identity: Some(self.hello_client.service.identity()),
            compatibility: Some(self.hello_client.compatibility()),
            state: self.hello_client.service.state().into(),
        };
        let mut client = PeerServiceClient::new(self.hello_client.channel(target));
        match timeout(RPC_TIMEOUT, client.join(request)).await {
            Err(_) => JoinResult::None { why: "request timed out".to_owned() },
            Ok(Ok(response)) => JoinResult::Heard(Response::into_inner(response)),
            Ok(Err(status)) => {
                use PeerErrorReason as R;
                let message = status.message().to_owned();
                match PeerError::reason_of(&status) {
                    Some(R::NotLeader) => JoinResult::NotLeader { leader: PeerError::leader_in(&status) },
                    Some(R::NotReady | R::Quarantined | R::DiskLost | R::Removed | R::NotInitialized)
                    | None => JoinResult::None { why: message },
                    Some(reason) => JoinResult::Refused { reason, message },
                }
            }
        }
    }

    /// Waits until the leader requests a reset, in a Join response or through Renew (P/N5).
    pub(super) async fn wait_for_reset(&self) {
        let reason = self.node_state.quarantined().map(|quarantine| quarantine.reason).unwrap_or_default();
        let join = async {
            loop {
                match self.next_step().await {
                    NextStep::StartAnew => return,
                    NextStep::Pause(pause, message) => {
                        self.node_state.lifecycle().set_quarantine_reason(&format!("{reason}; {message}"));
                        tokio::time::sleep(pause).await;
                    }
                    NextStep::AskOn => {}
                }
            }
        };
        tokio::select! {
            () = join => {}
            () = self.node_state.lifecycle().reset_requested() => {}
        }
    }
}
