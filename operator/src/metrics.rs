//! Prometheus metrics for the operator and for its clusters' conditions. The nodes export all other cluster
//! metrics.

use std::sync::Arc;
use std::time::Duration;

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Metric, Registry};

use crate::crd::Guarded;
use backups::Backups;
use clusters::Clusters;
use sync::SyncMetrics;

mod backups;
mod clusters;
pub(crate) mod sync;

pub use clusters::ClusterConditions;

/// Buckets for reconcile durations, in seconds. Status requests take up to 2 s, and an admission waits for
/// the log.
const DURATION_BUCKETS: [f64; 9] = [0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0, 30.0, 60.0];

/// Counters with one label. Its values come from fixed sets: reasons, steps and kinds.
type Counters = Family<[(&'static str, String); 1], Counter>;

/// The operator's metrics, shared by all clones.
#[derive(Debug, Clone)]
pub struct Metrics {
    reconciles: Counter,
    duration: Histogram,
    errors: Counters,
    steps: Counters,
    watch_errors: Counters,
    events: Counters,
    leading: Gauge,
    crd_missing: Gauge,
    last_success: Gauge,
    clusters: Clusters,
    backups: Backups,
    pub(crate) sync: SyncMetrics,
    registry: Arc<Registry>,
}

impl Default for Metrics {
    fn default() -> Self {
        let mut registry = Registry::with_prefix("registry_operator");
        let to = &mut registry;
        let duration = Histogram::new(DURATION_BUCKETS);
        let last_success = "Unix time of the last successful reconciliation";
        let clusters = Clusters::default();
        to.register_collector(Box::new(clusters.clone()));
        let backups = Backups::default();
        to.register_collector(Box::new(backups.clone()));
        Self {
            reconciles: register(to, "reconciles", "Completed reconciliations", Counter::default()),
            duration: register(to, "reconcile_duration_seconds", "Reconciliation duration", duration),
            errors: register(
                to,
                "reconcile_errors",
                "Failed reconciliations, by reason",
                Counters::default(),
            ),
            steps: register(to, "steps", "Executed reconciliation steps, by kind", Counters::default()),
            watch_errors: register(to, "watch_errors", "Kubernetes watch errors", Counters::default()),
            events: register(to, "events", "Events published, by reason", Counters::default()),
            leading: register(to, "leading", "1 if this operator is the elected leader", Gauge::default()),
            crd_missing: register(to, "crd_missing", "1 if the CRD is not installed", Gauge::default()),
            last_success: register(to, "last_success_timestamp_seconds", last_success, Gauge::default()),
            clusters,
            backups,
            sync: SyncMetrics::new(to),
            registry: Arc::new(registry),
        }
    }
}

/// Registers `metric` and returns it.
fn register<M: Metric + Clone>(to: &mut Registry, name: &str, help: &str, metric: M) -> M {
    to.register(name, help, metric.clone());
    metric
}

fn count(counters: &Counters, label: &'static str, value: &str) {
    counters.get_or_create(&[(label, value.to_owned())]).inc();
}

impl Metrics {
    /// Records a reconcile, with the error's reason if it failed.
    pub fn reconciled(&self, took: Duration, failure: Option<&str>) {
        self.reconciles.inc();
        self.duration.observe(took.as_secs_f64());
        match failure {
            Some(reason) => count(&self.errors, "reason", reason),
            None => drop(self.last_success.set(jiff::Timestamp::now().as_second())),
        }
    }

    /// Counts an executed step.
    pub fn stepped(&self, step: &str) {
        count(&self.steps, "step", step);
    }

    /// Counts a watch error.
    pub fn watch_failed(&self, watch: &str) {
        count(&self.watch_errors, "watch", watch);
    }

    /// Counts a published event.
    pub fn event(&self, reason: &str) {
        count(&self.events, "reason", reason);
    }

    /// Records whether this process holds the lease.
    pub fn leading(&self, leads: bool) {
        self.leading.set(leads.into());
    }

    /// Records whether the CRD is missing.
    pub fn crd_missing(&self, missing: bool) {
        self.crd_missing.set(missing.into());
    }

    /// Exports the last successful backup of these clusters.
    pub(crate) fn show_backups(&self, clusters: kube::runtime::reflector::Store<Guarded>) {
        self.backups.add(clusters);
    }

    /// Adds a source of cluster conditions, which is called on every scrape.
    pub fn show_clusters(&self, clusters: impl Fn() -> Vec<ClusterConditions> + Send + Sync + 'static) {
        self.clusters.add(Box::new(clusters));
    }

    /// Encodes all metrics in the OpenMetrics text format.
    pub fn text(&self) -> String {
        let mut text = String::new();
        // Writing to a `String` does not fail in practice.
        if let Err(error) = encode(&mut text, &self.registry) {
            tracing::warn!(%error, "cannot encode metrics");
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

    use super::*;

    #[test]
    fn counters_have_their_labels() {
        let metrics = Metrics::default();
        metrics.reconciled(Duration::from_millis(20), None);
        metrics.reconciled(Duration::from_secs(2), Some("kube_conflict"));
        metrics.watch_failed("pods");
        metrics.stepped("promote");
        metrics.event("MemberAdmitted");
        let text = metrics.text();
        assert!(text.contains("registry_operator_reconciles_total 2"), "{text}");
        assert!(text.contains(r#"reconcile_errors_total{reason="kube_conflict"} 1"#), "{text}");
        assert!(text.contains(r#"watch_errors_total{watch="pods"} 1"#), "{text}");
        assert!(text.contains(r#"steps_total{step="promote"} 1"#), "{text}");
        assert!(text.contains(r#"events_total{reason="MemberAdmitted"} 1"#), "{text}");
    }

    #[test]
    fn conditions_are_read_at_scrape_time() {
        let metrics = Metrics::default();
        let condition = |type_: &str, status: &str| {
            let moment = Time(jiff::Timestamp::UNIX_EPOCH);
            Condition {
                type_: type_.to_owned(),
                status: status.to_owned(),
                last_transition_time: moment,
                message: String::new(),
                observed_generation: None,
                reason: String::new(),
            }
        };
        let known = Arc::new(Mutex::new(vec![ClusterConditions {
            namespace: "shop".to_owned(),
            name: "orders".to_owned(),
            conditions: vec![condition("Available", "True"), condition("Degraded", "Unknown")],
        }]));
        let seen = known.clone();
        metrics.show_clusters(move || seen.lock().unwrap().clone());
        let text = metrics.text();
        let cluster = r#"registry_operator_cluster_condition{namespace="shop",cluster="orders""#;
        assert!(text.contains(&format!(r#"{cluster},condition="Available"}} 1"#)), "{text}");
        assert!(text.contains(&format!(r#"{cluster},condition="Degraded"}} 0"#)), "{text}");
        known.lock().unwrap().clear();
        assert!(!metrics.text().contains("orders"));
    }
}
