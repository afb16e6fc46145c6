//! I4: revisions increase, and messages arrive in the order that the API specifies.

use super::parsed::{ParsedWatch, Segment};
use crate::check::violation::Violation;

pub fn check(streams: &[ParsedWatch<'_>]) -> Vec<Violation> {
    let mut violations = Vec::new();
    for parsed in streams {
        let broken = parsed.broken.iter().cloned();
        let reordered = parsed.segments.iter().flat_map(out_of_order);
        let views = parsed.regressions.iter().map(|(revision, known)| {
            format!("a view of revision {revision} replaces the delivered revision {known}")
        });
        violations.extend(broken.chain(reordered).chain(views).map(|detail| parsed.violation("I4", detail)));
    }
    violations
}

fn out_of_order(segment: &Segment<'_>) -> Vec<String> {
    let mut last = segment.after;
    let mut found = Vec::new();
    for (revision, _) in &segment.groups {
        if *revision < last {
            found.push(format!("revision {revision} was delivered after {last}"));
        }
        last = last.max(*revision);
    }
    if let Some(upto) = segment.upto.filter(|upto| *upto < last) {
        found.push(format!("it reports progress up to {upto}, after {last}"));
    }
    found
}
