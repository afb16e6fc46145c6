//! Lost volumes and accidentally deleted objects are recreated without losing an acknowledged write.

use std::time::Instant;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, ListParams};
use serde_json::{Value, json};

use crate::support::command::{kubectl, run};
use crate::support::fixture::{Kube, Turn, on_kubernetes};
use crate::support::objects::{SETTLE_TIMEOUT, leader, member};
use crate::support::wait::{until, until_true};

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn lost_disk_of_a_middle_ordinal_is_replaced_under_a_new_id() {
    on_kubernetes("disk", Turn::Shared, async |kube| {
        let before = kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        kube.lose_disk("orders", "orders-1", &before).await;
        workload.finish_without_errors().await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn lost_disks_of_bootstrap_node_and_leader_are_replaced() {
    on_kubernetes("disks", Turn::Shared, async |kube| {
        let mut status = kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        status = kube.lose_disk("orders", "orders-0", &status).await;
        let leader_pod = leader(&status).to_owned();
        status = kube.lose_disk("orders", &leader_pod, &status).await;
        kube.lose_disk("orders", "orders-2", &status).await;
        workload.finish_without_errors().await;
    })
    .await;
}

/// Every pod gets a new address, and no running member is left to announce them.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn cluster_recovers_after_all_pods_are_deleted() {
    on_kubernetes("all-pods", Turn::Shared, async |kube| {
        let before = kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        let started = Instant::now();
        let selector = ListParams::default().labels("registry.dev/cluster=orders");
        kube.api::<k8s_openapi::api::core::v1::Pod>()
            .delete_collection(&DeleteParams::default(), &selector)
            .await
            .expect("the pods exist");
        workload.wait_for_writes(100, SETTLE_TIMEOUT).await;
        let after = kube.wait_until_settled("orders", 3, "all pods deleted until converged", started).await;
        for pod in ["orders-0", "orders-1", "orders-2"] {
            assert_eq!(member(&before, pod)["raftID"], member(&after, pod)["raftID"], "{pod} kept its disk");
        }
        // While no pod runs, the client library retries the calls.
        workload.finish_without_errors().await;
    })
    .await;
}

/// Deletes the StatefulSet `orders` with its pods, waits until the cluster has converged again, and returns
/// its status.
pub async fn delete_set(kube: &Kube) -> Value {
    let pod_runs = kube.pod_runs("orders").await;
    let started = Instant::now();
    kubectl(&["delete", "statefulset", "orders", "--namespace", &kube.namespace]).await;
    until_true("the pods to be deleted", SETTLE_TIMEOUT, || async {
        kube.pod_runs("orders").await.iter().all(|pod_run| !pod_runs.contains(pod_run))
    })
    .await;
    kube.wait_until_settled("orders", 3, "StatefulSet deleted with its pods", started).await
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn deleted_statefulset_and_wiped_status_are_rebuilt() {
    on_kubernetes("set", Turn::Shared, async |kube| {
        let before = kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        let here = ["--namespace", kube.namespace.as_str()];
        let pod_runs = kube.pod_runs("orders").await;

        let started = Instant::now();
        let wipe = ["patch", "rcl", "orders", "--subresource=status", "--type=json"];
        let patch = ["--patch", r#"[{"op":"remove","path":"/status"}]"#];
        let rejected = run("kubectl", &[&wipe[..], &patch, &here].concat(), "").await;
        assert!(rejected.stderr.contains("clusterID is immutable"), "{rejected:?}");
        let identity = json!({"bootstrapped": true, "clusterID": before["clusterID"]});
        let patch = json!([{"op": "replace", "path": "/status", "value": identity}]).to_string();
        kubectl(&[&wipe[..], &["--patch", &patch], &here].concat()).await;
        let rebuilt = kube.wait_until_settled("orders", 3, "status wiped until it is rebuilt", started).await;
        assert_eq!(rebuilt["clusterID"], before["clusterID"]);
        assert_eq!(rebuilt["templateVersion"], before["templateVersion"]);
        assert_eq!(kube.pod_runs("orders").await, pod_runs, "no pod restarted");

        let started = Instant::now();
        let orphan = ["delete", "statefulset", "orders", "--cascade=orphan"];
        kubectl(&[&orphan[..], &here].concat()).await;
        until("a new StatefulSet", SETTLE_TIMEOUT, || async {
            kube.api::<StatefulSet>().get("orders").await
        })
        .await;
        kube.wait_until_settled("orders", 3, "StatefulSet deleted, its pods kept", started).await;
        assert_eq!(kube.pod_runs("orders").await, pod_runs, "no pod restarted");

        let after = delete_set(kube).await;
        assert_eq!(after["clusterID"], before["clusterID"]);
        workload.finish_without_errors().await;
    })
    .await;
}

/// The operator caches the token for some minutes, so restart it to make it notice the deletion. The nodes
/// keep running and receive the new token from the kubelet.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn deleted_token_is_recreated_and_reaches_running_nodes() {
    on_kubernetes("token", Turn::Alone, async |kube| {
        kube.bootstrap("orders", 1).await;
        let pod_runs = kube.pod_runs("orders").await;
        let secrets = kube.api::<Secret>();
        let started = Instant::now();
        secrets.delete("orders-admin", &DeleteParams::default()).await.expect("the Secret exists");
        kube.delete_operator_pod().await;
        until("a new token", SETTLE_TIMEOUT, || secrets.get("orders-admin")).await;
        println!("TIME token deleted until it is recreated: {:.1} s", started.elapsed().as_secs_f64());
        // The first node admits the others, which requires it to accept the new token.
        kube.patch("orders", &json!({"spec": {"replicas": 3}})).await;
        kube.wait_until_settled("orders", 3, "token deleted until scaled from 1 to 3", started).await;
        assert_eq!(kube.pod_runs("orders").await[..1], pod_runs, "the first pod did not restart");
    })
    .await;
}
