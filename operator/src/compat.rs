//! Public methods of earlier releases. The operator itself does not use them.
//!
//! Deprecated types are declared in their own modules, which keeps their paths without an import from this
//! layer.

#![allow(deprecated, reason = "this module implements the deprecated API")]

#[cfg(test)]
mod released_test;

use crate::error::{Error, Severity, Weight};
use crate::members::CallError;

impl Error {
    #[doc(hidden)]
    #[deprecated(note = "use `Error::reason` or `Error::refusal` to classify an error")]
    pub fn weight(&self) -> Weight {
        match self.severity() {
            Severity::Transient => Weight::Passing,
            Severity::Unavailable => Weight::Away,
            Severity::Permanent => Weight::Wrong,
        }
    }
}

impl CallError {
    #[doc(hidden)]
    #[deprecated(note = "use `is_transient`")]
    pub fn is_passing(&self) -> bool {
        self.is_transient()
    }
}
