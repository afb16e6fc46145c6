//! Gauges for request load, quotas and disk space.

use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::{Registry, Unit};
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use super::{ClassLabel, signed};

/// Load and capacity at the time of a scrape.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LoadView {
    /// Client requests in flight, by class.
    pub under_way: Vec<(&'static str, u64)>,
    /// The request queueing delay.
    pub delay: Duration,
    /// The name, usage and limit of each quota.
    pub quotas: Vec<(&'static str, u64, u64)>,
    /// Whether the log's last attempt to allocate disk space failed.
    pub disk_full: bool,
    /// Whether log writes are blocked by a full disk.
    pub log_stalled: bool,
    /// Preallocated log segments.
    pub log_spare_segments: u64,
    /// Disk space reserved for recovery from a full disk.
    pub log_reserve_bytes: u64,
    /// Total size of the log segments.
    pub log_bytes: u64,
    /// Data queued for writing to the log.
    pub log_queued_bytes: u64,
    /// Free space on the log's file system.
    pub disk_free_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, prometheus_client::encoding::EncodeLabelSet)]
struct QuotaLabel {
    quota: &'static str,
}

#[derive(Debug, Default)]
pub(super) struct LoadGauges {
    in_flight: Family<ClassLabel, Gauge>,
    delay: Gauge<f64, AtomicU64>,
    quota_used: Family<QuotaLabel, Gauge>,
    quota_limit: Family<QuotaLabel, Gauge>,
    disk_full: Gauge,
    log_stalled: Gauge,
    log_spare_segments: Gauge,
    log_reserve: Gauge,
    log_size: Gauge,
    log_queue: Gauge,
    disk_free: Gauge,
}

impl LoadGauges {
    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register("calls_under_way", "Client requests in flight, by class", self.in_flight.clone());
        let help = "Request queueing delay, which controls load shedding";
        registry.register_with_unit("call_queue_delay", help, Unit::Seconds, self.delay.clone());
        registry.register("quota_used", "Current usage, by quota", self.quota_used.clone());
        registry.register("quota_limit", "Configured limit, by quota", self.quota_limit.clone());
        let help = "1 if the log cannot allocate disk space; registrations fail if a majority cannot";
        registry.register("disk_full", help, self.disk_full.clone());
        let help = "1 if log writes are blocked by a full disk";
        registry.register("log_stalled", help, self.log_stalled.clone());
        let help = "Preallocated log segments";
        registry.register("log_spare_segments", help, self.log_spare_segments.clone());
        let help = "Disk space reserved for recovery from a full disk";
        registry.register_with_unit("log_reserve", help, Unit::Bytes, self.log_reserve.clone());
        registry.register_with_unit(
            "log_size",
            "Size of the log on disk",
            Unit::Bytes,
            self.log_size.clone(),
        );
        let help = "Data queued for writing to the log";
        registry.register_with_unit("log_queue", help, Unit::Bytes, self.log_queue.clone());
        let help = "Free space on the log's file system";
        registry.register_with_unit("disk_free", help, Unit::Bytes, self.disk_free.clone());
    }

    pub(super) fn set(&self, view: &LoadView) {
        for (class, count) in &view.under_way {
            self.in_flight.get_or_create(&ClassLabel { class }).set(signed(*count));
        }
        self.delay.set(view.delay.as_secs_f64());
        for (quota, used, limit) in &view.quotas {
            self.quota_used.get_or_create(&QuotaLabel { quota }).set(signed(*used));
            self.quota_limit.get_or_create(&QuotaLabel { quota }).set(signed(*limit));
        }
        self.disk_full.set(view.disk_full.into());
        self.log_stalled.set(view.log_stalled.into());
        self.log_spare_segments.set(signed(view.log_spare_segments));
        self.log_reserve.set(signed(view.log_reserve_bytes));
        self.log_size.set(signed(view.log_bytes));
        self.log_queue.set(signed(view.log_queued_bytes));
        self.disk_free.set(signed(view.disk_free_bytes));
    }
}
