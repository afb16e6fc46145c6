//! Writes that the API server rejects are reported and block no other work.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::scenario_test::World;
use crate::crd::{MANAGER, RESTARTED_AT};

#[tokio::test]
async fn rejected_set_is_reported_and_retried_with_the_next_spec() {
    let world = World::new(json!({})).await;
    world.settle().await;
    world.api.refuse_next("PATCH statefulsets", 422);
    world.api.modify("registryclusters", "demo", |cluster| {
        cluster["spec"] = json!({ "image": "registry:2", "replicas": 5 });
    });
    world.api.remove("poddisruptionbudgets", "demo");
    world.settle().await;
    assert_eq!(world.reason("Progressing"), "FailedCreate");
    let conditions = world.cluster()["status"]["conditions"].to_string();
    assert!(conditions.contains("StatefulSet demo: refused by the test"), "{conditions}");
    assert!(world.api.get("poddisruptionbudgets", "demo").is_some(), "other objects are still maintained");
    world.api.modify("registryclusters", "demo", |cluster| cluster["spec"]["image"] = json!("registry:3"));
    world.settle().await;
    assert_eq!(world.reason("Progressing"), "Idle");
    assert_eq!(world.nodes.voters().len(), 5);
}

#[tokio::test]
async fn rejected_budget_blocks_nothing() {
    let world = World::new(json!({})).await;
    world.api.refuse_next("PATCH poddisruptionbudgets", 403);
    world.settle().await;
    assert_eq!(world.reason("Progressing"), "FailedCreate");
    assert_eq!(world.reason("Available"), "QuorumHealthy");
}

#[tokio::test]
async fn budget_changed_to_max_unavailable_is_restored() {
    let world = World::new(json!({})).await;
    world.settle().await;
    world.api.modify("poddisruptionbudgets", "demo", |budget| {
        let spec = budget["spec"].as_object_mut().unwrap();
        spec.remove("minAvailable");
        spec.insert("maxUnavailable".to_owned(), json!(1));
    });
    world.settle().await;
    let spec = &world.api.get("poddisruptionbudgets", "demo").unwrap()["spec"];
    assert_eq!((&spec["minAvailable"], &spec["maxUnavailable"]), (&json!(2), &Value::Null));
}

#[tokio::test]
async fn rejected_policy_deletion_blocks_nothing() {
    let world = World::new(json!({})).await;
    world.settle().await;
    world.api.refuse_next("DELETE networkpolicies", 403);
    world.api.modify("registryclusters", "demo", |cluster| {
        cluster["spec"] = json!({ "networkPolicy": { "enabled": false }, "replicas": 5 });
    });
    world.settle().await;
    assert_eq!(world.reason("Progressing"), "FailedCreate");
    assert_eq!(world.nodes.voters().len(), 5);
}

/// For example, because of a policy that was added after the StatefulSet was created.
#[tokio::test]
async fn set_that_cannot_be_recreated_is_not_deleted() {
    let world = World::new(json!({})).await;
    world.settle().await;
    let uid = |world: &World| world.api.get("statefulsets", "demo").unwrap()["metadata"]["uid"].clone();
    let before = uid(&world);
    world.api.refuse_next("TRY statefulsets", 403);
    let grow = |size: &str| {
        let change = |cluster: &mut Value| cluster["spec"]["storage"]["size"] = json!(size);
        world.api.modify("registryclusters", "demo", change);
    };
    grow("20Gi");
    world.settle().await;
    assert_eq!(world.reason("Progressing"), "FailedCreate");
    assert_eq!(uid(&world), before);
    grow("30Gi");
    world.settle().await;
    assert_ne!(world.reason("Progressing"), "FailedCreate");
    assert_ne!(uid(&world), before);
}

/// The new StatefulSet takes the old one's share of the quota.
#[tokio::test]
async fn quota_used_by_the_old_set_does_not_block_recreation() {
    let world = World::new(json!({})).await;
    world.settle().await;
    let uid = |world: &World| world.api.get("statefulsets", "demo").unwrap()["metadata"]["uid"].clone();
    for (limit, is_recreated) in [(1, true), (0, false)] {
        let before = uid(&world);
        let message = format!(
            "statefulsets.apps \"demo\" is forbidden: exceeded quota: sets, requested: count/statefulsets.apps=1, \
             used: count/statefulsets.apps=1, limited: count/statefulsets.apps={limit}"
        );
        world.api.refuse_next_with("TRY statefulsets", 403, &message);
        let size = if is_recreated { "20Gi" } else { "30Gi" };
        world.api.modify("registryclusters", "demo", |cluster| {
            cluster["spec"]["storage"]["size"] = json!(size);
        });
        world.settle().await;
        assert_eq!(uid(&world) != before, is_recreated, "limit {limit}");
    }
}

#[tokio::test]
async fn rejected_claim_deletion_is_reported_and_blocks_nothing() {
    let spec = |replicas: u32, image: &str| {
        let retention = json!({ "whenScaled": "Delete" });
        json!({ "replicas": replicas, "image": image, "storage": { "retention": retention } })
    };
    let world = World::new(spec(5, "registry:1")).await;
    world.settle().await;
    let revision = |world: &World| {
        let pods = world.api.all("pods");
        let label = |pod: &Value| pod["metadata"]["labels"]["controller-revision-hash"].to_string();
        pods.iter().map(label).collect::<BTreeSet<_>>()
    };
    let before = revision(&world);
    world.api.refuse_next("DELETE persistentvolumeclaims", 403);
    world.api.modify("registryclusters", "demo", |cluster| cluster["spec"] = spec(3, "registry:2"));
    world.settle().await;
    assert_eq!((world.reason("Progressing").as_str(), world.nodes.voters().len()), ("FailedCreate", 3));
    assert!(revision(&world).is_disjoint(&before), "the pods have the new image");
}

/// The operator owns the restart annotation of a recreated StatefulSet until it releases it.
#[tokio::test]
async fn rejected_annotation_release_is_reported_and_blocks_nothing() {
    let world = World::new(json!({})).await;
    world.settle().await;
    let fields = json!({ "f:spec": { "f:template": { "f:metadata": { "f:annotations": {
        "f:kubectl.kubernetes.io/restartedAt": {},
    } } } } });
    world.api.modify("statefulsets", "demo", |set| {
        set["metadata"]["managedFields"] = json!([{ "manager": MANAGER, "fieldsV1": fields }]);
        set["spec"]["template"]["metadata"]["annotations"][RESTARTED_AT] = json!("2026-01-01T00:00:00Z");
    });
    world.settle().await;
    world.api.refuse_next("PATCH statefulsets", 403);
    world.api.remove("poddisruptionbudgets", "demo");
    world.api.modify("registryclusters", "demo", |cluster| cluster["spec"]["image"] = json!("registry:2"));
    world.settle().await;
    assert_eq!(world.reason("Progressing"), "FailedCreate");
    assert!(world.api.get("poddisruptionbudgets", "demo").is_some(), "other objects are still maintained");
}

#[tokio::test]
async fn creation_failure_older_than_the_newest_pod_is_ignored() {
    let ago = |seconds| (jiff::Timestamp::now() - std::time::Duration::from_secs(seconds)).to_string();
    for (failed_ago, expected) in [(30, "FailedCreate"), (90, "WaitingForMembers")] {
        let world = World::new(json!({})).await;
        world.settle().await;
        let set = world.api.get("statefulsets", "demo").unwrap();
        let event = json!({
            "metadata": { "name": "failure", "namespace": "default" },
            "involvedObject": { "uid": set["metadata"]["uid"] },
            "message": "exceeded quota",
            "lastTimestamp": ago(failed_ago),
        });
        // The fake API server neither filters events nor converts between their API groups.
        for published in world.api.all("events") {
            world.api.remove("events", published["metadata"]["name"].as_str().unwrap());
        }
        world.api.put("events", event);
        world.api.modify("pods", "demo-1", |pod| pod["metadata"]["creationTimestamp"] = json!(ago(60)));
        world.api.remove("pods", "demo-2");
        world.reconcile().await.unwrap();
        assert_eq!(world.reason("Progressing"), expected);
    }
}
