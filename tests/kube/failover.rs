//! A leader that goes: writes go on within an election, no lease is lost.

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::support::objects::{SETTLING, leader};
use crate::support::stage::{Kube, Turn, on_kubernetes, on_test_cluster};
use crate::support::wait::until;

/// Longest time without an acknowledged write while an election goes on: the election timeout, and one attempt
/// of the library that had been sent to the dead leader (3 s).
const PAUSE: Duration = Duration::from_secs(5);

/// Waits until the status names another leader: the operator hears of it with the next change of a pod.
pub async fn wait_for_other_leader(kube: &Kube, before: &Value) {
    until("another member to lead", SETTLING, || async {
        let status = kube.status("orders").await.expect("it is there");
        let leads = &status["leader"];
        if leads.is_string() && *leads != before["leader"] { Ok(()) } else { Err(status) }
    })
    .await;
}

/// Three times, another pod than the time before: Kubernetes lets a container wait that dies twice in a row.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn a_leader_whose_process_is_killed_is_replaced_by_an_election() {
    on_test_cluster("leader-killed", async |kube, faults| {
        let mut before = kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        for _ in 0..3 {
            let begun = Instant::now();
            faults.kill_process(&kube.pod(leader(&before)).await);
            workload.wait_for_writes(100, Duration::from_secs(60)).await;
            wait_for_other_leader(kube, &before).await;
            before = kube.wait_until_settled("orders", 3, "leader killed until converged", begun).await;
        }
        workload.finish_within(PAUSE).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn a_leader_whose_pod_is_deleted_hands_over_first() {
    on_kubernetes("leader-deleted", Turn::Shared, async |kube| {
        let before = kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        let begun = Instant::now();
        kube.delete_pod(leader(&before)).await;
        workload.wait_for_writes(100, Duration::from_secs(60)).await;
        wait_for_other_leader(kube, &before).await;
        kube.wait_until_settled("orders", 3, "leader's pod deleted until converged", begun).await;
        workload.finish_within(PAUSE).await;
    })
    .await;
}
