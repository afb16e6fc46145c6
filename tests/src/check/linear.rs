//! Witness-based linearizability (I1, I2).
//!
//! Every response carries the revision at which it took effect, which fixes the order: by revision, and
//! within one revision first the call that created it, then the calls that only read it. This order is a
//! linearization if and only if:
//!
//! 1. each revision was created by one call that explains its changes, or by the registry itself (expiry);
//! 2. each call that only read a revision has a response that matches the state at that revision;
//! 3. the order respects real time: a call's revision is at least every revision observed before the call
//!    started, and strictly greater if the call changed something.
//!
//! A call with an unknown outcome may have created any one revision above those observed before it started,
//! or none. The check takes linear time, except for sorting and for these calls, which are all tried for each
//! revision that no response claims.

use std::collections::BTreeMap;

use registry_proto::v1::{self, RegisterOutcome, ServiceStatus};

use super::explain::{self, KnownLeases, explains, registered};
use super::history::{Call, History, Operation, Outcome, Response};
use super::key::namespace_of;
use super::observed::Observed;
use super::owners::Owners;
use super::timeline::{State, Timeline};
use super::violation::Violation;

/// Checks that the history is linearizable.
pub fn check(history: &History, timeline: &Timeline) -> Vec<Violation> {
    let observed = Observed::of(history);
    let leases = KnownLeases::of(history);
    let owners = Owners::of(history);
    let mut violations = real_time(history, &observed);
    let calls = Calls::of(history, &mut violations);
    let mut unknown: Vec<&Operation> =
        history.operations.iter().filter(|call| is_unknown_write(call)).collect();
    unknown.sort_by_key(|call| explain::looseness(&call.call));

    let mut state = State::default();
    for reader in calls.readers.get(&0).into_iter().flatten() {
        violations.extend(check_unchanged(reader, &state, &owners));
    }
    for revision in 1..=timeline.last() {
        let group = timeline.group(revision);
        if let Some(writer) = calls.writers.get(&revision) {
            if let Err(reason) = explains(&writer.call, writer.response(), &state, &leases, group) {
                violations.push(Violation::new("I2", format!("{}: {reason}", writer.describe())));
            }
        } else if !explain::is_spontaneous(group) {
            let candidate = unknown.iter().position(|call| {
                observed.before(call.invoked) < revision
                    && explains(&call.call, None, &state, &leases, group).is_ok()
            });
            match candidate {
                Some(candidate) => drop(unknown.remove(candidate)),
                None => {
                    let detail = format!("no call accounts for revision {revision}: {group:?}");
                    violations.push(Violation::new("I2", detail));
                }
            }
        }
        state.apply(revision, group);
        for reader in calls.readers.get(&revision).into_iter().flatten() {
            violations.extend(check_unchanged(reader, &state, &owners));
        }
    }
    violations.extend(calls.beyond(timeline.last()));
    violations
}

fn is_unknown_write(call: &Operation) -> bool {
    call.call.is_write() && matches!(call.outcome, Outcome::Unknown(_))
}

/// Successful calls by revision: the one that created it, and those that only read it.
struct Calls<'a> {
    writers: BTreeMap<u64, &'a Operation>,
    readers: BTreeMap<u64, Vec<&'a Operation>>,
}

impl<'a> Calls<'a> {
    fn of(history: &'a History, violations: &mut Vec<Violation>) -> Self {
        let mut calls = Self { writers: BTreeMap::new(), readers: BTreeMap::new() };
        for call in &history.operations {
            let (Some(revision), Some(response)) = (call.revision(), call.response()) else { continue };
            if !changed(response) {
                calls.readers.entry(revision).or_default().push(call);
            } else if let Some(other) = calls.writers.insert(revision, call) {
                let detail =
                    format!("two calls created the same revision: {}; {}", call.describe(), other.describe());
                violations.push(Violation::new("I2", detail));
            }
        }
        calls
    }

    /// Reports responses whose revision is above `last`, the final revision of the timeline.
    fn beyond(&self, last: u64) -> Vec<Violation> {
        let writers = self.writers.range(last + 1..).map(|(_, call)| *call);
        let found = self.readers.range(last + 1..).flat_map(|(_, calls)| calls.iter().copied());
        writers
            .chain(found)
            .map(|call| {
                let detail = format!("{}, but the last revision is {last}", call.describe());
                Violation::new("I1", detail)
            })
            .collect()
    }
}

/// Whether the response says that the call created its revision. Setting the same override twice in a row
/// gives a false positive, so a history must not do that.
pub fn changed(response: &Response) -> bool {
    match response {
        Response::Registered(response) => response.outcome() != RegisterOutcome::Renewed,
        Response::BatchRegistered(response) => {
            response.results.iter().any(|result| result.outcome() != RegisterOutcome::Renewed)
        }
        Response::Deregistered(response) => response.removed > 0,
        Response::StateSet(response) => response.changed > 0,
        Response::OverrideSet(response) => {
            let revision = response.header.as_ref().map(|header| header.revision);
            response.operator_override.as_ref().map(|set| set.revision) == revision
        }
        Response::OverrideCleared(response) => response.cleared,
        Response::Renewed(_) | Response::Discovered(_) => false,
    }
}

/// Checks that the order of revisions respects real time.
fn real_time(history: &History, observed: &Observed) -> Vec<Violation> {
    let calls = history.operations.iter().filter_map(|call| Some((call, call.response()?, call.revision()?)));
    calls
        .filter(|(_, response, _)| !response.is_stale())
        .filter_map(|(call, response, revision)| {
            let known = observed.before(call.invoked);
            let (minimum, verb) = if changed(response) { (known + 1, "wrote") } else { (known, "read") };
            let text = format!(
                "{}, but {known} was observed before it started: it {verb} an older revision",
                call.describe()
            );
            (revision < minimum).then(|| Violation::new("I2", text))
        })
        .collect()
}

/// Checks the response of a call that changed nothing against the state.
fn check_unchanged(call: &Operation, state: &State<'_>, owners: &Owners) -> Option<Violation> {
    let mismatch = match (&call.call, call.response()?) {
        // The I3 checker covers stale responses.
        (_, response) if response.is_stale() => None,
        (Call::Discover(request), Response::Discovered(response)) => differs(request, response, state),
        (Call::Register(request), Response::Registered(response))
            if owners.is_another(request, response.incarnation) =>
        {
            Some(format!("it was mistaken for the owner of {}", response.incarnation))
        }
        (Call::Register(request), Response::Registered(response)) => {
            let present = state.get(&registered(request));
            let same = present.is_some_and(|present| present.incarnation == response.incarnation);
            let other = (!same)
                .then(|| format!("it renewed {}, but the state has {present:?}", response.incarnation));
            other.or(explain::check_renewal(request, state).err())
        }
        (Call::BatchRegister(batch), Response::BatchRegistered(_)) => {
            batch.registrations.iter().find_map(|request| explain::check_renewal(request, state).err())
        }
        (Call::SetState(request), Response::StateSet(_)) if request.lease_id == 0 => {
            let present = state.get(&explain::target!(request));
            let same = present.is_some_and(|present| explain::reported_state(present) == request.state());
            (!same).then(|| format!("it changed nothing, but the state has {present:?}"))
        }
        (Call::Deregister(request), Response::Deregistered(_)) if request.lease_id == 0 => {
            let present = state.get(&explain::target!(request));
            present.map(|present| format!("it removed nothing, but the state has {present:?}"))
        }
        _ => None,
    }?;
    Some(Violation::new("I2", format!("{}: {mismatch}", call.describe())))
}

/// Describes how a read differs from the state at its revision, if it does.
pub fn differs(
    request: &v1::ServiceDiscoveryRequest,
    response: &v1::ServiceDiscoveryResponse,
    state: &State<'_>,
) -> Option<String> {
    let namespace = namespace_of(&request.namespace);
    let mut expected = state.service(namespace, &request.service_name);
    for found in &response.instances {
        match expected.next() {
            Some(instance) if instance == found => {}
            other => return Some(format!("it shows {found:?}, the state at its revision has {other:?}")),
        }
    }
    if let Some(missing) = expected.next() {
        return Some(format!("it misses {missing:?}"));
    }
    let status = status_of(&response.instances);
    if !status.contains(&response.status()) {
        return Some(format!("it says {:?} of {} instances", response.status(), response.instances.len()));
    }
    let total = response.counts.as_ref().map_or(0, |counts| counts.total);
    (total as usize != response.instances.len()).then(|| format!("it counts {total} instances"))
}

/// The statuses that a service with these instances may have (API/Q1). Clients cannot tell whether an empty
/// service ever existed.
fn status_of(instances: &[v1::Instance]) -> &'static [ServiceStatus] {
    if instances.is_empty() {
        &[ServiceStatus::Unknown, ServiceStatus::Empty]
    } else if instances.iter().any(|instance| instance.protection.is_some()) {
        &[ServiceStatus::Protected]
    } else if instances.iter().any(|instance| instance.state() == v1::InstanceState::Up) {
        &[ServiceStatus::Available]
    } else {
        &[ServiceStatus::NoneUp]
    }
}
