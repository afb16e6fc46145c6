//! Builds pages of instances and services, each from a single state.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use registry_proto::raw;
use registry_proto::v1;
use registry_state::{InstanceRecord, ServiceKey, ServiceView, State};
use smol_str::SmolStr;

pub(super) use self::overrides::list_overrides;
use crate::model::convert::{self, DiscoverQuery, Filter, ListQuery, Scope};
use crate::model::limits;
use crate::model::page::PageToken;

mod overrides;

#[cfg(test)]
#[path = "pages_test.rs"]
mod tests;

/// A response with more instances waits for a turn.
const SMALL_INSTANCES: u32 = 128;

/// The work of sending an instance from the cache, as the bytes that take as long to send.
const INSTANCE_COST: usize = 512;

/// The estimated size of a cached page without its instances.
const PAGE_OVERHEAD_BYTES: usize = 256;

/// The response to Discover. `held_for` returns how long mass-expiry protection has held a service's
/// instances.
pub(super) fn discover(
    query: &DiscoverQuery,
    state: &State,
    header: v1::ResponseHeader,
    encoded: &EncodedPages,
    held_for: impl Fn(&ServiceKey) -> Option<Duration>,
) -> raw::ServiceDiscoveryResponse {
    let Some(service) = state.service(&query.namespace, &query.service_name) else {
        return raw::ServiceDiscoveryResponse {
            header: Some(header),
            status: v1::ServiceStatus::Unknown as i32,
            counts: Some(v1::InstanceCounts::default()),
            ..Default::default()
        };
    };
    let unchanged = query
        .if_changed_since
        .is_some_and(|(epoch, revision)| epoch == state.epoch() && service.revision() <= revision);
    let page = if unchanged {
        Arc::default()
    } else if query.filter.is_empty() && query.page_size.is_none() && query.after.is_none() {
        encoded.first_page(&service, state.epoch())
    } else {
        let max_instances = query.page_size.unwrap_or(usize::MAX);
        Arc::new(page(service.instances_after(last_id(query)), &query.filter, max_instances))
    };
    let next_page_token = page.last.as_ref().map(|last| token_after(last, query, &header));
    raw::ServiceDiscoveryResponse {
        header: Some(header),
        instances: page.instances.clone(),
        status: service.status() as i32,
        counts: Some(convert::counts(service.counts())),
        service_revision: service.revision(),
        protection: convert::protection(service.counts(), || held_for(service.key()).unwrap_or_default()),
        unchanged,
        next_page_token: next_page_token.unwrap_or_default(),
    }
}

/// The work of a Discover response, unless it is small.
pub(super) fn bulk_bytes(query: &DiscoverQuery, state: &State) -> Option<usize> {
    let total = state.service(&query.namespace, &query.service_name)?.counts().total;
    (total > SMALL_INSTANCES)
        .then(|| query.page_size.unwrap_or(usize::MAX).min(total as usize) * INSTANCE_COST)
}

/// The last instance ID of the previous page; empty for the first page.
fn last_id(query: &DiscoverQuery) -> &str {
    query.after.as_ref().and_then(|token| token.last.first()).map_or("", String::as_str)
}

fn token_after(instance_id: &str, query: &DiscoverQuery, header: &v1::ResponseHeader) -> String {
    let last = vec![instance_id.to_owned()];
    PageToken { question: query.question, epoch: header.epoch, revision: header.revision, last }.to_string()
}

/// The response to ListServices.
pub(super) fn list_services(
    query: &ListQuery,
    state: &State,
    header: v1::ResponseHeader,
) -> v1::ListServicesResponse {
    let after = query.after.as_ref().map(|token| token.last.as_slice());
    let services: Box<dyn Iterator<Item = ServiceView<'_>>> = match &query.scope {
        Scope::Namespace(namespace) => {
            let after = match after {
                Some([_, name]) => name.as_str(),
                _ => "",
            };
            Box::new(state.services_in(namespace, &query.prefix, after))
        }
        Scope::All | Scope::Service { .. } => {
            let after = match after {
                Some([namespace, name]) => Some(ServiceKey::new(namespace, name)),
                _ => None,
            };
            let services = state.services_from(after.as_ref());
            let has_prefix = |service: &ServiceView<'_>| service.key().name.starts_with(&query.prefix);
            Box::new(
                services
                    .filter(has_prefix)
                    .filter(move |service| after.as_ref() != Some(service.key().as_ref())),
            )
        }
    };
    let mut services = services;
    let page: Vec<_> = services.by_ref().take(query.page_size).map(|service| summary(&service)).collect();
    let has_more = services.next().is_some();
    let next_page_token = match page.last() {
        Some(last) if has_more => {
            let last = vec![last.namespace.clone(), last.service_name.clone()];
            let (epoch, revision) = (header.epoch, header.revision);
            PageToken { question: query.question, epoch, revision, last }.to_string()
        }
        _ => String::new(),
    };
    v1::ListServicesResponse { header: Some(header), services: page, next_page_token }
}

fn summary(service: &ServiceView<'_>) -> v1::ServiceSummary {
    v1::ServiceSummary {
        namespace: service.key().namespace.to_string(),
        service_name: service.key().name.to_string(),
        status: service.status() as i32,
        counts: Some(convert::counts(service.counts())),
        revision: service.revision(),
    }
}

/// Encoded instances, and the ID of the last one if more follow.
#[derive(Debug, Default)]
pub(super) struct Page {
    instances: Vec<Bytes>,
    last: Option<SmolStr>,
}

/// Encodes the instances that pass the filter, up to `max_instances` and the size limit of a response.
fn page<'a>(
    instances: impl Iterator<Item = &'a Arc<InstanceRecord>>,
    filter: &Filter,
    max_instances: usize,
) -> Page {
    let mut page = Page::default();
    let mut remaining_bytes = limits::PAGE_BYTES;
    let mut last: Option<&InstanceRecord> = None;
    for instance in instances.filter(|instance| filter.matches(instance)) {
        let encoded = convert::encode_instance(instance);
        // Tag and length take up to five bytes.
        let size = encoded.len() + 5;
        if page.instances.len() == max_instances || size > remaining_bytes {
            page.last = last.map(|last| last.instance_id.clone());
            break;
        }
        remaining_bytes -= size;
        page.instances.push(encoded);
        last = Some(instance);
    }
    page
}

/// Caches the unfiltered first page of each service, so that it is encoded once per change.
#[derive(Debug)]
pub(super) struct EncodedPages {
    /// In bytes. A full cache is cleared and refills on demand.
    capacity: usize,
    cache: Mutex<Cache>,
}

#[derive(Debug, Default)]
struct Cache {
    pages: HashMap<Arc<ServiceKey>, CachedPage>,
    bytes: usize,
}

#[derive(Debug)]
struct CachedPage {
    epoch: u64,
    revision: u64,
    bytes: usize,
    page: Arc<Page>,
}

impl EncodedPages {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity, cache: Mutex::default() }
    }

    /// The unfiltered first page of a service.
    fn first_page(&self, service: &ServiceView<'_>, epoch: u64) -> Arc<Page> {
        let (key, revision) = (service.key(), service.revision());
        let found =
            self.cache.lock().pages.get(key).map(|entry| (entry.epoch, entry.revision, entry.page.clone()));
        match &found {
            Some((cached_epoch, cached_revision, page))
                if (*cached_epoch, *cached_revision) == (epoch, revision) =>
            {
                return page.clone();
            }
            _ => {}
        }
        let page = Arc::new(page(service.instances(), &Filter::default(), usize::MAX));
        // A reader of an older state must not replace a newer cached page.
        if found.is_none_or(|(cached_epoch, cached_revision, _)| {
            cached_epoch != epoch || cached_revision < revision
        }) {
            self.insert(key.clone(), epoch, revision, page.clone());
        }
        page
    }

    fn insert(&self, key: Arc<ServiceKey>, epoch: u64, revision: u64, page: Arc<Page>) {
        let bytes = PAGE_OVERHEAD_BYTES + page.instances.iter().map(Bytes::len).sum::<usize>();
        let mut cache = self.cache.lock();
        if cache.bytes + bytes > self.capacity {
            *cache = Cache::default();
        }
        cache.bytes += bytes;
        if let Some(old) = cache.pages.insert(key, CachedPage { epoch, revision, bytes, page }) {
            cache.bytes -= old.bytes;
        }
    }
}
