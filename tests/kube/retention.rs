//! Disks that outlive their cluster, or go with it, as `storage.retention.whenDeleted` says.

use std::time::Instant;

use serde_json::json;

use crate::repair::delete_set;
use crate::support::objects::SETTLING;
use crate::support::stage::{Kube, Turn, on_kubernetes};
use crate::support::wait::until_true;

/// The command line of the registry in a pod; gives what it prints.
async fn registryctl(kube: &Kube, words: &[&str]) -> String {
    let output = kube.exec("orders-0", &[&["/bin/registryctl"], words].concat()).await;
    assert!(output.ok, "{words:?}: {output:?}");
    output.stdout
}

/// One that lasts without its owner.
async fn register(kube: &Kube) {
    registryctl(kube, &["register", "billing", "--host", "10.0.0.7", "--port", "7001", "--ttl", "0"]).await;
}

async fn assert_registered(kube: &Kube) {
    let found = registryctl(kube, &["discover", "billing"]).await;
    assert!(found.contains("10.0.0.7:7001"), "the data is there: {found}");
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn disks_go_with_a_cluster_that_says_so_and_never_with_its_set() {
    on_kubernetes("retention", Turn::Shared, async |kube| {
        let before = kube.bootstrap("orders", 3).await;
        let disks = kube.disks().await;
        assert_eq!(disks.len(), 3);
        register(kube).await;

        kube.delete_cluster("orders").await;
        assert_eq!(kube.disks().await, disks, "retained, as is the default");
        let begun = Instant::now();
        let retention = json!({"whenDeleted": "Delete"});
        let spec = json!({"replicas": 3, "storage": {"size": "1Gi", "retention": retention}});
        kube.apply("orders", &spec).await;
        let after = kube.wait_until_settled("orders", 3, "cluster applied again on its disks", begun).await;
        assert_eq!(after["clusterID"], before["clusterID"]);
        assert_registered(kube).await;

        delete_set(kube).await;
        assert_eq!(kube.disks().await, disks, "only the cluster takes them along");
        assert_registered(kube).await;

        kube.delete_cluster("orders").await;
        until_true("the disks to go with it", SETTLING, || async { kube.disks().await.is_empty() }).await;
    })
    .await;
}
