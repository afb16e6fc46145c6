//! Readiness and ownership as Helm 3, Helm 4 (kstatus, which Flux also uses) and Argo CD see them.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use kube::api::ListParams;
use registry_tests::charts::argocd;
use serde_json::json;

use crate::charts::CLUSTER;
use crate::support::command::{Output, kubectl, run, succeed};
use crate::support::fixture::{Kube, Turn, on_kubernetes};
use crate::support::objects::{SETTLE_TIMEOUT, condition};
use crate::support::wait::until;

const MISSING_IMAGE: &str = "--set=image=registry.dev/registry:absent";
const IMAGE: &str = "--set=image=registry.dev/registry:test";

/// Installs or upgrades the single-member release `orders` with `--wait`.
async fn release(kube: &Kube, helm: &str, flags: &[&str]) -> Output {
    let args =
        ["upgrade", "--install", "orders", CLUSTER, "-n", &kube.namespace, "--wait", "--set=replicas=1"];
    run(helm, &[&args, flags].concat(), "").await
}

async fn wait_for_argocd_health(kube: &Kube, expected: &str) {
    until(expected, SETTLE_TIMEOUT, || async {
        let health = argocd::health(&json!(kube.clusters().get("orders").await.unwrap()));
        if health.starts_with(expected) { Ok(()) } else { Err(health) }
    })
    .await;
}

/// Waits until the namespace has `count` PVCs, none of which Argo CD may prune or delete.
pub async fn wait_for_protected_volumes(kube: &Kube, count: usize) {
    until("PVCs to be protected from Argo CD", SETTLE_TIMEOUT, || async {
        let claims = kube.api::<PersistentVolumeClaim>().list(&ListParams::default()).await.unwrap();
        let options: Vec<_> = claims
            .iter()
            .map(|claim| claim.annotations().get("argocd.argoproj.io/sync-options").cloned())
            .collect();
        if options == vec![Some("Prune=false,Delete=false".to_owned()); count] {
            Ok(())
        } else {
            Err(options)
        }
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn helm_4_waits_for_readiness_and_fails_on_a_missing_image() {
    on_kubernetes("helm4", Turn::Shared, async |kube| {
        let failed = release(kube, "helm4", &[MISSING_IMAGE, "--timeout=10s"]).await;
        assert!(!failed.ok && failed.stderr.contains("not ready"), "{failed:?}");
        kube.wait_for_reason("orders", "Stalled", "ImagePull", SETTLE_TIMEOUT).await;
        wait_for_argocd_health(kube, "Degraded").await;
        let pod = json!(kube.pod("orders-0").await);
        assert_eq!(pod["status"]["containerStatuses"][0]["state"]["waiting"]["reason"], "ErrImageNeverPull");

        let fixed = release(kube, "helm4", &[IMAGE]).await;
        assert!(fixed.ok, "{fixed:?}");
        let status = kube.status("orders").await.unwrap();
        assert_eq!(condition(&status, "Available")["status"], "True", "{status}");
        wait_for_argocd_health(kube, "Healthy").await;
        wait_for_protected_volumes(kube, 1).await;
        succeed("helm4", &["test", "orders", "-n", &kube.namespace], "").await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn helm_4_does_not_report_success_without_an_operator() {
    on_kubernetes("no-operator", Turn::Alone, async |kube| {
        kube.scale_operator(0).await;
        let output = release(kube, "helm4", &["--timeout=5s"]).await;
        wait_for_argocd_health(kube, "Progressing").await;
        kube.scale_operator(1).await;
        assert!(!output.ok && output.stderr.contains("not ready"), "{output:?}");
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn helm_4_needs_force_conflicts_after_kubectl_scale() {
    on_kubernetes("conflict", Turn::Shared, async |kube| {
        let installed = release(kube, "helm4", &[]).await;
        assert!(installed.ok, "{installed:?}");
        kubectl(&["scale", "rcl/orders", "--replicas=3", "-n", &kube.namespace]).await;
        kube.wait_for_condition("orders", "Ready", "True", SETTLE_TIMEOUT).await;

        let rejected = release(kube, "helm4", &[]).await;
        assert!(!rejected.ok && rejected.stderr.contains(".spec.replicas"), "{rejected:?}");
        let forced = release(kube, "helm4", &["--force-conflicts"]).await;
        assert!(forced.ok, "{forced:?}");
        assert_eq!(kube.status("orders").await.unwrap()["members"].as_array().unwrap().len(), 1);
    })
    .await;
}

/// Helm 3 treats every custom resource as ready, so the documentation prescribes `kubectl wait`.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn helm_3_needs_kubectl_wait_to_detect_a_missing_image() {
    on_kubernetes("helm3", Turn::Shared, async |kube| {
        for (image, timeout, ready) in [(MISSING_IMAGE, "--timeout=5s", false), (IMAGE, "--timeout=4m", true)]
        {
            let output = release(kube, "helm3", &[image]).await;
            assert!(output.ok, "{output:?}");
            let args = ["wait", "--for=condition=Ready", "rcl/orders", timeout, "-n", &kube.namespace];
            let waited = run("kubectl", &args, "").await;
            assert_eq!(waited.ok, ready, "{waited:?}");
        }
    })
    .await;
}
