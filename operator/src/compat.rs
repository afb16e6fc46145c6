//! Public methods of earlier releases. The operator itself does not use them.
//!
//! The deprecated types `error::Weight`, `observed::Wish` and `observed::Before` are declared in their own
//! modules, which keeps their paths without an import from this layer.

#![allow(deprecated, reason = "this module implements the deprecated API")]

use crate::error::{Error, Severity, Weight};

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
