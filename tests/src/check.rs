//! History checkers: a record of everything that clients observed in a run, and a checker for each invariant.
//!
//! The checkers do no I/O and read no clock, so they serve both real processes and simulations. A run writes
//! its [`History`] through a [`Recorder`], and [`violations`] checks it afterwards. The invariants I1 to I13
//! are defined in `docs/internals/invariants.md`.
//!
//! The check is *witness-based*: it does not search for an order of the operations, because every response
//! carries the revision at which it took effect, and a *global watch* (`all_namespaces`) reports what each
//! revision changed. It only remains to verify this order, the witness, against real time. That takes linear
//! time, except for sorting and for calls with an unknown outcome, and is as strict as a search. [`search`]
//! implements one for small histories, and a test compares the two.

use std::time::Duration;

pub mod explain;
pub mod hashes;
pub mod history;
pub mod key;
pub mod leases;
pub mod linear;
pub mod liveness;
pub mod observed;
pub mod owners;
pub mod recorder;
pub mod rejections;
pub mod revisions;
pub mod search;
pub mod stale;
pub mod stream;
pub mod timeline;
pub mod views;
pub mod violation;
pub mod watches;

#[cfg(test)]
mod example;
#[cfg(test)]
mod explain_test;
#[cfg(test)]
mod invariants_test;
#[cfg(test)]
mod linear_test;
#[cfg(test)]
mod search_test;
#[cfg(test)]
mod watches_test;

pub use history::{Call, History, Operation, Outcome, Response, StateHash, Time, Watch};
pub use recorder::{OpenWatch, PendingCall, Recorder};
pub use timeline::Timeline;
pub use violation::Violation;

/// Extra delay that is tolerated beyond the documented bounds, to allow for a slow machine.
#[derive(Debug, Clone, Copy)]
pub struct Slack {
    /// For a watch message.
    pub message: Duration,
    /// For an expiry, which must first reach the disks.
    pub expiry: Duration,
}

impl From<Duration> for Slack {
    fn from(both: Duration) -> Self {
        Self { message: both, expiry: both }
    }
}

/// Returns all invariant violations in a history. The slack excuses late events, never early ones.
pub fn violations(history: &History, slack: impl Into<Slack>) -> Vec<Violation> {
    let slack = slack.into();
    let mut violations = hashes::check(history);
    match Timeline::of(history) {
        Ok(timeline) => {
            violations.extend(linear::check(history, &timeline));
            violations.extend(watches::check(history, &timeline, slack.message));
            violations.extend(stale::check(history, &timeline));
            violations.extend(leases::check(history, &timeline, slack.expiry));
            violations.extend(rejections::check(history, &timeline));
            violations.extend(revisions::check(history, &timeline));
        }
        // The remaining checks need the timeline.
        Err(found) => violations.extend(found),
    }
    violations
}
