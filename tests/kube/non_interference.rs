//! The operator does not disturb other clusters, paused clusters, or running pods whose template or CRD has
//! changed.

use std::time::{Duration, Instant};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams};
use serde_json::{Value, json};

use crate::support::command::kubectl;
use crate::support::fixture::{Kube, Turn, on_kubernetes};
use crate::support::objects::{SETTLE_TIMEOUT, condition, leader};
use crate::support::wait::until_true;

/// JSON pointer to the validation rules of `spec.replicas`, which has exactly one rule.
const RULES: &str =
    "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/replicas/x-kubernetes-validations";

async fn change_rules(kube: &Kube, operation: Value) {
    let crds: Api<CustomResourceDefinition> = Api::all(kube.client.clone());
    let patch = Patch::<()>::Json(serde_json::from_value(json!([operation])).expect("a patch"));
    let crd = "registryclusters.registry.dev";
    crds.patch(crd, &PatchParams::default(), &patch).await.expect("the CRD has the path");
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn two_clusters_in_one_namespace_are_independent() {
    on_kubernetes("two", Turn::Shared, async |kube| {
        let started = Instant::now();
        let spec = json!({"replicas": 3, "storage": {"size": "1Gi"}});
        kube.apply("orders", &spec).await;
        let ephemeral =
            json!({"replicas": 3, "storage": {"size": "1Gi", "retention": {"whenDeleted": "Delete"}}});
        kube.apply("orders-2", &ephemeral).await;
        let one = kube.wait_until_settled("orders", 3, "the first of two clusters", started).await;
        let two = kube.wait_until_settled("orders-2", 3, "the second of two clusters", started).await;
        assert_ne!(one["clusterID"], two["clusterID"]);
        let workload = kube.start_workload("orders").await;
        let pod_runs = kube.pod_runs("orders").await;
        kube.delete_cluster("orders-2").await;
        until_true("only the first cluster's PVCs to remain", SETTLE_TIMEOUT, || async {
            kube.disks().await.len() == 3
        })
        .await;
        assert_eq!(kube.pod_runs("orders").await, pod_runs, "the other cluster's pods did not restart");
        workload.finish_without_errors().await;
    })
    .await;
}

/// Deletion completes even if the cluster never started or no operator runs, and retains the volumes.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn deletion_never_hangs() {
    on_kubernetes("deletion", Turn::Alone, async |kube| {
        let spec = json!({"image": "registry.dev/registry:absent", "storage": {"size": "1Gi"}});
        kube.apply("never", &spec).await;
        kube.wait_for_reason("never", "Progressing", "ImagePull", SETTLE_TIMEOUT).await;
        kube.delete_cluster("never").await;
        kube.bootstrap("orders", 1).await;
        kube.scale_operator(0).await;
        kube.delete_cluster("orders").await;
        kube.scale_operator(1).await;
        assert_eq!(kube.disks().await.len(), 4, "all disks are retained");
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn paused_cluster_is_not_changed() {
    on_kubernetes("paused", Turn::Shared, async |kube| {
        kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        let pod_runs = kube.pod_runs("orders").await;
        kube.patch("orders", &json!({"spec": {"paused": true}})).await;
        kube.wait_for_condition("orders", "Paused", "True", SETTLE_TIMEOUT).await;
        let set = kube
            .api::<StatefulSet>()
            .get("orders")
            .await
            .expect("the StatefulSet exists")
            .metadata
            .generation;
        let change = json!({"spec": {"replicas": 5, "image": "registry.dev/registry:test2"}});
        kube.patch("orders", &change).await;
        // The conditions report the new generation, so the operator has seen the change and ignored it.
        kube.wait_for_condition("orders", "Paused", "True", SETTLE_TIMEOUT).await;
        kube.wait_for_condition("orders", "Progressing", "False", SETTLE_TIMEOUT).await;
        assert_eq!(kube.pod_runs("orders").await, pod_runs, "no pod restarted");
        let now = kube
            .api::<StatefulSet>()
            .get("orders")
            .await
            .expect("the StatefulSet exists")
            .metadata
            .generation;
        assert_eq!(now, set, "the StatefulSet is unchanged");
        let started = Instant::now();
        kube.patch("orders", &json!({"spec": {"paused": false}})).await;
        kube.wait_until_settled("orders", 5, "resumed, with another image and size", started).await;
        workload.finish_without_errors().await;
    })
    .await;
}

/// Simulates a newer operator's pod template. The pods keep running until a restart is requested.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn changed_pod_template_restarts_no_pod() {
    on_kubernetes("rendering", Turn::Shared, async |kube| {
        kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        let pod_runs = kube.pod_runs("orders").await;
        let other = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "orders"},
            "spec": {"template": {"metadata": {"annotations": {"example.com/rendered-by": "another version"}}}}});
        let as_other = PatchParams::apply("another-version").force();
        kube.api::<StatefulSet>().patch("orders", &as_other, &Patch::Apply(other)).await.unwrap();
        kube.wait_for_reason("orders", "UpgradePending", "TemplateChanged", SETTLE_TIMEOUT).await;
        assert_eq!(kube.pod_runs("orders").await, pod_runs, "no pod restarted");
        let started = Instant::now();
        kubectl(&["rollout", "restart", "statefulset/orders", "--namespace", &kube.namespace]).await;
        kube.wait_until_replaced("orders", &pod_runs).await;
        kube.wait_until_settled("orders", 3, "requested restart", started).await;
        kube.wait_for_reason("orders", "UpgradePending", "UpToDate", SETTLE_TIMEOUT).await;
        workload.finish_without_errors().await;
    })
    .await;
}

/// A new CRD rule that an existing object violates must not stop the operator from updating its status or
/// repairing it.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn new_crd_rule_does_not_block_an_existing_cluster() {
    on_kubernetes("newer-rule", Turn::Alone, async |kube| {
        kube.bootstrap("orders", 5).await;
        let workload = kube.start_workload("orders").await;
        change_rules(
            kube,
            json!({"op": "add", "path": format!("{RULES}/-"),
            "value": {"rule": "self <= 3", "message": "three at most"}}),
        )
        .await;
        until_true("the rule to take effect", Duration::from_secs(60), || async {
            let new = kube.try_apply("refused", &json!({"replicas": 5})).await;
            if new.is_ok() {
                let _ = kube.clusters().delete("refused", &DeleteParams::default()).await;
            }
            new.is_err()
        })
        .await;
        let (started, old) = (Instant::now(), kube.pod_runs("orders").await);
        let status = kube.status("orders").await.expect("the cluster exists");
        let former = leader(&status);
        kube.delete_pod(former).await;
        until_true("the status to name another leader", SETTLE_TIMEOUT, || async {
            let status = kube.status("orders").await;
            status.is_ok_and(|status| status["leader"].as_str().is_some_and(|now| now != former))
        })
        .await;
        kube.wait_until_settled("orders", 5, "leader deleted under a violated rule", started).await;
        assert_ne!(kube.pod_runs("orders").await, old, "the pod was recreated");
        let started = Instant::now();
        kube.patch("orders", &json!({"spec": {"replicas": 3}})).await;
        kube.wait_until_settled("orders", 3, "scale to satisfy the rule", started).await;
        workload.finish_without_errors().await;
        change_rules(kube, json!({"op": "remove", "path": format!("{RULES}/1")})).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn non_expandable_storage_class_is_reported_as_a_condition() {
    on_kubernetes("class", Turn::Shared, async |kube| {
        let started = Instant::now();
        let spec =
            |size: &str| json!({"replicas": 3, "storage": {"size": size, "storageClassName": "local"}});
        kube.apply("orders", &spec("1Gi")).await;
        kube.wait_until_settled("orders", 3, "bootstrap on local disks", started).await;
        let pod_runs = kube.pod_runs("orders").await;
        kube.apply("orders", &spec("2Gi")).await;
        kube.wait_for_reason("orders", "Degraded", "StorageClassCannotGrow", SETTLE_TIMEOUT).await;
        assert_eq!(kube.pod_runs("orders").await, pod_runs, "no pod restarted");
        let status = kube.status("orders").await.expect("the cluster exists");
        assert_eq!(condition(&status, "Available")["status"], "True", "{status}");
    })
    .await;
}
