//! I6: a watch omits nothing that it covers, either from a snapshot or between two positions.

use std::collections::{BTreeMap, BTreeSet};

use super::covers;
use super::parsed::ParsedWatch;
use crate::check::timeline::{State, Timeline};
use crate::check::violation::Violation;

pub fn check(streams: &[ParsedWatch<'_>], timeline: &Timeline) -> Vec<Violation> {
    let mut violations = views(streams, timeline);
    for parsed in streams {
        for segment in &parsed.segments {
            let Some(upto) = segment.upto else { continue };
            let delivered: BTreeSet<u64> = segment.groups.iter().map(|(revision, _)| *revision).collect();
            for (revision, events) in timeline.groups(segment.after, upto) {
                let is_relevant = events.iter().any(|event| covers(&parsed.watch.request, &event.key));
                if is_relevant && !delivered.contains(&revision) {
                    let detail = format!("revision {revision} was skipped on the way to {upto}");
                    violations.push(parsed.violation("I6", detail));
                }
            }
        }
    }
    violations
}

/// A snapshot must equal the state at its revision.
fn views(streams: &[ParsedWatch<'_>], timeline: &Timeline) -> Vec<Violation> {
    let views =
        streams.iter().flat_map(|parsed| parsed.views.iter().map(move |(at, view)| (*at, view, parsed)));
    let mut views: Vec<_> = views.collect();
    views.sort_by_key(|(revision, ..)| *revision);
    let mut state = State::default();
    let mut violations = Vec::new();
    for (revision, view, parsed) in views {
        state.advance(timeline, revision);
        let expected = state.all().filter(|(key, _)| covers(&parsed.watch.request, key));
        let expected: BTreeMap<_, _> = expected.map(|(key, instance)| (key.clone(), instance)).collect();
        if *view != expected {
            let detail = format!("its view is {view:?} at revision {revision}, expected {expected:?}");
            violations.push(parsed.violation("I6", detail));
        }
    }
    violations
}
