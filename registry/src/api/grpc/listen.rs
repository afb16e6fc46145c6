//! Accepts connections and serves gRPC over HTTP/2.
//!
//! A custom accept loop enforces connection limits and a handshake timeout before HTTP/2 starts (P/O5).

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use futures::future::{Either, ok};
use http::header::CONTENT_TYPE;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioIo, TokioTimer};
use registry_client::transport::ByteStream;
use registry_tls::Session;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tonic::body::Body;
use tonic::service::Routes;
use tower::ServiceExt;

use super::abortable::AbortableExecutor;
use super::admin::Caller;
use super::handshake::{Established, Handshakes};
use super::observe::{Call, ObserveCalls};
use super::receiving::Receiving;
use super::sending::Sending;
use crate::api::connection_slots::{ConnectionSlots, Limit};
use crate::api::log_throttle::LogThrottle;
use crate::api::tls::TransportSecurity;
use crate::config::LimitsConfig;
use crate::metrics::security::OpenViolation;
use crate::model::limits;
use crate::process::environment::Listener;
use crate::service::memory_budget::MemoryBudget;

/// Pause after a failed accept: out of descriptors, which others give back.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Time between GOAWAY and closing a connection that is no longer acceptable.
const EVICTION_GRACE: Duration = Duration::from_secs(1);

/// A running listener. Dropping it does not stop it.
#[derive(Debug, Clone)]
pub struct Server {
    address: SocketAddr,
    goaway: CancellationToken,
    close: CancellationToken,
    tasks: TaskTracker,
}

impl Server {
    /// Serves `routes` on `listener` until [`Server::go_away`] or [`Server::close`].
    ///
    /// # Errors
    /// If the listener does not know its address.
    pub fn start(
        listener: Box<dyn Listener>,
        routes: Routes,
        calls: Arc<dyn ObserveCalls>,
    ) -> io::Result<Self> {
        Self::with_limits(listener, routes, calls, LimitsConfig::default())
    }

    /// Like [`Server::start`], with configured connection limits.
    ///
    /// # Errors
    /// If the listener does not know its address.
    pub fn with_limits(
        listener: Box<dyn Listener>,
        routes: Routes,
        calls: Arc<dyn ObserveCalls>,
        config: LimitsConfig,
    ) -> io::Result<Self> {
        Self::with_security(listener, routes, calls, config, TransportSecurity::default())
    }

    /// Like [`Server::with_limits`], accepting or requiring TLS as `security` specifies.
    ///
    /// # Errors
    /// If the listener does not know its address.
    pub fn with_security(
        listener: Box<dyn Listener>,
        routes: Routes,
        calls: Arc<dyn ObserveCalls>,
        config: LimitsConfig,
        security: TransportSecurity,
    ) -> io::Result<Self> {
        let server = Self {
            address: listener.local_address()?,
            goaway: CancellationToken::new(),
            close: CancellationToken::new(),
            tasks: TaskTracker::new(),
        };
        let service = Handler {
            routes: routes.prepare(),
            handshakes: Handshakes::new(security.clone(), calls.clone()),
            security,
            calls,
            receiving: MemoryBudget::new(limits::RECEIVING_BYTES, "partially received requests"),
            sending: MemoryBudget::new(limits::SENDING_BYTES, "unread responses"),
        };
        let slots = ConnectionSlots::new(config.connections, config.connections_per_address);
        let accept = Accept { server: server.clone(), service, slots, refusal_log: LogThrottle::default() };
        server.tasks.spawn(accept.run(listener));
        Ok(server)
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops accepting and says GOAWAY on every connection; calls in flight go on.
    pub fn go_away(&self) {
        self.goaway.cancel();
        self.tasks.close();
    }

    /// Waits until the last connection has ended, after [`Server::go_away`] or [`Server::close`].
    pub async fn ended(&self) {
        self.tasks.wait().await;
    }

    /// Closes the listener and every connection at once.
    pub fn close(&self) {
        self.close.cancel();
        self.go_away();
    }
}

struct Accept {
    server: Server,
    service: Handler,
    slots: ConnectionSlots,
    refusal_log: LogThrottle,
}

/// What answers the requests of every connection. A clone is the same.
#[derive(Clone)]
struct Handler {
    routes: Routes,
    calls: Arc<dyn ObserveCalls>,
    handshakes: Handshakes,
    security: TransportSecurity,
    /// For requests that have begun to come.
    receiving: MemoryBudget,
    /// For unread responses yet.
    sending: MemoryBudget,
}

impl Accept {
    async fn run(self, mut listener: Box<dyn Listener>) {
        loop {
            let accepted = tokio::select! {
                biased;
                () = self.server.goaway.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, from)) => self.admit(stream, from),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection; raise the limit of open files");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    fn report_refusal(&self, limit: Limit, from: SocketAddr) {
        let (reason, setting) = match limit {
            Limit::Total => ("total", "limits.connections"),
            Limit::PerAddress => ("per_address", "limits.connections_per_address"),
        };
        self.service.calls.refused(reason);
        if self.refusal_log.allow() {
            let listener = self.server.address;
            tracing::warn!(%from, %listener, setting, "connection limit reached; refusing new connections");
        }
    }

    fn admit(&self, stream: Box<dyn ByteStream>, from: SocketAddr) {
        let slot = match self.slots.try_take(from.ip()) {
            Ok(slot) => slot,
            Err(limit) => return self.report_refusal(limit, from),
        };
        let service = self.service.clone();
        let server = self.server.clone();
        self.server.tasks.spawn(async move {
            let served = tokio::select! {
                biased;
                () = server.close.cancelled() => Ok(()),
                served = serve(stream, from, service, &server.goaway) => served,
            };
            if let Err(error) = served {
                tracing::debug!(%from, %error, "connection ended");
            }
            drop(slot);
        });
    }
}

async fn serve(
    stream: Box<dyn ByteStream>,
    from: SocketAddr,
    Handler { routes, calls, handshakes, security, receiving, sending }: Handler,
    goaway: &CancellationToken,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let Established { stream, connection, session } =
        timeout(limits::HANDSHAKE_TIMEOUT, Box::pin(handshakes.accept(stream, from))).await??;
    let evicted = eviction(session, security.is_strict() && !connection.encrypted, from);
    let connection = Arc::new(connection);
    let service = hyper::service::service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(Caller(from));
        request.extensions_mut().insert(connection.clone());
        let call = Call::begin(&request, calls.clone());
        let request = request.map(|body| Receiving::new(body, receiving.clone()));
        let sending = sending.clone();
        let admitted = security.admit(&connection, request.uri().path());
        let (response, violation) = match (check_content_type(&request), admitted) {
            (Some(rejection), _) => (Either::Right(ok(rejection)), None),
            (None, Err(status)) => (Either::Right(ok(status.into_http())), None),
            (None, Ok(violation)) => (Either::Left(routes.clone().oneshot(request)), violation),
        };
        let wrap = |body| holding(Body::new(Sending::new(body, sending)), violation);
        call.watch(response.map_ok(|response| response.map(wrap)))
    });
    let http2 = builder().serve_connection(TokioIo::new(stream), service);
    tokio::pin!(http2, evicted);
    let mut draining = false;
    loop {
        tokio::select! {
            biased;
            () = &mut evicted => break,
            ended = &mut http2 => return Ok(ended?),
            () = goaway.cancelled(), if !draining => http2.as_mut().graceful_shutdown(),
        }
        draining = true;
    }
    http2.as_mut().graceful_shutdown();
    Ok(timeout(EVICTION_GRACE, http2).await??)
}

/// Resolves when a connection must be closed. A `refused` one stays open only to deliver its errors.
async fn eviction(session: Option<Session>, refused: bool, from: SocketAddr) {
    match session {
        Some(session) => {
            let reason = session.invalidated().await;
            tracing::info!(%from, %reason, "closing a connection whose certificate is no longer valid");
        }
        None if refused => sleep(limits::HANDSHAKE_TIMEOUT).await,
        None => std::future::pending().await,
    }
}

/// Keeps a violation open until the response body is dropped.
fn holding(body: Body, violation: Option<OpenViolation>) -> Body {
    let Some(violation) = violation else { return body };
    Body::new(body.map_err(move |error| {
        let _captured = &violation;
        error
    }))
}

/// Rejects non-gRPC requests with HTTP 415, so that plain HTTP/2 clients do not read an error as success.
fn check_content_type<B>(request: &Request<B>) -> Option<Response<Body>> {
    let value = request.headers().get(CONTENT_TYPE);
    let suffix = value.and_then(|value| value.as_bytes().strip_prefix(b"application/grpc"));
    if matches!(suffix, Some([] | [b'+' | b';', ..])) {
        return None;
    }
    let mut response = tonic::Status::invalid_argument("content-type must be application/grpc").into_http();
    *response.status_mut() = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    Some(response)
}

fn builder() -> http2::Builder<AbortableExecutor> {
    let mut builder = http2::Builder::new(AbortableExecutor);
    builder
        .timer(TokioTimer::new())
        // gRPC has no use for it, and it would be the one wall clock in a simulation.
        .auto_date_header(false)
        .max_concurrent_streams(limits::STREAMS_PER_CONNECTION)
        .max_header_list_size(limits::HEADER_LIST_BYTES)
        .max_pending_accept_reset_streams(limits::PENDING_RESETS)
        .max_local_error_reset_streams(limits::LOCAL_RESETS)
        .keep_alive_interval(limits::KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(limits::KEEP_ALIVE_TIMEOUT);
    builder
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_content_types_get_http_415() {
        let status = |value| {
            let request = Request::builder().header(CONTENT_TYPE, value).body(()).unwrap();
            check_content_type(&request).map(|response| response.status().as_u16())
        };
        assert_eq!(["application/grpc", "application/grpc+proto"].map(status), [None; 2]);
        assert_eq!(["application/json", "application/grpc-web", ""].map(status), [Some(415); 3]);
    }
}
