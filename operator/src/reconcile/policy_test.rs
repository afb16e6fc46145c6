//! Replication of RegistryPolicies and namespace quotas.

use registry_proto::internal::Policy;
use serde_json::{Value, json};

use super::scenario_test::{World, operator};
use super::security_test::world;

fn apply(world: &World, name: &str, cluster: &str, mut rule: Value) {
    rule["verbs"] = json!(["read"]);
    let cluster = json!({ "name": cluster, "namespace": "default" });
    let spec = json!({ "clusterRef": cluster, "subjects": ["authenticated"], "rules": [rule] });
    world
        .api
        .put("registrypolicies", json!({ "metadata": { "name": name, "namespace": "shop" }, "spec": spec }));
}

fn stored(world: &World) -> Vec<String> {
    world.nodes.security.state().policies.keys().cloned().collect()
}

async fn restart(world: &mut World) {
    world.context = operator(&world.api, &world.nodes).await;
    world.settle().await;
}

#[tokio::test]
async fn rejected_edit_revokes_the_stored_policy() {
    let mut world = world(1, json!({})).await;
    apply(&world, "unrelated", "other", json!({}));
    for (rule, reason, expected) in [
        (json!({}), "Applied", &["k8s/shop/a"][..]),
        (json!({ "servicePrefix": "a b" }), "Invalid", &[]),
        (json!({ "servicePrefix": "a" }), "Applied", &["k8s/shop/a"]),
        (json!({ "namespace": "*" }), "NamespaceNotAllowed", &[]),
    ] {
        apply(&world, "a", "demo", rule);
        restart(&mut world).await;
        assert_eq!(
            world.api.get("registrypolicies", "a").unwrap()["status"]["conditions"][0]["reason"],
            reason
        );
        assert_eq!(stored(&world), expected);
    }
}

#[tokio::test]
async fn missed_deletion_is_applied_only_after_a_successful_list() {
    let mut world = world(1, json!({ "mode": "Strict" })).await;
    for name in ["k8s/shop/deleted", "manual"] {
        world
            .nodes
            .security
            .state()
            .policies
            .insert(name.into(), Policy { name: name.into(), ..Policy::default() });
    }
    for _ in 0..10 {
        world.api.refuse_next("GET registrypolicies", 404);
    }
    let listed = world.context.tenants.clone();
    restart(&mut world).await;
    assert_eq!([world.reason("AccessSynced"), world.reason("Ready")], ["PoliciesUnavailable", "Idle"]);
    assert_eq!(stored(&world), ["k8s/shop/deleted", "manual"]);

    world.context.tenants = listed;
    world.reach("AccessSynced", "Synced").await;
    assert_eq!(stored(&world), ["manual"]);
}

#[tokio::test]
async fn quotas_follow_the_spec_once_the_feature_level_allows_them() {
    let world =
        world(1, json!({ "namespaceQuotas": [{ "namespace": "*", "instances": 5, "userData": "1Ki" }] }))
            .await;
    world.nodes.report_feature_levels(2, 3);
    world.reach("AccessSynced", "FeatureLevelTooLow").await;
    world.nodes.report_feature_levels(3, 3);
    world.reach("AccessSynced", "Synced").await;
    let quota = world.nodes.security.state().quotas["*"].clone();
    assert_eq!((quota.instances, quota.bytes, quota.watches), (Some(5), Some(1024), None));

    world.edit(|it| it["spec"]["security"] = json!({}));
    world.settle().await;
    assert!(world.nodes.security.state().quotas.is_empty());
}
