//! The file descriptor limit.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::config::LimitsConfig;

/// Descriptors for the log, snapshots, peers, probes and health checks.
const RESERVED: u64 = 1_800;

/// Calls [`raise_limit_for`] with the default connection limit.
#[deprecated(note = "use `raise_limit_for`")]
pub fn raise_limit() {
    raise_limit_for(LimitsConfig::default().connections);
}

/// Raises the soft limit to the hard limit, and warns if that is too low for `connections`.
///
/// The soft limit is often 1,024. Clients could exhaust it, and the node exits if it cannot open a log file.
pub fn raise_limit_for(connections: usize) {
    let hard = getrlimit(Resource::Nofile).maximum;
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: hard, maximum: hard }) {
        tracing::warn!(%error, "cannot raise the open file limit");
    }
    let needed = connections as u64 + RESERVED;
    if let Some(most) = hard.filter(|hard| *hard < needed) {
        tracing::warn!(
            most,
            needed,
            "open file limit is too low; raise the hard limit or lower limits.connections"
        );
    }
}
