//! When the leader is lost, writes resume after one election and no lease expires.

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::support::fixture::{Kube, Turn, on_kubernetes, on_test_cluster};
use crate::support::objects::{SETTLE_TIMEOUT, leader};
use crate::support::wait::until;

/// Longest gap between acknowledged writes during a failover: the election timeout plus one client attempt
/// that was sent to the dead leader (3 s).
const MAX_WRITE_PAUSE: Duration = Duration::from_secs(5);

/// Waits until the status names another leader. The operator notices it on the next pod event.
pub async fn wait_for_other_leader(kube: &Kube, before: &Value) {
    until("another member to lead", SETTLE_TIMEOUT, || async {
        let status = kube.status("orders").await.expect("the cluster exists");
        let current = &status["leader"];
        if current.is_string() && *current != before["leader"] { Ok(()) } else { Err(status) }
    })
    .await;
}

/// Kills three leaders. Consecutive kills hit different pods, because Kubernetes backs off a container that
/// crashes twice in a row.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn killed_leader_is_replaced_by_an_election() {
    on_test_cluster("leader-killed", async |kube, faults| {
        let mut before = kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        for _ in 0..3 {
            let started = Instant::now();
            faults.kill_process(&kube.pod(leader(&before)).await);
            workload.wait_for_writes(100, Duration::from_secs(60)).await;
            wait_for_other_leader(kube, &before).await;
            before = kube.wait_until_settled("orders", 3, "leader killed until converged", started).await;
        }
        workload.finish_within(MAX_WRITE_PAUSE).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn deleted_leader_pod_transfers_leadership_first() {
    on_kubernetes("leader-deleted", Turn::Shared, async |kube| {
        let before = kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        let started = Instant::now();
        kube.delete_pod(leader(&before)).await;
        workload.wait_for_writes(100, Duration::from_secs(60)).await;
        wait_for_other_leader(kube, &before).await;
        kube.wait_until_settled("orders", 3, "leader's pod deleted until converged", started).await;
        workload.finish_within(MAX_WRITE_PAUSE).await;
    })
    .await;
}
