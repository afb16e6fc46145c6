//! HTTP/1.1 connections to the consoles of the pods.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::AUTHORIZATION;
use axum::response::Response;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use registry_client::transport::{Dial, TlsDial};
use tokio::sync::Mutex;
use tokio::time::timeout;

/// Browsers open six connections to one host.
const MAX_POOLED: usize = 6;

pub(super) struct Upstream {
    dial: Arc<dyn Dial>,
    endpoints: Vec<String>,
    timeout: Duration,
    /// The index of the endpoint to try first.
    current: AtomicUsize,
    /// Connections with the indexes of their endpoints.
    pool: Mutex<Vec<(usize, SendRequest<Body>)>>,
}

impl Upstream {
    pub(super) fn new(dial: Arc<dyn Dial>, endpoints: Vec<String>, timeout: Duration) -> Self {
        let dial = dial.as_tls().cloned().map_or(dial, |tls| Arc::new(tls.http1()));
        Self { dial, endpoints, timeout, current: 0.into(), pool: Mutex::default() }
    }

    /// Fails if no pod is reachable.
    pub(super) async fn warm_up(&self) -> io::Result<()> {
        let connection = self.connect().await?;
        self.pool.lock().await.push(connection);
        Ok(())
    }

    /// Sends a request once, with the user's credentials. After a failure, the next request goes to another pod.
    pub(super) async fn send(&self, mut request: Request) -> io::Result<Response> {
        if let Some(token) = self.dial.as_tls().and_then(TlsDial::authorization) {
            request.headers_mut().insert(AUTHORIZATION, token);
        }
        let idle = self.pool.lock().await.extract_if(.., |(_, sender)| sender.is_ready()).next();
        let (index, mut sender) = match idle {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let exchange =
            async { timeout(self.timeout, sender.send_request(request)).await?.map_err(io::Error::other) };
        let response = exchange.await.inspect_err(|_| self.current.store(index + 1, Ordering::Relaxed))?;
        let mut pool = self.pool.lock().await;
        pool.retain(|(_, sender)| !sender.is_closed());
        if pool.len() < MAX_POOLED {
            pool.push((index, sender));
        }
        Ok(response.map(Body::new))
    }

    async fn connect(&self) -> io::Result<(usize, SendRequest<Body>)> {
        let mut failures = Vec::new();
        let endpoints = self.endpoints.iter().enumerate().cycle().skip(self.current.load(Ordering::Relaxed));
        for (index, endpoint) in endpoints.take(self.endpoints.len()) {
            match self.handshake(endpoint).await {
                Ok(sender) => {
                    self.current.store(index, Ordering::Relaxed);
                    return Ok((index, sender));
                }
                Err(error) => failures.push(format!("{endpoint}: {error}")),
            }
        }
        Err(io::Error::other(failures.join("; ")))
    }

    async fn handshake(&self, endpoint: &str) -> io::Result<SendRequest<Body>> {
        let stream = timeout(self.timeout, self.dial.dial(endpoint)).await??;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        tokio::spawn(connection);
        Ok(sender)
    }
}
