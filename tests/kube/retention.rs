//! Volumes are retained or deleted with their cluster according to `storage.retention.whenDeleted`.

use std::time::Instant;

use serde_json::json;

use crate::repair::delete_set;
use crate::support::fixture::{Kube, Turn, on_kubernetes};
use crate::support::objects::SETTLE_TIMEOUT;
use crate::support::wait::until_true;

/// Runs `registryctl` in `orders-0` and returns its output.
async fn registryctl(kube: &Kube, args: &[&str]) -> String {
    let output = kube.exec("orders-0", &[&["/bin/registryctl"], args].concat()).await;
    assert!(output.ok, "{args:?}: {output:?}");
    output.stdout
}

/// Registers a permanent instance.
async fn register(kube: &Kube) {
    registryctl(kube, &["register", "billing", "--host", "10.0.0.7", "--port", "7001", "--ttl", "0"]).await;
}

async fn assert_registered(kube: &Kube) {
    let found = registryctl(kube, &["discover", "billing"]).await;
    assert!(found.contains("10.0.0.7:7001"), "the instance survived: {found}");
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn volumes_follow_the_retention_policy_not_the_statefulset() {
    on_kubernetes("retention", Turn::Shared, async |kube| {
        let before = kube.bootstrap("orders", 3).await;
        let disks = kube.disks().await;
        assert_eq!(disks.len(), 3);
        register(kube).await;

        kube.delete_cluster("orders").await;
        assert_eq!(kube.disks().await, disks, "volumes are retained by default");
        let started = Instant::now();
        let retention = json!({"whenDeleted": "Delete"});
        let spec = json!({"replicas": 3, "storage": {"size": "1Gi", "retention": retention}});
        kube.apply("orders", &spec).await;
        let after = kube.wait_until_settled("orders", 3, "cluster applied again on its disks", started).await;
        assert_eq!(after["clusterID"], before["clusterID"]);
        assert_registered(kube).await;

        delete_set(kube).await;
        assert_eq!(kube.disks().await, disks, "deleting the StatefulSet keeps the volumes");
        assert_registered(kube).await;

        kube.delete_cluster("orders").await;
        until_true("the PVCs to be deleted", SETTLE_TIMEOUT, || async { kube.disks().await.is_empty() })
            .await;
    })
    .await;
}
