//! Drives a node with an empty log: bootstraps a cluster (P/N3) or joins an existing one (P/N4), as
//! [`crate::cluster::bootstrap`] decides.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use registry_proto::internal::PrepareRequest;
use registry_state::MembershipOwner;
use tokio::time::timeout;

use super::hello::HelloClient;
use super::join::Joiner;
use crate::api::grpc::admin::BootstrapRequest;
use crate::cluster::bootstrap::{LocalNode, PeerState, Step, decide};
use crate::cluster::identity::MemberId;
use crate::cluster::join::NextStep;
use crate::cluster::state::{Cause, NodeState, Stage};
use crate::config::ValidConfig;
use crate::process::environment::Environment;
use crate::process::exit::Fatal;
use crate::raft::Member;

/// Interval between bootstrap rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(250);

/// How a node with an empty log proceeds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Outcome {
    /// All member IDs are prepared; initialize Raft with these voters.
    Initialize(BTreeMap<u64, Member>),
    /// A leader has contacted the node.
    Follow,
    /// The node was quarantined.
    Quarantined,
    /// The disk belonged to a removed member or an abandoned bootstrap, and must be reset.
    Reset,
}

/// Waits until a node with no log and no vote can start Raft.
pub(super) async fn run(
    config: &ValidConfig,
    environment: &Environment,
    node_state: &NodeState,
    hello_client: &HelloClient,
    joiner: &Joiner,
    request: &BootstrapRequest,
) -> Result<Outcome, Fatal> {
    loop {
        match node_state.lifecycle().stage() {
            Stage::Waiting { .. } => {}
            Stage::Called | Stage::Running => return Ok(Outcome::Follow),
            Stage::Quarantined(_) => return Ok(Outcome::Quarantined),
        }
        let round = if may_bootstrap(config, node_state) {
            bootstrap_round(config, environment, node_state, hello_client, request).await?
        } else {
            Round::Join
        };
        let pause = match round {
            Round::Done(outcome) => return Ok(outcome),
            Round::Wait(message) => {
                node_state.lifecycle().set_waiting(&message, false);
                ROUND_INTERVAL
            }
            Round::Join => {
                let next = tokio::select! {
                    next = joiner.next_step() => next,
                    // The leader may need this node for a quorum before it can respond.
                    () = wait_for_start(node_state) => continue,
                };
                match next {
                    NextStep::StartAnew => return Ok(Outcome::Reset),
                    NextStep::AskOn => Duration::ZERO,
                    NextStep::Pause(pause, message) => {
                        node_state.lifecycle().set_waiting(&message, true);
                        pause
                    }
                }
            }
        };
        tokio::select! {
            _ = timeout(pause, wait_for_start(node_state)) => {}
            () = node_state.lifecycle().reset_requested() => return Ok(Outcome::Reset),
        }
    }
}

/// Resolves when the node leaves [`Stage::Waiting`].
async fn wait_for_start(node_state: &NodeState) {
    // The sender lives as long as `node_state`.
    let _ =
        node_state.lifecycle().watch_stage().wait_for(|stage| !matches!(stage, Stage::Waiting { .. })).await;
}

/// A node admitted by a leader never bootstraps a cluster.
fn may_bootstrap(config: &ValidConfig, node_state: &NodeState) -> bool {
    config.bootstraps() && !node_state.identity().admitted
}

fn is_operator_managed(config: &ValidConfig) -> bool {
    config.cluster_settings.owner() == MembershipOwner::Operator
}

/// The result of one bootstrap round.
enum Round {
    Done(Outcome),
    Wait(String),
    /// A cluster already exists.
    Join,
}

async fn bootstrap_round(
    config: &ValidConfig,
    environment: &Environment,
    node_state: &NodeState,
    hello_client: &HelloClient,
    request: &BootstrapRequest,
) -> Result<Round, Fatal> {
    let hellos = hello_client.others.iter().map(|(node, channel)| async move {
        let response = hello_client.hello(&node.node_id, channel).await;
        let response = response.map_or(PeerState::Silent, |response| {
            PeerState::of(&response, &node.node_id, &config.nodes_digest)
        });
        (node.node_id.clone(), response)
    });
    let responses: BTreeMap<String, PeerState> = join_all(hellos).await.into_iter().collect();
    let own = LocalNode {
        node_id: config.node.node_id.clone(),
        cluster_id: node_state.member().map(|member| member.cluster_id),
    };
    Ok(match decide(&own, &responses) {
        Step::Wait(message) => Round::Wait(message),
        Step::StandAside { node_id, cluster_id } => {
            tracing::debug!(node_id, cluster_id, "found an existing cluster");
            request.refuse(&node_id, &cluster_id);
            Round::Join
        }
        Step::DiskLost { node_id } => {
            let reason = format!(
                "disk lost: the log in {} is empty, but {node_id} is a member of the cluster that this node \
                 bootstrapped",
                config.data_dir.display()
            );
            node_state.lifecycle().quarantine(Cause::DiskLost, reason);
            Round::Done(Outcome::Quarantined)
        }
        // An operator-managed cluster is bootstrapped only on request (P/N3).
        Step::Offer { cluster_id: None } if is_operator_managed(config) && !request.is_requested() => {
            Round::Wait("waiting for the operator to bootstrap the cluster (Initialize)".to_owned())
        }
        Step::Offer { cluster_id } => {
            let cluster_id =
                cluster_id.or_else(|| request.cluster_id()).unwrap_or_else(|| environment.random.uuid());
            let raft_id = initial_raft_id(config, &config.node.node_id);
            let member_id = MemberId { cluster_id: cluster_id.clone(), raft_id };
            if node_state.member().is_some_and(|own| own != member_id) {
                // The ID comes from an abandoned bootstrap with a different node list. Reusing its cluster ID
                // would let two clusters accept each other's members.
                return Ok(Round::Done(Outcome::Reset));
            }
            match prepare_all(config, &cluster_id, node_state, hello_client, &responses).await {
                Ok(voters) => {
                    environment.crash.pass("places-offered");
                    // Persisted before Raft starts, so that bootstrap resumes with the same ID after a crash.
                    node_state.identity_store().prepare(member_id)?;
                    environment.crash.pass("founder-prepared");
                    Round::Done(Outcome::Initialize(voters))
                }
                Err(cause) => Round::Wait(cause),
            }
        }
    })
}

/// The Raft ID of an initial member: its 1-based position in the sorted node list.
fn initial_raft_id(config: &ValidConfig, node_id: &str) -> u64 {
    config.nodes.iter().take_while(|node| node.node_id != node_id).count() as u64 + 1
}

async fn prepare_all(
    config: &ValidConfig,
    cluster_id: &str,
    node_state: &NodeState,
    hello_client: &HelloClient,
    responses: &BTreeMap<String, PeerState>,
) -> Result<BTreeMap<u64, Member>, String> {
    tracing::info!(cluster_id, "bootstrapping cluster: assigning member IDs");
    let disk_of = |node_id: &str| match responses.get(node_id) {
        Some(PeerState::Empty { disk_id, .. } | PeerState::Adopted { disk_id, .. }) => disk_id.clone(),
        _ => node_state.identity().disk_id,
    };
    let prepares = hello_client.others.iter().map(|(node, channel)| {
        let prepare_request = PrepareRequest {
            header: None,
            cluster_id: cluster_id.to_owned(),
            nodes_digest: config.nodes_digest.to_vec().into(),
            raft_id: initial_raft_id(config, &node.node_id),
            disk_id: disk_of(&node.node_id),
        };
        async move {
            let result = hello_client.prepare(channel, prepare_request).await;
            result.map_err(|cause| format!("{} did not accept its member ID: {cause}", node.node_id))
        }
    });
    join_all(prepares).await.into_iter().collect::<Result<Vec<()>, String>>()?;
    let voters = config.nodes.iter().map(|node| {
        let member = Member {
            name: node.node_id.clone(),
            peer_endpoint: node.peer_endpoint(),
            client_endpoint: node.client_endpoint(),
            disk_id: disk_of(&node.node_id),
        };
        (initial_raft_id(config, &node.node_id), member)
    });
    Ok(voters.collect())
}
