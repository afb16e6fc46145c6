//! Watch caches, one per kind, so that reconciling a converged cluster sends no API requests.
//!
//! Each watch has its own backoff and reports to [`Health`]. A watch that fails, for example for lack of a
//! permission or the CRD, neither blocks the others nor goes unnoticed.

use std::fmt::Debug;
use std::future::ready;
use std::hash::Hash;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{
    ConfigMap, Node, NodeCondition, NodeStatus, PersistentVolumeClaim, Pod, Service, ServiceAccount,
};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::core::{NamespaceResourceScope, ObjectMeta};
use kube::runtime::reflector::{ObjectRef, Store, store};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;

use crate::crd::CLUSTER_LABEL;
use crate::health::Health;
use crate::metrics::Metrics;

/// The Node label that local volumes select. It can differ from the Node's name.
pub(crate) const HOSTNAME: &str = "kubernetes.io/hostname";

/// Nodes per list request. A page is decoded in full before its Nodes are trimmed.
const NODE_PAGE_SIZE: u32 = 100;

/// A cached `RegistryCluster`, or the error if it cannot be decoded.
pub type Guarded = crate::crd::Guarded;

/// The namespaces that a controller manages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scope {
    /// All namespaces.
    All,
    /// A single namespace.
    Namespace(String),
}

impl Scope {
    /// The API for a kind in this scope.
    pub fn api<K>(&self, client: &Client) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        match self {
            Self::All => Api::all(client.clone()),
            Self::Namespace(name) => Api::namespaced(client.clone(), name),
        }
    }

    fn describe(&self, kind: &str) -> String {
        match self {
            Self::All => kind.to_owned(),
            Self::Namespace(name) => format!("{kind} in {name}"),
        }
    }
}

/// The cached objects of one kind.
#[derive(Debug, Clone)]
pub struct Seen<K: Resource<DynamicType = ()> + Clone + 'static> {
    store: Store<K>,
}

impl<K> Seen<K>
where
    K: Resource<DynamicType = ()> + Clone + 'static,
{
    /// The cached object with this name.
    pub fn get(&self, namespace: &str, name: &str) -> Option<Arc<K>> {
        self.store.get(&ObjectRef::new(name).within(namespace))
    }

    /// The cached objects in the namespace that match the predicate.
    pub fn filter(&self, namespace: &str, predicate: impl Fn(&K) -> bool) -> Vec<Arc<K>> {
        self.store
            .state_filter(|object| object.meta().namespace.as_deref() == Some(namespace) && predicate(object))
    }

    /// Waits until the cached object satisfies `expected`, or returns false after `limit`. A write must reach
    /// the cache before the next decision.
    pub async fn wait_for(
        &self,
        namespace: &str,
        name: &str,
        limit: Duration,
        expected: impl Fn(Option<&K>) -> bool,
    ) -> bool {
        /// Watches deliver within a few milliseconds.
        const POLL_INTERVAL: Duration = Duration::from_millis(20);
        let deadline = Instant::now() + limit;
        loop {
            if expected(self.get(namespace, name).as_deref()) {
                return true;
            }
            if Instant::now() >= deadline {
                return false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The caches of one scope, shared by all clones.
#[derive(Debug, Clone)]
pub struct Stores {
    /// StatefulSets with the cluster label.
    pub sets: Seen<StatefulSet>,
    /// Pods with the cluster label.
    pub pods: Seen<Pod>,
    /// Claims with the cluster label.
    pub claims: Seen<PersistentVolumeClaim>,
    /// Services with the cluster label.
    pub services: Seen<Service>,
    /// ConfigMaps with the cluster label.
    pub config_maps: Seen<ConfigMap>,
    /// ServiceAccounts with the cluster label.
    pub accounts: Seen<ServiceAccount>,
    /// NetworkPolicies with the cluster label.
    pub policies: Seen<NetworkPolicy>,
    /// Jobs with the cluster label.
    pub jobs: Seen<Job>,
    /// CronJobs with the cluster label.
    pub cron_jobs: Seen<CronJob>,
    /// All disruption budgets, because another budget that selects a cluster's pods makes evictions fail.
    pub budgets: Seen<PodDisruptionBudget>,
    /// Kubernetes nodes, if the operator may read them.
    pub nodes: Option<Store<Node>>,
}

/// The watches behind [`Stores`]. They run while the controller polls them.
pub struct Watches {
    /// The cluster cache and the stream of changed clusters.
    pub clusters: (Store<Guarded>, BoxStream<'static, Result<Guarded, watcher::Error>>),
    /// The stream of clusters whose objects changed.
    pub touched: BoxStream<'static, ObjectRef<Guarded>>,
}

/// Where the watches report their state.
#[derive(Debug, Clone)]
pub struct Reporting {
    /// The readiness state.
    pub health: Health,
    /// The metrics that count watch errors.
    pub metrics: Metrics,
}

impl Stores {
    /// Creates the watches. Set `with_nodes` if the operator may read Nodes.
    pub fn open(client: &Client, scope: &Scope, with_nodes: bool, reporting: &Reporting) -> (Self, Watches) {
        let labeled = || watcher::Config::default().labels(CLUSTER_LABEL);
        let all = watcher::Config::default;
        let (clusters, cluster_stream) =
            watch(scope.api(client), all(), scope.describe("clusters"), reporting, trim);
        let mut touched: Vec<BoxStream<'static, ObjectRef<Guarded>>> = Vec::new();
        macro_rules! watched {
            ($kind:literal, $config:expr) => {
                watched!($kind, $config, reporting)
            };
            ($kind:literal, $config:expr, $reporting:expr) => {{
                let (store, stream) =
                    watch(scope.api(client), $config, scope.describe($kind), $reporting, trim);
                touched.push(stream.filter_map(|object| ready(cluster_of(&object))).boxed());
                Seen { store }
            }};
        }
        // A role written for the first release does not cover Jobs, so neither readiness nor `synced` needs them.
        let optional = Reporting { health: Health::default(), ..reporting.clone() };
        let mut stores = Self {
            sets: watched!("StatefulSets", labeled()),
            pods: watched!("pods", labeled()),
            claims: watched!("claims", labeled()),
            services: watched!("Services", labeled()),
            config_maps: watched!("ConfigMaps", labeled()),
            accounts: watched!("ServiceAccounts", labeled()),
            policies: watched!("NetworkPolicies", labeled()),
            jobs: watched!("Jobs", labeled(), &optional),
            cron_jobs: watched!("CronJobs", labeled(), &optional),
            budgets: watched!("PodDisruptionBudgets", all()),
            nodes: None,
        };
        if with_nodes {
            let config = all().page_size(NODE_PAGE_SIZE);
            let (store, stream) =
                watch(Api::all(client.clone()), config, "nodes".to_owned(), reporting, trim_node);
            // A Node change triggers no reconcile. A Node failure also changes the status of its pods.
            touched.push(stream.filter_map(|_| ready(None)).boxed());
            stores.nodes = Some(store);
        }
        let cluster_stream = cluster_stream.map(Ok).boxed();
        let touched = futures::stream::select_all(touched).boxed();
        (stores, Watches { clusters: (clusters, cluster_stream), touched })
    }

    /// Waits for the initial lists, or returns false after `limit`.
    pub async fn synced(&self, limit: Duration) -> bool {
        let lists = async {
            let _ = tokio::join!(
                self.sets.store.wait_until_ready(),
                self.pods.store.wait_until_ready(),
                self.claims.store.wait_until_ready(),
                self.services.store.wait_until_ready(),
                self.config_maps.store.wait_until_ready(),
                self.accounts.store.wait_until_ready(),
                self.policies.store.wait_until_ready(),
                self.budgets.store.wait_until_ready(),
            );
            if let Some(nodes) = &self.nodes {
                let _ = nodes.wait_until_ready().await;
            }
        };
        tokio::time::timeout(limit, lists).await.is_ok()
    }
}

/// The cluster that an object belongs to, by its label.
fn cluster_of<K: Resource>(object: &K) -> Option<ObjectRef<Guarded>> {
    let name = object.meta().labels.as_ref()?.get(CLUSTER_LABEL)?;
    Some(ObjectRef::new(name).within(object.meta().namespace.as_deref()?))
}

/// Drops the managed fields, which the operator never reads from the cache.
fn trim<K: Resource>(object: &mut K) {
    object.meta_mut().managed_fields = None;
}

/// Keeps only the name, the hostname label and the Ready status, because every Node is cached.
fn trim_node(node: &mut Node) {
    let Node { metadata, status, .. } = std::mem::take(node);
    let hostname = metadata.labels.and_then(|mut labels| labels.remove_entry(HOSTNAME));
    let labels = hostname.map(|label| [label].into());
    node.metadata = ObjectMeta { name: metadata.name, labels, ..ObjectMeta::default() };
    let ready = status.and_then(|status| status.conditions?.into_iter().find(|it| it.type_ == "Ready"));
    node.status = ready.map(|NodeCondition { type_, status, .. }| NodeStatus {
        conditions: Some(vec![NodeCondition { type_, status, ..NodeCondition::default() }]),
        ..NodeStatus::default()
    });
}

/// Caches one kind and returns the stream of changed objects. Failures are reported and retried.
fn watch<K>(
    api: Api<K>,
    config: watcher::Config,
    name: String,
    reporting: &Reporting,
    trim: fn(&mut K),
) -> (Store<K>, impl Stream<Item = K> + Send + use<K>)
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    K::DynamicType: Default + Eq + Hash + Clone + Send + Sync,
{
    let (reader, writer) = store();
    let reporting = reporting.clone();
    reporting.health.watch_started(&name);
    let stream = watcher(api, config)
        .default_backoff()
        .modify(trim)
        .reflect(writer)
        .inspect(move |event| report(&reporting, &name, event))
        .touched_objects()
        .filter_map(|object| ready(object.ok()));
    (reader, stream)
}

fn report<K>(reporting: &Reporting, name: &str, event: &watcher::Result<watcher::Event<K>>) {
    match event {
        // A relist has started, but has not succeeded yet.
        Ok(watcher::Event::Init) => {}
        Ok(event) => reporting.health.watch_delivered(name, matches!(event, watcher::Event::InitDone)),
        Err(error) if is_expired(error) => tracing::debug!(watch = name, "watch expired; relisting"),
        Err(error) => {
            tracing::warn!(watch = name, %error, "watch failed; retrying");
            reporting.health.watch_failed(name, &error.to_string(), Instant::now());
            reporting.metrics.watch_failed(name);
        }
    }
}

/// Whether the error is 410 Gone, which means that the watch position was compacted. This is routine.
pub(crate) fn is_expired(error: &watcher::Error) -> bool {
    match error {
        watcher::Error::WatchError(status) => status.code == 410,
        watcher::Error::WatchStartFailed(kube::Error::Api(status)) => status.code == 410,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::fake_api::FakeApi;

    #[tokio::test]
    async fn node_cache_holds_only_the_fields_in_use() {
        let api = FakeApi::new();
        let node = json!({
            "metadata": { "name": "a", "labels": { HOSTNAME: "host-a", "zone": "1" } },
            "spec": { "podCIDR": "10.0.0.0/24" },
            "status": {
                "images": [{ "names": ["registry:1"] }],
                "conditions": [
                    { "type": "DiskPressure", "status": "False" },
                    { "type": "Ready", "status": "True", "reason": "KubeletReady" },
                ],
            },
        });
        api.put("nodes", node);
        let reporting = Reporting { health: Health::default(), metrics: Metrics::default() };
        let (stores, watches) = Stores::open(&api.client(), &Scope::All, true, &reporting);
        tokio::spawn(watches.touched.for_each(|_| async {}));
        assert!(stores.synced(Duration::from_secs(10)).await);
        let cached = stores.nodes.unwrap().get(&ObjectRef::new("a")).unwrap();
        let expected = json!({
            "apiVersion": "v1", "kind": "Node",
            "metadata": { "name": "a", "labels": { HOSTNAME: "host-a" } },
            "status": { "conditions": [{ "type": "Ready", "status": "True" }] },
        });
        assert_eq!(json!(*cached), expected);
    }
}
