//! Watches Services and EndpointSlices, and wakes the jobs that a change affects.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::Resource;
use kube::core::NamespaceResourceScope;
use kube::runtime::watcher;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;

use super::binding::{Annotated, Direction, Target};
use super::cache::{Cache, Cached};
use super::jobs::Job;
use super::slice::Slice;
use super::{Name, Syncer};
use crate::stores::{Scope, is_expired};

/// Objects per list request. A page is decoded in full before it is compacted.
const PAGE_SIZE: u32 = 100;

/// Constant, because a growing backoff would keep endpoints stale after an API server outage.
const RETRY_DELAY: Duration = Duration::from_secs(2);

impl Cached for Annotated {
    type Object = Service;
    /// `None` selects the Services with invalid annotations.
    type Key = Option<Target>;

    fn compact(service: Service) -> Option<Self> {
        Self::parse(&service)
    }

    fn key(&self) -> Option<Target> {
        self.binding.as_ref().ok().map(|binding| binding.target.clone())
    }
}

impl Cached for Slice {
    type Object = EndpointSlice;
    type Key = Name;

    fn compact(slice: EndpointSlice) -> Option<Self> {
        Self::parse(slice)
    }

    fn key(&self) -> Name {
        self.service.clone()
    }
}

impl Syncer {
    pub(super) fn start_watches(self: &Arc<Self>) {
        for scope in &self.setup.scopes {
            self.spawn(self.clone().watch(scope.clone(), |it| &it.services, Self::wake_service));
            self.spawn(self.clone().watch(scope.clone(), |it| &it.slices, Self::slice_changed));
        }
    }

    async fn watch<T, K>(
        self: Arc<Self>,
        scope: Scope,
        cache: fn(&Self) -> &Mutex<Cache<T>>,
        changed: fn(&Arc<Self>, &T),
    ) where
        T: Cached<Object = K>,
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>,
        K: Clone + Debug + DeserializeOwned + Send + 'static,
    {
        let config = watcher::Config::default().page_size(PAGE_SIZE);
        let mut events = watcher(scope.api::<K>(&self.setup.client), config).boxed();
        while let Some(event) = events.next().await {
            match event {
                Ok(event) => {
                    let values = cache(&self).lock().apply(&scope, event);
                    values.iter().for_each(|value| changed(&self, value));
                }
                Err(error) if is_expired(&error) => {}
                Err(error) => {
                    tracing::warn!(watch = %K::plural(&()), %error, "sync watch failed; retrying");
                    self.setup.metrics.watch_failed(&K::plural(&()));
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    pub(super) fn wake_service(self: &Arc<Self>, service: &Annotated) {
        self.wake(match &service.binding {
            Ok(binding) if service.direction == Direction::Export => Job::Export(binding.target.clone()),
            _ => Job::Service(service.name.clone()),
        });
    }

    fn slice_changed(self: &Arc<Self>, slice: &Slice) {
        let service = self.services.lock().get(&slice.service);
        if slice.imported_for.is_some() {
            self.wake(Job::Service(slice.service.clone()));
        } else if let Some(service) = service {
            self.wake_service(&service);
        }
    }
}
