//! Assigns watches to connections.
//!
//! Nodes and proxies limit the number of streams per connection, and calls and renewals must never wait for a
//! watch to end. Only a limited number of watches therefore share the pool's connection, and the rest use
//! dedicated ones.

use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use tonic::Status;
use tonic::body::Body;
use tower::Service;

use crate::transport::{Channel, Connection, TransportError};

/// Watches per connection. HTTP/2 recommends allowing at least this many streams (RFC 9113, 6.5.2).
const MAX_WATCHES: usize = 100;
/// Watches on a connection that calls also use.
const MAX_POOLED_WATCHES: usize = MAX_WATCHES / 2;

/// The connections that currently carry watches. A dedicated connection closes with its last watch.
#[derive(Default)]
pub(super) struct WatchConnections(Mutex<Vec<Weak<Carrier>>>);

/// A connection that carries watches.
enum Carrier {
    /// The pool's connection, which calls also use.
    Pooled(Connection),
    /// An additional connection for watches only.
    Dedicated(Channel),
}

impl Carrier {
    fn endpoint(&self) -> &str {
        match self {
            Self::Pooled(connection) => connection.endpoint(),
            Self::Dedicated(channel) => channel.endpoint(),
        }
    }
}

impl WatchConnections {
    /// Returns a connection with capacity for another watch, to the same node as `pooled`. Uses `dial` if a
    /// new one is needed.
    pub(super) fn acquire(&self, pooled: &Connection, dial: impl FnOnce() -> Channel) -> WatchConnection {
        let mut open = self.0.lock();
        open.retain(|carrier| carrier.strong_count() > 0);
        let at_node = || {
            let carriers = open.iter().filter_map(Weak::upgrade);
            carriers.filter(|carrier| carrier.endpoint() == pooled.endpoint())
        };
        // Each watch holds one strong reference, and this iteration holds one more.
        let has_capacity = |carrier: &Arc<Carrier>| match &**carrier {
            Carrier::Pooled(other) => {
                other.is_same(pooled) && Arc::strong_count(carrier) <= MAX_POOLED_WATCHES
            }
            Carrier::Dedicated(_) => Arc::strong_count(carrier) <= MAX_WATCHES,
        };
        let is_pooled =
            |carrier: Arc<Carrier>| matches!(&*carrier, Carrier::Pooled(other) if other.is_same(pooled));
        let (found, uses_pooled) = (at_node().find(has_capacity), at_node().any(is_pooled));
        WatchConnection(found.unwrap_or_else(|| {
            let carrier =
                if uses_pooled { Carrier::Dedicated(dial()) } else { Carrier::Pooled(pooled.clone()) };
            let carrier = Arc::new(carrier);
            open.push(Arc::downgrade(&carrier));
            carrier
        }))
    }
}

/// The connection of one watch.
pub(super) struct WatchConnection(Arc<Carrier>);

impl Service<http::Request<Body>> for WatchConnection {
    type Response = http::Response<Body>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Self::Response, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let carrier = self.0.clone();
        Box::pin(async move {
            let response = match &*carrier {
                Carrier::Pooled(connection) => connection.clone().call(request).await?,
                Carrier::Dedicated(channel) => channel.clone().call(request).await.map_err(hide_not_sent)?,
            };
            Ok(response.map(|body| {
                Body::new(body.map_frame(move |frame| {
                    // Keeps the carrier alive until the stream is dropped.
                    let _carrier = &carrier;
                    frame
                }))
            }))
        })
    }
}

/// Hides `NotSent`, which would be mistaken for a failure of the pool's connection.
fn hide_not_sent(status: Status) -> Status {
    match TransportError::of(&status) {
        Some(TransportError::NotSent) => Status::unavailable(status.message()),
        _ => status,
    }
}
