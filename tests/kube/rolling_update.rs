//! Rolling updates recreate one pod at a time, the leader last.

use std::time::Instant;

use serde_json::{Value, json};

use crate::support::command::kubectl;
use crate::support::fixture::{Kube, Turn, on_kubernetes};
use crate::support::objects::{SETTLE_TIMEOUT, condition, leader};
use crate::support::pods::name;
use crate::support::wait::until_true;

async fn roll(kube: &Kube, cluster: &str, what: &str, before: &Value, trigger: impl AsyncFnOnce()) {
    let pod_runs = kube.pod_runs(cluster).await;
    let started = Instant::now();
    trigger().await;
    let order = kube.wait_until_replaced(cluster, &pod_runs).await;
    println!("{what}: {order:?}, led by {} before", leader(before));
    assert_eq!(order.last().map(String::as_str), Some(leader(before)), "the leader is last");
    kube.wait_until_settled(cluster, pod_runs.len(), what, started).await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn new_image_replaces_one_pod_at_a_time_under_load() {
    on_kubernetes("image", Turn::Shared, async |kube| {
        let before = kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        roll(kube, "orders", "roll of three", &before, async || {
            kube.patch("orders", &json!({"spec": {"image": "registry.dev/registry:test2"}})).await;
        })
        .await;
        for pod in kube.pods("orders").await {
            let image = pod.spec.as_ref().and_then(|spec| spec.containers[0].image.as_deref());
            assert_eq!(image, Some("registry.dev/registry:test2"), "{}", name(&pod));
        }
        workload.finish_without_errors().await;
    })
    .await;
}

/// Volume growth recreates the StatefulSet, which must keep its pods and their restart annotation.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn rollout_restart_is_safe_before_and_after_volume_growth() {
    on_kubernetes("restart", Turn::Shared, async |kube| {
        let mut before = kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        let restart = ["rollout", "restart", "statefulset/orders", "--namespace", &kube.namespace];
        roll(kube, "orders", "rollout restart of three", &before, async || {
            kubectl(&restart).await;
        })
        .await;

        let (pod_runs, started) = (kube.pod_runs("orders").await, Instant::now());
        kube.patch("orders", &json!({"spec": {"storage": {"size": "2Gi"}}})).await;
        before = kube.wait_until_settled("orders", 3, "growth of three disks", started).await;
        assert_eq!(kube.pod_runs("orders").await, pod_runs, "volumes grow without pod restarts");
        let template = ["get", "statefulset/orders", "--namespace", &kube.namespace, "-o"];
        let size = "jsonpath={.spec.volumeClaimTemplates[0].spec.resources.requests.storage}";
        assert_eq!(kubectl(&[&template[..], &[size]].concat()).await, "2Gi");

        roll(kube, "orders", "rollout restart after disks have grown", &before, async || {
            kubectl(&restart).await;
        })
        .await;
        workload.finish_without_errors().await;
    })
    .await;
}

/// Tries an image that cannot be pulled, one that exits immediately and one that never becomes ready. Each
/// affects a single pod while the other two keep serving, and a corrected spec repairs it.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn bad_image_affects_one_pod_until_the_spec_is_fixed() {
    on_kubernetes("bad-image", Turn::Shared, async |kube| {
        let first = kube.bootstrap("orders", 3).await;
        let leader_pod = leader(&first).to_owned();
        let workload = kube.start_workload("orders").await;
        for (tag, reason) in
            [("absent", "ImagePull"), ("exits", "CrashLoop"), ("never-ready", "DeadlineExceeded")]
        {
            let image = format!("registry.dev/registry:{tag}");
            let pod_runs = kube.pod_runs("orders").await;
            kube.patch(
                "orders",
                &json!({"spec": {"image": image, "update": {"progressDeadlineSeconds": 30}}}),
            )
            .await;
            until_true(&format!("{tag} to be reported"), SETTLE_TIMEOUT, || async {
                let status = kube.status("orders").await.expect("the cluster exists");
                let replaced =
                    pod_runs.iter().zip(kube.pod_runs("orders").await).filter(|(old, new)| old.1 != new.1);
                replaced.count() == 1 && condition(&status, "Progressing")["reason"] == reason
            })
            .await;
            let status = kube.status("orders").await.expect("the cluster exists");
            println!("{tag}: {}", condition(&status, "Progressing")["message"]);
            assert_eq!(condition(&status, "Available")["status"], "True", "{status}");
            assert_eq!(leader(&status), leader_pod, "the leader is unchanged");
            let started = Instant::now();
            kube.patch("orders", &json!({"spec": {"image": "registry.dev/registry:test"}})).await;
            kube.wait_until_settled("orders", 3, &format!("repair after {tag}"), started).await;
            let replaced = pod_runs
                .iter()
                .zip(kube.pod_runs("orders").await)
                .filter(|(old, new)| old.1 != new.1)
                .count();
            assert_eq!(replaced, 1, "only the pod with the bad image was recreated");
        }
        workload.finish_without_errors().await;
    })
    .await;
}
