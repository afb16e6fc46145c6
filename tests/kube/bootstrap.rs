//! A single RegistryCluster, applied with kubectl or Helm, becomes a working registry.

use std::time::{Duration, Instant};

use registry_tests::timing::assert_within;

use crate::support::command::{helm, kubectl};
use crate::support::fixture::{Kube, Turn, on_kubernetes};
use crate::support::objects::SETTLE_TIMEOUT;

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../manifests/samples/minimal.yaml");
const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/registry-cluster");

/// Applies the minimal sample and asserts that it is Available within a minute. Returns the time of the
/// apply.
pub async fn apply_sample(kube: &Kube) -> Instant {
    let here = ["--namespace", &kube.namespace];
    let started = Instant::now();
    kubectl(&[&["apply", "-f", SAMPLE], &here[..]].concat()).await;
    let available = ["wait", "--for=condition=Available", "rcl/registry", "--timeout=300s"];
    kubectl(&[&available[..], &here].concat()).await;
    println!("TIME kubectl apply of a sample until Available: {:.1} s", started.elapsed().as_secs_f64());
    assert_within("three nodes, Available", started.elapsed(), Duration::from_secs(60));
    started
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn sample_is_available_within_a_minute_and_serves() {
    on_kubernetes("sample", Turn::Shared, async |kube| {
        let started = apply_sample(kube).await;
        kube.wait_until_settled("registry", 3, "kubectl apply of a sample until converged", started).await;
        let workload = kube.start_workload("registry").await;
        workload.wait_for_writes(100, Duration::from_secs(60)).await;
        workload.finish_without_errors().await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn helm_release_is_available_within_a_minute() {
    on_kubernetes("release", Turn::Shared, async |kube| {
        let here = ["--namespace", &kube.namespace];
        let started = Instant::now();
        helm(&[&["install", "orders", CHART], &here[..]].concat()).await;
        kube.wait_for_condition("orders", "Available", "True", SETTLE_TIMEOUT).await;
        assert_within("three nodes by helm, Available", started.elapsed(), Duration::from_secs(60));
        kube.wait_until_settled("orders", 3, "helm install of a cluster until converged", started).await;
    })
    .await;
}
