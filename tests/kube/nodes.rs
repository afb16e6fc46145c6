//! Machines that are drained, die, or lose the control plane.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde_json::{Value, json};

use crate::support::command::{kubectl, run};
use crate::support::faults::Faults;
use crate::support::objects::{SETTLING, follower, leader, member};
use crate::support::pods::{address, is_ready, node, uid};
use crate::support::stage::{Kube, on_test_cluster};
use crate::support::wait::{until, until_true};
use crate::support::workload::Workload;

/// Longest time without an acknowledged write when the leader's machine dies: two attempts of the library that
/// nobody answers (3 s each), and the election.
const PAUSE: Duration = Duration::from_secs(8);

/// The node of a pod, and its number.
async fn node_of(kube: &Kube, pod: &str) -> (String, usize) {
    let name = node(&kube.pod(pod).await).expect("it runs somewhere").to_owned();
    let number = name.strip_prefix("node-").and_then(|number| number.parse().ok()).expect("node-N");
    (name, number)
}

/// A node that does not have this one's pods, for the program of the user.
fn another(node: &str) -> &'static str {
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

/// Two nodes drained at the same time: the second member stays until the budget lets it go.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn drained_nodes_give_up_one_member_after_the_other() {
    on_test_cluster("drain", async |kube, faults| {
        let before = kube.bootstrap("orders", 3).await;
        let (first, _) = node_of(kube, leader(&before)).await;
        let (second, _) = node_of(kube, follower(&before)).await;
        let workload = kube.start_workload("orders").await;
        let begun = Instant::now();
        let words = ["--ignore-daemonsets", "--pod-selector=registry.dev/cluster=orders", "--timeout=240s"];
        faults.cordon(&[&first, &second]).await;
        let drain = async |node: &str| {
            let output = run("kubectl", &[&["drain", node], &words[..]].concat(), "").await;
            assert!(output.ok, "{output:?}");
            output.stderr
        };
        let (one, other) = tokio::join!(drain(&first), drain(&second));
        let told = one + &other;
        assert!(told.contains("would violate the pod's disruption budget"), "one has to wait: {told}");
        println!("TIME two nodes drained at once: {:.1} s", begun.elapsed().as_secs_f64());
        kubectl(&["uncordon", &first, &second]).await;
        kube.wait_until_settled("orders", 3, "two nodes drained until converged", begun).await;
        workload.finish_unharmed().await;
    })
    .await;
}

/// Kills the node of the leader, by the status `before`, and waits until the cluster says so while writes go on.
async fn kill_node_of_leader(kube: &Kube, faults: &Faults, before: &Value) -> (String, usize, Workload) {
    let victim = leader(before).to_owned();
    let (node, number) = node_of(kube, &victim).await;
    let workload = kube.start_workload_on("orders", another(&node)).await;
    let old = kube.pod(&victim).await;
    let begun = Instant::now();
    faults.kill_node(number).await;
    workload.wait_for_writes(100, Duration::from_secs(60)).await;
    println!("TIME node of the leader dead until 100 more writes: {:.1} s", begun.elapsed().as_secs_f64());
    kube.wait_for_reason("orders", "Degraded", "NodeUnreachable", SETTLING).await;
    println!("TIME node dead until Degraded says so: {:.1} s", begun.elapsed().as_secs_f64());
    let status = kube.status("orders").await.expect("it is there");
    assert_eq!(status["quorum"]["voters"], 3, "the member keeps its place: {status}");
    assert_eq!(uid(&kube.pod(&victim).await), uid(&old), "its pod is not deleted by force");
    (victim, number, workload)
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn a_member_returns_with_its_node_under_another_address() {
    on_test_cluster("node-returns", async |kube, faults| {
        let before = kube.bootstrap("orders", 3).await;
        let (victim, number, workload) = kill_node_of_leader(kube, faults, &before).await;
        let old = address(&kube.pod(&victim).await).map(str::to_owned);
        let begun = Instant::now();
        faults.start_node(number).await;
        let after = kube.wait_until_settled("orders", 3, "node started until converged", begun).await;
        assert!(member(&after, &victim)["raftID"].as_i64() <= Some(3), "on its old disk: {after}");
        assert_ne!(address(&kube.pod(&victim).await), old.as_deref(), "another address");
        workload.finish_within(PAUSE).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn a_member_returns_elsewhere_when_its_node_is_out_of_service() {
    on_test_cluster("out-of-service", async |kube, faults| {
        let before = kube.bootstrap("orders", 3).await;
        let (victim, number, workload) = kill_node_of_leader(kube, faults, &before).await;
        let (dead, _) = node_of(kube, &victim).await;
        let begun = Instant::now();
        faults.out_of_service(&dead).await;
        kube.wait_until_settled("orders", 3, "node out of service until converged", begun).await;
        assert_ne!(node_of(kube, &victim).await.0, dead, "it runs elsewhere");
        workload.finish_within(PAUSE).await;
        start_until_ready(faults, &dead, number).await;
    })
    .await;
}

/// Kubernetes ends the pod with its node, and no other node can use the volume of the next one: only the operator
/// can give the member another disk. It dies as soon as it has deleted the claim, and its successor goes on. Two
/// members share a node then, which the default spread allows.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn a_member_whose_disk_went_with_its_node_returns_elsewhere_under_a_new_id() {
    on_test_cluster("node-gone", async |kube, faults| {
        let begun = Instant::now();
        let storage = json!({"size": "1Gi", "storageClassName": "local"});
        kube.apply("orders", &json!({"replicas": 3, "storage": storage})).await;
        let before = kube.wait_until_settled("orders", 3, "bootstrap on local disks", begun).await;
        kube.operator_dies_after("delete-claim").await;
        let (victim, number, workload) = kill_node_of_leader(kube, faults, &before).await;
        let (dead, _) = node_of(kube, &victim).await;
        let (claims, claim) = (kube.api::<PersistentVolumeClaim>(), format!("data-{victim}"));
        let old = claims.get(&claim).await.expect("the claim is there").metadata.uid;

        let begun = Instant::now();
        kubectl(&["delete", "node", &dead]).await;
        until("the operator to delete the claim", SETTLING, || async {
            let present = claims.get_opt(&claim).await.map_err(|error| error.to_string())?;
            let is_old = present.is_some_and(|present| present.metadata.uid == old);
            if is_old { Err("it is there".to_owned()) } else { Ok(()) }
        })
        .await;
        println!("TIME node deleted until its disk is given up: {:.1} s", begun.elapsed().as_secs_f64());
        let after = kube.wait_until_settled("orders", 3, "the same until converged", begun).await;
        let raft_id = |status: &Value| member(status, &victim)["raftID"].as_i64().expect("an id");
        assert!(raft_id(&after) > raft_id(&before), "an empty disk has an id of its own: {after}");
        assert!(kube.operator_restarts().await > 0, "the operator has never come to delete-claim");
        assert_ne!(node_of(kube, &victim).await.0, dead, "it runs elsewhere");
        workload.finish_within(PAUSE).await;
        start_until_ready(faults, &dead, number).await;
        kube.operator_lives().await;
    })
    .await;
}

/// Starts a node that was killed, for the tests that follow; one that was deleted registers anew.
async fn start_until_ready(faults: &Faults, node: &str, number: usize) {
    faults.start_node(number).await;
    until_true("the node to be ready", SETTLING, || async { node_is_ready(node).await == "True" }).await;
}

/// Its condition Ready; empty if there is no such node.
async fn node_is_ready(node: &str) -> String {
    let ready = r#"jsonpath={.status.conditions[?(@.type=="Ready")].status}"#;
    kubectl(&["get", "node", node, "--ignore-not-found", "-o", ready]).await
}

/// The node is lost to Kubernetes alone: its pods run on, and two processes on one disk must never be.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn a_member_whose_kubelet_is_frozen_is_left_alone() {
    on_test_cluster("kubelet", async |kube, faults| {
        let before = kube.bootstrap("orders", 3).await;
        let (node, number) = node_of(kube, leader(&before)).await;
        let workload = kube.start_workload_on("orders", another(&node)).await;
        let lives = kube.lives("orders").await;
        let begun = Instant::now();
        faults.freeze(&format!("kubelet-{number}")).await;
        until("the node to be lost", SETTLING, || async {
            let ready = node_is_ready(&node).await;
            if ready == "Unknown" { Ok(()) } else { Err(ready) }
        })
        .await;
        let status = until("the status to say so", SETTLING, || async {
            let status: Value = kube.status("orders").await.expect("it is there");
            let degraded = crate::support::objects::condition(&status, "Degraded");
            if degraded["status"] == "True" { Ok(degraded) } else { Err(status) }
        })
        .await;
        println!("{}: {}", status["reason"], status["message"]);
        workload.wait_for_writes(100, Duration::from_secs(60)).await;
        let pods = kube.pods("orders").await;
        assert!(pods.iter().filter(|pod| is_ready(pod)).count() >= 2, "the others are ready");
        faults.thaw(&format!("kubelet-{number}")).await;
        kube.wait_until_settled("orders", 3, "kubelet frozen and thawed until converged", begun).await;
        assert_eq!(kube.lives("orders").await, lives, "no node was touched");
        workload.finish_unharmed().await;
    })
    .await;
}
