//! Rejections that make a claim about the state: "no such instance" and "replaced by another owner" (I2), and
//! "lease expired" (I10). Each must be true at some revision during its call.

use std::collections::BTreeMap;

use registry_proto::v1::EventKind;

use super::explain::{KnownLeases, registered, target};
use super::history::{Call, History, Operation, Outcome, Time};
use super::key::Key;
use super::linear::changed;
use super::observed::Observed;
use super::timeline::Timeline;
use super::violation::Violation;

/// Checks every such rejection.
pub fn check(history: &History, timeline: &Timeline) -> Vec<Violation> {
    let known = KnownLeases::of(history);
    let lifetimes = Lifetimes {
        observed: Observed::of(history),
        incarnations: incarnations(timeline),
        write_starts: write_starts(history),
    };
    let leases = known.by_lease();
    let mut violations = Vec::new();
    for call in &history.operations {
        let Outcome::Rejected(reason) = &call.outcome else { continue };
        let (invariant, denied) = match (reason.as_str(), &call.call) {
            ("LEASE_EXPIRED", Call::Renew(request)) => {
                ("I10", leases.get(&request.lease_id).cloned().unwrap_or_default())
            }
            ("INSTANCE_NOT_FOUND", call) => {
                ("I2", target_of(call).map(|(key, _)| (key, 0)).into_iter().collect())
            }
            ("STALE_INCARNATION", call) => ("I2", target_of(call).into_iter().collect()),
            _ => continue,
        };
        for (key, _) in denied.iter().filter(|denied| lifetimes.existed_throughout(call, denied)) {
            let detail = format!("{}, though {key} existed throughout", call.describe());
            violations.push(Violation::new(invariant, detail));
        }
    }
    violations
}

/// An instance and its incarnation. 0 matches any incarnation.
type Incarnation = (Key, u64);

/// The instance that a call targets, with its fencing incarnation. `None` if the call names a lease.
fn target_of(call: &Call) -> Option<Incarnation> {
    let (key, incarnation, lease) = match call {
        Call::Register(request) => (registered(request), request.incarnation, request.lease_id),
        Call::Deregister(request) => (target!(request), request.incarnation, request.lease_id),
        Call::SetState(request) => (target!(request), request.incarnation, request.lease_id),
        _ => return None,
    };
    (lease == 0).then_some((key, incarnation))
}

/// Which instances existed at which revisions.
struct Lifetimes<'a> {
    observed: Observed,
    /// For each instance, its incarnation from a revision on, or `None` while it is absent.
    incarnations: BTreeMap<&'a Key, BTreeMap<u64, Option<u64>>>,
    /// For each call that created a revision: its start time, and the lowest revision created by it or a
    /// later call.
    write_starts: Vec<(Time, u64)>,
}

fn incarnations(timeline: &Timeline) -> BTreeMap<&Key, BTreeMap<u64, Option<u64>>> {
    let mut incarnations: BTreeMap<&Key, BTreeMap<u64, Option<u64>>> = BTreeMap::new();
    for (revision, events) in timeline.groups(0, timeline.last()) {
        for event in events {
            let exists = event.kind != EventKind::Removed;
            let incarnation = exists.then_some(event.instance.incarnation);
            incarnations.entry(&event.key).or_default().insert(revision, incarnation);
        }
    }
    incarnations
}

fn write_starts(history: &History) -> Vec<(Time, u64)> {
    let writes = history.operations.iter().filter(|call| call.response().is_some_and(changed));
    let mut write_starts: Vec<(Time, u64)> =
        writes.filter_map(|call| Some((call.invoked, call.revision()?))).collect();
    write_starts.sort_unstable();
    let mut lowest = u64::MAX;
    for (_, revision) in write_starts.iter_mut().rev() {
        lowest = lowest.min(*revision);
        *revision = lowest;
    }
    write_starts
}

impl Lifetimes<'_> {
    /// Whether the instance existed at every revision that the call may have seen.
    fn existed_throughout(&self, call: &Operation, (key, incarnation): &Incarnation) -> bool {
        let (Some(ended), Some(changes)) = (call.ended, self.incarnations.get(key)) else { return false };
        let first = self.observed.before(call.invoked);
        // The call cannot have seen a revision created by a call that started after it ended.
        let later = self.write_starts.partition_point(|(at, _)| *at <= ended);
        let beyond = self.write_starts.get(later).map_or(u64::MAX, |(_, revision)| *revision);
        let matches = |present: &Option<u64>| present.is_some_and(|now| [0, now].contains(incarnation));
        let at_first = changes.range(..=first).next_back().is_some_and(|(_, present)| matches(present));
        let mut since = changes.range(first + 1..beyond.max(first + 1)).map(|(_, present)| present);
        at_first && since.all(matches)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::example::{Example, assert_one, deregister, register, timeline};

    /// A history, and the index of a renewal of `a` that ends before `b` is registered and `a` expires.
    fn example() -> (History, usize) {
        let mut run = Example::default();
        run.call(register("a", "1"));
        let call = run.renew("a");
        run.call(register("b", "1"));
        run.expire("a");
        (run.history(0), call)
    }

    #[test]
    fn detects_denial_of_an_instance_that_existed_throughout() {
        let (mut history, at) = example();
        let timeline = timeline(&history);
        let renewal = history.operations[at].call.clone();
        for (call, reason, violated) in [
            (renewal.clone(), "LEASE_EXPIRED", Some("I10")),
            (deregister("a", 0), "INSTANCE_NOT_FOUND", Some("I2")),
            (deregister("a", 1), "STALE_INCARNATION", Some("I2")),
            (deregister("a", 7), "STALE_INCARNATION", None),
            (deregister("b", 0), "INSTANCE_NOT_FOUND", None),
            (renewal, "NO_QUORUM", None),
        ] {
            history.operations[at].call = call;
            history.operations[at].outcome = Outcome::Rejected(reason.into());
            let found = check(&history, &timeline);
            match violated {
                Some(invariant) => assert_one(&found, invariant, "orders/a existed throughout"),
                None => assert_eq!(found, []),
            }
        }
    }

    #[test]
    fn accepts_denial_of_an_instance_removed_during_the_call() {
        let (mut history, at) = example();
        let timeline = timeline(&history);
        history.operations[at].outcome = Outcome::Rejected("LEASE_EXPIRED".into());
        history.operations[at].ended = Some(history.end);
        assert_eq!(check(&history, &timeline), []);
    }
}
