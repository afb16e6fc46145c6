//! I8: a resume is refused only if the changes since its position are compacted. The I5 and I6 checkers cover
//! duplicates and gaps after a resume.

use super::parsed::ParsedWatch;
use crate::check::violation::Violation;

pub fn check(streams: &[ParsedWatch<'_>]) -> Vec<Violation> {
    let mut violations = Vec::new();
    for parsed in streams {
        // No run changes its epoch, so a refusal for that reason (`oldest` is 0) is also a violation.
        let wrong = parsed.refusals.iter().filter(|refusal| refusal.oldest <= refusal.position);
        violations.extend(wrong.map(|refusal| {
            let detail = format!(
                "{} is refused, although the node retains {} and later",
                refusal.position, refusal.oldest
            );
            parsed.violation("I8", detail)
        }));
    }
    violations
}
