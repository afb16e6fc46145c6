//! Checks the linearizability of small histories by search: Wing and Gong's algorithm with Lowe's
//! memoization.
//!
//! It is independent of the witness-based checker. It has its own model of the registry, and tries every
//! order of the calls that respects real time until one explains all responses. It takes exponential time,
//! and exists only to cross-check the other checker. (J. Wing, C. Gong, "Testing and verifying concurrent
//! objects", 1993; G. Lowe, "Testing for linearizability", 2017.)

use std::collections::{BTreeMap, BTreeSet};

use registry_proto::v1::{self, EventCause, EventKind, RegisterOutcome};

use super::history::{Call, History, Operation, Outcome, Response, Time};
use super::timeline::{Event, Timeline};

/// The maximum number of calls and watch messages in a history.
pub const MAX_STEPS: usize = 64;

/// The mark and incarnation of each instance, by ID.
type State = BTreeMap<String, (String, u64)>;

/// Whether some order of the calls explains every response and every revision of the timeline. Supports
/// Register (ignoring ownership), Deregister of one instance, and linearizable Discover.
pub fn is_linearizable(history: &History, timeline: &Timeline) -> bool {
    let calls = history.operations.iter().filter_map(Step::of_call);
    let messages = history.watches.iter().flat_map(|watch| &watch.messages);
    let seen = messages.map(|(at, message)| Step {
        invoked: Time::ZERO,
        ended: Some(*at),
        kind: Kind::Seen(message.revision),
    });
    let steps: Vec<Step> = calls.chain(seen).collect();
    assert!(steps.len() <= MAX_STEPS, "{} steps are too many for a search", steps.len());
    let mut search = Search { steps, timeline, visited: BTreeSet::new() };
    search.can_complete(0, 0, &State::new())
}

struct Step {
    invoked: Time,
    /// When the step ended, or `None` if it may not have happened at all.
    ended: Option<Time>,
    kind: Kind,
}

enum Kind {
    Put {
        id: String,
        mark: String,
        response: Option<(u64, RegisterOutcome, u64)>,
    },
    Remove {
        id: String,
        incarnation: u64,
        response: Option<(u64, u32)>,
    },
    Read {
        shown: State,
        revision: u64,
    },
    /// A watcher observed this revision.
    Seen(u64),
}

fn mark_of(metadata: &BTreeMap<String, String>) -> String {
    metadata.get("mark").cloned().unwrap_or_default()
}

impl Step {
    fn of_call(call: &Operation) -> Option<Self> {
        if matches!(call.outcome, Outcome::Rejected(_)) {
            return None;
        }
        let revision = call.revision().unwrap_or_default();
        let kind = match (&call.call, call.response()) {
            (Call::Register(request), response) => Kind::Put {
                id: request.instance_id.clone(),
                mark: mark_of(&request.metadata),
                response: match response {
                    Some(Response::Registered(a)) => Some((revision, a.outcome(), a.incarnation)),
                    _ => None,
                },
            },
            (Call::Deregister(request), response) => Kind::Remove {
                id: request.instance_id.clone(),
                incarnation: request.incarnation,
                response: match response {
                    Some(Response::Deregistered(response)) => Some((revision, response.removed)),
                    _ => None,
                },
            },
            (Call::Discover(_), Some(Response::Discovered(response))) => {
                Kind::Read { shown: response.instances.iter().map(summarize).collect(), revision }
            }
            _ => return None,
        };
        let ended = call.ended.filter(|_| call.response().is_some());
        Some(Self { invoked: call.invoked, ended, kind })
    }
}

fn summarize(instance: &v1::Instance) -> (String, (String, u64)) {
    (instance.instance_id.clone(), (mark_of(&instance.metadata), instance.incarnation))
}

struct Search<'a> {
    steps: Vec<Step>,
    timeline: &'a Timeline,
    /// The visited pairs of taken steps (a bit set) and revision. The revision determines the state.
    visited: BTreeSet<(u64, u64)>,
}

impl Search<'_> {
    /// Whether the steps that are not in `taken` can be linearized from this state.
    fn can_complete(&mut self, taken: u64, revision: u64, state: &State) -> bool {
        let done = |at: usize| taken & (1 << at) != 0;
        if revision == self.timeline.last()
            && self.steps.iter().enumerate().all(|(at, step)| done(at) || step.ended.is_none())
        {
            return true;
        }
        if !self.visited.insert((taken, revision)) {
            return false;
        }
        let group = self.timeline.group(revision + 1);
        if !group.is_empty() && group.iter().all(|event| event.cause == EventCause::Expired) {
            let mut next = state.clone();
            group.iter().for_each(|event| drop(next.remove(&event.key.instance_id)));
            if self.can_complete(taken, revision + 1, &next) {
                return true;
            }
        }
        for at in (0..self.steps.len()).filter(|at| !done(*at)) {
            let invoked = self.steps[at].invoked;
            let must_wait = self
                .steps
                .iter()
                .enumerate()
                .any(|(other, step)| !done(other) && step.ended.is_some_and(|ended| ended < invoked));
            if must_wait {
                continue;
            }
            if let Some((revision, next)) = self.steps[at].kind.step(revision, state, group)
                && self.can_complete(taken | 1 << at, revision, &next)
            {
                return true;
            }
        }
        false
    }
}

impl Kind {
    /// Returns the revision and state after the step, if its response is correct in this state and any change
    /// that it makes equals `group`, the next revision.
    fn step(&self, revision: u64, state: &State, group: &[Event]) -> Option<(u64, State)> {
        match self {
            Kind::Seen(seen) => (revision >= *seen).then(|| (revision, state.clone())),
            Kind::Read { shown, revision: at } => {
                (*at == revision && shown == state).then(|| (revision, state.clone()))
            }
            Kind::Put { id, mark, response } => {
                let present = state.get(id);
                let incarnation = present.map_or(revision + 1, |(_, incarnation)| *incarnation);
                let outcome = match present {
                    Some((same, _)) if same == mark => RegisterOutcome::Renewed,
                    Some(_) => RegisterOutcome::Updated,
                    None => RegisterOutcome::Created,
                };
                let after = revision + u64::from(outcome != RegisterOutcome::Renewed);
                let mut next = state.clone();
                next.insert(id.clone(), (mark.clone(), incarnation));
                let is_correct = response.is_none_or(|response| response == (after, outcome, incarnation));
                (is_correct && (after == revision || produces(state, &next, group))).then_some((after, next))
            }
            Kind::Remove { id, incarnation, response } => {
                let hit = state.get(id).is_some_and(|(_, now)| [0, *now].contains(incarnation));
                let after = revision + u64::from(hit);
                let mut next = state.clone();
                if hit {
                    next.remove(id);
                }
                let is_correct = response.is_none_or(|response| response == (after, u32::from(hit)));
                (is_correct && (after == revision || produces(state, &next, group))).then_some((after, next))
            }
        }
    }
}

/// Whether applying `group` to `before` gives `after`.
fn produces(before: &State, after: &State, group: &[Event]) -> bool {
    let mut applied = before.clone();
    for event in group {
        if event.cause == EventCause::Expired {
            return false;
        }
        let (id, summary) = summarize(&event.instance);
        if event.kind == EventKind::Removed {
            applied.remove(&id)
        } else {
            applied.insert(id, summary)
        };
    }
    !group.is_empty() && applied == *after
}
