//! Upgrade from the last release. `tests/kube/run --upgrade` installs the released chart and image first.

use std::time::Instant;

use serde_json::{Value, json};

use crate::charts::upgrade_operator;
use crate::gitops::wait_for_protected_volumes;
use crate::support::command::{Output, run};
use crate::support::faults::Faults;
use crate::support::objects::SETTLING;
use crate::support::stage::{Kube, on_test_cluster};
use crate::support::wait::until_true;

const OLD: &str = "registry.dev/registry:released";
const NEW: &str = "registry.dev/registry:test";

async fn assert_image(kube: &Kube, image: &str) {
    for pod in kube.pods("orders").await {
        assert_eq!(json!(pod)["spec"]["containers"][0]["image"], image);
    }
}

async fn roll_to(kube: &Kube, image: &str) -> Value {
    let (before, start) = (kube.lives("orders").await, Instant::now());
    kube.patch("orders", &json!({"spec": {"image": image}})).await;
    kube.wait_until_new("orders", &before).await;
    let status = kube.wait_until_settled("orders", 3, &format!("rolling update to {image}"), start).await;
    assert_image(kube, image).await;
    status
}

/// Runs the old binary with the new operator's pod template, then with its ConfigMap in an old pod.
async fn restart_old_pods(kube: &Kube, faults: &Faults) {
    let (before, start) = (kube.lives("orders").await, Instant::now());
    kube.delete_pod("orders-0").await;
    kube.wait_until_new("orders", &before[..1]).await;
    kube.wait_until_settled("orders", 3, "old-image pod recreated", start).await;

    let start = Instant::now();
    faults.kill_process(&kube.pod("orders-1").await);
    until_true("the container to restart", SETTLING, || async { kube.lives("orders").await[1] != before[1] })
        .await;
    kube.wait_until_settled("orders", 3, "old-image container restarted", start).await;
    assert_image(kube, OLD).await;
    assert_eq!(kube.lives("orders").await[2], before[2]);
}

async fn finalize(kube: &Kube) -> Output {
    run("kubectl", &["registry", "-n", &kube.namespace, "upgrade", "finalize", "--yes"], "").await
}

#[tokio::test]
#[ignore = "needs Kubernetes and the released binaries: tests/kube/run --upgrade"]
async fn operator_and_image_upgrade_under_load() {
    on_test_cluster("upgrade", async |kube, faults| {
        let spec = json!({"resources": {"limits": {"memory": "1Gi"}}, "update": {"settleSeconds": 2}});
        kube.apply("orders", &spec).await;
        let released = kube.wait_until_settled("orders", 3, "bootstrap by the release", Instant::now()).await;
        assert_image(kube, OLD).await;
        let workload = kube.start_workload("orders").await;
        let (pods, volumes) = (kube.lives("orders").await, kube.disks().await);

        upgrade_operator(&[]).await;
        // Only the new operator sets this condition.
        kube.wait_for_condition("orders", "Ready", "True", SETTLING).await;
        wait_for_protected_volumes(kube, 3).await;
        // A GitOps controller reapplies the manifest; the new CRD's defaults must not change the cluster.
        assert_eq!(kube.apply("orders", &spec).await.data["spec"]["raft"]["heartbeatInterval"], "50ms");
        kube.wait_for_condition("orders", "Ready", "True", SETTLING).await;
        workload.wait_for_writes(200, SETTLING).await;
        assert_eq!(kube.lives("orders").await, pods, "the operator upgrade restarted a pod");
        restart_old_pods(kube, faults).await;
        assert!(!finalize(kube).await.ok, "old members cannot finalize");

        for image in [NEW, OLD, NEW] {
            assert_eq!(roll_to(kube, image).await["featureLevel"], 1, "rollback stays possible");
        }
        let finalized = finalize(kube).await;
        assert!(finalized.ok, "{finalized:?}");
        until_true("the status to show the new feature level", SETTLING, || async {
            kube.status("orders").await.unwrap()["featureLevel"] == registry_state::FEATURE_LEVEL
        })
        .await;

        workload.wait_for_writes(100, SETTLING).await;
        assert_eq!(kube.status("orders").await.unwrap()["clusterID"], released["clusterID"]);
        assert_eq!(kube.disks().await, volumes);
        workload.finish_unharmed().await;
    })
    .await;
}
