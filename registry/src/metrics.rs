//! Prometheus metrics, served at `/metrics`.
//!
//! Components record events through [`Metrics`]. Current state is sampled into a [`View`] at each scrape.
//! Labels have low cardinality: they never identify a service, an instance or a client.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue, LabelValueEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;
use registry_proto::code_name;
use tonic::Code;

pub use self::view::View;
use self::view::ViewGauges;

mod adapters;
pub mod checks;
pub mod load;
pub mod members;
pub mod membership;
mod names;
pub mod security;
mod view;

#[cfg(test)]
mod metrics_test;
#[cfg(test)]
mod reference_test;

/// The metrics of one node, shared by all clones.
#[derive(Clone)]
pub struct Metrics {
    families: Arc<Families>,
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Metrics")
    }
}

struct Families {
    registry: Registry,
    calls: Family<CallLabels, Counter>,
    call_seconds: Family<MethodLabel, Histogram>,
    elections: Counter,
    fast_failovers: Counter,
    heartbeat_timeouts: Counter,
    fsync_seconds: Histogram,
    replication_seconds: Histogram,
    snapshots_installed: Counter,
    expired_leases: Counter,
    expired_instances: Counter,
    expiry_lateness_seconds: Histogram,
    renewals: Family<ResultLabel, Counter>,
    lease_tick_lateness_seconds: Gauge<f64, AtomicU64>,
    lease_tick_lateness_max_seconds: Gauge<f64, AtomicU64>,
    forwarded: Family<ForwardLabels, Counter>,
    watch_lag_seconds: Histogram,
    watch_publications: Counter,
    watch_ends: Family<ReasonLabel, Counter>,
    drains: Family<OutcomeLabel, Counter>,
    drain_wait_seconds: Histogram,
    shed: Family<ClassLabel, Counter>,
    guard_events: Family<EventLabel, Counter>,
    overrides_ended: Counter,
    timing_mismatch: Gauge,
    state_divergence: Gauge,
    connections_refused: Family<ReasonLabel, Counter>,
    feature_level: Gauge,
    supported_feature_level: Gauge,
    quorum: Gauge,
    memory_used: Gauge,
    memory_limit: Gauge,
    adapters: adapters::AdapterMetrics,
    checks: checks::CheckMetrics,
    members: members::MemberMetrics,
    membership: membership::MembershipMetrics,
    security: security::SecurityMetrics,
    view: ViewGauges,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct CallLabels {
    method: &'static str,
    code: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MethodLabel {
    method: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ClassLabel {
    class: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ForwardLabels {
    kind: &'static str,
    outcome: ForwardOutcome,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ReasonLabel {
    reason: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OutcomeLabel {
    outcome: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct EventLabel {
    event: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ResultLabel {
    result: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct MemberLabel {
    raft_id: u64,
}

/// The outcome of a forwarded request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ForwardOutcome {
    /// The leader responded, with a result or an error.
    Answered,
    /// The request was definitely not accepted.
    NotSent,
    /// The request may or may not have been applied.
    Unknown,
}

impl EncodeLabelValue for ForwardOutcome {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> Result<(), fmt::Error> {
        let name = match self {
            Self::Answered => "answered",
            Self::NotSent => "not_sent",
            Self::Unknown => "unknown",
        };
        EncodeLabelValue::encode(&name, encoder)
    }
}

/// From 50 µs (one fsync on NVMe) to 10 s (the longest reasonable request), in 1-2-5 steps.
const LATENCY_BUCKETS: [f64; 17] = [
    0.000_05, 0.000_1, 0.000_2, 0.000_5, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0,
    10.0,
];

fn latency() -> Histogram {
    Histogram::new(LATENCY_BUCKETS)
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl Metrics {
    /// Creates and registers all metrics.
    pub fn new() -> Self {
        let mut families = Families {
            registry: Registry::with_prefix("registry"),
            calls: Family::default(),
            call_seconds: Family::new_with_constructor(latency),
            elections: Counter::default(),
            fast_failovers: Counter::default(),
            heartbeat_timeouts: Counter::default(),
            fsync_seconds: latency(),
            replication_seconds: latency(),
            snapshots_installed: Counter::default(),
            expired_leases: Counter::default(),
            expired_instances: Counter::default(),
            expiry_lateness_seconds: latency(),
            renewals: Family::default(),
            lease_tick_lateness_seconds: Gauge::default(),
            lease_tick_lateness_max_seconds: Gauge::default(),
            forwarded: Family::default(),
            watch_lag_seconds: latency(),
            watch_publications: Counter::default(),
            watch_ends: Family::default(),
            drains: Family::default(),
            drain_wait_seconds: latency(),
            shed: Family::default(),
            guard_events: Family::default(),
            overrides_ended: Counter::default(),
            timing_mismatch: Gauge::default(),
            state_divergence: Gauge::default(),
            connections_refused: Family::default(),
            feature_level: Gauge::default(),
            supported_feature_level: Gauge::default(),
            quorum: Gauge::default(),
            memory_used: Gauge::default(),
            memory_limit: Gauge::default(),
            adapters: adapters::AdapterMetrics::new(),
            checks: checks::CheckMetrics::default(),
            members: members::MemberMetrics::default(),
            membership: membership::MembershipMetrics::default(),
            security: security::SecurityMetrics::default(),
            view: ViewGauges::default(),
        };
        families.register();
        // Without an initial zero, rate() would miss the first refusals.
        for reason in ["total", "per_address", "handshakes"] {
            families.connections_refused.get_or_create(&ReasonLabel { reason }).inc_by(0);
        }
        for class in ["stale_read", "read", "register", "late"] {
            families.shed.get_or_create(&ClassLabel { class }).inc_by(0);
        }
        Self { families: Arc::new(families) }
    }

    /// Counts an election started by this node.
    pub fn election(&self) {
        self.families.elections.inc();
    }

    /// Counts an election won through fast failover.
    pub fn fast_failover(&self) {
        self.families.fast_failovers.inc();
    }

    /// Counts an election timeout that elapsed without contact from the leader.
    pub fn heartbeat_timeout(&self) {
        self.families.heartbeat_timeouts.inc();
    }

    /// Records the duration of one log sync.
    pub fn fsync(&self, took: Duration) {
        self.families.fsync_seconds.observe(took.as_secs_f64());
    }

    /// Records the time from proposing an entry to applying it, on the leader.
    pub fn replication(&self, took: Duration) {
        self.families.replication_seconds.observe(took.as_secs_f64());
    }

    /// Counts a snapshot received from the leader and installed.
    pub fn snapshot_installed(&self) {
        self.families.snapshots_installed.inc();
    }

    /// Counts the leases and instances removed by this leader's `Expire` entry.
    pub fn expired(&self, leases: u64, instances: u64) {
        self.families.expired_leases.inc_by(leases);
        self.families.expired_instances.inc_by(instances);
    }

    /// Records the time from a lease's deadline to its expiry.
    pub fn expiry_lateness(&self, late: Duration) {
        self.families.expiry_lateness_seconds.observe(late.as_secs_f64());
    }

    /// Counts lease renewals requested by this node's clients. `result` is `renewed`, `ended` (the lease is
    /// not open) or `failed` (no leader or quorum).
    pub fn renewals(&self, result: &'static str, leases: u64) {
        self.families.renewals.get_or_create(&ResultLabel { result }).inc_by(leases);
    }

    /// Records the scheduling delay of the last lease timer tick, and the maximum delay in the last minute.
    pub fn lease_tick(&self, late: Duration, max_late: Duration) {
        self.families.lease_tick_lateness_seconds.set(late.as_secs_f64());
        self.families.lease_tick_lateness_max_seconds.set(max_late.as_secs_f64());
    }

    /// Counts a request forwarded to the leader; `kind` is `write`, `renewal`, `read_index` or `status`.
    pub fn forwarded(&self, kind: &'static str, outcome: ForwardOutcome) {
        self.families.forwarded.get_or_create(&ForwardLabels { kind, outcome }).inc();
    }

    /// Records the time from this node learning of a commit to sending its event to a watch.
    pub fn watch_lag(&self, lag: Duration) {
        self.families.watch_lag_seconds.observe(lag.as_secs_f64());
    }

    pub(crate) fn watch_publications(&self, count: usize) {
        self.families.watch_publications.inc_by(count as u64);
    }

    /// Counts a closed watch; `reason` is, for example, `client`, `resync` or `closing`.
    pub fn watch_ended(&self, reason: &'static str) {
        self.families.watch_ends.get_or_create(&ReasonLabel { reason }).inc();
    }

    /// Records a Drain's wait for watchers. `outcome` is `complete`, `pending` (some watches were not sent
    /// the change in time) or `silent` (a node did not respond).
    pub fn drained(&self, outcome: &'static str, waited: Duration) {
        self.families.drains.get_or_create(&OutcomeLabel { outcome }).inc();
        self.families.drain_wait_seconds.observe(waited.as_secs_f64());
    }

    /// Counts a request rejected by load shedding.
    pub fn shed(&self, class: &'static str) {
        self.families.shed.get_or_create(&ClassLabel { class }).inc();
    }

    /// Counts this leader's mass-expiry guard events: `held`, `ended` and `armed` count services; `protected`
    /// and `recovered` count leases.
    pub fn guard(&self, event: &'static str, count: u64) {
        self.families.guard_events.get_or_create(&EventLabel { event }).inc_by(count);
    }

    /// Counts overrides expired by this leader.
    pub fn overrides_ended(&self, overrides: u64) {
        self.families.overrides_ended.inc_by(overrides);
    }

    /// Records the number of peers whose Raft timings differ from this node's (P/N2).
    pub fn timing_mismatch(&self, peers: u64) {
        self.families.timing_mismatch.set(signed(peers));
    }

    /// Records the number of peers with a different state hash at the same log index (P/O4).
    pub fn state_divergence(&self, peers: u64) {
        self.families.state_divergence.set(signed(peers));
    }

    /// Counts a connection refused by the `total`, `per_address` or `handshakes` limit.
    pub fn connection_refused(&self, reason: &'static str) {
        self.families.connections_refused.get_or_create(&ReasonLabel { reason }).inc();
    }

    /// Records the cluster's feature level and the highest level that this binary supports.
    pub fn feature_level(&self, cluster: u32, supported: u32) {
        self.families.feature_level.set(cluster.into());
        self.families.supported_feature_level.set(supported.into());
    }

    /// Records whether this node leads and is in contact with a majority.
    pub fn quorum(&self, available: bool) {
        self.families.quorum.set(available.into());
    }

    /// Records memory use and the memory limit, in bytes. A limit of 0 means unlimited.
    pub fn memory(&self, used: u64, limit: u64) {
        self.families.memory_used.set(signed(used));
        self.families.memory_limit.set(signed(limit));
    }

    /// Member health, as probed by the leader.
    pub fn members(&self) -> &members::MemberMetrics {
        &self.families.members
    }

    /// The leader's membership controller.
    pub fn membership(&self) -> &membership::MembershipMetrics {
        &self.families.membership
    }

    /// Health checks.
    pub fn checks(&self) -> &checks::CheckMetrics {
        &self.families.checks
    }

    /// Certificates and access decisions.
    pub fn security(&self) -> &security::SecurityMetrics {
        &self.families.security
    }

    /// Encodes all metrics in the text format for a scrape.
    ///
    /// # Errors
    /// Never in practice: the text is written to memory.
    pub fn encode(&self, view: &View) -> Result<String, fmt::Error> {
        self.families.view.set(view);
        self.families.security.sample();
        let mut text = String::with_capacity(16 << 10);
        encode(&mut text, &self.families.registry)?;
        Ok(text)
    }
}

impl Metrics {
    /// Records a completed gRPC call.
    pub fn call_ended(&self, method: &'static str, code: Code, took: Duration) {
        let families = &self.families;
        families.calls.get_or_create(&CallLabels { method, code: code_name(code) }).inc();
        families.call_seconds.get_or_create(&MethodLabel { method }).observe(took.as_secs_f64());
    }
}

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
