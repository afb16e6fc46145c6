//! Cluster conditions, read on every scrape so that a deleted cluster leaves no stale series.

use std::fmt;
use std::sync::Arc;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

/// The conditions of one cluster.
#[derive(Debug, Clone)]
pub struct ClusterConditions {
    /// Cluster namespace.
    pub namespace: String,
    /// Cluster name.
    pub name: String,
    /// `status.conditions`.
    pub conditions: Vec<Condition>,
}

type Source = Box<dyn Fn() -> Vec<ClusterConditions> + Send + Sync>;

/// The condition sources of all scopes, shared by all clones.
#[derive(Clone, Default)]
pub(super) struct Clusters {
    sources: Arc<Mutex<Vec<Source>>>,
}

impl Clusters {
    pub(super) fn add(&self, source: Source) {
        self.sources.lock().push(source);
    }
}

impl fmt::Debug for Clusters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Clusters")
    }
}

impl Collector for Clusters {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let family = Family::<[(&'static str, String); 3], Gauge>::default();
        let sources = self.sources.lock();
        for ClusterConditions { namespace, name, conditions } in sources.iter().flat_map(|source| source()) {
            for Condition { type_, status, .. } in conditions {
                let labels =
                    [("namespace", namespace.clone()), ("cluster", name.clone()), ("condition", type_)];
                family.get_or_create(&labels).set((status == "True").into());
            }
        }
        let help = "1 if the condition of the cluster is True, 0 if it is False or Unknown";
        let encoder = encoder.encode_descriptor("cluster_condition", help, None, family.metric_type())?;
        family.encode(encoder)
    }
}
