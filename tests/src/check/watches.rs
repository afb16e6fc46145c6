//! The watch guarantees I4 to I9, with one module for each.

use std::time::Duration;

use registry_proto::v1;

use super::history::History;
use super::key::{Key, namespace_of};
use super::observed::Observed;
use super::timeline::Timeline;
use super::violation::Violation;

mod atomic;
mod bookmarked;
mod fresh;
mod ordered;
mod parsed;
mod reliable;
mod resumable;
mod unique;

use parsed::ParsedWatch;

/// Checks every recorded stream. `slack` is the extra delay that is tolerated for a bookmark.
pub fn check(history: &History, timeline: &Timeline, slack: Duration) -> Vec<Violation> {
    let observed = Observed::of(history);
    let streams: Vec<ParsedWatch<'_>> = history.watches.iter().map(ParsedWatch::of).collect();
    [
        ordered::check(&streams),
        unique::check(&streams),
        reliable::check(&streams, timeline),
        atomic::check(&streams, timeline),
        resumable::check(&streams),
        bookmarked::check(&streams, history, &observed, slack),
        fresh::check(&streams, &observed),
    ]
    .concat()
}

/// Whether the watch covers this instance.
pub(super) fn covers(watch: &v1::WatchRequest, key: &Key) -> bool {
    watch.all_namespaces
        || (namespace_of(&watch.namespace) == key.namespace
            && (watch.service_name.is_empty() || watch.service_name == key.service))
}
