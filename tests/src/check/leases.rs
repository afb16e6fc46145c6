//! Leases (I10): an instance never expires sooner than one TTL after its owner sent the last acknowledged
//! renewal. In a stable cluster, an instance that is not renewed expires soon after that.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use registry_proto::v1::EventCause;

use super::explain::{KnownLeases, registered, target};
use super::history::{Call, History, Operation, Outcome, Response, Time};
use super::key::Key;
use super::observed::Observed;
use super::timeline::{State, Timeline};
use super::violation::Violation;

/// The maximum delay of an expiry after the TTL (API/H2).
const MAX_EXPIRY_DELAY: Duration = Duration::from_secs(2);
/// How much of a cluster-wide freeze may count against a TTL (P/L3).
const MAX_COUNTED_FREEZE: Duration = Duration::from_secs(2);
/// How long a node may keep executing a call that its caller has abandoned.
const UNARY_DEADLINE: Duration = Duration::from_secs(5);

/// Checks for early and overdue expiries. `slack` is the extra delay that is tolerated.
pub fn check(history: &History, timeline: &Timeline, slack: Duration) -> Vec<Violation> {
    let leases = KnownLeases::of(history);
    let renewals = Renewals::of(history);
    let observed = Observed::of(history);
    let mut violations = Vec::new();
    for (revision, events) in timeline.groups(0, timeline.last()) {
        for event in events.iter().filter(|event| event.cause == EventCause::Expired) {
            let Some(lease) = leases.of_instance(&event.key, event.instance.incarnation) else { continue };
            let seen = observed.first(revision).unwrap_or(history.end);
            let ttl = ttl_of(&event.instance);
            violations.extend(renewals.early(lease, &event.key, ttl, revision, seen));
        }
    }
    violations.extend(overdue(history, timeline, &leases, &renewals, slack));
    violations
}

fn ttl_of(instance: &registry_proto::v1::Instance) -> Duration {
    instance.ttl.and_then(|ttl| Duration::try_from(ttl).ok()).unwrap_or_default()
}

/// Calls that may renew a lease.
#[derive(Default)]
struct Renewals<'a> {
    /// By lease ID.
    by_lease: BTreeMap<u64, Vec<&'a Operation>>,
    /// By the instance that they name, regardless of its owner.
    by_key: BTreeMap<Key, Vec<&'a Operation>>,
    /// The periods in which no node ran.
    frozen: &'a [Range<Time>],
}

impl<'a> Renewals<'a> {
    fn of(history: &'a History) -> Self {
        let mut renewals = Self { frozen: &history.frozen, ..Self::default() };
        for call in history.operations.iter().filter(|call| !matches!(call.outcome, Outcome::Rejected(_))) {
            let (lease, key) = match &call.call {
                Call::Register(request) => (request.lease_id, Some(registered(request))),
                Call::BatchRegister(request) => (request.lease_id, None),
                Call::Renew(request) => (request.lease_id, Some(target!(request))),
                Call::SetState(request) => (request.lease_id, Some(target!(request))),
                _ => continue,
            };
            let lease = match call.response() {
                Some(Response::Registered(response)) => response.lease_id,
                Some(Response::BatchRegistered(response)) => response.lease_id,
                Some(Response::Renewed(response)) => response.lease_id,
                _ => lease,
            };
            renewals.by_lease.entry(lease).or_default().push(call);
            if let Some(key) = key {
                renewals.by_key.entry(key).or_default().push(call);
            }
        }
        renewals
    }

    /// The acknowledged renewals of a lease.
    fn acknowledged(&self, lease: u64) -> impl Iterator<Item = &'a Operation> {
        let calls = self.by_lease.get(&lease).map_or(&[][..], Vec::as_slice);
        let is_renewal =
            |call: &&Operation| call.response().is_some() && !matches!(call.call, Call::SetState(_));
        calls.iter().copied().filter(is_renewal)
    }

    /// Returns a violation if the expiry observed at `seen` came too early.
    fn early(&self, lease: u64, key: &Key, ttl: Duration, revision: u64, seen: Time) -> Option<Violation> {
        let violation = |reason: String| {
            Some(Violation::new("I10", format!("{key} of lease {lease:#x} expires at {revision}: {reason}")))
        };
        if ttl.is_zero() {
            return violation("it is permanent".into());
        }
        for call in self.acknowledged(lease) {
            if call.invoked >= seen {
                return violation(format!("it is seen at {seen:?}, then {}", call.describe()));
            }
            let due = self.due(call.invoked, ttl);
            if seen < due {
                return violation(format!(
                    "it is seen at {seen:?}, due at {due:?} after {}",
                    call.describe()
                ));
            }
        }
        None
    }

    /// The earliest time at which a lease may expire after a renewal at `renewed`.
    fn due(&self, renewed: Time, ttl: Duration) -> Time {
        self.frozen.iter().filter(|frozen| frozen.end > renewed).fold(renewed + ttl, |due, frozen| {
            let lost = frozen.end - frozen.start.max(renewed);
            if frozen.start < due { due + lost.saturating_sub(MAX_COUNTED_FREEZE) } else { due }
        })
    }

    /// The latest time at which the lease of an instance may have been renewed.
    fn last(&self, lease: u64, key: &Key, end: Time) -> Time {
        let calls = self.by_lease.get(&lease).into_iter().chain(self.by_key.get(key)).flatten();
        let ends = calls.map(|call| match (&call.outcome, call.ended) {
            (Outcome::Succeeded(_), Some(ended)) => ended,
            (_, Some(ended)) => ended + UNARY_DEADLINE,
            (_, None) => end,
        });
        ends.max().unwrap_or(end)
    }
}

/// Finds instances that should have expired since the cluster became stable.
fn overdue(
    history: &History,
    timeline: &Timeline,
    leases: &KnownLeases,
    renewals: &Renewals<'_>,
    slack: Duration,
) -> Vec<Violation> {
    let Some(stable_from) = history.stable_from else { return Vec::new() };
    let mut state = State::default();
    state.advance(timeline, timeline.last());
    // The final state was still current when a global watch last reported its revision.
    let seen = history.watches.iter().filter(|watch| super::timeline::is_global(watch));
    let seen = seen.filter_map(|watch| {
        let (at, message) = watch.messages.last()?;
        (message.revision == timeline.last()).then_some(*at)
    });
    let Some(seen) = seen.max() else { return Vec::new() };
    let mut violations = Vec::new();
    for (key, instance) in state.all() {
        let Some(lease) = leases.of_instance(key, instance.incarnation) else { continue };
        let ttl = ttl_of(instance);
        let hold = if instance.protection.is_some() { history.guard_hold } else { Some(Duration::ZERO) };
        let Some(hold) = hold.filter(|_| !ttl.is_zero()) else { continue };
        let due =
            renewals.last(lease, key, history.end).max(stable_from) + ttl + hold + MAX_EXPIRY_DELAY + slack;
        if due < seen {
            let detail = format!("{key} of lease {lease:#x} was due at {due:?} but still exists at {seen:?}");
            violations.push(Violation::new("I10", detail));
        }
    }
    violations
}
