//! Ownership of claims, and rejected volume expansion.

use serde_json::{Value, json};

use super::scenario_test::World;
use crate::error::Severity;

fn owner(kind: &str, uid: &Value) -> Value {
    json!({ "apiVersion": "registry.dev/v1alpha1", "kind": kind, "name": "demo", "uid": uid })
}

/// The owners of each claim.
fn owners(world: &World) -> Vec<Value> {
    let claims = world.api.all("persistentvolumeclaims");
    claims.iter().map(|claim| claim["metadata"]["ownerReferences"].clone()).collect()
}

fn retention(when_deleted: &str) -> Value {
    json!({ "storage": { "retention": { "whenDeleted": when_deleted } } })
}

#[tokio::test]
async fn claim_ownership_follows_the_retention_policy() {
    let world = World::new(retention("Delete")).await;
    world.settle().await;
    // Neither `controller` nor `blockOwnerDeletion`.
    let cluster = owner("RegistryCluster", &world.cluster()["metadata"]["uid"]);
    assert_eq!(owners(&world), vec![json!([cluster]); 3]);
    world.api.modify("registryclusters", "demo", |cluster| cluster["spec"] = retention("Retain"));
    world.settle().await;
    assert_eq!(owners(&world), vec![json!([]); 3]);
}

/// Kubernetes deletes an object once all its owners are gone.
#[tokio::test]
async fn reference_to_a_deleted_cluster_is_removed() {
    let world = World::new(retention("Retain")).await;
    world.settle().await;
    let add_stale_owner = || {
        world.api.modify("persistentvolumeclaims", "data-demo-1", |claim| {
            claim["metadata"]["ownerReferences"] = json!([owner("RegistryCluster", &json!("gone"))]);
        });
    };
    add_stale_owner();
    world.settle().await;
    assert_eq!(owners(&world)[1], json!([]));
    add_stale_owner();
    world.api.modify("registryclusters", "demo", |cluster| cluster["spec"] = retention("Delete"));
    world.settle().await;
    let cluster = owner("RegistryCluster", &world.cluster()["metadata"]["uid"]);
    assert_eq!(owners(&world)[1], json!([cluster]));
}

#[tokio::test]
async fn concurrently_added_owner_is_kept() {
    let world = World::new(json!({})).await;
    world.settle().await;
    let (api, theirs) = (world.api.clone(), owner("Backup", &json!("theirs")));
    let added = theirs.clone();
    world.api.during_next("PATCH persistentvolumeclaims data-demo-0", move || {
        api.modify("persistentvolumeclaims", "data-demo-0", |claim| {
            claim["metadata"]["ownerReferences"] = json!([added]);
        });
    });
    world.api.modify("registryclusters", "demo", |cluster| cluster["spec"] = retention("Delete"));
    assert_eq!(world.turn().await.unwrap_err().severity(), Severity::Transient);
    world.settle().await;
    let cluster = owner("RegistryCluster", &world.cluster()["metadata"]["uid"]);
    assert_eq!(owners(&world)[0], json!([theirs, cluster]));
}

#[tokio::test]
async fn rejected_expansion_is_reported_without_looping() {
    let world = World::new(json!({})).await;
    world.settle().await;
    for _ in 0..3 {
        world.api.refuse_next("PATCH persistentvolumeclaims", 403);
    }
    world.api.modify("registryclusters", "demo", |cluster| {
        cluster["spec"] = json!({ "storage": { "size": "20Gi" } });
    });
    world.settle().await;
    assert_eq!(world.reason("Degraded"), "StorageClassCannotGrow");
}
