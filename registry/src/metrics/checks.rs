//! Metrics for health checks. Only the leader runs checks, so the gauges are zero on other nodes.

use std::time::Duration;

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};

use super::{ResultLabel, latency, signed};

const STATUSES: [&str; 3] = ["passing", "warning", "critical"];

/// Health check metrics.
#[derive(Debug)]
pub struct CheckMetrics {
    checks: Family<StatusLabel, Gauge>,
    guard_active: Gauge,
    probes: Family<ResultLabel, Counter>,
    duration: Histogram,
    lateness: Histogram,
    transitions: Family<StatusLabel, Counter>,
    removals: Counter,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StatusLabel {
    status: &'static str,
}

impl Default for CheckMetrics {
    fn default() -> Self {
        Self {
            checks: Family::default(),
            guard_active: Gauge::default(),
            probes: Family::default(),
            duration: latency(),
            lateness: latency(),
            transitions: Family::default(),
            removals: Counter::default(),
        }
    }
}

impl CheckMetrics {
    /// Records the numbers of passing, warning and critical checks, and whether failures are withheld.
    pub fn set(&self, counts: [u64; 3], guard_active: bool) {
        for (status, count) in STATUSES.into_iter().zip(counts) {
            self.checks.get_or_create(&StatusLabel { status }).set(signed(count));
        }
        self.guard_active.set(guard_active.into());
    }

    /// Records a completed probe.
    pub fn probed(&self, result: &'static str, late: Duration, took: Duration) {
        self.probes.get_or_create(&ResultLabel { result }).inc();
        self.lateness.observe(late.as_secs_f64());
        self.duration.observe(took.as_secs_f64());
    }

    /// Counts a change to `status`.
    pub fn transition(&self, status: &'static str) {
        self.transitions.get_or_create(&StatusLabel { status }).inc();
    }

    /// Counts an instance that was removed because a check stayed critical.
    pub fn removed(&self) {
        self.removals.inc();
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        // Without an initial zero, rate() would miss the first events.
        self.set([0; 3], false);
        for status in STATUSES {
            self.transitions.get_or_create(&StatusLabel { status }).inc_by(0);
        }
        for result in ["passing", "warning", "failed", "refused", "unreachable", "forbidden", "inconclusive"]
        {
            self.probes.get_or_create(&ResultLabel { result }).inc_by(0);
        }
        registry.register("checks", "Health checks by status (leader only)", self.checks.clone());
        let help = "1 while the leader withholds check failures because it has lost contact with most hosts";
        registry.register("check_guard_active", help, self.guard_active.clone());
        registry.register("check_probes", "Completed health probes, by result", self.probes.clone());
        let help = "Duration of health probes";
        registry.register_with_unit("check_probe_duration", help, Unit::Seconds, self.duration.clone());
        let help = "Time between the scheduled and the actual start of health probes";
        registry.register_with_unit("check_probe_lateness", help, Unit::Seconds, self.lateness.clone());
        let help = "Status changes of health checks while this node led, by new status";
        registry.register("check_transitions", help, self.transitions.clone());
        let help = "Instances that this node removed because a health check stayed critical";
        registry.register("check_removals", help, self.removals.clone());
    }
}
