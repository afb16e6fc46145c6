//! An invariant violation.

use std::fmt;

/// A violation of an invariant in `docs/internals/invariants.md`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The invariant's ID, such as "I2", or "witness" if the history is too incomplete to check.
    pub invariant: &'static str,
    /// A description of the evidence.
    pub detail: String,
}

impl Violation {
    /// A violation of this invariant.
    pub fn new(invariant: &'static str, detail: impl Into<String>) -> Self {
        Self { invariant, detail: detail.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.detail)
    }
}
