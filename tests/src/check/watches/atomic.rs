//! I7: a revision's changes arrive together, are the same for every watcher, and carry the correct previous
//! values.

use registry_proto::v1::EventKind;

use super::covers;
use super::parsed::ParsedWatch;
use crate::check::key::Key;
use crate::check::timeline::{Event, State, Timeline, events_of};
use crate::check::violation::Violation;

pub fn check(streams: &[ParsedWatch<'_>], timeline: &Timeline) -> Vec<Violation> {
    let mut violations = previous(streams, timeline);
    for parsed in streams {
        for (revision, events) in parsed.segments.iter().flat_map(|segment| &segment.groups) {
            let delivered = events_of(events);
            let group = timeline.group(*revision).iter();
            let expected: Vec<&Event> =
                group.filter(|event| covers(&parsed.watch.request, &event.key)).collect();
            if !delivered.iter().eq(expected.iter().copied()) {
                let detail =
                    format!("revision {revision} was delivered as {delivered:?}, expected {expected:?}");
                violations.push(parsed.violation("I7", detail));
            }
        }
    }
    violations
}

/// The previous value in each update event must match the state before its revision.
fn previous(streams: &[ParsedWatch<'_>], timeline: &Timeline) -> Vec<Violation> {
    let streams = streams.iter().filter(|parsed| !parsed.watch.request.omit_previous);
    let groups = streams.flat_map(|parsed| {
        parsed.segments.iter().flat_map(|s| &s.groups).map(move |delivered| (delivered, parsed))
    });
    let mut groups: Vec<_> = groups.collect();
    groups.sort_by_key(|((revision, _), _)| *revision);
    let mut state = State::default();
    let mut violations = Vec::new();
    for ((revision, events), parsed) in groups {
        state.advance(timeline, revision.saturating_sub(1));
        for event in events.iter().filter(|event| event.kind() == EventKind::Updated) {
            let before = event.instance.as_ref().and_then(|now| state.get(&Key::of(now)));
            if event.previous.as_ref() != before {
                let detail = format!(
                    "previous value {:?} in revision {revision}, expected {before:?}",
                    event.previous
                );
                violations.push(parsed.violation("I7", detail));
            }
        }
    }
    violations
}
