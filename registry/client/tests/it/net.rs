//! An in-memory network whose hosts can refuse, ignore or drop connections.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use registry_client::transport::{ByteStream, Dial};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio_rustls::TlsAcceptor;
use tonic::service::Routes;
use tower::ServiceBuilder;

/// How a host responds to a dial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DialMode {
    Up,
    Refusing,
    /// The dial never completes.
    Silent,
}

struct Host {
    dial_mode: DialMode,
    routes: Routes,
    connections: Vec<AbortHandle>,
    /// Setting it to true sends GOAWAY.
    goaway: watch::Sender<bool>,
}

/// The hosts by endpoint.
#[derive(Clone, Default)]
pub(crate) struct Net {
    hosts: Arc<Mutex<BTreeMap<String, Host>>>,
    /// Applies to the new connections of all hosts.
    pub(crate) tls: Arc<Mutex<Option<TlsAcceptor>>>,
    /// The `authorization` headers received.
    pub(crate) tokens: Arc<Mutex<Vec<String>>>,
}

impl std::fmt::Debug for Net {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Net")
    }
}

impl Net {
    pub(crate) fn add(&self, endpoint: &str, routes: Routes) {
        let host = Host {
            dial_mode: DialMode::Up,
            routes,
            connections: Vec::new(),
            goaway: watch::channel(false).0,
        };
        self.hosts.lock().unwrap().insert(endpoint.to_owned(), host);
    }

    /// Changes how a host responds to dials. Existing connections stay open.
    pub(crate) fn set(&self, endpoint: &str, dial_mode: DialMode) {
        self.hosts.lock().unwrap().get_mut(endpoint).unwrap().dial_mode = dial_mode;
    }

    /// Drops all connections of a host abruptly, as `kill -9` does.
    pub(crate) fn cut(&self, endpoint: &str) {
        for connection in self.hosts.lock().unwrap().get_mut(endpoint).unwrap().connections.drain(..) {
            connection.abort();
        }
    }

    pub(crate) fn kill(&self, endpoint: &str) {
        self.set(endpoint, DialMode::Refusing);
        self.cut(endpoint);
    }

    /// Refuses new connections and sends GOAWAY on the existing ones.
    pub(crate) fn go_away(&self, endpoint: &str) {
        let hosts = self.hosts.lock().unwrap();
        hosts[endpoint].goaway.send_replace(true);
        drop(hosts);
        self.set(endpoint, DialMode::Refusing);
    }

    /// Makes `endpoint` serve the routes of `target`.
    pub(crate) fn alias(&self, endpoint: &str, target: &str) {
        let mut hosts = self.hosts.lock().unwrap();
        let routes = hosts[target].routes.clone();
        hosts.get_mut(endpoint).unwrap().routes = routes;
    }

    pub(crate) fn routes(&self, endpoint: &str) -> Routes {
        self.hosts.lock().unwrap()[endpoint].routes.clone()
    }

    fn accept(&self, endpoint: &str) -> Option<io::Result<Box<dyn ByteStream>>> {
        let mut hosts = self.hosts.lock().unwrap();
        let refused = || io::Error::new(io::ErrorKind::ConnectionRefused, "connection refused");
        let Some(host) = hosts.get_mut(endpoint) else { return Some(Err(refused())) };
        match host.dial_mode {
            DialMode::Refusing => return Some(Err(refused())),
            DialMode::Silent => return None,
            DialMode::Up => {}
        }
        let (client, server) = tokio::io::duplex(64 << 10);
        let (tls, tokens) = (self.tls.lock().unwrap().clone(), self.tokens.clone());
        let record = move |request: http::Request<hyper::body::Incoming>| {
            let token = request.headers().get("authorization");
            tokens.lock().unwrap().extend(token.map(|token| token.to_str().unwrap().to_owned()));
            request
        };
        let routes =
            TowerToHyperService::new(ServiceBuilder::new().map_request(record).service(host.routes.clone()));
        let mut goaway = host.goaway.subscribe();
        let serve = async move {
            let server: Box<dyn ByteStream> = match tls {
                Some(tls) => {
                    let Ok(stream) = tls.accept(server).await else { return };
                    Box::new(stream)
                }
                None => Box::new(server),
            };
            // The minimum that HTTP/2 recommends.
            let connection = http2::Builder::new(TokioExecutor::new())
                .max_concurrent_streams(100)
                .serve_connection(TokioIo::new(server), routes);
            tokio::pin!(connection);
            tokio::select! {
                _ = connection.as_mut() => return,
                _ = goaway.wait_for(|goaway| *goaway) => {}
            }
            connection.as_mut().graceful_shutdown();
            let _ = connection.await;
        };
        host.connections.push(tokio::spawn(serve).abort_handle());
        Some(Ok(Box::new(client)))
    }
}

impl Dial for Net {
    fn dial(&self, endpoint: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let result = self.accept(endpoint);
        Box::pin(async move {
            match result {
                Some(result) => result,
                None => std::future::pending().await,
            }
        })
    }
}
