//! The reference model: decides whether a call explains the changes of a revision.
//!
//! It encodes the API contract (`docs/reference/api.md`) and nothing more. Clients cannot observe which
//! caller the registry considers the owner of an instance. For a registration, the model therefore checks
//! only that the change is a permitted one and that the response agrees with it.

use std::collections::{BTreeMap, BTreeSet};

use registry_proto::v1::{self, EventCause, EventKind, InstanceState, RegisterOutcome};

use super::history::{Call, History, Response};
use super::key::Key;
use super::timeline::{Event, State};

/// The key of the instance that a request names, from the fields that all request types share.
macro_rules! target {
    ($request:expr) => {{
        let request = $request;
        let (namespace, service) = (&request.namespace, &request.service_name);
        $crate::check::key::Key::named(namespace, service, &request.instance_id, &request.host, request.port)
    }};
}
pub(super) use target;

/// The lease of each instance incarnation, as far as responses revealed it. If an owner moves an instance to
/// another lease, its lease counts as unknown.
#[derive(Debug, Default)]
pub struct KnownLeases(BTreeMap<(Key, u64), BTreeSet<u64>>);

impl KnownLeases {
    /// Collects the leases from all responses.
    pub fn of(history: &History) -> Self {
        let mut known = Self::default();
        for call in &history.operations {
            match (&call.call, call.response()) {
                (Call::Register(request), Some(Response::Registered(response))) => {
                    known.learn(request, response.incarnation, response.lease_id);
                }
                (Call::BatchRegister(batch), Some(Response::BatchRegistered(response))) => {
                    for (request, result) in batch.registrations.iter().zip(&response.results) {
                        known.learn(request, result.incarnation, response.lease_id);
                    }
                }
                _ => {}
            }
        }
        known
    }

    fn learn(&mut self, request: &v1::ServiceRegisterRequest, incarnation: u64, lease: u64) {
        self.0.entry((registered(request), incarnation)).or_default().insert(lease);
    }

    /// The lease of an instance, or `None` if responses named no lease or several.
    pub fn of_instance(&self, key: &Key, incarnation: u64) -> Option<u64> {
        let leases = self.0.get(&(key.clone(), incarnation))?;
        leases.first().copied().filter(|_| leases.len() == 1)
    }

    /// The instances of each lease, with their incarnations, as far as they are known.
    pub fn by_lease(&self) -> BTreeMap<u64, Vec<(Key, u64)>> {
        let mut by_lease: BTreeMap<u64, Vec<(Key, u64)>> = BTreeMap::new();
        for (key_and_incarnation, leases) in self.0.iter().filter(|(_, leases)| leases.len() == 1) {
            by_lease
                .entry(leases.first().copied().unwrap_or_default())
                .or_default()
                .push(key_and_incarnation.clone());
        }
        by_lease
    }
}

/// The instance that a registration names.
pub fn registered(request: &v1::ServiceRegisterRequest) -> Key {
    target!(request)
}

/// Whether the registry makes this change by itself, without a call.
pub fn is_spontaneous(group: &[Event]) -> bool {
    use EventCause::{Expired, OverrideExpired, Protected, Recovered};
    group.iter().all(|event| [Expired, OverrideExpired, Protected, Recovered].contains(&event.cause))
}

/// Ranks calls by how loosely they are constrained: 0 if fenced, otherwise 1. When two calls could explain a
/// change, the more constrained one must be chosen, because it cannot explain a later change.
pub fn looseness(call: &Call) -> u32 {
    let fenced = match call {
        Call::Register(request) => request.incarnation != 0 || request.lease_id != 0,
        Call::Deregister(request) => request.incarnation != 0 || request.lease_id != 0,
        Call::SetState(request) => request.incarnation != 0 || request.lease_id != 0,
        _ => false,
    };
    u32::from(!fenced)
}

/// Checks that the call, with its response if there was one, explains the changes `group` to the state
/// `before`.
///
/// # Errors
/// The reason why it does not.
pub fn explains(
    call: &Call,
    response: Option<&Response>,
    before: &State<'_>,
    leases: &KnownLeases,
    group: &[Event],
) -> Result<(), String> {
    match (call, response) {
        (Call::Register(request), response) => {
            let [event] = group else { return Err(format!("it changes one instance, not {}", group.len())) };
            check_register(request, before, event)?;
            match response {
                Some(Response::Registered(response)) => check_response(response, event),
                _ => Ok(()),
            }
        }
        (Call::BatchRegister(batch), response) => check_batch(batch, response, before, group),
        (Call::Deregister(request), response) => {
            let cause = if request.by_operator { EventCause::Operator } else { EventCause::Deregistered };
            let key = (request.lease_id == 0).then(|| target!(request));
            let target = Target { key, lease: request.lease_id, incarnation: request.incarnation };
            target.equals(before, leases, group)?;
            for event in group {
                ensure(event.kind == EventKind::Removed && event.cause == cause, || {
                    format!("it removes with cause {cause:?}, not {:?} {:?}", event.kind, event.cause)
                })?;
            }
            match response {
                Some(Response::Deregistered(response)) => check_count(response.removed, group.len()),
                _ => Ok(()),
            }
        }
        (Call::SetState(request), response) => {
            let key = (request.lease_id == 0).then(|| target!(request));
            let target = Target { key, lease: request.lease_id, incarnation: request.incarnation };
            target.covers(leases, group)?;
            for event in group {
                check_state_report(event, before, request.state())?;
            }
            match response {
                Some(Response::StateSet(response)) => check_count(response.changed, group.len()),
                _ => Ok(()),
            }
        }
        (Call::SetOverride(request), _) => {
            let given = request.operator_override.as_ref();
            check_override(&target!(request), EventCause::OverrideSet, given, before, group)
        }
        (Call::ClearOverride(request), _) => {
            check_override(&target!(request), EventCause::OverrideCleared, None, before, group)
        }
        (Call::Renew(_) | Call::Discover(_), _) => Err("it changes nothing".into()),
    }
}

fn ensure(holds: bool, reason: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(reason()) }
}

fn check_count(reported: u32, actual: usize) -> Result<(), String> {
    ensure(reported as usize == actual, || {
        format!("the response counts {reported} instances, the revision has {actual}")
    })
}

/// The instances that a request targets.
struct Target {
    key: Option<Key>,
    lease: u64,
    incarnation: u64,
}

impl Target {
    fn covers(&self, leases: &KnownLeases, group: &[Event]) -> Result<(), String> {
        ensure(!group.is_empty(), || "the revision has no changes".into())?;
        for event in group {
            let incarnation = event.instance.incarnation;
            let named = match &self.key {
                Some(key) => *key == event.key && [0, incarnation].contains(&self.incarnation),
                None => leases.of_instance(&event.key, incarnation).is_none_or(|lease| lease == self.lease),
            };
            ensure(named, || format!("it does not name {} of incarnation {incarnation}", event.key))?;
        }
        Ok(())
    }

    /// Like `covers`, but also requires every targeted instance to be in the group.
    fn equals(&self, before: &State<'_>, leases: &KnownLeases, group: &[Event]) -> Result<(), String> {
        self.covers(leases, group)?;
        if self.key.is_some() {
            return Ok(());
        }
        let hit: BTreeSet<&Key> = group.iter().map(|event| &event.key).collect();
        for (key, instance) in before.all() {
            let of_lease = leases.of_instance(key, instance.incarnation) == Some(self.lease);
            ensure(!of_lease || hit.contains(key), || format!("it names {key}, which the revision omits"))?;
        }
        Ok(())
    }
}

fn check_register(
    request: &v1::ServiceRegisterRequest,
    before: &State<'_>,
    event: &Event,
) -> Result<(), String> {
    let key = registered(request);
    ensure(key == event.key, || format!("it registers {key}, not {}", event.key))?;
    let current = &event.instance;
    let earlier = before.get(&key);
    let is_valid = match (event.kind, event.cause, earlier) {
        (EventKind::Added, EventCause::Registered, None) => current.incarnation == current.revision,
        (EventKind::Updated, EventCause::Registered | EventCause::Recovered, Some(earlier)) => {
            current.incarnation == earlier.incarnation
        }
        (EventKind::Updated, EventCause::Replaced, Some(earlier)) => {
            current.incarnation == current.revision && current.incarnation > earlier.incarnation
        }
        _ => false,
    };
    ensure(is_valid, || {
        format!("it cannot be {:?}, {:?}, incarnation {}", event.kind, event.cause, current.incarnation)
    })?;
    let kept = earlier.is_none_or(|earlier| earlier.operator_override == current.operator_override);
    ensure(kept, || "it must not change the override".into())?;
    let fence = request.incarnation;
    ensure(fence == 0 || earlier.is_none_or(|earlier| earlier.incarnation == fence), || {
        format!("it is fenced by incarnation {fence}")
    })?;
    let reported_before = earlier.map_or(InstanceState::Up, reported_state);
    let new_owner = current.incarnation == current.revision;
    let state = match request.state() {
        InstanceState::Unspecified if new_owner => InstanceState::Up,
        InstanceState::Unspecified => reported_before,
        given => given,
    };
    check_content(request, state, current)
}

/// Checks that the instance already matches the request, so that the request creates no revision.
///
/// # Errors
/// The difference.
pub fn check_renewal(request: &v1::ServiceRegisterRequest, state: &State<'_>) -> Result<(), String> {
    let key = registered(request);
    let Some(present) = state.get(&key) else { return Err(format!("{key} does not exist")) };
    let reported = match request.state() {
        InstanceState::Unspecified => reported_state(present),
        given => given,
    };
    check_content(request, reported, present)
}

/// Checks that the instance has the content of the request.
fn check_content(
    request: &v1::ServiceRegisterRequest,
    state: InstanceState,
    current: &v1::Instance,
) -> Result<(), String> {
    let mut tags = request.tags.clone();
    tags.sort_unstable();
    tags.dedup();
    let weight = request.weight.unwrap_or(100);
    let shown_weight = current.reported.as_ref().map_or(current.weight, |reported| reported.weight);
    let parts = [
        ("host", current.host == request.host),
        ("port", current.port == request.port),
        ("zone", current.zone == request.zone),
        ("metadata", current.metadata == request.metadata),
        ("tags", current.tags == tags),
        ("ports", current.ports == request.ports),
        ("weight", shown_weight == Some(weight)),
        ("state", reported_state(current) == state),
        ("ttl", request.ttl.is_none() || current.ttl == request.ttl),
    ];
    match parts.iter().find(|(_, same)| !same) {
        Some((part, _)) => Err(format!("{part} differs from the request")),
        None => Ok(()),
    }
}

/// The state that the owner last reported, ignoring any override.
pub fn reported_state(instance: &v1::Instance) -> InstanceState {
    instance.reported.as_ref().map_or(instance.state(), v1::ReportedStatus::state)
}

fn check_response(response: &v1::ServiceRegisterResponse, event: &Event) -> Result<(), String> {
    let outcome = match event.cause {
        _ if event.kind == EventKind::Added => RegisterOutcome::Created,
        EventCause::Replaced => RegisterOutcome::Replaced,
        _ => RegisterOutcome::Updated,
    };
    let renewed = event.cause == EventCause::Recovered && response.outcome() == RegisterOutcome::Renewed;
    ensure(response.outcome() == outcome || renewed, || {
        format!("the response has {:?}, expected {outcome:?}", response.outcome())
    })?;
    let incarnation = event.instance.incarnation;
    ensure(response.incarnation == incarnation, || {
        format!("the response has incarnation {}, expected {incarnation}", response.incarnation)
    })?;
    // A replayed response shows the current instance, which may have changed since.
    let replayed = response.header.as_ref().is_some_and(|header| header.replayed);
    ensure(replayed || response.instance.as_ref() == Some(&event.instance), || {
        format!("the response has {:?}, the revision has {:?}", response.instance, event.instance)
    })
}

fn check_batch(
    batch: &v1::BatchRegisterRequest,
    response: Option<&Response>,
    before: &State<'_>,
    group: &[Event],
) -> Result<(), String> {
    ensure(!group.is_empty(), || "the revision has no changes".into())?;
    let mut remaining: BTreeMap<&Key, &Event> = group.iter().map(|event| (&event.key, event)).collect();
    for (index, request) in batch.registrations.iter().enumerate() {
        let key = registered(request);
        let event = remaining.remove(&key);
        match (event, before.get(&key)) {
            (Some(event), _) => check_register(request, before, event)?,
            (None, Some(_)) => check_renewal(request, before)?,
            (None, None) => return Err(format!("it registers {key} too: all or none")),
        }
        if let Some(Response::BatchRegistered(response)) = response {
            let result = response.results.get(index).ok_or("an entry has no result")?;
            let incarnation = event.map(|event| event.instance.incarnation);
            let incarnation = incarnation.or(before.get(&key).map(|present| present.incarnation));
            ensure(Some(result.incarnation) == incarnation, || {
                format!("the response has incarnation {} for {key}, not {incarnation:?}", result.incarnation)
            })?;
        }
    }
    match remaining.keys().next() {
        Some(key) => Err(format!("it does not register {key}")),
        None => Ok(()),
    }
}

/// Checks that only the reported state changed.
fn check_state_report(event: &Event, before: &State<'_>, state: InstanceState) -> Result<(), String> {
    let Some(earlier) = before.get(&event.key) else { return Err(format!("{} does not exist", event.key)) };
    let current = &event.instance;
    let mut expected = earlier.clone();
    expected.revision = current.revision;
    // A report by the owner also ends the protection of an instance.
    expected.protection = current.protection.as_ref().and(expected.protection);
    let hidden = expected.operator_override.as_ref().is_some_and(|set| set.state != 0);
    if let Some(reported) = &mut expected.reported {
        reported.state = state.into();
    }
    if !hidden {
        expected.state = state.into();
    }
    let cause = matches!(event.cause, EventCause::StateReported | EventCause::Recovered);
    ensure(event.kind == EventKind::Updated && cause && expected == *current, || {
        format!("it reports {state:?} and changes nothing else, {:?} is {current:?}", event.cause)
    })
}

fn check_override(
    key: &Key,
    cause: EventCause,
    given: Option<&v1::InstanceOverride>,
    before: &State<'_>,
    group: &[Event],
) -> Result<(), String> {
    let (event, earlier) = match (group, before.get(key)) {
        // An override of an absent instance produces no event.
        ([], None) => return Ok(()),
        ([event], Some(earlier)) if event.key == *key => (event, earlier),
        _ => return Err(format!("it changes {key} alone")),
    };
    let current = event.instance.operator_override.as_ref();
    let same = match (given, current) {
        (None, None) => true,
        (Some(given), Some(current)) => {
            (given.state, given.weight, &given.comment, &given.actor)
                == (current.state, current.weight, &current.comment, &current.actor)
        }
        _ => false,
    };
    let owner_data_kept = reported_state(earlier) == reported_state(&event.instance)
        && earlier.incarnation == event.instance.incarnation
        && earlier.metadata == event.instance.metadata;
    ensure(same && owner_data_kept && event.cause == cause, || {
        format!("it sets the override to {given:?}, the revision has {current:?} by {:?}", event.cause)
    })
}
