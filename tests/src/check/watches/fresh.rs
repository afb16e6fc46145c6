//! A watch's snapshot is a read: it includes every revision observed before it (I2), and respects
//! `min_revision` (I3).

use registry_proto::v1::Consistency;

use super::parsed::ParsedWatch;
use crate::check::observed::Observed;
use crate::check::violation::Violation;

pub fn check(streams: &[ParsedWatch<'_>], observed: &Observed) -> Vec<Violation> {
    let mut violations = Vec::new();
    for parsed in streams {
        let request = &parsed.watch.request;
        // A resumed watch gets the node's local state, however old: the changes, or a snapshot if they are
        // compacted.
        let linearizable = request.resume.is_none()
            && matches!(request.consistency(), Consistency::Unspecified | Consistency::Linearizable);
        let known = observed.before(parsed.watch.opened);
        for (revision, _) in &parsed.views {
            if linearizable && *revision < known {
                let detail = format!("its view is of revision {revision}, {known} was known before");
                violations.push(parsed.violation("I2", detail));
            }
            if *revision < request.min_revision {
                let floor = request.min_revision;
                let detail = format!("its view is of revision {revision}, it asked for {floor}");
                violations.push(parsed.violation("I3", detail));
            }
        }
    }
    violations
}
