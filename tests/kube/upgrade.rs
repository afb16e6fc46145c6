//! Upgrade from a release. `tests/kube/run --upgrade` installs the released chart and image first.

use std::time::Instant;

use serde_json::{Value, json};

use crate::charts::upgrade_operator;
use crate::gitops::wait_for_protected_volumes;
use crate::support::command::{Output, run};
use crate::support::faults::Faults;
use crate::support::fixture::{Kube, on_test_cluster};
use crate::support::objects::SETTLE_TIMEOUT;
use crate::support::wait::until_true;

const OLD: &str = "registry.dev/registry:released";
const NEW: &str = "registry.dev/registry:test";

async fn assert_image(kube: &Kube, image: &str) {
    for pod in kube.pods("orders").await {
        assert_eq!(json!(pod)["spec"]["containers"][0]["image"], image);
    }
}

async fn roll_to(kube: &Kube, image: &str) -> Value {
    let (before, start) = (kube.pod_runs("orders").await, Instant::now());
    kube.patch("orders", &json!({"spec": {"image": image}})).await;
    kube.wait_until_replaced("orders", &before).await;
    let status = kube.wait_until_settled("orders", 3, &format!("rolling update to {image}"), start).await;
    assert_image(kube, image).await;
    status
}

/// Runs the old binary with the new operator's pod template, then with its ConfigMap in an old pod.
async fn restart_old_pods(kube: &Kube, faults: &Faults) {
    let (before, start) = (kube.pod_runs("orders").await, Instant::now());
    kube.delete_pod("orders-0").await;
    kube.wait_until_replaced("orders", &before[..1]).await;
    kube.wait_until_settled("orders", 3, "old-image pod recreated", start).await;

    let start = Instant::now();
    faults.kill_process(&kube.pod("orders-1").await);
    until_true("the container to restart", SETTLE_TIMEOUT, || async {
        kube.pod_runs("orders").await[1] != before[1]
    })
    .await;
    kube.wait_until_settled("orders", 3, "old-image container restarted", start).await;
    assert_image(kube, OLD).await;
    assert_eq!(kube.pod_runs("orders").await[2], before[2]);
}

async fn finalize(kube: &Kube) -> Output {
    run("kubectl", &["registry", "-n", &kube.namespace, "upgrade", "finalize", "--yes"], "").await
}

#[tokio::test]
#[ignore = "needs Kubernetes and the released binaries: tests/kube/run --upgrade"]
async fn operator_and_image_upgrade_under_load() {
    on_test_cluster("upgrade", async |kube, faults| {
        let spec = json!({"resources": {"limits": {"memory": "1Gi"}}, "update": {"settleSeconds": 2}});
        let level: u32 = std::env::var("REGISTRY_RELEASE_LEVEL").unwrap().parse().unwrap();
        let stored = kube.apply("orders", &spec).await;
        let released = kube.wait_until_settled("orders", 3, "bootstrap by the release", Instant::now()).await;
        assert_image(kube, OLD).await;
        let workload = kube.start_workload("orders").await;
        let (pods, volumes) = (kube.pod_runs("orders").await, kube.disks().await);

        upgrade_operator(&[]).await;
        // The first release's operator does not set this condition.
        kube.wait_for_condition("orders", "Ready", "True", SETTLE_TIMEOUT).await;
        // The new operator has another default image, which it reports but does not apply.
        kube.wait_for_condition("orders", "UpgradePending", "True", SETTLE_TIMEOUT).await;
        wait_for_protected_volumes(kube, 3).await;
        // A GitOps controller reapplies the manifest; the new CRD's defaults must not change the cluster.
        assert_eq!(kube.apply("orders", &spec).await.data["spec"]["raft"], stored.data["spec"]["raft"]);
        kube.wait_for_condition("orders", "Ready", "True", SETTLE_TIMEOUT).await;
        workload.wait_for_writes(200, SETTLE_TIMEOUT).await;
        assert_eq!(kube.pod_runs("orders").await, pods, "the operator upgrade restarted a pod");
        assert_eq!(kube.status("orders").await.unwrap()["image"], OLD);
        restart_old_pods(kube, faults).await;
        if level < registry_state::FEATURE_LEVEL {
            assert!(!finalize(kube).await.ok, "old members cannot finalize");
        }

        for image in [NEW, OLD, NEW] {
            assert_eq!(roll_to(kube, image).await["featureLevel"], level, "rollback stays possible");
        }
        let finalized = finalize(kube).await;
        assert!(finalized.ok, "{finalized:?}");
        until_true("the status to show the new feature level", SETTLE_TIMEOUT, || async {
            kube.status("orders").await.unwrap()["featureLevel"] == registry_state::FEATURE_LEVEL
        })
        .await;

        workload.wait_for_writes(100, SETTLE_TIMEOUT).await;
        assert_eq!(kube.status("orders").await.unwrap()["clusterID"], released["clusterID"]);
        assert_eq!(kube.disks().await, volumes);
        workload.finish_without_errors().await;
    })
    .await;
}
