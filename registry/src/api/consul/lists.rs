//! Catalog, health and Prometheus queries. Each response comes from one revision.

use std::sync::Arc;
use std::time::Duration;

use axum::response::Response;
use bytes::Bytes;
use http::{HeaderValue, StatusCode};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use registry_consul::prometheus::Targets;
use registry_consul::response::{Body, Encoder, index};
use registry_consul::{Listing, Selection};
use registry_state::access::Verb;
use registry_state::{InstanceRecord, Revision, ServiceKey, ServiceView};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use super::failure::needs_credentials;
use super::{Call, Failure, Result, json};
use crate::error::Error;
use crate::model::limits;
use crate::service::{self, Catalog, Topic};

/// A response over more instances is encoded on a blocking thread, so that it does not delay other requests.
const INLINE_INSTANCES: usize = 512;
const LARGE_RESPONSES: usize = 2;
const CACHE_BYTES: u64 = 32 << 20;

/// The resources that list requests share.
pub(super) struct Lists {
    large: Arc<Semaphore>,
    /// Complete `catalog/services` bodies. Every Spring application polls this list, which covers all instances.
    names: Cache<(Topic, Revision), Bytes, BodySize>,
}

#[derive(Clone)]
struct BodySize;

impl<K> Weighter<K, Bytes> for BodySize {
    fn weight(&self, _: &K, body: &Bytes) -> u64 {
        // The buffer's capacity exceeds its length.
        4_096 + 2 * body.len() as u64
    }
}

impl Lists {
    pub(super) fn new() -> Self {
        Self {
            large: Arc::new(Semaphore::new(LARGE_RESPONSES)),
            names: Cache::with_weighter(32, CACHE_BYTES, BodySize),
        }
    }
}

pub(super) async fn list(call: &Call<'_>, listing: Listing, service: Option<String>) -> Result<Response> {
    let query = &call.query;
    let namespace = query.namespace.as_str();
    let topic = match service {
        Some(name) => Topic::Service(ServiceKey::new(namespace, &name)),
        None if listing == Listing::Services && query.filter.is_empty() => Topic::Names(namespace.into()),
        None => Topic::Namespace(namespace.into()),
    };
    let is_names = matches!(topic, Topic::Names(_));
    let selection = Selection::new(listing, query)?;
    let catalog = match read(call, &topic).await {
        // Spring's health indicator sends no token, and an error would mark its application as down.
        Err(error) if is_names && query.index == 0 && needs_credentials(&error) => {
            return Ok(Metadata { is_filtered: true, ..Metadata::default() }.attach(json("{}")));
        }
        catalog => catalog?,
    };

    let state = catalog.state();
    let mut metadata = Metadata {
        revision: state.revision(),
        age: catalog.staleness().map_or(Duration::ZERO, |age| age.bound),
        has_leader: catalog.staleness().is_none() || call.api.service.knows_leader(),
        is_filtered: false,
    };
    let size = if let Topic::Service(_) = topic {
        let revisions = services(&catalog, &topic).map(|service| service.revision());
        metadata.revision = revisions.max().unwrap_or(state.revision());
        services(&catalog, &topic).map(|service| service.counts().total).sum()
    } else {
        metadata.is_filtered = !catalog.allows(Verb::Read, namespace, "");
        state.namespace_counts(namespace).total
    };

    let cache_key =
        (is_names && !metadata.is_filtered && !query.pretty).then(|| (topic.clone(), state.revision()));
    let body = encode(call, size as usize, move |encoder| {
        selection.encode(&mut services(&catalog, &topic).flat_map(records), encoder)
    });
    let body = match cache_key {
        Some(key) => call.api.lists.names.get_or_insert_async(&key, body).await?,
        None => body.await?,
    };
    Ok(metadata.attach(json(body)))
}

pub(super) async fn prometheus(call: &Call<'_>, query: &str) -> Result<Response> {
    let targets = Targets::parse(query)?;
    let catalog = call.read("PrometheusTargets").await?;
    let body = encode(call, catalog.state().counts().total as usize, move |_| {
        let services = catalog.state().services_from(None).filter(|service| catalog.may_read(service.key()));
        targets.encode(&mut services.flat_map(records))
    });
    body.await.map(json)
}

/// Runs an encoder that visits `instances` records.
pub(super) async fn encode(
    call: &Call<'_>,
    instances: usize,
    body: impl FnOnce(Encoder<'_>) -> Body + Send + 'static,
) -> Result<Bytes> {
    if instances <= INLINE_INSTANCES {
        return Ok(body(call.encoder())?.into());
    }
    let Ok(Ok(permit)) = timeout(limits::UNARY_DEADLINE, call.api.lists.large.clone().acquire_owned()).await
    else {
        let error = Error::Overloaded { what: "large responses in flight", retry_after: limits::SHED_RETRY };
        return Err(call.api.service.error(error).into());
    };
    let (datacenter, pretty) = (call.api.config.datacenter.clone(), call.query.pretty);
    let task = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        body(Encoder { datacenter: &datacenter, pretty })
    });
    Ok(task.await.map_err(|error| Failure::new(StatusCode::INTERNAL_SERVER_ERROR, error))??.into())
}

async fn read(call: &Call<'_>, topic: &Topic) -> service::Result<Catalog> {
    let after = call.query.index.checked_sub(index(0));
    // Jitter spreads out clients that started together.
    let until = after.map(|_| Instant::now() + call.query.wait().mul_f64(1.0 + rand::random::<f64>() / 16.0));
    call.retry(|mut context| async move {
        context.timeout = until.map(|until| until.saturating_duration_since(context.caller.arrived));
        call.api.service.read_topic(&context, "ConsulCatalog", topic, &call.freshness(), after).await
    })
    .await
}

/// The services of a topic that the caller may read.
fn services<'a>(catalog: &'a Catalog, topic: &'a Topic) -> impl Iterator<Item = ServiceView<'a>> {
    let services: Box<dyn Iterator<Item = ServiceView<'a>>> = match topic {
        Topic::Service(key) => Box::new(catalog.state().services_ignoring_case(&key.namespace, &key.name)),
        _ => Box::new(catalog.state().services_in(topic.namespace(), "", "")),
    };
    services.filter(|service| catalog.may_read(service.key()))
}

fn records(service: ServiceView<'_>) -> impl Iterator<Item = &InstanceRecord> {
    service.instances().map(Arc::as_ref)
}

/// The content of the `X-Consul-*` headers.
#[derive(Default)]
struct Metadata {
    revision: Revision,
    age: Duration,
    has_leader: bool,
    is_filtered: bool,
}

impl Metadata {
    fn attach(self, mut response: Response) -> Response {
        let flag = |value| HeaderValue::from_static(if value { "true" } else { "false" });
        let headers = response.headers_mut();
        headers.insert("x-consul-index", index(self.revision).into());
        headers.insert("x-consul-knownleader", flag(self.has_leader));
        headers.insert("x-consul-lastcontact", (self.age.as_millis() as u64).into());
        if self.is_filtered {
            headers.insert("x-consul-results-filtered-by-acls", flag(true));
        }
        response
    }
}
