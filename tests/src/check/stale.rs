//! Stale reads (I3): each returns a state that once existed, is no older than it reports, and never goes
//! backwards within a session.

use std::collections::BTreeMap;
use std::time::Duration;

use registry_proto::v1::{Consistency, ServiceDiscoveryRequest};

use super::history::{Call, History, Operation, Response, Time};
use super::linear::differs;
use super::observed::Observed;
use super::timeline::{State, Timeline};
use super::violation::Violation;

/// Checks all reads.
pub fn check(history: &History, timeline: &Timeline) -> Vec<Violation> {
    let mut violations = sessions(history);
    let replies = history.operations.iter().filter_map(|call| Some((call.ended?, call.revision()?)));
    let replies = Observed::from(replies.collect());
    let mut reads: Vec<Read<'_>> = history.operations.iter().filter_map(Read::of).collect();
    violations.extend(reads.iter().filter_map(|read| read.check_staleness(&replies)));
    violations.extend(reads.iter().filter_map(Read::check_min_revision));
    reads.sort_by_key(|read| read.revision);
    let mut state = State::default();
    for read in reads.into_iter().filter(|read| read.stale.is_some()) {
        state.advance(timeline, read.revision);
        if read.revision > timeline.last() {
            violations.push(read.violation(format!("the last revision is {}", timeline.last())));
        } else if let Response::Discovered(response) = read.response
            && let Some(how) = differs(read.request, response, &state)
        {
            violations.push(read.violation(how));
        }
    }
    violations
}

/// A successful read.
struct Read<'a> {
    call: &'a Operation,
    request: &'a ServiceDiscoveryRequest,
    response: &'a Response,
    revision: u64,
    /// The reported upper bound on staleness, or `None` if the read is not stale.
    stale: Option<Duration>,
    /// The node could not bound the staleness.
    unknown: bool,
}

impl<'a> Read<'a> {
    fn of(call: &'a Operation) -> Option<Self> {
        let Call::Discover(request) = &call.call else { return None };
        let response = call.response()?;
        let header = response.header()?;
        let stale = header.staleness.map(|age| Duration::try_from(age).unwrap_or_default());
        let (revision, unknown) = (header.revision, header.staleness_unknown);
        Some(Self { call, request, response, revision, stale, unknown })
    }

    fn violation(&self, how: String) -> Violation {
        Violation::new("I3", format!("{}: {how}", self.call.describe()))
    }

    /// The reported staleness must be a true bound, and must not exceed `max_staleness`.
    fn check_staleness(&self, replies: &Observed) -> Option<Violation> {
        let consistency = self.request.consistency();
        let may_be_stale = matches!(consistency, Consistency::Stale | Consistency::LinearizableOrStale);
        let Some(age) = self.stale else {
            return (consistency == Consistency::Stale)
                .then(|| self.violation("it is stale but reports no staleness".into()));
        };
        if !may_be_stale {
            return Some(self.violation("it must be linearizable but is stale".into()));
        }
        let max = self.request.max_staleness.and_then(|max| Duration::try_from(max).ok());
        if max.is_some_and(|max| age > max || self.unknown) {
            return Some(self.violation(format!("it is {age:?} old, {max:?} is the requested maximum")));
        }
        // The read must include every revision acknowledged more than `age` before it started.
        let since: Time = self.call.invoked.checked_sub(age)?;
        let known = replies.before(since);
        (!self.unknown && self.revision < known)
            .then(|| self.violation(format!("it is {age:?} old at most, and {known} was known at {since:?}")))
    }

    fn check_min_revision(&self) -> Option<Violation> {
        let floor = self.request.min_revision;
        (self.revision < floor).then(|| self.violation(format!("it asked for revision {floor} at least")))
    }
}

/// Revisions must not decrease within a session.
fn sessions(history: &History) -> Vec<Violation> {
    let mut sessions: BTreeMap<u32, Vec<&Operation>> = BTreeMap::new();
    for call in &history.operations {
        if let Some(session) = call.session {
            sessions.entry(session).or_default().push(call);
        }
    }
    let mut violations = Vec::new();
    for calls in sessions.values() {
        let seen = calls.iter().filter_map(|call| Some((call.ended?, call.revision()?)));
        let seen = Observed::from(seen.collect());
        for call in calls.iter().filter(|call| matches!(call.call, Call::Discover(_))) {
            let known = seen.before(call.invoked);
            if call.revision().is_some_and(|revision| revision < known) {
                let detail = format!("{}, though its session had seen {known}", call.describe());
                violations.push(Violation::new("I3", detail));
            }
        }
    }
    violations
}
