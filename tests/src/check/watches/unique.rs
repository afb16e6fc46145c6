//! I5: no revision is delivered twice, including the one from which the watch resumed.

use std::collections::BTreeSet;

use super::parsed::ParsedWatch;
use crate::check::violation::Violation;

pub fn check(streams: &[ParsedWatch<'_>]) -> Vec<Violation> {
    let mut violations = Vec::new();
    for parsed in streams {
        let mut delivered = BTreeSet::new();
        let mut position = None;
        for segment in &parsed.segments {
            // A snapshot came in between, possibly from another epoch.
            if position != Some(segment.after) {
                delivered.clear();
            }
            position = segment.upto;
            for (revision, _) in &segment.groups {
                if !delivered.insert(*revision) || *revision == segment.after {
                    violations
                        .push(parsed.violation("I5", format!("revision {revision} was delivered twice")));
                }
            }
        }
    }
    violations
}
