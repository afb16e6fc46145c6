//! Name resolution and TCP dialing.

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{BoxFuture, FutureExt as _, Shared};
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use rand::seq::SliceRandom as _;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::sleep;

use super::TlsDial;

#[cfg(test)]
#[path = "dial_test.rs"]
mod tests;

/// A byte stream to a peer.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for T {}

/// A transport that opens byte streams.
pub trait Dial: fmt::Debug + Send + Sync + 'static {
    /// Resolves `HOST:PORT` and opens a stream to it. The caller applies the timeout.
    fn dial(&self, endpoint: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>>;

    /// The TLS layer of this transport, which determines the URI scheme and the token of requests. A wrapper
    /// around a [`TlsDial`] must forward this method.
    fn as_tls(&self) -> Option<&TlsDial> {
        None
    }
}

impl<D: Dial + ?Sized> Dial for Arc<D> {
    fn dial(&self, endpoint: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        (**self).dial(endpoint)
    }

    fn as_tls(&self) -> Option<&TlsDial> {
        (**self).as_tls()
    }
}

/// A name resolver.
pub trait Resolve: fmt::Debug + Send + Sync + 'static {
    /// Returns all addresses of `HOST:PORT`. Implementations must not cache results.
    fn resolve(&self, endpoint: &str) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>>;
}

/// The system resolver, without additional caching.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemResolver;

impl Resolve for SystemResolver {
    fn resolve(&self, endpoint: &str) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        let endpoint = endpoint.to_owned();
        Box::pin(async move { Ok(tokio::net::lookup_host(&endpoint).await?.collect()) })
    }
}

/// The TCP transport. Each dial resolves the name and tries its addresses in random order, starting the next
/// attempt after a failure or 250 ms. The first connection wins. Clones share in-flight lookups.
#[derive(Debug, Clone)]
pub struct TcpDial {
    lookups: Arc<Lookups>,
}

impl Default for TcpDial {
    fn default() -> Self {
        Self::new(Arc::new(SystemResolver))
    }
}

/// Delay before the next address is tried in parallel. RFC 8305 recommends 250 ms.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);
/// Maximum number of addresses to try in one dial.
const MAX_ADDRESSES: usize = 8;

impl TcpDial {
    /// Creates a TCP transport with a custom resolver.
    pub fn new(resolver: Arc<dyn Resolve>) -> Self {
        Self { lookups: Arc::new(Lookups { resolver, in_flight: Arc::default() }) }
    }
}

impl Dial for TcpDial {
    fn dial(&self, endpoint: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let addresses = self.lookups.addresses(endpoint);
        Box::pin(async move {
            let mut addresses = addresses.await.map_err(|failure| failure.into_error())?;
            if addresses.len() > 1 {
                // A Kubernetes Service can route to a dead node for up to 55 s, so vary the first address.
                addresses.shuffle(&mut rand::rng());
                addresses.truncate(MAX_ADDRESSES);
            }
            let stream = connect_first(addresses).await?;
            // Nagle's algorithm would add 40 ms to small request-response exchanges.
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    }
}

async fn connect_first(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let mut waiting = addresses.into_iter();
    let mut dials = FuturesUnordered::new();
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the name resolved to no addresses");
    loop {
        if let Some(address) = waiting.next() {
            dials.push(TcpStream::connect(address));
        }
        let more = waiting.len() > 0;
        tokio::select! {
            result = dials.next() => match result {
                Some(Ok(stream)) => return Ok(stream),
                Some(Err(error)) => failure = error,
                None => return Err(failure),
            },
            () = sleep(NEXT_ADDRESS_DELAY), if more => {}
        }
    }
}

/// Deduplicates lookups: concurrent dials of one name share a result.
///
/// If DNS is unresponsive, a lookup occupies a thread for 10 s or more, while a dial can time out and retry
/// after half a second. Without sharing, each dial would leave a thread behind. Sharing also lets a later
/// dial use a result that takes longer than the connect timeout, as when the first name server is dead and
/// the second responds after 5 s.
#[derive(Debug)]
struct Lookups {
    resolver: Arc<dyn Resolve>,
    in_flight: Arc<Mutex<HashMap<String, Lookup>>>,
}

type Lookup = Shared<BoxFuture<'static, Result<Vec<SocketAddr>, Failure>>>;

/// A cloneable `io::Error`.
#[derive(Debug, Clone)]
struct Failure {
    kind: io::ErrorKind,
    reason: String,
}

impl Failure {
    fn into_error(self) -> io::Error {
        io::Error::new(self.kind, self.reason)
    }
}

impl Lookups {
    fn addresses(&self, endpoint: &str) -> Lookup {
        let mut in_flight = self.in_flight.lock();
        if let Some(lookup) = in_flight.get(endpoint) {
            return lookup.clone();
        }
        let (resolver, name, lookups) = (self.resolver.clone(), endpoint.to_owned(), self.in_flight.clone());
        // Runs in a separate task, so that it continues if the dial that started it is cancelled.
        let task = tokio::spawn(async move {
            let found = resolver.resolve(&name).await;
            lookups.lock().remove(&name);
            found.map_err(|error| Failure { kind: error.kind(), reason: error.to_string() })
        });
        let lookup = async move {
            let ended = |error: tokio::task::JoinError| Failure {
                kind: io::ErrorKind::Other,
                reason: format!("name lookup task stopped: {error}"),
            };
            task.await.unwrap_or_else(|error| Err(ended(error)))
        };
        let lookup = lookup.boxed().shared();
        in_flight.insert(endpoint.to_owned(), lookup.clone());
        lookup
    }
}
