//! Network faults: reused pod addresses, cached DNS records, a partitioned leader and an unreachable API
//! server.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::failover::wait_for_other_leader;
use crate::support::command::kubectl;
use crate::support::fixture::on_test_cluster;
use crate::support::objects::{SETTLE_TIMEOUT, follower, leader, member};
use crate::support::pods::{address, is_ready, name, node, uid};
use crate::support::wait::until;

const MEMBERS: [&str; 3] = ["orders-0", "orders-1", "orders-2"];

/// The members keep dialling the old address for a while, and must not trust the pod that now responds there.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn pod_address_reused_by_another_cluster_harms_neither() {
    on_test_cluster("address", async |kube, faults| {
        faults.reuse_addresses().await;
        let before = kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        let victim = follower(&before);
        let pod = kube.pod(victim).await;
        let (old, old_node) =
            (address(&pod).expect("an address").to_owned(), node(&pod).expect("a node").to_owned());
        // Only the other cluster's pods, which tolerate the cordon, can be scheduled now.
        faults.cordon(&["node-1", "node-2", "node-3"]).await;
        kube.delete_pod(victim).await;
        until("the pod to be gone", SETTLE_TIMEOUT, || async {
            // The replacement pod already exists, but cannot be scheduled.
            let pods = kube.pods("orders").await;
            let scheduled_on = pods.iter().find(|pod| name(pod) == victim).and_then(node).map(str::to_owned);
            if scheduled_on.is_none() { Ok(()) } else { Err(scheduled_on) }
        })
        .await;
        faults.reuse_addresses().await;
        let started = Instant::now();
        let spec = json!({"replicas": 3, "storage": {"size": "1Gi"}, "podTemplate": {
            "tolerations": [{"key": "node.kubernetes.io/unschedulable", "operator": "Exists"}],
        }});
        kube.apply("payments", &spec).await;
        kube.wait_until_settled("payments", 3, "another cluster on a used address", started).await;
        let other_pods = kube.pods("payments").await;
        let new_owner = other_pods.iter().find(|pod| address(pod) == Some(&old));
        let new_owner = new_owner.unwrap_or_else(|| panic!("no pod on {old_node} has {old}"));
        println!("{old} moved from {victim} to {:?}", new_owner.metadata.name);
        workload.wait_for_writes(100, Duration::from_secs(60)).await;

        kubectl(&["uncordon", "node-1", "node-2", "node-3"]).await;
        let after = kube.wait_until_settled("orders", 3, "the first cluster until converged", started).await;
        assert_eq!(member(&after, victim)["raftID"], member(&before, victim)["raftID"]);
        let other = kube.status("payments").await.expect("the cluster exists");
        assert_ne!(other["clusterID"], after["clusterID"]);
        workload.finish_without_errors().await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn moved_pods_are_found_despite_dns_caching() {
    on_test_cluster("dns", async |kube, faults| {
        faults.cache_dns(30).await;
        kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        for pod in MEMBERS {
            let started = Instant::now();
            let old = kube.pod(pod).await.metadata.uid;
            kube.delete_pod(pod).await;
            until("the replacement pod", SETTLE_TIMEOUT, || async {
                let found = kube.pods("orders").await;
                let new = found
                    .iter()
                    .any(|one| one.metadata.name.as_deref() == Some(pod) && one.metadata.uid != old);
                if new { Ok(()) } else { Err("not yet") }
            })
            .await;
            kube.wait_until_settled("orders", 3, &format!("{pod} deleted while DNS caches 30 s"), started)
                .await;
        }
        workload.finish_without_errors().await;
    })
    .await;
}

/// The operator reaches both sides of the partition: the old leader without followers, and the majority with
/// its new leader.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn rolling_update_waits_for_a_partitioned_leader() {
    on_test_cluster("partition", async |kube, faults| {
        let before = kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        let old = kube.pod_runs("orders").await;
        let roll = json!({"image": "registry.dev/registry:test2", "update": {"settleSeconds": 15}});
        kube.patch("orders", &json!({ "spec": roll })).await;
        let pods = until("the first pod to be replaced", SETTLE_TIMEOUT, || async {
            let pods = kube.pods("orders").await;
            let is_new = |pod| is_ready(pod) && old.iter().all(|pod_run| pod_run.1 != uid(pod));
            if pods.iter().any(is_new) { Ok(pods) } else { Err("not yet") }
        })
        .await;
        // The next pod is stopped 15 s later at the earliest, so the partition begins between the two
        // restarts.
        faults.split(leader(&before), &pods).await;
        let pod_runs = kube.pod_runs("orders").await;
        wait_for_other_leader(kube, &before).await;
        // 20 s of writes, which is longer than the rolling update would wait in a healthy cluster.
        workload.wait_for_writes(400, Duration::from_secs(60)).await;
        assert_eq!(kube.pod_runs("orders").await, pod_runs, "no pod is stopped while a member is cut off");

        let started = Instant::now();
        faults.heal().await;
        kube.wait_until_settled("orders", 3, "partition healed until the roll is done", started).await;
        workload.finish_without_errors().await;
    })
    .await;
}

/// Nodes need neither the API server nor the operator to serve, elect a leader or restart.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn one_minute_api_server_outage_fails_no_call() {
    on_test_cluster("api-server", async |kube, faults| {
        let before = kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        let leader_pod = kube.pod(leader(&before)).await;
        faults.freeze("kube-apiserver").await;
        let frozen = Instant::now();
        faults.kill_process(&leader_pod);
        workload.wait_for_writes(200, Duration::from_secs(60)).await;
        // Keep the API server frozen for a full minute.
        tokio::time::sleep(Duration::from_secs(60).saturating_sub(frozen.elapsed())).await;
        let started = Instant::now();
        faults.thaw("kube-apiserver").await;
        kube.wait_until_settled("orders", 3, "API server back until converged", started).await;
        until("the kubelet to report the restart", SETTLE_TIMEOUT, || async {
            let pod_runs = kube.pod_runs("orders").await;
            let restarts: i32 = pod_runs.iter().map(|(_, _, restarts)| restarts).sum();
            assert!(restarts <= 1, "only the killed process restarted: {pod_runs:?}");
            if restarts == 1 { Ok(()) } else { Err(pod_runs) }
        })
        .await;
        workload.finish_without_errors().await;
    })
    .await;
}
