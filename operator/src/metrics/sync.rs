//! The metrics of service sync.

use std::time::Duration;

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use super::{Counters, DURATION_BUCKETS, count, register};

#[derive(Debug, Clone)]
pub(crate) struct SyncMetrics {
    services: Family<[(&'static str, String); 2], Gauge>,
    writes: Counters,
    duration: Family<[(&'static str, &'static str); 1], Histogram>,
}

/// Counts one Service until it is dropped.
pub(crate) struct Counted(Gauge);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl SyncMetrics {
    pub(super) fn new(to: &mut Registry) -> Self {
        let histogram: fn() -> Histogram = || Histogram::new(DURATION_BUCKETS);
        let duration = Family::new_with_constructor(histogram);
        Self {
            services: register(to, "sync_services", "Annotated Services, by status", Family::default()),
            writes: register(to, "sync_writes", "Write requests of service sync", Counters::default()),
            duration: register(to, "sync_duration_seconds", "Duration of a sync pass", duration),
        }
    }

    pub(crate) fn count(&self, direction: &str, reason: String) -> Counted {
        let gauge = self.services.get_or_create(&[("direction", direction.to_owned()), ("reason", reason)]);
        gauge.inc();
        Counted(gauge.clone())
    }

    pub(crate) fn wrote(&self, direction: &str) {
        count(&self.writes, "direction", direction);
    }

    pub(crate) fn passed(&self, direction: &'static str, took: Duration) {
        self.duration.get_or_create(&[("direction", direction)]).observe(took.as_secs_f64());
    }
}
