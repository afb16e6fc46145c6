//! The operator can crash between any two steps, and its successor completes the operation.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;

use crate::support::command::kubectl;
use crate::support::fixture::{Kube, Turn, on_kubernetes};
use crate::support::objects::{SETTLE_TIMEOUT, follower};
use crate::support::wait::until_true;

/// Runs `flow` for each step, with an operator that crashes once right after that step.
async fn with_crashes(kube: &Kube, steps: &[&str], flow: impl AsyncFn(&Kube, &str)) {
    for step in steps {
        kube.crash_operator_after(step).await;
        // A flow can skip a step, such as a leadership transfer after an election, so allow three attempts.
        for _ in 0..3 {
            flow(kube, step).await;
            if kube.operator_restarts().await > 0 {
                break;
            }
        }
        assert!(kube.operator_restarts().await > 0, "the operator never reached {step}");
    }
    kube.clear_operator_crash_point().await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn bootstrap_survives_a_crash_at_each_step() {
    let steps = [
        "create-token",
        "apply-services",
        "apply-objects",
        "record-bootstrap",
        "status",
        "initialize",
        "write-budget",
    ];
    on_kubernetes("crash-found", Turn::Alone, async |kube| {
        with_crashes(kube, &steps, async |kube, step| {
            let name = format!("after-{step}");
            kube.bootstrap(&name, 3).await;
            kube.clusters().delete(&name, &Default::default()).await.expect("the cluster exists");
            until_true("the pods to be deleted", SETTLE_TIMEOUT, || async {
                kube.pods(&name).await.is_empty()
            })
            .await;
        })
        .await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn scaling_survives_a_crash_at_each_step() {
    on_kubernetes("crash-scale", Turn::Alone, async |kube| {
        kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        with_crashes(
            kube,
            &[
                "status",
                "apply-objects",
                "scale",
                "admit",
                "promote",
                "relabel-pod",
                "write-budget",
                "remove",
                "update-settings",
            ],
            async |kube, step| {
                for members in [5, 3] {
                    let started = Instant::now();
                    kube.patch("orders", &json!({"spec": {"replicas": members}})).await;
                    let what = format!("scale to {members}, operator killed after {step}");
                    kube.wait_until_settled("orders", members, &what, started).await;
                }
            },
        )
        .await;
        workload.finish_without_errors().await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn rolling_update_and_repair_survive_a_crash_at_each_step() {
    on_kubernetes("crash-roll", Turn::Alone, async |kube| {
        kube.bootstrap("orders", 3).await;
        kube.patch("orders", &json!({"spec": {"update": {"settleSeconds": 1}}})).await;
        let workload = kube.start_workload("orders").await;
        with_crashes(kube, &["status", "apply-objects", "delete-pod", "transfer"], async |kube, step| {
            let status = kube.status("orders").await.expect("the cluster exists");
            let image = status["image"].as_str().expect("an image");
            let other = if image.ends_with("test2") { "test" } else { "test2" };
            let started = Instant::now();
            kube.patch("orders", &json!({"spec": {"image": format!("registry.dev/registry:{other}")}})).await;
            let what = format!("roll of three, operator killed after {step}");
            kube.wait_until_settled("orders", 3, &what, started).await;
        })
        .await;
        // Here the user deletes the PVC. The `nodes` module covers a crash after `delete-claim`.
        with_crashes(
            kube,
            &["status", "relabel-pod", "write-budget", "admit", "promote"],
            async |kube, step| {
                let status = kube.status("orders").await.expect("the cluster exists");
                let started = Instant::now();
                kube.lose_disk("orders", follower(&status), &status).await;
                let what = format!("repair, operator killed after {step}");
                kube.wait_until_settled("orders", 3, &what, started).await;
            },
        )
        .await;
        workload.finish_without_errors().await;
    })
    .await;
}

/// Volume growth recreates the StatefulSet with the annotation of the last restart. The pods must keep
/// running, and a field that is later removed from the spec must still disappear from them.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn volume_growth_survives_a_crash_without_pod_restarts() {
    on_kubernetes("crash-grow", Turn::Alone, async |kube| {
        let started = Instant::now();
        let selector = json!({"nodeSelector": {"kubernetes.io/os": "linux"}});
        let spec = json!({"replicas": 3, "storage": {"size": "1Gi"}, "podTemplate": selector,
            "update": {"settleSeconds": 1}});
        kube.apply("orders", &spec).await;
        kube.wait_until_settled("orders", 3, "bootstrap with a node selector", started).await;
        let workload = kube.start_workload("orders").await;
        let (pod_runs, started) = (kube.pod_runs("orders").await, Instant::now());
        kubectl(&["rollout", "restart", "statefulset/orders", "--namespace", &kube.namespace]).await;
        kube.wait_until_replaced("orders", &pod_runs).await;
        kube.wait_until_settled("orders", 3, "rollout restart", started).await;

        let pod_runs = kube.pod_runs("orders").await;
        let size = AtomicU32::new(1);
        with_crashes(kube, &["grow-claim", "orphan-set", "recreate-set"], async |kube, step| {
            let size = format!("{}Gi", size.fetch_add(1, Ordering::Relaxed) + 1);
            let started = Instant::now();
            kube.patch("orders", &json!({"spec": {"storage": {"size": size}}})).await;
            let what = format!("growth of three disks, operator killed after {step}");
            kube.wait_until_settled("orders", 3, &what, started).await;
        })
        .await;
        assert_eq!(kube.pod_runs("orders").await, pod_runs, "volumes grow without pod restarts");

        let started = Instant::now();
        kube.patch("orders", &json!({"spec": {"podTemplate": {"nodeSelector": null}}})).await;
        kube.wait_until_replaced("orders", &pod_runs).await;
        kube.wait_until_settled("orders", 3, "roll without a node selector", started).await;
        for pod in kube.pods("orders").await {
            assert_eq!(pod.spec.expect("a spec").node_selector.unwrap_or_default(), BTreeMap::new());
        }
        workload.finish_without_errors().await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn claim_ownership_change_survives_a_crash() {
    on_kubernetes("crash-own", Turn::Alone, async |kube| {
        kube.bootstrap("orders", 3).await;
        with_crashes(kube, &["own-claim"], async |kube, step| {
            let started = Instant::now();
            let retention = json!({"whenDeleted": "Delete"});
            kube.patch("orders", &json!({"spec": {"storage": {"retention": retention}}})).await;
            let what = format!("ownership of three PVCs, operator killed after {step}");
            kube.wait_until_settled("orders", 3, &what, started).await;
        })
        .await;
        kube.delete_cluster("orders").await;
        until_true("the PVCs to be deleted", SETTLE_TIMEOUT, || async { kube.disks().await.is_empty() })
            .await;
    })
    .await;
}

/// Deletes the operator's pod every 5 s while `flow` runs, as node drains and upgrades do.
async fn with_deletions<T>(kube: &Kube, flow: impl Future<Output = T>) -> T {
    let deletions = async {
        for _ in 0..4 {
            tokio::time::sleep(Duration::from_secs(5)).await;
            kube.delete_operator_pod().await;
        }
    };
    tokio::join!(flow, deletions).0
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn operations_survive_repeated_operator_pod_deletion() {
    on_kubernetes("operator-deleted", Turn::Alone, async |kube| {
        let before = kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        with_deletions(kube, kube.lose_disk("orders", follower(&before), &before)).await;
        let roll = json!({"image": "registry.dev/registry:test2", "update": {"settleSeconds": 1}});
        for (spec, members, what) in [(roll, 3, "roll of three"), (json!({"replicas": 5}), 5, "scale 3 to 5")]
        {
            let started = Instant::now();
            kube.patch("orders", &json!({ "spec": spec })).await;
            let what = format!("{what}, operator deleted every 5 s");
            with_deletions(kube, kube.wait_until_settled("orders", members, &what, started)).await;
        }
        workload.finish_without_errors().await;
    })
    .await;
}
