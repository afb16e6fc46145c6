//! Stops pods through the eviction API, so that the disruption budget counts them.
//!
//! A plain deletion bypasses the budget, and the disruption controller counts it only a moment later. Until
//! then, `kubectl drain` could evict a second voter. The API server counts an eviction before granting it.

use k8s_openapi::api::core::v1::Pod;
use kube::api::PostParams;
use kube::core::Status;
use serde_json::json;

use super::super::report::publish;
use super::super::subject::Subject;
use super::wait_for_deletion;
use crate::error::Error;
use crate::observed::{Observed, ObservedPod, Role};
use crate::plan::Event;

/// Whether the budget currently allows an eviction. If not, other clients cannot evict either, so a plain
/// deletion is safe, whereas an eviction could be rejected forever if a pod never becomes ready.
pub(super) fn allows_eviction(seen: &Observed) -> bool {
    let is_healthy = |pod: &&ObservedPod| pod.ready && !pod.deleting && pod.role == Some(Role::Voter);
    let healthy = seen.pods.iter().filter(is_healthy).count();
    // Every eviction fails if a second budget selects the pods.
    let min = seen.budget.min_available.filter(|_| seen.budget.others.is_empty());
    min.is_some_and(|min| healthy > min as usize)
}

/// Evicts the pod, with its UID as precondition. If the budget blocks the eviction, publishes an event and
/// leaves the decision to the next reconcile.
pub(super) async fn evict(subject: &Subject<'_>, name: &str, uid: &str) -> Result<(), Error> {
    // `Api::evict` sends `delete_options`, which Kubernetes ignores, so the precondition would be lost.
    let eviction = json!({
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": { "name": name },
        "deleteOptions": { "preconditions": { "uid": uid } },
    });
    let (pods, params) = (subject.api::<Pod>(), PostParams::default());
    let evicted = pods.create_subresource::<_, Status>("eviction", name, &params, &eviction).await;
    if let Err(kube::Error::Api(refusal)) = &evicted
        && refusal.code == 429
    {
        let event = Event {
            is_warning: false,
            reason: "EvictionRefused",
            note: format!("eviction of pod {name} will be retried: {}", refusal.message),
            pod: Some(name.to_owned()),
        };
        publish(subject, &event, "delete-pod").await;
    }
    wait_for_deletion(subject, &subject.context.stores.pods, name, uid, evicted.map(|_| ())).await
}
