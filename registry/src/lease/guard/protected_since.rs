//! Tracks how long each service has had protected instances, on this node's monotonic clock. It is derived
//! from applied events, so every node can report it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use registry_state::{Event, EventKind, RevisionEvents, ServiceKey, State};
use tokio::time::Instant;

/// When this node first saw each service protected. After a restart, the resulting duration is a lower bound.
#[derive(Debug, Default)]
pub(crate) struct ProtectedSince {
    since: HashMap<Arc<ServiceKey>, Instant>,
}

impl ProtectedSince {
    /// Processes the events that led to `state`.
    pub(crate) fn applied(&mut self, state: &State, events: &[Arc<RevisionEvents>], now: Instant) {
        for event in events.iter().flat_map(|revision| &revision.events) {
            let (before, after) = protection(event);
            if before == after {
                continue;
            }
            let key = &event.instance.service;
            if !has_protected(state, key) {
                self.since.remove(key);
            } else if after {
                self.since.entry(key.clone()).or_insert(now);
            }
        }
    }

    /// Rebuilds the map after a snapshot has replaced the state.
    pub(crate) fn reset(&mut self, state: &State, now: Instant) {
        self.since.retain(|key, _| has_protected(state, key));
        if state.counts().protected > 0 {
            for service in state.services_from(None).filter(|service| service.counts().protected > 0) {
                self.since.entry(service.key().clone()).or_insert(now);
            }
        }
    }

    /// Time since the first instance of the service was protected.
    pub(crate) fn held_for(&self, service: &ServiceKey, now: Instant) -> Option<Duration> {
        self.since.get(service).map(|since| now.saturating_duration_since(*since))
    }
}

fn has_protected(state: &State, key: &ServiceKey) -> bool {
    state.service(&key.namespace, &key.name).is_some_and(|service| service.counts().protected > 0)
}

/// Whether the instance was protected before and after the event.
fn protection(event: &Event) -> (bool, bool) {
    let is_protected = event.instance.is_protected();
    match event.kind {
        EventKind::Removed => (is_protected, false),
        _ => (event.previous.as_ref().is_some_and(|previous| previous.is_protected()), is_protected),
    }
}
