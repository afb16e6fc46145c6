//! The first command of a new cluster, proposed by its first leader (P/N3, step 4).

use std::time::Duration;

use registry_state::{ClusterSettings, Command, InitCluster, MemberSpec, Operation, State};
use tokio::time::{Instant, sleep};

use crate::cluster::membership::Membership;
use crate::cluster::upgrade;
use crate::process::environment::Environment;
use crate::raft;

/// Timeout of one proposal. The command is idempotent, so it can be retried.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Proposes `InitCluster` whenever this node leads a cluster without it; returns once it is applied here.
pub(super) async fn initialize(
    controller: &Membership,
    environment: Environment,
    cluster_id: String,
    settings: ClusterSettings,
) {
    let consensus = controller.consensus();
    let mut status = consensus.watch_status();
    loop {
        if consensus.published().state.cluster_id().is_some() {
            return;
        }
        let leadership = consensus.leadership();
        let Some(leadership) = leadership else {
            // Only the leader proposes.
            let changed = tokio::time::timeout(Duration::from_secs(1), status.changed()).await;
            if matches!(changed, Ok(Err(_))) {
                return;
            }
            continue;
        };
        // The read barrier applies any proposal of an earlier leader (F7).
        let deadline = Instant::now() + PROPOSE_TIMEOUT;
        let is_current = consensus.read_index(deadline).await.is_ok();
        if is_current
            && consensus.published().state.cluster_id().is_none()
            && upgrade::set_initial_level(controller, leadership).await.is_ok()
        {
            let membership = consensus.status().membership;
            let command = command(&environment, &cluster_id, &settings, &membership);
            match consensus.propose_as(leadership, &command, Instant::now() + PROPOSE_TIMEOUT).await {
                Ok(_) => tracing::info!(cluster_id, "cluster bootstrapped"),
                Err(error) => tracing::debug!(%error, "failed to apply InitCluster; retrying"),
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
}

fn command(
    environment: &Environment,
    cluster_id: &str,
    settings: &ClusterSettings,
    membership: &raft::Membership,
) -> Command {
    let members = membership.members.iter().map(|(raft_id, member)| MemberSpec {
        raft_id: *raft_id,
        node_id: member.name.clone(),
        disk_id: member.disk_id.clone(),
        peer_endpoint: member.peer_endpoint.clone(),
        client_endpoint: member.client_endpoint.clone(),
    });
    Command {
        proposed_at_unix_ms: environment.clock.unix_ms(),
        request: None,
        operation: Operation::InitCluster(InitCluster {
            cluster_id: cluster_id.to_owned(),
            epoch: environment.random.nonzero_u64(),
            settings: Some(settings.clone()),
            members: members.collect(),
            next_raft_id: membership.members.keys().max().copied().unwrap_or(0) + 1,
        }),
    }
}

/// Warns if `cluster_settings`, which applies only at bootstrap (P/S1), differs from the replicated settings.
/// `state` must be up to date.
pub(super) fn warn_if_settings_differ(state: &State, own: &ClusterSettings) {
    let mut names = own.differences(state.settings());
    // Membership changes adjust this setting.
    names.retain(|name| *name != "voters_target");
    if !names.is_empty() {
        tracing::warn!(
            settings = names.join(", "),
            "cluster_settings of the configuration differ from the replicated settings and are ignored: \
             they apply only at bootstrap; use `registryctl settings set`"
        );
    }
}
