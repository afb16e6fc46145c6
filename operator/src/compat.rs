//! Public methods of earlier releases. The operator itself does not use them.
//!
//! Deprecated types are declared in their own modules, which keeps their paths without an import from this
//! layer.

#![allow(deprecated, reason = "this module implements the deprecated API")]

#[cfg(test)]
mod released_test;

use std::panic::{RefUnwindSafe, UnwindSafe};

use crate::context::{ClusterMemory, Memory};
use crate::error::{Error, Severity, Weight};
use crate::health::Health;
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

// These types were released with these auto traits. `parking_lot`'s locks lack them because they do not poison, but
// the types have always ignored poisoning.
impl RefUnwindSafe for ClusterMemory {}
impl RefUnwindSafe for Health {}
impl RefUnwindSafe for Memory {}
impl UnwindSafe for Health {}
impl UnwindSafe for Memory {}
