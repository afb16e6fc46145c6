//! Pod restarts go through the disruption budget, and happen only if the members' state is unchanged.

use serde_json::json;

use super::scenario_test::{TURNS_MAX, World};
use crate::error::Severity;

/// A converged cluster whose image was just changed.
async fn outdated() -> World {
    let world = World::new(json!({})).await;
    world.settle().await;
    world.api.modify("registryclusters", "demo", |cluster| cluster["spec"]["image"] = json!("registry:2"));
    world.api.take_requests();
    world
}

/// Requests to stop a pod since the last call.
fn stops(world: &World) -> Vec<String> {
    let requests = world.api.take_requests().into_iter();
    requests.filter(|it| it.starts_with("POST pods ") || it.starts_with("DELETE pods ")).collect()
}

/// Reconciles until the rollout is complete, and returns the requests that stopped pods.
async fn roll(world: &World) -> Vec<String> {
    for _ in 0..TURNS_MAX {
        world.turn().await.unwrap();
        if world.reason("Progressing") == "Idle" {
            return stops(world);
        }
    }
    panic!("the rollout did not finish: {:?}", world.cluster()["status"]);
}

fn evictions(ordinals: [u32; 3]) -> [String; 3] {
    ordinals.map(|ordinal| format!("POST pods demo-{ordinal}/eviction"))
}

#[tokio::test]
async fn healthy_pods_are_evicted_with_the_leader_last() {
    let world = outdated().await;
    assert_eq!(roll(&world).await, evictions([2, 1, 0]));
}

#[tokio::test]
async fn blocked_eviction_is_reported_and_retried() {
    let world = outdated().await;
    let before = world.api.all("pods");
    world.api.refuse_next("POST pods demo-2/eviction", 429);
    let mut failure = None;
    for _ in 0..TURNS_MAX {
        failure = world.turn().await.err();
        if failure.is_some() {
            break;
        }
    }
    assert_eq!(failure.unwrap().severity(), Severity::Unavailable, "retried with backoff");
    assert_eq!(world.api.all("pods"), before);
    let events = world.api.all("events");
    let refusal = events.iter().find(|event| event["reason"] == "EvictionRefused").unwrap();
    assert_eq!(refusal["note"], "eviction of pod demo-2 will be retried: refused by the test");
    assert_eq!(roll(&world).await.len(), 4, "three evictions and the rejected one");
}

#[tokio::test]
async fn pod_that_could_never_be_evicted_is_deleted() {
    let world = outdated().await;
    world.api.modify("pods", "demo-2", |pod| pod["status"]["conditions"][0]["status"] = json!("False"));
    assert_eq!(roll(&world).await[0], "DELETE pods demo-2");
}

#[tokio::test]
async fn pod_elected_during_reporting_is_restarted_last() {
    let world = outdated().await;
    let nodes = world.nodes.clone();
    world.api.during_next("POST events", move || nodes.elect("demo-2"));
    assert_eq!(roll(&world).await, evictions([1, 0, 2]));
}
