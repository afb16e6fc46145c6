//! I9: in a stable cluster, an open watch is never silent for long and keeps up with the latest revision. The
//! I6 checker covers positions that run ahead of the delivered changes.

use std::time::Duration;

use super::parsed::ParsedWatch;
use crate::check::history::{History, Time};
use crate::check::observed::Observed;
use crate::check::violation::Violation;

/// The default bookmark interval (P/V6).
const DEFAULT_INTERVAL: Duration = Duration::from_secs(10);

pub fn check(
    streams: &[ParsedWatch<'_>],
    history: &History,
    observed: &Observed,
    slack: Duration,
) -> Vec<Violation> {
    let Some(stable_from) = history.stable_from else { return Vec::new() };
    let mut violations = Vec::new();
    for parsed in streams {
        let watch = parsed.watch;
        let requested =
            watch.request.bookmark_interval.and_then(|requested| Duration::try_from(requested).ok());
        let max_silence = requested.unwrap_or(DEFAULT_INTERVAL) + slack;
        let begin = stable_from.max(watch.opened);
        let end = watch.closed.unwrap_or(history.end);
        let arrivals = watch.messages.iter().map(|(at, _)| *at).filter(|at| *at > begin);
        let mut last: Time = begin;
        for at in arrivals.chain([end]) {
            if at > last + max_silence {
                violations.push(parsed.violation("I9", format!("it is silent from {last:?} to {at:?}")));
            }
            last = at;
        }
        let (reached, known) = (parsed.known, observed.before(end.saturating_sub(max_silence)));
        if end > begin + max_silence && reached < known {
            let detail = format!("it is at {reached} when it ends, {known} was known {max_silence:?} before");
            violations.push(parsed.violation("I9", detail));
        }
    }
    violations
}
