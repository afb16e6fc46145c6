//! Publishes the outcomes of a job as events and metrics. An unchanged outcome writes nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use kube::runtime::events::{Event, EventType, Recorder};
use tokio::time::{Instant, timeout};

use super::Setup;
use super::binding::{Annotated, Direction};
use super::pass::Outcome;
use super::problem::{Problem, Reason};
use crate::metrics::sync::Counted;

/// Shorter failures are normal at startup and during a leader change.
const FAILURE_GRACE: Duration = Duration::from_secs(5);
/// The minimum time between two events for a lasting reason whose message changes.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
const PUBLISH_TIMEOUT: Duration = Duration::from_secs(2);
/// The API server's limit.
const NOTE_BYTES_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct Reports {
    /// By Service UID.
    active: BTreeMap<(String, Direction, Reason), Active>,
    failing_since: Option<Instant>,
}

struct Active {
    published: Option<(String, Instant)>,
    _counted: Counted,
}

impl Reports {
    pub(super) async fn update(&mut self, setup: &Setup, outcome: &Outcome) {
        self.failing_since =
            outcome.failure.as_ref().map(|_| self.failing_since.unwrap_or_else(Instant::now));
        if self.failing_since.is_some_and(|since| since.elapsed() < FAILURE_GRACE) {
            return;
        }
        if let (Some(failure), []) = (&outcome.failure, &outcome.services[..]) {
            tracing::warn!(error = failure.message, "cannot remove leftovers of service sync; retrying");
        }
        let mut previous = std::mem::take(&mut self.active);
        for service in &outcome.services {
            for (reason, message) in messages(service, outcome) {
                let key = (service.uid.clone(), service.direction, reason);
                let mut active = previous.remove(&key).unwrap_or_else(|| Active {
                    published: None,
                    _counted: setup.metrics.sync.count(service.direction.as_str(), format!("{reason:?}")),
                });
                // Each edit of an annotation deserves a response.
                let is_edit =
                    matches!(reason, Reason::InvalidAnnotation | Reason::SyncDenied | Reason::Synced);
                let is_due = |(old, at): &(String, Instant)| {
                    *old != message && (is_edit || at.elapsed() > REPEAT_INTERVAL)
                };
                if active.published.as_ref().is_none_or(is_due)
                    && publish(setup, service, reason, &message).await
                {
                    active.published = Some((message, Instant::now()));
                }
                self.active.insert(key, active);
            }
        }
    }
}

fn messages(service: &Annotated, outcome: &Outcome) -> BTreeMap<Reason, String> {
    let problems = outcome.problems.iter().chain(&outcome.failure).cloned();
    let mut messages: BTreeMap<_, _> =
        problems.map(|Problem { reason, message }| (reason, message)).collect();
    if let (true, Ok(binding)) = (messages.is_empty(), &service.binding) {
        let target = &binding.target;
        messages.insert(
            Reason::Synced,
            format!("in sync with {} in RegistryCluster {}", target.service, target.cluster),
        );
    }
    messages
}

/// Returns whether the API server stored the event.
async fn publish(setup: &Setup, service: &Annotated, reason: Reason, message: &str) -> bool {
    tracing::info!(service = %service.name, ?reason, detail = message, "sync status changed");
    let event = Event {
        type_: if reason == Reason::Synced { EventType::Normal } else { EventType::Warning },
        reason: format!("{reason:?}"),
        note: Some(message[..message.floor_char_boundary(NOTE_BYTES_MAX)].to_owned()),
        action: format!("{:?}", service.direction),
        secondary: None,
    };
    let regarding = ObjectReference {
        api_version: Some("v1".into()),
        kind: Some("Service".into()),
        namespace: Some(service.name.namespace.clone()),
        name: Some(service.name.name.clone()),
        uid: Some(service.uid.clone()),
        ..ObjectReference::default()
    };
    setup.metrics.event(&event.reason);
    // A shared recorder would merge this event into an earlier series and discard its message.
    let recorder = Recorder::new(setup.client.clone(), setup.reporter.clone());
    let result = timeout(PUBLISH_TIMEOUT, recorder.publish(&event, &regarding)).await;
    let is_stored = matches!(result, Ok(Ok(())));
    if !is_stored {
        tracing::warn!(service = %service.name, ?result, "cannot publish an event");
    }
    is_stored
}
