//! Kubernetes nodes that are drained, die or lose contact with the control plane.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde_json::{Value, json};

use crate::support::command::{kubectl, run};
use crate::support::faults::Faults;
use crate::support::fixture::{Kube, on_test_cluster};
use crate::support::objects::{SETTLE_TIMEOUT, follower, leader, member};
use crate::support::pods::{address, is_ready, node, uid};
use crate::support::wait::{until, until_true};
use crate::support::workload::Workload;

/// Longest gap between acknowledged writes when the leader's machine dies: two client attempts that time out
/// (3 s each), plus the election.
const MAX_WRITE_PAUSE: Duration = Duration::from_secs(8);

/// The name and number of the node that runs a pod.
async fn node_of(kube: &Kube, pod: &str) -> (String, usize) {
    let name = node(&kube.pod(pod).await).expect("the pod is scheduled").to_owned();
    let number = name.strip_prefix("node-").and_then(|number| number.parse().ok()).expect("node-N");
    (name, number)
}

/// A node other than `node`, to run the workload on.
fn other_node(node: &str) -> &'static str {
    if node == "node-1" { "node-2" } else { "node-1" }
}

/// Kubelets that share this path replace each other's socket, and one exits if they start at the same time.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn kubelets_have_separate_device_plugin_sockets() {
    on_test_cluster("sockets", async |_, faults| {
        let sockets = ["kubelet-1", "kubelet-2", "kubelet-3"].map(|kubelet| {
            let path = faults.root_of(kubelet).join("var/lib/kubelet/device-plugins/kubelet.sock");
            let socket = path.metadata().expect("the kubelet's socket");
            (socket.dev(), socket.ino())
        });
        assert_eq!(BTreeSet::from(sockets).len(), sockets.len(), "{sockets:?}");
    })
    .await;
}

/// Two nodes are drained at once. The disruption budget holds back the second eviction.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn concurrent_drains_evict_one_member_at_a_time() {
    on_test_cluster("drain", async |kube, faults| {
        let before = kube.bootstrap("orders", 3).await;
        let (first, _) = node_of(kube, leader(&before)).await;
        let (second, _) = node_of(kube, follower(&before)).await;
        let workload = kube.start_workload("orders").await;
        let started = Instant::now();
        let flags = ["--ignore-daemonsets", "--pod-selector=registry.dev/cluster=orders", "--timeout=240s"];
        faults.cordon(&[&first, &second]).await;
        let drain = async |node: &str| {
            let output = run("kubectl", &[&["drain", node], &flags[..]].concat(), "").await;
            assert!(output.ok, "{output:?}");
            output.stderr
        };
        let (one, other) = tokio::join!(drain(&first), drain(&second));
        let stderr = one + &other;
        assert!(
            stderr.contains("would violate the pod's disruption budget"),
            "one eviction must wait: {stderr}"
        );
        println!("TIME two nodes drained at once: {:.1} s", started.elapsed().as_secs_f64());
        kubectl(&["uncordon", &first, &second]).await;
        kube.wait_until_settled("orders", 3, "two nodes drained until converged", started).await;
        workload.finish_without_errors().await;
    })
    .await;
}

/// Kills the node of the leader named in `before`, and waits until writes continue and the cluster is
/// Degraded. Returns the leader's pod name, the node's number and the workload.
async fn kill_node_of_leader(kube: &Kube, faults: &Faults, before: &Value) -> (String, usize, Workload) {
    let victim = leader(before).to_owned();
    let (node, number) = node_of(kube, &victim).await;
    let workload = kube.start_workload_on("orders", other_node(&node)).await;
    let old = kube.pod(&victim).await;
    let started = Instant::now();
    faults.kill_node(number).await;
    workload.wait_for_writes(100, Duration::from_secs(60)).await;
    println!("TIME node of the leader dead until 100 more writes: {:.1} s", started.elapsed().as_secs_f64());
    kube.wait_for_reason("orders", "Degraded", "NodeUnreachable", SETTLE_TIMEOUT).await;
    println!("TIME node dead until Degraded reports it: {:.1} s", started.elapsed().as_secs_f64());
    let status = kube.status("orders").await.expect("the cluster exists");
    assert_eq!(status["quorum"]["voters"], 3, "the member stays a voter: {status}");
    assert_eq!(uid(&kube.pod(&victim).await), uid(&old), "the pod is not force-deleted");
    (victim, number, workload)
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn member_returns_with_its_node_at_a_new_address() {
    on_test_cluster("node-returns", async |kube, faults| {
        let before = kube.bootstrap("orders", 3).await;
        let (victim, number, workload) = kill_node_of_leader(kube, faults, &before).await;
        let old = address(&kube.pod(&victim).await).map(str::to_owned);
        let started = Instant::now();
        faults.start_node(number).await;
        let after = kube.wait_until_settled("orders", 3, "node started until converged", started).await;
        assert!(
            member(&after, &victim)["raftID"].as_i64() <= Some(3),
            "the member keeps its Raft ID: {after}"
        );
        assert_ne!(address(&kube.pod(&victim).await), old.as_deref(), "the pod has a new address");
        workload.finish_within(MAX_WRITE_PAUSE).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn member_moves_when_its_node_is_out_of_service() {
    on_test_cluster("out-of-service", async |kube, faults| {
        let before = kube.bootstrap("orders", 3).await;
        let (victim, number, workload) = kill_node_of_leader(kube, faults, &before).await;
        let (dead, _) = node_of(kube, &victim).await;
        let started = Instant::now();
        faults.out_of_service(&dead).await;
        kube.wait_until_settled("orders", 3, "node out of service until converged", started).await;
        assert_ne!(node_of(kube, &victim).await.0, dead, "the pod moved to another node");
        workload.finish_within(MAX_WRITE_PAUSE).await;
        start_until_ready(faults, &dead, number).await;
    })
    .await;
}

/// Kubernetes deletes the pod with its node, and no other node can mount its local volume, so the operator
/// must give the member a new one. The operator crashes right after deleting the PVC, and its successor
/// continues. Two members then share a node, which the default topology spread allows.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn member_on_a_deleted_node_gets_a_new_volume_and_id() {
    on_test_cluster("node-gone", async |kube, faults| {
        let started = Instant::now();
        let storage = json!({"size": "1Gi", "storageClassName": "local"});
        kube.apply("orders", &json!({"replicas": 3, "storage": storage})).await;
        let before = kube.wait_until_settled("orders", 3, "bootstrap on local disks", started).await;
        kube.crash_operator_after("delete-claim").await;
        let (victim, number, workload) = kill_node_of_leader(kube, faults, &before).await;
        let (dead, _) = node_of(kube, &victim).await;
        let (claims, claim) = (kube.api::<PersistentVolumeClaim>(), format!("data-{victim}"));
        let old = claims.get(&claim).await.expect("the claim exists").metadata.uid;

        let started = Instant::now();
        kubectl(&["delete", "node", &dead]).await;
        until("the operator to delete the claim", SETTLE_TIMEOUT, || async {
            let current = claims.get_opt(&claim).await.map_err(|error| error.to_string())?;
            let is_old = current.is_some_and(|current| current.metadata.uid == old);
            if is_old { Err("the old claim still exists".to_owned()) } else { Ok(()) }
        })
        .await;
        println!("TIME node deleted until its claim is deleted: {:.1} s", started.elapsed().as_secs_f64());
        let after = kube.wait_until_settled("orders", 3, "node deleted until converged", started).await;
        let raft_id = |status: &Value| member(status, &victim)["raftID"].as_i64().expect("an id");
        assert!(raft_id(&after) > raft_id(&before), "an empty disk gets a new Raft ID: {after}");
        assert!(kube.operator_restarts().await > 0, "the operator never reached delete-claim");
        assert_ne!(node_of(kube, &victim).await.0, dead, "the pod moved to another node");
        workload.finish_within(MAX_WRITE_PAUSE).await;
        start_until_ready(faults, &dead, number).await;
        kube.clear_operator_crash_point().await;
    })
    .await;
}

/// Restarts a killed node for the following tests. A deleted node registers again.
async fn start_until_ready(faults: &Faults, node: &str, number: usize) {
    faults.start_node(number).await;
    until_true("the node to be ready", SETTLE_TIMEOUT, || async { ready_status(node).await == "True" }).await;
}

/// The status of the node's Ready condition, or an empty string if the node does not exist.
async fn ready_status(node: &str) -> String {
    let ready = r#"jsonpath={.status.conditions[?(@.type=="Ready")].status}"#;
    kubectl(&["get", "node", node, "--ignore-not-found", "-o", ready]).await
}

/// Only the control plane loses the node. Its pods keep running, so replacing them could put two processes on
/// one disk.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn member_with_a_frozen_kubelet_is_not_replaced() {
    on_test_cluster("kubelet", async |kube, faults| {
        let before = kube.bootstrap("orders", 3).await;
        let (node, number) = node_of(kube, leader(&before)).await;
        let workload = kube.start_workload_on("orders", other_node(&node)).await;
        let pod_runs = kube.pod_runs("orders").await;
        let started = Instant::now();
        faults.freeze(&format!("kubelet-{number}")).await;
        until("the node to be lost", SETTLE_TIMEOUT, || async {
            let ready = ready_status(&node).await;
            if ready == "Unknown" { Ok(()) } else { Err(ready) }
        })
        .await;
        let status = until("the cluster to be Degraded", SETTLE_TIMEOUT, || async {
            let status: Value = kube.status("orders").await.expect("the cluster exists");
            let degraded = crate::support::objects::condition(&status, "Degraded");
            if degraded["status"] == "True" { Ok(degraded) } else { Err(status) }
        })
        .await;
        println!("{}: {}", status["reason"], status["message"]);
        workload.wait_for_writes(100, Duration::from_secs(60)).await;
        let pods = kube.pods("orders").await;
        assert!(pods.iter().filter(|pod| is_ready(pod)).count() >= 2, "the others are ready");
        faults.thaw(&format!("kubelet-{number}")).await;
        kube.wait_until_settled("orders", 3, "kubelet frozen and thawed until converged", started).await;
        assert_eq!(kube.pod_runs("orders").await, pod_runs, "no pod restarted");
        workload.finish_without_errors().await;
    })
    .await;
}
