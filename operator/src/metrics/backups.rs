//! The time of each cluster's last successful backup, read from its status at every scrape.

use std::fmt;
use std::sync::Arc;

use kube::ResourceExt as _;
use kube::runtime::reflector::Store;
use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;

use crate::crd::Guarded;

/// The cluster caches of all scopes, shared by all clones.
#[derive(Clone, Debug, Default)]
pub(super) struct Backups {
    stores: Arc<Mutex<Vec<Store<Guarded>>>>,
}

impl Backups {
    pub(super) fn add(&self, store: Store<Guarded>) {
        self.stores.lock().push(store);
    }
}

impl Collector for Backups {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        let family = Family::<[(&'static str, String); 2], Gauge>::default();
        let stores = self.stores.lock();
        for cluster in stores.iter().flat_map(Store::state) {
            let Some(backup) = cluster.0.as_ref().ok().and_then(|it| it.status.as_ref()?.backup.as_ref())
            else {
                continue;
            };
            let labels =
                [("namespace", cluster.namespace().unwrap_or_default()), ("cluster", cluster.name_any())];
            family
                .get_or_create(&labels)
                .set(backup.last_success.as_ref().map_or(0, |it| it.time.0.as_second()));
        }
        let name = "backup_last_success_timestamp_seconds";
        let help = "Unix time of the cluster's last successful backup, or 0 if there is none";
        family.encode(encoder.encode_descriptor(name, help, None, family.metric_type())?)
    }
}
