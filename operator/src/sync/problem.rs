//! The reasons that events and metrics report.

use std::fmt::Display;

/// The variant names are the event reasons and metric labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    Synced,
    InvalidAnnotation,
    /// The only reason that removes synced endpoints.
    SyncDenied,
    SyncUnavailable,
    SyncFailed,
    UnusableEndpoints,
    InstanceConflict,
    NoInstances,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Problem {
    pub reason: Reason,
    pub message: String,
}

impl Reason {
    pub(super) fn because(self, message: impl Display) -> Problem {
        Problem { reason: self, message: message.to_string() }
    }
}

/// Summarizes any number of affected endpoints by a few examples.
#[derive(Debug, Default)]
pub(super) struct Examples {
    first: Vec<String>,
    more: usize,
}

impl Examples {
    pub(super) fn add(&mut self, example: impl Display) {
        if self.first.len() < 3 {
            self.first.push(example.to_string());
        } else {
            self.more += 1;
        }
    }

    pub(super) fn problem(&self, reason: Reason) -> Option<Problem> {
        let more = if self.more == 0 { String::new() } else { format!("; and {} more", self.more) };
        (!self.first.is_empty()).then(|| reason.because(self.first.join("; ") + &more))
    }
}
