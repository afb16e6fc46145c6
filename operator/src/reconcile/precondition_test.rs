//! Steps that were planned from stale state change nothing.

use serde_json::{Value, json};

use super::scenario_test::World;
use super::subject::Subject;
use super::*;
use crate::crd::RegistryCluster;
use crate::error::Severity;
use crate::observed::{LogId, Role};
use crate::plan::{SetShape, Step};

/// Executes the step as if it had just been planned.
async fn act_on(world: &World, step: &Step) -> Result<(), Error> {
    let cluster: RegistryCluster = serde_json::from_value(world.cluster()).unwrap();
    let subject = Subject::new(&cluster, &world.context).unwrap();
    let view = observe::observe(&subject).await.unwrap();
    act::act(&subject, &view, step).await
}

fn text(text: &str) -> String {
    text.to_owned()
}

#[tokio::test]
async fn step_with_a_stale_uid_changes_nothing() {
    let world = World::new(json!({})).await;
    world.settle().await;
    let all = |world: &World| -> Vec<Vec<Value>> {
        ["pods", "persistentvolumeclaims", "statefulsets"].map(|kind| world.api.all(kind)).into()
    };
    let before = all(&world);
    let uid = || text("stale-uid");
    let shape = SetShape { replicas: 3, volume_size: text("20Gi"), restarted_at: None };
    for step in [
        Step::DeletePod { name: text("demo-1"), uid: uid() },
        Step::DeleteClaim { name: text("data-demo-1"), uid: uid() },
        Step::RelabelPod { name: text("demo-1"), uid: uid(), role: Role::Learner },
        Step::OwnClaim { name: text("data-demo-1"), uid: uid(), owned: true },
        Step::ProtectClaim { name: text("data-demo-1"), uid: uid() },
        Step::GrowClaim { name: text("data-demo-1"), uid: uid(), size: text("20Gi") },
        Step::RecreateSet { uid: uid(), set: shape },
    ] {
        let error = act_on(&world, &step).await.unwrap_err();
        assert_eq!((error.reason(), error.severity()), ("kube_conflict", Severity::Transient), "{step}");
        assert_eq!(all(&world), before, "{step}");
    }
}

#[tokio::test]
async fn step_with_stale_membership_or_settings_changes_nothing() {
    let world = World::new(json!({})).await;
    world.settle().await;
    let voters = world.nodes.voters();
    let leader = || text("demo-0");
    let expected = LogId { term: 1, raft_id: 1, index: 7777 };
    for step in [
        Step::Admit { leader: leader(), pod: text("demo-1"), expected },
        Step::Promote { leader: leader(), raft_ids: vec![2], replaced: vec![3], expected },
        Step::Remove { leader: leader(), raft_ids: vec![2, 3], expected },
        Step::Transfer { leader: leader(), to: 2, expected },
    ] {
        let error = act_on(&world, &step).await.unwrap_err();
        assert_eq!((error.reason(), error.severity()), ("MEMBERSHIP_CHANGED", Severity::Transient), "{step}");
    }
    let step = Step::UpdateSettings { leader: leader(), expected_version: 7777, settings: Box::default() };
    let error = act_on(&world, &step).await.unwrap_err();
    assert_eq!((error.reason(), error.severity()), ("SETTINGS_CHANGED", Severity::Transient));
    assert_eq!(world.nodes.voters(), voters);
    world.settle().await;
    assert_eq!(world.cluster()["status"]["leader"], "demo-0");
}

#[tokio::test]
async fn status_is_not_written_to_a_recreated_cluster() {
    let world = World::new(json!({})).await;
    world.settle().await;
    let api = world.api.clone();
    world.api.during_next("PATCH registryclusters demo/status", move || {
        api.remove("registryclusters", "demo");
        let metadata = json!({ "name": "demo", "namespace": "default" });
        api.put("registryclusters", json!({ "metadata": metadata, "spec": {} }));
    });
    world.nodes.elect("demo-1");
    assert_eq!(world.turn().await.unwrap_err().severity(), Severity::Transient);
    assert_eq!(world.cluster()["status"], Value::Null);
}

#[tokio::test]
async fn rejection_is_cleared_by_a_successful_write() {
    let world = World::new(json!({})).await;
    world.settle().await;
    let uid = world.api.get("persistentvolumeclaims", "data-demo-1").unwrap()["metadata"]["uid"].clone();
    let step = Step::OwnClaim { name: text("data-demo-1"), uid: text(uid.as_str().unwrap()), owned: true };
    let cluster: RegistryCluster = serde_json::from_value(world.cluster()).unwrap();
    let refusals = || world.context.memory.of(&cluster).refusals(cluster.metadata.generation).len();
    world.api.refuse_next("PATCH persistentvolumeclaims", 403);
    act_on(&world, &step).await.unwrap();
    assert_eq!(refusals(), 1);
    act_on(&world, &step).await.unwrap();
    assert_eq!(refusals(), 0);
}
