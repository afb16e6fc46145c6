//! The changes of each revision: the witness against which everything else is checked.
//!
//! It is built from all global watches. They must agree wherever they overlap, and together they must cover
//! every revision. A revision that changes no instance, such as an override of an absent one, has no entry.

use std::collections::BTreeMap;
use std::ops::Bound;

use registry_proto::v1::{self, EventKind};

use super::history::{History, Watch};
use super::key::Key;
use super::stream::{self, Step};
use super::violation::Violation;

/// A change without its previous value, which follows from earlier revisions.
#[derive(Debug, Clone, PartialEq)]
pub struct Event {
    /// The instance.
    pub key: Key,
    /// The kind of change.
    pub kind: EventKind,
    /// The cause of the change.
    pub cause: v1::EventCause,
    /// The instance after the change, or before it for a removal.
    pub instance: v1::Instance,
}

/// The changes of each revision, sorted by instance.
#[derive(Debug, Default)]
pub struct Timeline {
    groups: BTreeMap<u64, Vec<Event>>,
    last: u64,
}

/// Whether the watch covers all namespaces.
pub fn is_global(watch: &Watch) -> bool {
    watch.request.all_namespaces
}

/// Converts API events to timeline events. An event without an instance is dropped, which makes comparisons
/// fail.
pub fn events_of(received: &[&v1::InstanceEvent]) -> Vec<Event> {
    let mut events: Vec<Event> = received
        .iter()
        .filter_map(|event| {
            let instance = event.instance.clone()?;
            Some(Event { key: Key::of(&instance), kind: event.kind(), cause: event.cause(), instance })
        })
        .collect();
    events.sort_by(|one, other| one.key.cmp(&other.key));
    events
}

impl Timeline {
    /// Builds the timeline from the global watches.
    ///
    /// # Errors
    /// The watches disagree, a revision is missing, or a revision is inconsistent with the previous state.
    pub fn of(history: &History) -> Result<Self, Vec<Violation>> {
        let mut groups: BTreeMap<u64, Vec<Event>> = BTreeMap::new();
        let mut spans = Vec::new();
        let mut violations = Vec::new();
        for watch in history.watches.iter().filter(|watch| is_global(watch)) {
            for (revision, events) in delivered_by(watch, &mut spans) {
                let present = groups.entry(revision).or_insert_with(|| events.clone());
                if *present != events {
                    let detail = format!(
                        "revision {revision} is {events:?} for {} at {}, {present:?} for another watcher",
                        watch.watcher, watch.node
                    );
                    violations.push(Violation::new("I7", detail));
                }
            }
        }
        let timeline = Self { groups, last: covered(spans, &mut violations) };
        violations.extend(timeline.check_transitions());
        if violations.is_empty() { Ok(timeline) } else { Err(violations) }
    }

    /// The last covered revision.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// The changes of a revision.
    pub fn group(&self, revision: u64) -> &[Event] {
        self.groups.get(&revision).map_or(&[], Vec::as_slice)
    }

    /// The changes of the revisions in `(after, upto]`.
    pub fn groups(&self, after: u64, upto: u64) -> impl Iterator<Item = (u64, &[Event])> {
        let range = (Bound::Excluded(after), Bound::Included(upto.max(after)));
        self.groups.range(range).map(|(revision, events)| (*revision, events.as_slice()))
    }

    /// Checks that each revision is consistent with the previous state.
    fn check_transitions(&self) -> Vec<Violation> {
        let mut state = State::default();
        let mut violations = Vec::new();
        for (revision, events) in &self.groups {
            for event in events {
                let before = state.get(&event.key);
                let problem = match (event.kind, before) {
                    (EventKind::Added, None) | (EventKind::Updated, Some(_)) => (event.instance.revision
                        != *revision)
                        .then_some("the instance has a different revision"),
                    (EventKind::Removed, Some(before)) => (*before != event.instance)
                        .then_some("the removed instance differs from the previous state"),
                    _ => Some("inconsistent with the previous state"),
                };
                if let Some(problem) = problem {
                    let detail = format!(
                        "revision {revision}, {:?} of {}: {problem}, which was {before:?}",
                        event.kind, event.key
                    );
                    violations.push(Violation::new("I6", detail));
                }
            }
            state.apply(*revision, events);
        }
        violations
    }
}

/// Returns the revisions of a stream, and adds the ranges `(after, upto]` that it delivered completely to
/// `spans`.
fn delivered_by(watch: &Watch, spans: &mut Vec<(u64, u64)>) -> Vec<(u64, Vec<Event>)> {
    let mut from = watch.request.resume.as_ref().map(|position| position.revision);
    let mut groups = Vec::new();
    for step in stream::read(watch).steps {
        match step {
            Step::Snapshot { revision, instances, .. } => {
                // An empty snapshot at revision 0 covers the whole past.
                from = Some(revision);
                if instances.is_empty() && revision == 0 {
                    spans.push((0, 0));
                }
            }
            Step::Group { revision, events, .. } => groups.push((revision, events_of(&events))),
            Step::Progress { revision, .. } => {
                spans.extend(from.map(|from| (from, revision)));
                from = Some(revision);
            }
            Step::Restart { .. } => from = None,
        }
    }
    groups
}

/// Returns the last revision of the spans, which must cover all revisions from 0 without a gap.
fn covered(mut spans: Vec<(u64, u64)>, violations: &mut Vec<Violation>) -> u64 {
    spans.sort_unstable();
    let mut last = 0;
    for (after, upto) in spans {
        if after > last {
            let detail = format!("no global watch delivered revisions {} to {after}", last + 1);
            violations.push(Violation::new("witness", detail));
        }
        last = last.max(upto);
    }
    last
}

/// The registered instances at a revision.
#[derive(Debug, Clone, Default)]
pub struct State<'a> {
    instances: BTreeMap<Key, &'a v1::Instance>,
    revision: u64,
}

impl<'a> State<'a> {
    /// Applies the changes of a revision.
    pub fn apply(&mut self, revision: u64, events: &'a [Event]) {
        self.revision = revision;
        for event in events {
            if event.kind == EventKind::Removed {
                self.instances.remove(&event.key);
            } else {
                self.instances.insert(event.key.clone(), &event.instance);
            }
        }
    }

    /// Advances to a later revision.
    pub fn advance(&mut self, timeline: &'a Timeline, revision: u64) {
        for (number, events) in timeline.groups(self.revision, revision) {
            self.apply(number, events);
        }
        self.revision = self.revision.max(revision);
    }

    /// The current revision.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Looks up an instance.
    pub fn get(&self, key: &Key) -> Option<&'a v1::Instance> {
        self.instances.get(key).copied()
    }

    /// All instances, sorted by key.
    pub fn all(&self) -> impl Iterator<Item = (&Key, &'a v1::Instance)> {
        self.instances.iter().map(|(key, instance)| (key, *instance))
    }

    /// The instances of a service, sorted by ID.
    pub fn service(&self, namespace: &str, service: &str) -> impl Iterator<Item = &'a v1::Instance> {
        let first = Key { namespace: namespace.into(), service: service.into(), instance_id: String::new() };
        let (namespace, service) = (first.namespace.clone(), first.service.clone());
        self.instances
            .range(first..)
            .take_while(move |(key, _)| key.namespace == namespace && key.service == service)
            .map(|(_, instance)| *instance)
    }
}
