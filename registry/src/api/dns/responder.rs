//! Answers DNS queries with anonymous stale reads, which need no quorum.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use registry_dns::{Query, Response, ResponseCode, Transport, Zones};
use tokio::time::Instant;

use super::endpoints::Endpoints;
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

    /// Returns `None` if the message is not a query. The time since `arrived` counts toward load shedding.
    pub(super) async fn respond(
        &self,
        bytes: &[u8],
        from: SocketAddr,
        transport: Transport,
        arrived: Instant,
    ) -> Option<Vec<u8>> {
        let received = Instant::now();
        let response = self.answer(Query::parse(&self.zones, bytes, transport)?, from, arrived).await;
        let took = received.elapsed();
        let transport = if transport == Transport::Udp { "udp" } else { "tcp" };
        self.metrics.dns_query(transport, code_name(response.code), response.truncated, took);
        if took > TIME_SLICE {
            tokio::task::yield_now().await;
        }
        Some(response.bytes)
    }

    async fn answer(&self, query: Query<'_>, from: SocketAddr, arrived: Instant) -> Response {
        let without_instances = |query: Query<'_>| query.answer(|_| Vec::new(), &mut rand::rng());
        if !query.needs_lookup() {
            return without_instances(query);
        }
        let remote = Some((from.ip().to_canonical(), from.port()).into());
        let connection = Some(Arc::new(Connection { remote, ..Connection::default() }));
        // A node that is still catching up fails immediately, and the resolver tries another.
        let context = Context::new(Credentials { connection, authorization: None }, Some(Duration::ZERO))
            .queued_since(arrived);
        let freshness = Freshness { consistency: Consistency::Stale, ..Freshness::default() };
        match self.service.read(&context, "Dns", ReadScope::Visible, &freshness).await {
            Ok(catalog) => self.answer_from(&catalog, query).await,
            Err(failure) => match failure.kind() {
                Error::Unauthenticated(_) | Error::PermissionDenied(_) => without_instances(query),
                Error::RateLimited { .. } => query.fail(ResponseCode::Refused),
                _ => query.fail(ResponseCode::ServFail),
            },
        }
    }

    async fn answer_from(&self, catalog: &Catalog, query: Query<'_>) -> Response {
        let mut found = Vec::with_capacity(query.selectors().len());
        for selector in query.selectors() {
            found.push(Endpoints::find(&self.service, catalog, selector, query.has_ports()).await);
        }
        // A sample that overflows the response is truncated like the whole list.
        let (count, mut found) = (query.excess_records(), found.iter());
        query.answer(
            |selector| found.next().map_or(Vec::new(), |found| found.sample(selector, count)),
            &mut rand::rng(),
        )
    }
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
