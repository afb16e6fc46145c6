//! The operator's `/livez`, `/readyz` and `/metrics` endpoints.
//!
//! The operator is live if the process responds. It is ready if the CRD is installed and no watch is stuck,
//! since an operator that no longer sees its objects would otherwise look healthy. Readiness says nothing
//! about the clusters, which report their health in their conditions.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpSocket};

use crate::metrics::Metrics;

/// Watch errors less than this far apart count as one failure. It covers the default maximum backoff (30 s
/// plus as much jitter) and one attempt that hits the read timeout (120 s).
const FAILURE_WINDOW: Duration = Duration::from_secs(180);

/// A longer watch failure makes the operator unready. An API server restart takes less time.
const STUCK_AFTER: Duration = Duration::from_secs(60);

/// The operator's readiness state, shared by all clones.
#[derive(Debug, Clone, Default)]
pub struct Health {
    state: Arc<Mutex<Checks>>,
}

#[derive(Debug, Default)]
struct Checks {
    crd: Option<bool>,
    watches: BTreeMap<String, Watch>,
}

#[derive(Debug, Default)]
struct Watch {
    synced: bool,
    failure: Option<Failure>,
}

#[derive(Debug, Clone)]
struct Failure {
    first: Instant,
    last: Instant,
    error: String,
}

impl Health {
    /// Records whether the CRD is installed.
    pub fn crd_found(&self, found: bool) {
        self.with(|checks| checks.crd = Some(found));
    }

    /// Registers a watch that is not synced yet. `name` identifies its resource and scope.
    pub fn watch_started(&self, name: &str) {
        self.with(|checks| {
            checks.watches.insert(name.to_owned(), Watch::default());
        });
    }

    /// Records that a watch delivered an event. `synced` marks the end of its initial list.
    pub fn watch_delivered(&self, name: &str, synced: bool) {
        self.with(|checks| {
            if let Some(watch) = checks.watches.get_mut(name) {
                watch.synced |= synced;
                watch.failure = None;
            }
        });
    }

    /// Records that a watch failed and will be retried.
    pub fn watch_failed(&self, name: &str, error: &str, now: Instant) {
        self.with(|checks| {
            if let Some(watch) = checks.watches.get_mut(name) {
                let first =
                    watch.failure.as_ref().filter(|old| now.duration_since(old.last) < FAILURE_WINDOW);
                let first = first.map_or(now, |old| old.first);
                watch.failure = Some(Failure { first, last: now, error: error.to_owned() });
            }
        });
    }

    /// Checks whether the operator is ready.
    ///
    /// # Errors
    /// A description of why it is not.
    pub fn readiness(&self, now: Instant) -> Result<(), String> {
        self.with(|checks| {
            match checks.crd {
                None => return Err("the API server has not responded yet".to_owned()),
                Some(false) => {
                    return Err("the CustomResourceDefinition registryclusters.registry.dev is missing: \
                                install the CRDs"
                        .to_owned());
                }
                Some(true) => {}
            }
            checks.watches.iter().try_for_each(|(name, watch)| watch.readiness(name, now))
        })
    }

    fn with<T>(&self, act: impl FnOnce(&mut Checks) -> T) -> T {
        act(&mut self.state.lock())
    }
}

impl Watch {
    fn readiness(&self, name: &str, now: Instant) -> Result<(), String> {
        if let Some(failure) = &self.failure {
            let stuck = failure.last.duration_since(failure.first) >= STUCK_AFTER;
            // With no recent error, an idle watch is assumed to have recovered.
            let recovered = now.duration_since(failure.last) >= FAILURE_WINDOW;
            if stuck && !recovered {
                return Err(format!("the watch of {name} is stuck: {}", failure.error));
            }
        }
        if self.synced { Ok(()) } else { Err(format!("waiting for the initial list of {name}")) }
    }
}

#[derive(Clone)]
struct Endpoints {
    health: Health,
    metrics: Metrics,
}

/// Binds the port. `[::]` accepts both IP families, or only IPv4 on a host without IPv6.
///
/// # Errors
/// The address cannot be bound.
pub async fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    /// Ample for probes and scrapes.
    const BACKLOG: u32 = 128;
    if address.ip() != Ipv6Addr::UNSPECIFIED {
        return TcpListener::bind(address).await;
    }
    let Ok(socket) = TcpSocket::new_v6() else {
        return TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await;
    };
    socket2::SockRef::from(&socket).set_only_v6(false)?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Serves the endpoints until the future is dropped.
pub async fn serve(listener: TcpListener, health: Health, metrics: Metrics) {
    let routes = Router::new()
        .route("/livez", get(|| async { "alive\n" }))
        .route("/readyz", get(readyz))
        .route("/metrics", get(text))
        .with_state(Endpoints { health, metrics });
    // This never returns, because axum retries failed accepts.
    if let Err(error) = axum::serve(listener, routes).await {
        tracing::error!(%error, "HTTP server failed");
    }
}

async fn readyz(State(endpoints): State<Endpoints>) -> impl IntoResponse {
    match endpoints.health.readiness(Instant::now()) {
        Ok(()) => (StatusCode::OK, "ready\n".to_owned()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    }
}

async fn text(State(endpoints): State<Endpoints>) -> impl IntoResponse {
    const TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
    ([(header::CONTENT_TYPE, TYPE)], endpoints.metrics.text())
}

#[cfg(test)]
mod tests {
    use super::*;

    const PODS: &str = "pods in all namespaces";

    fn watching() -> Health {
        let health = Health::default();
        health.crd_found(true);
        health.watch_started(PODS);
        health
    }

    fn seconds(number: u64) -> Duration {
        Duration::from_secs(number)
    }

    #[test]
    fn ready_once_the_crd_exists_and_all_watches_are_synced() {
        let now = Instant::now();
        let health = Health::default();
        assert!(health.readiness(now).unwrap_err().contains("not responded"));
        health.crd_found(false);
        assert!(health.readiness(now).unwrap_err().contains("install the CRDs"));
        let health = watching();
        assert!(health.readiness(now).unwrap_err().contains("initial list of pods"));
        health.watch_delivered(PODS, true);
        assert_eq!(health.readiness(now), Ok(()));
    }

    #[test]
    fn stuck_watch_is_unready_until_its_next_event() {
        let start = Instant::now();
        let health = watching();
        health.watch_delivered(PODS, true);
        for second in [0, 30, 59] {
            health.watch_failed(PODS, "403 Forbidden", start + seconds(second));
            assert_eq!(health.readiness(start + seconds(second)), Ok(()), "after {second} s");
        }
        health.watch_failed(PODS, "403 Forbidden", start + seconds(61));
        assert!(health.readiness(start + seconds(61)).unwrap_err().contains("403 Forbidden"));
        health.watch_delivered(PODS, false);
        assert_eq!(health.readiness(start + seconds(62)), Ok(()));
    }

    #[test]
    fn idle_watch_recovers_after_the_failure_window() {
        let start = Instant::now();
        let health = watching();
        health.watch_delivered(PODS, true);
        health.watch_failed(PODS, "connection refused", start);
        health.watch_failed(PODS, "connection refused", start + seconds(65));
        assert!(health.readiness(start + seconds(66)).is_err());
        assert_eq!(health.readiness(start + seconds(245)), Ok(()));
        // A later error starts a new failure.
        health.watch_failed(PODS, "connection refused", start + seconds(250));
        assert_eq!(health.readiness(start + seconds(250)), Ok(()));
    }

    #[test]
    fn slowly_failing_watch_stays_unready() {
        let start = Instant::now();
        let health = watching();
        health.watch_delivered(PODS, true);
        health.watch_failed(PODS, "timed out", start);
        for second in [90, 180, 270] {
            health.watch_failed(PODS, "timed out", start + seconds(second));
            assert!(health.readiness(start + seconds(second + 89)).is_err(), "after {second} s");
        }
    }

    #[tokio::test]
    async fn serves_liveness_readiness_and_metrics() {
        let listener = bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = listener.local_addr().unwrap();
        let health = Health::default();
        let server = tokio::spawn(serve(listener, health.clone(), Metrics::default()));
        assert!(fetch(address, "/livez").await.starts_with("HTTP/1.1 200"));
        assert!(fetch(address, "/readyz").await.starts_with("HTTP/1.1 503"));
        assert!(fetch(address, "/metrics").await.contains("registry_operator_crd_missing"));
        health.crd_found(true);
        assert!(fetch(address, "/readyz").await.starts_with("HTTP/1.1 200"));
        server.abort();
    }

    #[tokio::test]
    async fn unspecified_address_accepts_every_available_ip_family() {
        let listener = bind("[::]:0".parse().unwrap()).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = tokio::spawn(serve(listener, Health::default(), Metrics::default()));
        assert!(fetch((Ipv4Addr::LOCALHOST, port).into(), "/livez").await.starts_with("HTTP/1.1 200"));
        if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await.is_ok() {
            assert!(fetch((Ipv6Addr::LOCALHOST, port).into(), "/livez").await.starts_with("HTTP/1.1 200"));
        }
        server.abort();
    }

    async fn fetch(address: SocketAddr, path: &str) -> String {
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }
}
