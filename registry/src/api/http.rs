//! Plain HTTP for probes and Prometheus: `/livez`, `/readyz` (P/N11) and `/metrics`.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use registry_client::transport::ByteStream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use crate::api::connection_slots::{ConnectionSlot, ConnectionSlots};
use crate::process::environment::Listener;

#[cfg(test)]
mod http_test;

/// The connection limit. The kubelet, Prometheus servers and curl need only a few. Without a limit, clients
/// could use up the file descriptors that the log needs.
const MAX_CONNECTIONS: usize = 256;

/// The connection limit per source address.
const MAX_CONNECTIONS_PER_ADDRESS: usize = 64;

/// The lifetime of a connection, whether it is active or idle. Active clients reconnect.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(60);

/// The source of the endpoints' responses.
pub trait Health: Send + Sync + 'static {
    /// Whether the node should receive traffic.
    ///
    /// # Errors
    /// A human-readable reason why it should not.
    fn readiness(&self) -> Result<(), String>;
    /// The metrics in the OpenMetrics text format.
    fn metrics(&self) -> String;
}

/// The probe and metrics endpoints.
pub(crate) fn router(health: Arc<dyn Health>) -> Router {
    Router::new()
        .route("/livez", get(|| async { "alive\n" }))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .with_state(health)
}

/// Whether [`router`] serves the path.
pub(super) fn serves(path: &str) -> bool {
    matches!(path, "/livez" | "/readyz" | "/metrics")
}

/// Serves the probe and metrics endpoints until the future is dropped.
pub async fn serve(listener: Box<dyn Listener>, health: Arc<dyn Health>) {
    let routes = router(health);
    // The server never ends on its own, because `LimitedListener` retries failed accepts.
    let slots = ConnectionSlots::new(MAX_CONNECTIONS, MAX_CONNECTIONS_PER_ADDRESS);
    if let Err(error) = axum::serve(LimitedListener { listener, slots }, routes).await {
        tracing::error!(%error, "HTTP listener stopped");
    }
}

async fn readyz(State(health): State<Arc<dyn Health>>) -> impl IntoResponse {
    match health.readiness() {
        Ok(()) => (StatusCode::OK, "ready\n".to_owned()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    }
}

async fn metrics(State(health): State<Arc<dyn Health>>) -> impl IntoResponse {
    const TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, TYPE)], health.metrics())
}

struct LimitedListener {
    listener: Box<dyn Listener>,
    slots: ConnectionSlots,
}

impl axum::serve::Listener for LimitedListener {
    type Io = TimedConnection;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        let started = Instant::now();
        loop {
            match self.listener.accept().await {
                // A connection that gets no slot is closed immediately.
                Ok((stream, from)) => {
                    if let Some(slot) = self.slots.take(from.ip()) {
                        let expiry = Box::pin(sleep(CONNECTION_LIFETIME));
                        return (TimedConnection { stream, expiry, _slot: slot }, from);
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, waited = ?started.elapsed(), "cannot accept on the HTTP port");
                    // Usually no file descriptor is free, so give requests in flight time to finish.
                    sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<Self::Addr> {
        self.listener.local_address()
    }
}

/// A connection that holds a slot and fails after [`CONNECTION_LIFETIME`].
struct TimedConnection {
    stream: Box<dyn ByteStream>,
    expiry: Pin<Box<Sleep>>,
    _slot: ConnectionSlot,
}

impl AsyncRead for TimedConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.expiry.as_mut().poll(context).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for TimedConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        // The lifetime also ends a response that the client does not read.
        if self.expiry.as_mut().poll(context).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
