//! Field validation. The server uses it to report all invalid fields at once (API/G2), and `apply` repeats it
//! because it does not trust the proposer (P/R1). Field paths are those of `proto/registry/v1`.

mod checks;
pub mod fields;
mod operation;

use crate::limits::VIOLATIONS_MAX;

/// An invalid field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Path of the field, as in `ports[grpc].port`.
    pub field: String,
    /// The violated rule, with the offending value where that helps.
    pub description: String,
}

/// Collects violations, at most [`VIOLATIONS_MAX`].
#[derive(Debug, Default)]
pub struct Violations {
    list: Vec<Violation>,
}

impl Violations {
    /// Creates an empty collection.
    pub fn new() -> Self {
        Self::default()
    }

    /// Records a violation unless `holds`. The description is built only in that case.
    pub fn require(&mut self, holds: bool, field: &str, description: impl FnOnce() -> String) {
        if !holds && self.list.len() < VIOLATIONS_MAX {
            self.list.push(Violation { field: field.to_owned(), description: description() });
        }
    }

    /// Adds the violations of a nested message, with `prefix` prepended to their paths.
    pub fn adopt(&mut self, part: Violations, prefix: impl FnOnce() -> String) {
        if part.list.is_empty() {
            return;
        }
        let prefix = prefix();
        for violation in part.list {
            let field = format!("{prefix}{}", violation.field);
            self.require(false, &field, || violation.description);
        }
    }

    /// Whether there are no violations.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Returns the violations as an error, if there are any.
    pub fn into_result(self) -> Result<(), Vec<Violation>> {
        if self.list.is_empty() { Ok(()) } else { Err(self.list) }
    }
}

/// Formats violations as one line.
pub(crate) fn join(violations: &[Violation]) -> String {
    let parts: Vec<String> = violations.iter().map(|v| format!("{}: {}", v.field, v.description)).collect();
    parts.join("; ")
}
