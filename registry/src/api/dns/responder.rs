//! Answers DNS queries with anonymous stale reads, which need no quorum.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use registry_dns::{Endpoint, Query, Response, ResponseCode, Selector, Transport, Zones};
use registry_state::{CheckStatus, InstanceRecord, InstanceState};
use tokio::time::Instant;

use crate::config::ValidConfig;
use crate::error::Error;
use crate::metrics::Metrics;
use crate::model::convert::{Consistency, Freshness};
use crate::service::{Catalog, Connection, Context, Credentials, ReadScope, Service};

/// A worker yields after a query that took this long, so that large services cannot starve other requests.
const TIME_SLICE: Duration = Duration::from_micros(200);

pub(crate) struct Responder {
    service: Service,
    zones: Zones,
    pub(super) metrics: Metrics,
}

impl Responder {
    pub(crate) fn new(service: Service, config: &ValidConfig, metrics: Metrics) -> Self {
        let zones =
            Zones::new(&config.dns.zone, &config.consul.datacenter, &config.node.host, config.dns.ttl);
        Self { service, zones, metrics }
    }

    /// Returns `None` if the message is not a query.
    pub(super) async fn respond(
        &self,
        bytes: &[u8],
        from: SocketAddr,
        transport: Transport,
    ) -> Option<Vec<u8>> {
        let received = Instant::now();
        let response = self.answer(Query::parse(&self.zones, bytes, transport)?, from).await;
        let took = received.elapsed();
        let transport = if transport == Transport::Udp { "udp" } else { "tcp" };
        self.metrics.dns_query(transport, code_name(response.code), response.truncated, took);
        if took > TIME_SLICE {
            tokio::task::yield_now().await;
        }
        Some(response.bytes)
    }

    async fn answer(&self, query: Query<'_>, from: SocketAddr) -> Response {
        let without_instances = |query: Query<'_>| query.answer(|_| Vec::new(), &mut rand::rng());
        if !query.needs_lookup() {
            return without_instances(query);
        }
        let remote = Some((from.ip().to_canonical(), from.port()).into());
        let connection = Some(Arc::new(Connection { remote, ..Connection::default() }));
        // A node that is still catching up fails immediately, and the resolver tries another.
        let context = Context::new(Credentials { connection, authorization: None }, Some(Duration::ZERO));
        let freshness = Freshness { consistency: Consistency::Stale, ..Freshness::default() };
        match self.service.read(&context, "Dns", ReadScope::Visible, &freshness).await {
            Ok(catalog) => query.answer(|selector| endpoints(&catalog, selector), &mut rand::rng()),
            Err(failure) => match failure.kind() {
                Error::Unauthenticated(_) | Error::PermissionDenied(_) => without_instances(query),
                Error::RateLimited { .. } => query.fail(ResponseCode::Refused),
                _ => query.fail(ResponseCode::ServFail),
            },
        }
    }
}

fn endpoints<'a>(catalog: &'a Catalog, selector: &Selector) -> Vec<Endpoint<'a>> {
    let services = catalog.state().services_ignoring_case(&selector.namespace, &selector.service);
    let instances =
        services.filter(|service| catalog.may_read(service.key())).flat_map(|service| service.instances());
    instances.filter_map(|instance| endpoint(instance, selector)).collect()
}

fn endpoint<'a>(instance: &'a InstanceRecord, selector: &Selector) -> Option<Endpoint<'a>> {
    let has_tag = |wanted| instance.ordered_tags().any(|tag| tag.eq_ignore_ascii_case(wanted));
    if instance.state() != InstanceState::Up
        || instance.weight() == 0
        || !selector.tag.as_deref().is_none_or(has_tag)
    {
        return None;
    }
    let content = &instance.content;
    let port = match &selector.port {
        Some(wanted) => content.ports.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted))?.1,
        None => content.port,
    };
    let is_overridden = instance.operator_override.as_ref().is_some_and(|set| set.weight.is_some());
    let weight = match instance.agent() {
        Some(agent) if !is_overridden && instance.check_status() == CheckStatus::Warning => {
            agent.warning_weight.try_into().unwrap_or(u16::MAX)
        }
        _ => instance.weight(),
    };
    Some(Endpoint { host: &content.host, port, weight })
}

fn code_name(code: ResponseCode) -> &'static str {
    match code {
        ResponseCode::NoError => "NOERROR",
        ResponseCode::NXDomain => "NXDOMAIN",
        ResponseCode::Refused => "REFUSED",
        ResponseCode::FormErr => "FORMERR",
        ResponseCode::NotImp => "NOTIMP",
        ResponseCode::BADVERS => "BADVERS",
        _ => "SERVFAIL",
    }
}
