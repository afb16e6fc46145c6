//! An operator that dies between any two steps leaves a cluster that the next one brings to its end.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use serde_json::json;

use crate::support::command::kubectl;
use crate::support::objects::{SETTLING, follower};
use crate::support::stage::{Kube, Turn, on_kubernetes};
use crate::support::wait::until_true;

/// Lets the operator die after each of these steps, in a flow of its own each, under load.
async fn with_crashes(kube: &Kube, steps: &[&str], flow: impl AsyncFn(&Kube, &str)) {
    for step in steps {
        kube.operator_dies_after(step).await;
        // A flow may do without a step: leadership need not be moved if an election has done it.
        for _ in 0..3 {
            flow(kube, step).await;
            if kube.operator_restarts().await > 0 {
                break;
            }
        }
        assert!(kube.operator_restarts().await > 0, "the operator has never come to {step}");
    }
    kube.operator_lives().await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn an_operator_that_dies_while_it_founds_founds_one_cluster() {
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
            kube.clusters().delete(&name, &Default::default()).await.expect("it is there");
            until_true("its pods to be gone", SETTLING, || async { kube.pods(&name).await.is_empty() }).await;
        })
        .await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn an_operator_that_dies_while_it_scales_reaches_the_number() {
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
                    let begun = Instant::now();
                    kube.patch("orders", &json!({"spec": {"replicas": members}})).await;
                    let what = format!("scale to {members}, operator killed after {step}");
                    kube.wait_until_settled("orders", members, &what, begun).await;
                }
            },
        )
        .await;
        workload.finish_unharmed().await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn an_operator_that_dies_in_a_roll_or_a_repair_finishes_it() {
    on_kubernetes("crash-roll", Turn::Alone, async |kube| {
        kube.bootstrap("orders", 3).await;
        kube.patch("orders", &json!({"spec": {"update": {"settleSeconds": 1}}})).await;
        let workload = kube.start_workload("orders").await;
        with_crashes(kube, &["status", "apply-objects", "delete-pod", "transfer"], async |kube, step| {
            let status = kube.status("orders").await.expect("it is there");
            let image = status["image"].as_str().expect("an image");
            let other = if image.ends_with("test2") { "test" } else { "test2" };
            let begun = Instant::now();
            kube.patch("orders", &json!({"spec": {"image": format!("registry.dev/registry:{other}")}})).await;
            let what = format!("roll of three, operator killed after {step}");
            kube.wait_until_settled("orders", 3, &what, begun).await;
        })
        .await;
        // Here it is the user who deletes the claim; `nodes` has the operator die after `delete-claim`.
        with_crashes(
            kube,
            &["status", "relabel-pod", "write-budget", "admit", "promote"],
            async |kube, step| {
                let status = kube.status("orders").await.expect("it is there");
                let begun = Instant::now();
                kube.lose_disk("orders", follower(&status), &status).await;
                let what = format!("repair, operator killed after {step}");
                kube.wait_until_settled("orders", 3, &what, begun).await;
            },
        )
        .await;
        workload.finish_unharmed().await;
    })
    .await;
}

/// The set is made anew for larger disks, with the annotation of the last restart: the pods go on, and what is taken out of
/// the spec later leaves them.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn an_operator_that_dies_while_disks_grow_restarts_no_pod_and_forgets_nothing() {
    on_kubernetes("crash-grow", Turn::Alone, async |kube| {
        let begun = Instant::now();
        let selector = json!({"nodeSelector": {"kubernetes.io/os": "linux"}});
        let spec = json!({"replicas": 3, "storage": {"size": "1Gi"}, "podTemplate": selector,
            "update": {"settleSeconds": 1}});
        kube.apply("orders", &spec).await;
        kube.wait_until_settled("orders", 3, "founding with a selector of nodes", begun).await;
        let workload = kube.start_workload("orders").await;
        let (lives, begun) = (kube.lives("orders").await, Instant::now());
        kubectl(&["rollout", "restart", "statefulset/orders", "--namespace", &kube.namespace]).await;
        kube.wait_until_new("orders", &lives).await;
        kube.wait_until_settled("orders", 3, "rollout restart", begun).await;

        let lives = kube.lives("orders").await;
        let size = AtomicU32::new(1);
        with_crashes(kube, &["grow-claim", "orphan-set", "recreate-set"], async |kube, step| {
            let size = format!("{}Gi", size.fetch_add(1, Ordering::Relaxed) + 1);
            let begun = Instant::now();
            kube.patch("orders", &json!({"spec": {"storage": {"size": size}}})).await;
            let what = format!("growth of three disks, operator killed after {step}");
            kube.wait_until_settled("orders", 3, &what, begun).await;
        })
        .await;
        assert_eq!(kube.lives("orders").await, lives, "disks grow under running nodes");

        let begun = Instant::now();
        kube.patch("orders", &json!({"spec": {"podTemplate": {"nodeSelector": null}}})).await;
        kube.wait_until_new("orders", &lives).await;
        kube.wait_until_settled("orders", 3, "roll without a selector of nodes", begun).await;
        for pod in kube.pods("orders").await {
            assert_eq!(pod.spec.expect("a spec").node_selector.unwrap_or_default(), BTreeMap::new());
        }
        workload.finish_unharmed().await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn an_operator_that_dies_while_it_takes_disks_over_forgets_none() {
    on_kubernetes("crash-own", Turn::Alone, async |kube| {
        kube.bootstrap("orders", 3).await;
        with_crashes(kube, &["own-claim"], async |kube, step| {
            let begun = Instant::now();
            let retention = json!({"whenDeleted": "Delete"});
            kube.patch("orders", &json!({"spec": {"storage": {"retention": retention}}})).await;
            let what = format!("three disks that are to go with their cluster, operator killed after {step}");
            kube.wait_until_settled("orders", 3, &what, begun).await;
        })
        .await;
        kube.delete_cluster("orders").await;
        until_true("the disks to go with it", SETTLING, || async { kube.disks().await.is_empty() }).await;
    })
    .await;
}

/// Deletes the operator's pod again and again while something goes on, as drained nodes and upgrades do it.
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
async fn an_operator_that_is_deleted_again_and_again_repairs_rolls_and_scales_all_the_same() {
    on_kubernetes("operator-deleted", Turn::Alone, async |kube| {
        let before = kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        with_deletions(kube, kube.lose_disk("orders", follower(&before), &before)).await;
        let roll = json!({"image": "registry.dev/registry:test2", "update": {"settleSeconds": 1}});
        for (spec, members, what) in [(roll, 3, "roll of three"), (json!({"replicas": 5}), 5, "scale 3 to 5")]
        {
            let begun = Instant::now();
            kube.patch("orders", &json!({ "spec": spec })).await;
            let what = format!("{what}, operator deleted every 5 s");
            with_deletions(kube, kube.wait_until_settled("orders", members, &what, begun)).await;
        }
        workload.finish_unharmed().await;
    })
    .await;
}
