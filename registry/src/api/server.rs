//! The accept loop of all TCP listeners, with connection limits and graceful shutdown.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use registry_client::transport::ByteStream;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tower::BoxError;

use super::connection_slots::{ConnectionSlots, Limit};
use super::grpc::observe::ObserveCalls;
use super::log_throttle::LogThrottle;
use crate::process::environment::Listener;

/// Pause after a failed accept, which usually means that no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A running listener. Dropping it does not stop it.
#[derive(Debug, Clone)]
pub struct Server {
    address: SocketAddr,
    goaway: CancellationToken,
    close: CancellationToken,
    tasks: TaskTracker,
}

impl Server {
    /// Runs `serve` for each connection that gets a slot. Its token requests a graceful shutdown.
    pub(super) fn accept<F: Future<Output = Result<(), BoxError>> + Send + 'static>(
        mut listener: Box<dyn Listener>,
        slots: ConnectionSlots,
        calls: Arc<dyn ObserveCalls>,
        serve: impl Fn(Box<dyn ByteStream>, SocketAddr, CancellationToken) -> F + Send + 'static,
    ) -> io::Result<Self> {
        let handle = Self {
            address: listener.local_address()?,
            goaway: CancellationToken::new(),
            close: CancellationToken::new(),
            tasks: TaskTracker::new(),
        };
        let (server, refusal_log) = (handle.clone(), LogThrottle::default());
        handle.spawn(async move {
            loop {
                let (stream, from) = next_connection(listener.as_mut()).await;
                let slot = match slots.try_take(from.ip()) {
                    Ok(slot) => slot,
                    Err(limit) => {
                        server.report_refusal(limit, from, calls.as_ref(), &refusal_log);
                        continue;
                    }
                };
                // Polling a token locks it, so each connection gets its own.
                let connection = Box::pin(serve(stream, from, server.goaway.child_token()));
                let close = server.close.child_token();
                server.tasks.spawn(async move {
                    let served = tokio::select! {
                        biased;
                        () = close.cancelled() => Ok(()),
                        served = connection => served,
                    };
                    if let Err(error) = served {
                        tracing::debug!(%from, %error, "connection ended");
                    }
                    drop(slot);
                });
            }
        });
        Ok(handle)
    }

    /// Runs a task until the server stops accepting.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let goaway = self.goaway.child_token();
        self.tasks.spawn(async move {
            tokio::select! {
                biased;
                () = goaway.cancelled() => {}
                () = task => {}
            }
        });
    }

    fn report_refusal(&self, limit: Limit, from: SocketAddr, calls: &dyn ObserveCalls, log: &LogThrottle) {
        let (reason, setting) = match limit {
            Limit::Total => ("total", "limits.connections"),
            Limit::PerAddress => ("per_address", "limits.connections_per_address"),
        };
        calls.refused(reason);
        if log.allow() {
            let listener = self.address;
            tracing::warn!(%from, %listener, setting, "connection limit reached; refusing new connections");
        }
    }

    /// The bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops accepting, and closes each connection after its in-flight requests.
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

async fn next_connection(listener: &mut dyn Listener) -> (Box<dyn ByteStream>, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection; raise the limit of open files");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}
