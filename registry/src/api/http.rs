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

/// Connections at once: a kubelet, some Prometheus servers and people with curl need a few. Without a bound
/// strangers could take all descriptors of the node, of which its log needs some.
const CONNECTIONS: usize = 256;

/// Connections of one address.
const CONNECTIONS_PER_ADDRESS: usize = 64;

/// Time of a connection, whatever it does: who keeps asking connects again, and who never asks is gone.
const CONNECTION_TIME: Duration = Duration::from_secs(60);

/// What the endpoints tell.
pub trait Health: Send + Sync + 'static {
    /// `Ok` if the node should get traffic, else why not.
    ///
    /// # Errors
    /// The reason, for people.
    fn readiness(&self) -> Result<(), String>;
    /// The text for Prometheus.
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

/// Serves until it is dropped.
pub async fn serve(listener: Box<dyn Listener>, health: Arc<dyn Health>) {
    let routes = router(health);
    // Never ends by itself: failures to accept are retried below.
    let slots = ConnectionSlots::new(CONNECTIONS, CONNECTIONS_PER_ADDRESS);
    if let Err(error) = axum::serve(Accept { listener, slots }, routes).await {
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

struct Accept {
    listener: Box<dyn Listener>,
    slots: ConnectionSlots,
}

impl axum::serve::Listener for Accept {
    type Io = Brief;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> (Self::Io, Self::Addr) {
        let begun = Instant::now();
        loop {
            match self.listener.accept().await {
                // Without a slot it is closed at once.
                Ok((stream, from)) => {
                    if let Some(slot) = self.slots.take(from.ip()) {
                        let end = Box::pin(sleep(CONNECTION_TIME));
                        return (Brief { stream, end, _slot: slot }, from);
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, waited = ?begun.elapsed(), "cannot accept on the HTTP port");
                    // Out of descriptors, mostly: give calls in flight time to end.
                    sleep(Duration::from_millis(100)).await;
                }
            }
        }
    }

    fn local_addr(&self) -> io::Result<Self::Addr> {
        self.listener.local_address()
    }
}

/// A connection with a slot and an end.
struct Brief {
    stream: Box<dyn ByteStream>,
    end: Pin<Box<Sleep>>,
    _slot: ConnectionSlot,
}

impl AsyncRead for Brief {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.end.as_mut().poll(context).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Brief {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        // Also for an answer that nobody reads.
        if self.end.as_mut().poll(context).is_ready() {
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
