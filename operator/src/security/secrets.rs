//! A snapshot of the certificate Secrets, which is cached between reconciles.

use std::time::Instant;

use k8s_openapi::api::core::v1::Secret;

use super::pki::Mounted;

/// A Secret if it exists, or the reason why the operator may not use it.
pub(crate) type Lookup = Result<Option<Secret>, String>;

/// The certificate Secrets of one cluster.
pub(crate) struct Secrets {
    /// The supplied Secret, or else the operator's CA.
    pub source: Lookup,
    /// The Secret that members mount.
    pub tls: Lookup,
    /// The contents of `tls`.
    pub mounted: Option<Mounted>,
    /// The cluster's generation when the Secrets were read.
    pub generation: Option<i64>,
    pub read_at: Instant,
}

impl std::fmt::Debug for Secrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Secrets").finish_non_exhaustive()
    }
}
