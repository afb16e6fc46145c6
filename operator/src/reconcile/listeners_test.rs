//! The lifecycle of the Services of optional listeners.

use serde_json::json;

use super::scenario_test::World;

#[tokio::test]
async fn services_follow_the_spec_and_foreign_ones_are_kept() {
    let world =
        World::new(json!({ "replicas": 1, "dns": { "enabled": true, "clusterIP": "10.96.0.53" } })).await;
    let labels = json!({ crate::crd::CLUSTER_LABEL: "demo" });
    let metadata = json!({ "name": "demo-console", "namespace": "default", "labels": labels });
    world.api.put("services", json!({ "apiVersion": "v1", "kind": "Service", "metadata": metadata }));
    let existing =
        || ["demo-consul", "demo-dns", "demo-console"].map(|it| world.api.get("services", it).is_some());
    world.settle().await;
    assert_eq!(existing(), [false, true, true]);
    assert_eq!(world.api.get("services", "demo-dns").unwrap()["spec"]["clusterIP"], "10.96.0.53");

    world.edit(|it| it["spec"] = json!({ "replicas": 1, "consul": { "enabled": true } }));
    world.settle().await;
    assert_eq!(existing(), [true, false, true]);

    world.edit(|it| it["spec"]["console"] = json!({ "enabled": true }));
    world.reach("Progressing", "NameConflict").await;
}
