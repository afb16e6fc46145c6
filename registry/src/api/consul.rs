//! Consul's discovery API and Prometheus HTTP service discovery, over the service layer.
//!
//! The crate `registry-consul` has the formats. There are no agents: the caller's address stands for one.

mod agent;
mod call;
mod encoding;
mod failure;
mod lists;
mod status;
mod write;

use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::{ALLOW, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode};
use registry_consul::Endpoint;

use self::call::Call;
use self::failure::{Failure, Result};
use super::web::Route;
use crate::config::{ConsulConfig, ValidConfig};
use crate::service::Service;

const OVERVIEW: &str = "this port serves Consul's discovery API (/v1/catalog, /v1/health, /v1/agent, \
                        /v1/status) and /prometheus/sd";

struct Api {
    service: Service,
    config: ConsulConfig,
    datacenter: Arc<str>,
}

/// Serves every path of the Consul listener.
pub fn router(service: Service, config: &ValidConfig) -> Router {
    let api =
        Api { service, config: config.consul.clone(), datacenter: config.consul.datacenter.as_str().into() };
    Router::new().fallback(handle).with_state(Arc::new(api))
}

async fn handle(State(api): State<Arc<Api>>, request: Parts, body: Bytes) -> Result<Response> {
    let endpoint = Endpoint::parse(request.uri.path())?;
    let call = Call::new(&api, &request)?;
    let route = route(&endpoint, request.uri.path(), call.query.index > 0);
    let mut response = dispatch(&call, endpoint, &request, &body).await.into_response();
    response.extensions_mut().insert(route);
    Ok(response)
}

/// The rarer handlers are boxed, which keeps the future of a blocked query small.
async fn dispatch(call: &Call<'_>, endpoint: Endpoint, request: &Parts, body: &[u8]) -> Result<Response> {
    match endpoint {
        Endpoint::Unknown => Err(Failure::new(StatusCode::NOT_FOUND, format!("unknown path: {OVERVIEW}"))),
        Endpoint::Unsupported(feature) => {
            Err(Failure::new(StatusCode::NOT_IMPLEMENTED, format!("{feature} is not supported: {OVERVIEW}")))
        }
        Endpoint::Write(_) if request.method != Method::PUT => Ok(wrong_method("PUT")),
        Endpoint::Write(write) => Ok(Box::pin(write::apply(call, write, body)).await.into_response()),
        _ if !matches!(request.method, Method::GET | Method::HEAD) => Ok(wrong_method("GET")),
        Endpoint::List(listing, service) => lists::list(call, listing, service).await,
        Endpoint::Prometheus => Box::pin(lists::prometheus(call, request.uri.query().unwrap_or(""))).await,
        Endpoint::Agent(read) => Box::pin(agent::read(call, read)).await,
        Endpoint::Leader => Box::pin(status::leader(call)).await,
        Endpoint::Peers => Box::pin(status::peers(call)).await,
    }
}

fn route(endpoint: &Endpoint, path: &str, is_blocking: bool) -> Route {
    Route(match endpoint {
        Endpoint::List(..) => match (path.starts_with("/v1/health/"), is_blocking) {
            (true, false) => "health",
            (true, true) => "health_blocking",
            (false, false) => "catalog",
            (false, true) => "catalog_blocking",
        },
        Endpoint::Agent(_) => "agent_read",
        Endpoint::Write(_) => "agent_write",
        Endpoint::Leader | Endpoint::Peers => "status",
        Endpoint::Prometheus => "prometheus_sd",
        Endpoint::Unsupported(_) => "unsupported",
        Endpoint::Unknown => "other",
    })
}

fn wrong_method(allowed: &'static str) -> Response {
    let failure = Failure::new(StatusCode::METHOD_NOT_ALLOWED, format!("method not allowed: use {allowed}"));
    ([(ALLOW, allowed)], failure).into_response()
}

fn json(body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(body.into().into());
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}
