//! One object gives a registry that serves, however it is applied.

use std::time::{Duration, Instant};

use registry_tests::timing::assert_within;

use crate::support::command::{helm, kubectl};
use crate::support::objects::SETTLING;
use crate::support::stage::{Kube, Turn, on_kubernetes};

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../manifests/samples/minimal.yaml");
const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/registry-cluster");

/// Applies the sample as a user does: it is Available within a minute. Gives the moment of applying it.
pub async fn apply_sample(kube: &Kube) -> Instant {
    let here = ["--namespace", &kube.namespace];
    let begun = Instant::now();
    kubectl(&[&["apply", "-f", SAMPLE], &here[..]].concat()).await;
    let available = ["wait", "--for=condition=Available", "rcl/registry", "--timeout=300s"];
    kubectl(&[&available[..], &here].concat()).await;
    println!("TIME kubectl apply of a sample until Available: {:.1} s", begun.elapsed().as_secs_f64());
    assert_within("three nodes, Available", begun.elapsed(), Duration::from_secs(60));
    begun
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn the_sample_is_available_within_a_minute_and_serves() {
    on_kubernetes("sample", Turn::Shared, async |kube| {
        let begun = apply_sample(kube).await;
        kube.wait_until_settled("registry", 3, "the same until converged", begun).await;
        let workload = kube.start_workload("registry").await;
        workload.wait_for_writes(100, Duration::from_secs(60)).await;
        workload.finish_unharmed().await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn a_release_of_three_nodes_is_available_within_a_minute() {
    on_kubernetes("release", Turn::Shared, async |kube| {
        let here = ["--namespace", &kube.namespace];
        let begun = Instant::now();
        helm(&[&["install", "orders", CHART], &here[..]].concat()).await;
        kube.wait_for_condition("orders", "Available", "True", SETTLING).await;
        assert_within("three nodes by helm, Available", begun.elapsed(), Duration::from_secs(60));
        kube.wait_until_settled("orders", 3, "helm install of a cluster until converged", begun).await;
    })
    .await;
}
