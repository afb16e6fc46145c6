//! Client counters and instrumentation hooks.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use crate::error::Error;

/// Instrumentation callbacks. All default to no-ops. They run on the client's tasks and must not block.
pub trait Hooks: Send + Sync + 'static {
    /// A call to `method` (such as `register`) completed. `took` includes all attempts.
    fn call_ended(&self, method: &'static str, took: Duration, attempts: u32, error: Option<&Error>) {
        let _ = (method, took, attempts, error);
    }

    /// A connection to a node opened or closed.
    fn connection_changed(&self, endpoint: &str, up: bool) {
        let _ = (endpoint, up);
    }

    /// Leases were renewed.
    fn leases_renewed(&self, leases: usize) {
        let _ = leases;
    }

    /// A watch stream was started or resumed on a node.
    fn watch_opened(&self, endpoint: &str, resumed: bool) {
        let _ = (endpoint, resumed);
    }
}

macro_rules! counters {
    ($($(#[doc = $doc:literal])+ $name:ident),+ $(,)?) => {
        /// Cumulative counters, returned by [`Client::metrics`](crate::Client::metrics).
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct MetricsSnapshot { $($(#[doc = $doc])+ pub $name: u64),+ }

        #[derive(Default)]
        pub(crate) struct Metrics { $(pub(crate) $name: AtomicU64),+ }

        impl Metrics {
            pub(crate) fn snapshot(&self) -> MetricsSnapshot {
                MetricsSnapshot { $($name: self.$name.load(Relaxed)),+ }
            }
        }
    };
}

counters! {
    /// Completed calls, including failures.
    calls,
    /// Failed calls.
    calls_failed,
    /// Retry attempts.
    retries,
    /// Writes whose outcome stayed unknown.
    outcomes_unknown,
    /// Request ID sessions restarted because the registry did not know the client.
    sessions_restarted,
    /// Connections established.
    connections_opened,
    /// Connections lost.
    connections_lost,
    /// Failed connection attempts.
    connects_failed,
    /// Leases renewed.
    renewals,
    /// Leases reported as expired.
    leases_lost,
    /// Re-registrations after lease expiry or instance removal.
    reregistrations,
    /// KeepAlive streams opened.
    keep_alive_streams,
    /// Watch streams opened.
    watches_opened,
    /// Watch streams resumed from an earlier position.
    watches_resumed,
    /// Snapshots received by watches.
    snapshots,
    /// Revisions received by watches.
    revisions,
}

pub(crate) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Relaxed);
}

pub(crate) fn add(counter: &AtomicU64, n: usize) {
    counter.fetch_add(n as u64, Relaxed);
}

/// The default no-op hooks.
pub(crate) struct NoHooks;

impl Hooks for NoHooks {}
