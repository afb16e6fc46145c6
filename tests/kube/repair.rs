//! Disks that are lost, objects that are deleted by mistake: all comes back, nothing acknowledged is gone.

use std::time::Instant;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, ListParams};
use serde_json::{Value, json};

use crate::support::command::{kubectl, run};
use crate::support::objects::{SETTLING, leader, member};
use crate::support::stage::{Kube, Turn, on_kubernetes};
use crate::support::wait::{until, until_true};

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn a_lost_disk_of_a_middle_ordinal_is_repaired_in_place_under_a_new_id() {
    on_kubernetes("disk", Turn::Shared, async |kube| {
        let before = kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        kube.lose_disk("orders", "orders-1", &before).await;
        workload.finish_unharmed().await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn the_disks_of_the_founder_and_of_the_leader_are_repaired_as_any_other() {
    on_kubernetes("disks", Turn::Shared, async |kube| {
        let mut status = kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        status = kube.lose_disk("orders", "orders-0", &status).await;
        let leads = leader(&status).to_owned();
        status = kube.lose_disk("orders", &leads, &status).await;
        kube.lose_disk("orders", "orders-2", &status).await;
        workload.finish_unharmed().await;
    })
    .await;
}

/// Every address is new, and nobody is there to tell the others.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn all_pods_deleted_at_once_come_back_by_themselves() {
    on_kubernetes("all-pods", Turn::Shared, async |kube| {
        let before = kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        let begun = Instant::now();
        let of_cluster = ListParams::default().labels("registry.dev/cluster=orders");
        kube.api::<k8s_openapi::api::core::v1::Pod>()
            .delete_collection(&DeleteParams::default(), &of_cluster)
            .await
            .expect("the pods are there");
        workload.wait_for_writes(100, SETTLING).await;
        let after = kube.wait_until_settled("orders", 3, "all pods deleted until converged", begun).await;
        for pod in ["orders-0", "orders-1", "orders-2"] {
            assert_eq!(member(&before, pod)["raftID"], member(&after, pod)["raftID"], "{pod} kept its disk");
        }
        // While nobody is there, calls wait in the library.
        workload.finish_unharmed().await;
    })
    .await;
}

/// Deletes the set of `orders` with its pods, and waits until all three are back. Gives the status.
pub async fn delete_set(kube: &Kube) -> Value {
    let lives = kube.lives("orders").await;
    let begun = Instant::now();
    kubectl(&["delete", "statefulset", "orders", "--namespace", &kube.namespace]).await;
    until_true("the pods to go with it", SETTLING, || async {
        kube.lives("orders").await.iter().all(|life| !lives.contains(life))
    })
    .await;
    kube.wait_until_settled("orders", 3, "set deleted with its pods", begun).await
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn a_deleted_set_and_a_wiped_status_are_made_anew_without_touching_a_node() {
    on_kubernetes("set", Turn::Shared, async |kube| {
        let before = kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        let here = ["--namespace", kube.namespace.as_str()];
        let lives = kube.lives("orders").await;

        let begun = Instant::now();
        let wipe = ["patch", "rcl", "orders", "--subresource=status", "--type=json"];
        let patch = ["--patch", r#"[{"op":"remove","path":"/status"}]"#];
        let rejected = run("kubectl", &[&wipe[..], &patch, &here].concat(), "").await;
        assert!(rejected.stderr.contains("clusterID is immutable"), "{rejected:?}");
        let identity = json!({"bootstrapped": true, "clusterID": before["clusterID"]});
        let patch = json!([{"op": "replace", "path": "/status", "value": identity}]).to_string();
        kubectl(&[&wipe[..], &["--patch", &patch], &here].concat()).await;
        let rebuilt = kube.wait_until_settled("orders", 3, "status wiped until it is rebuilt", begun).await;
        assert_eq!(rebuilt["clusterID"], before["clusterID"]);
        assert_eq!(rebuilt["templateVersion"], before["templateVersion"]);
        assert_eq!(kube.lives("orders").await, lives, "no node was touched");

        let begun = Instant::now();
        let orphan = ["delete", "statefulset", "orders", "--cascade=orphan"];
        kubectl(&[&orphan[..], &here].concat()).await;
        until("a new set", SETTLING, || async { kube.api::<StatefulSet>().get("orders").await }).await;
        kube.wait_until_settled("orders", 3, "set deleted, its pods kept", begun).await;
        assert_eq!(kube.lives("orders").await, lives, "no node was touched");

        let after = delete_set(kube).await;
        assert_eq!(after["clusterID"], before["clusterID"]);
        workload.finish_unharmed().await;
    })
    .await;
}

/// The operator remembers the token for some minutes, so another one has to miss it. The nodes run on, and get the
/// new one from the kubelet.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn a_deleted_token_is_made_anew_and_reaches_a_node_that_runs() {
    on_kubernetes("token", Turn::Alone, async |kube| {
        kube.bootstrap("orders", 1).await;
        let lives = kube.lives("orders").await;
        let secrets = kube.api::<Secret>();
        let begun = Instant::now();
        secrets.delete("orders-admin", &DeleteParams::default()).await.expect("the token is there");
        kube.delete_operator_pod().await;
        until("a new token", SETTLING, || secrets.get("orders-admin")).await;
        println!("TIME token deleted until there is another: {:.1} s", begun.elapsed().as_secs_f64());
        // The others are admitted by the first, which has to take the new token for that.
        kube.patch("orders", &json!({"spec": {"replicas": 3}})).await;
        kube.wait_until_settled("orders", 3, "the same until a scale from 1 to 3 is done", begun).await;
        assert_eq!(kube.lives("orders").await[..1], lives, "the first node was not touched");
    })
    .await;
}
