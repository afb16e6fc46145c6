//! Scaling up and down with `kubectl scale` under load.

use std::time::Instant;

use serde_json::Value;

use crate::support::command::kubectl;
use crate::support::fixture::{Kube, Turn, on_kubernetes};
use crate::support::objects::member;

async fn scale(kube: &Kube, from: usize, to: usize) -> Value {
    let started = Instant::now();
    let replicas = format!("--replicas={to}");
    kubectl(&["scale", "rcl/orders", &replicas, "--namespace", &kube.namespace]).await;
    kube.wait_until_settled("orders", to, &format!("scale {from} to {to}"), started).await
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn scales_to_five_and_back_under_load() {
    on_kubernetes("scale", Turn::Shared, async |kube| {
        kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        scale(kube, 3, 5).await;
        let after = scale(kube, 5, 3).await;
        for pod in ["orders-0", "orders-1", "orders-2"] {
            assert!(member(&after, pod)["raftID"].as_i64() <= Some(3), "{pod} kept its Raft ID: {after}");
        }
        assert_eq!(kube.disks().await.len(), 5, "whenScaled retains the volumes");
        workload.finish_without_errors().await;
    })
    .await;
}

/// The retained volumes of removed members belong to Raft IDs that must never vote again.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn scaling_up_on_retained_volumes_assigns_new_ids() {
    on_kubernetes("scale-more", Turn::Shared, async |kube| {
        kube.bootstrap("orders", 1).await;
        let workload = kube.start_workload("orders").await;
        scale(kube, 1, 3).await;
        let five = scale(kube, 3, 5).await;
        scale(kube, 5, 3).await;
        let again = scale(kube, 3, 5).await;
        for pod in ["orders-3", "orders-4"] {
            let id = |status: &Value| member(status, pod)["raftID"].as_i64().expect("an id");
            assert!(id(&again) > id(&five), "{pod} rejoined under a new Raft ID: {again}");
        }
        workload.finish_without_errors().await;
    })
    .await;
}
