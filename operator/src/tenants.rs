//! Caches of the objects outside a cluster's namespace: RegistryPolicies, CA ConfigMaps and Namespaces.
//!
//! These watches affect neither readiness nor the start of reconciliation, so an operator that lacks the
//! RegistryPolicy CRD or a permission still manages its clusters. A cache is unknown, rather than empty,
//! until its first list succeeds, and keeps its contents when a later list fails.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt as _, Stream, StreamExt as _};
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use kube::core::DeserializeGuard;
use kube::runtime::reflector::{ObjectRef, Store, store};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Client, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio_stream::wrappers::WatchStream;

use crate::crd::policy::RegistryPolicy;
use crate::desired::security::{CA_OF, cluster_of};
use crate::metrics::Metrics;
use crate::stores::Scope;

pub(crate) mod orphans;
pub(crate) mod writes;

/// The watcher's backoff does not grow across failed lists, and a CRD can stay missing for a long time.
const RELIST_DELAY: Duration = Duration::from_secs(15);

/// The caches of all scopes, shared by all clones.
#[derive(Clone, Debug, Default)]
pub struct Tenants {
    scopes: Vec<Scoped>,
    /// Absent if the operator is limited to some namespaces.
    namespaces: Option<Store<Namespace>>,
    changed: watch::Sender<()>,
}

#[derive(Clone, Debug)]
struct Scoped {
    scope: Scope,
    policies: Store<DeserializeGuard<RegistryPolicy>>,
    bundles: Store<ConfigMap>,
}

impl Tenants {
    /// Returns the caches and the future that keeps them current.
    pub(crate) fn open(
        client: &Client,
        scopes: &[Scope],
        metrics: &Metrics,
    ) -> (Self, BoxFuture<'static, ()>) {
        let mut watches =
            Watches { metrics: metrics.clone(), changed: watch::Sender::default(), tasks: Vec::new() };
        let all = watcher::Config::default;
        let namespaces = scopes.contains(&Scope::All).then(|| watches.add(Api::all(client.clone()), all()));
        let scoped = scopes.iter().map(|scope| Scoped {
            scope: scope.clone(),
            policies: watches.add(scope.api(client), all()),
            bundles: watches.add(scope.api(client), all().labels(CA_OF)),
        });
        let tenants = Self { scopes: scoped.collect(), namespaces, changed: watches.changed };
        (tenants, futures::future::join_all(watches.tasks).map(drop).boxed())
    }

    /// Yields after a cache changes, at most once a second.
    pub(crate) fn changes(&self) -> impl Stream<Item = ()> + Send + Sync + use<> {
        let changes = WatchStream::from_changes(self.changed.subscribe());
        tokio_stream::StreamExt::throttle(changes, Duration::from_secs(1))
    }

    /// The policies whose cluster, given as namespace and name, is selected.
    pub(crate) fn policies(&self, selects: impl Fn((&str, &str)) -> bool) -> Vec<RegistryPolicy> {
        let cached = self.scopes.iter().flat_map(|scoped| scoped.policies.state());
        let applies =
            |it: &&RegistryPolicy| it.metadata.deletion_timestamp.is_none() && selects(it.cluster());
        cached.filter_map(|guard| guard.0.as_ref().ok().filter(applies).cloned()).collect()
    }

    /// The scopes whose policies are unknown. Call it before [`Self::policies`].
    pub(crate) fn unlisted_scopes(&self) -> Vec<&Scope> {
        self.scopes.iter().filter(|it| !is_listed(&it.policies)).map(|it| &it.scope).collect()
    }

    /// The CA ConfigMaps whose cluster is selected.
    pub(crate) fn bundles(&self, selects: impl Fn((&str, &str)) -> bool) -> Vec<Arc<ConfigMap>> {
        let cached = self.scopes.iter().flat_map(|scoped| scoped.bundles.state());
        cached.filter(|bundle| cluster_of(bundle).is_some_and(&selects)).collect()
    }

    /// Whether a namespace has these labels, or `None` if its labels are unknown.
    pub(crate) fn selects(&self, labels: &BTreeMap<String, String>, namespace: &str) -> Option<bool> {
        if labels.keys().all(|key| key == "kubernetes.io/metadata.name") {
            return Some(labels.values().all(|name| name == namespace));
        }
        let namespace = self.namespaces.as_ref()?.get(&ObjectRef::new(namespace))?;
        Some(labels.iter().all(|(key, value)| namespace.labels().get(key) == Some(value)))
    }

    /// The namespaces with these labels, or all watched ones if the operator is limited to some.
    pub(crate) fn namespaces(&self, labels: &BTreeMap<String, String>) -> Option<BTreeSet<String>> {
        let Some(store) = &self.namespaces else {
            let name = |scoped: &Scoped| match &scoped.scope {
                Scope::Namespace(name) => Some(name.clone()),
                Scope::All => None,
            };
            return self.scopes.iter().map(name).collect();
        };
        let selected = |namespace: &Namespace| {
            namespace.metadata.deletion_timestamp.is_none()
                && labels.iter().all(|(key, value)| namespace.labels().get(key) == Some(value))
        };
        is_listed(store).then(|| store.state_filter(selected).iter().map(|it| it.name_any()).collect())
    }
}

impl Scope {
    pub(crate) fn contains(&self, namespace: &str) -> bool {
        match self {
            Self::All => true,
            Self::Namespace(name) => name == namespace,
        }
    }
}

fn is_listed<K: Resource<DynamicType = ()> + Clone>(store: &Store<K>) -> bool {
    matches!(store.wait_until_ready().now_or_never(), Some(Ok(())))
}

struct Watches {
    metrics: Metrics,
    changed: watch::Sender<()>,
    tasks: Vec<BoxFuture<'static, ()>>,
}

impl Watches {
    fn add<K>(&mut self, api: Api<K>, config: watcher::Config) -> Store<K>
    where
        K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    {
        let (reader, writer) = store();
        let (metrics, changed) = (self.metrics.clone(), self.changed.clone());
        let events = watcher(api, config).default_backoff().modify(|it| it.meta_mut().managed_fields = None);
        let task = events.reflect(writer).for_each(move |event| {
            let list_failed = matches!(event, Err(watcher::Error::InitialListFailed(_)));
            match event {
                Ok(watcher::Event::Init | watcher::Event::InitApply(_)) => {}
                Ok(_) => changed.send_replace(()),
                Err(error) if crate::stores::is_expired(&error) => {}
                Err(error) => {
                    tracing::warn!(watch = %K::plural(&()), %error, "watch failed; are the CRDs and roles up to date?");
                    metrics.watch_failed(&K::plural(&()));
                }
            }
            async move {
                if list_failed {
                    tokio::time::sleep(RELIST_DELAY).await;
                }
            }
        });
        self.tasks.push(task.boxed());
        reader
    }
}
