//! A firewall between nodes that rejects traffic instead of dropping it: existing connections fail at their
//! next byte, and new ones are refused. It can also redirect a node's connections to another address.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use registry_client::transport::{ByteStream, Dial};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use turmoil::net::TcpStream;

/// The round trip of a refused connection.
const REFUSAL_DELAY: Duration = Duration::from_millis(2);

/// Two hosts, the smaller address first.
type Pair = [IpAddr; 2];

fn pair(one: IpAddr, other: IpAddr) -> Pair {
    [one.min(other), one.max(other)]
}

/// A dialer for the simulated network that applies the rules. All nodes share the same rules.
#[derive(Debug, Clone, Default)]
pub struct Firewall {
    rules: Arc<Mutex<Rules>>,
    /// The name of the dialing node.
    caller: String,
}

#[derive(Debug, Default)]
struct Rules {
    refused: BTreeSet<Pair>,
    /// Maps a caller and the address that it dials to the address that it reaches.
    redirects: BTreeMap<(String, IpAddr), IpAddr>,
    /// Hosts without a listener. A crashed turmoil host is silent, whereas a kernel refuses connections.
    closed: BTreeSet<IpAddr>,
    /// A proxy accepts every dial, and closes the connection if the target refuses it.
    is_proxied: bool,
    /// Connections of an earlier generation are reset.
    generation: u64,
}

impl Firewall {
    /// Returns a dialer for the node `caller`.
    pub fn for_node(&self, caller: &str) -> Self {
        Self { rules: self.rules.clone(), caller: caller.to_owned() }
    }

    /// Rejects all traffic between two hosts.
    pub fn refuse(&self, one: IpAddr, other: IpAddr) {
        self.rules.lock().refused.insert(pair(one, other));
    }

    /// Redirects `caller` to `instead` when it dials `address`.
    pub fn redirect(&self, caller: &str, address: IpAddr, instead: IpAddr) {
        self.rules.lock().redirects.insert((caller.to_owned(), address), instead);
    }

    /// Removes all rejections and redirects.
    pub fn open(&self) {
        let mut rules = self.rules.lock();
        rules.refused.clear();
        rules.redirects.clear();
    }

    /// Refuses new connections to a host. Existing connections are unaffected.
    pub fn close_listener(&self, host: IpAddr) {
        self.rules.lock().closed.insert(host);
    }

    /// Reverts [`close_listener`](Self::close_listener).
    pub fn open_listener(&self, host: IpAddr) {
        self.rules.lock().closed.remove(&host);
    }

    /// Hides refusals from the caller, as a service mesh does.
    pub fn add_proxy(&self) {
        self.rules.lock().is_proxied = true;
    }

    /// Resets all existing connections between nodes at their next byte.
    pub fn reset_connections(&self) {
        self.rules.lock().generation += 1;
    }

    async fn connect(&self, endpoint: &str) -> io::Result<FilteredStream> {
        let target = self.resolve(endpoint)?;
        if self.rules.lock().closed.contains(&target.ip()) {
            tokio::time::sleep(REFUSAL_DELAY).await;
            return Err(ErrorKind::ConnectionRefused.into());
        }
        let stream = TcpStream::connect(target).await?;
        let pair = pair(stream.local_addr()?.ip(), stream.peer_addr()?.ip());
        self.check(pair, ErrorKind::ConnectionRefused)?;
        Ok(FilteredStream { stream, pair, generation: self.rules.lock().generation, firewall: self.clone() })
    }

    /// Resolves an endpoint for this caller, applying redirects.
    fn resolve(&self, endpoint: &str) -> io::Result<SocketAddr> {
        let (host, port) = endpoint.rsplit_once(':').ok_or(ErrorKind::InvalidInput)?;
        let port = port.parse().map_err(|_| ErrorKind::InvalidInput)?;
        let address = turmoil::lookup(host);
        let instead = self.rules.lock().redirects.get(&(self.caller.clone(), address)).copied();
        Ok(SocketAddr::new(instead.unwrap_or(address), port))
    }

    fn check(&self, pair: Pair, error: ErrorKind) -> io::Result<()> {
        if self.rules.lock().refused.contains(&pair) { Err(error.into()) } else { Ok(()) }
    }
}

impl Dial for Firewall {
    fn dial(&self, endpoint: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let (firewall, endpoint) = (self.clone(), endpoint.to_owned());
        Box::pin(async move {
            let stream: Box<dyn ByteStream> = match firewall.connect(&endpoint).await {
                Ok(stream) => Box::new(stream),
                Err(_) if firewall.rules.lock().is_proxied => Box::new(tokio::io::duplex(1).0),
                Err(error) => return Err(error),
            };
            Ok(stream)
        })
    }
}

/// A connection through the firewall.
struct FilteredStream {
    stream: TcpStream,
    pair: Pair,
    generation: u64,
    firewall: Firewall,
}

impl FilteredStream {
    /// Returns the stream, or a reset error if the rules now block it.
    fn checked_stream(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        self.firewall.check(self.pair, ErrorKind::ConnectionReset)?;
        if self.generation != self.firewall.rules.lock().generation {
            return Err(ErrorKind::ConnectionReset.into());
        }
        Ok(Pin::new(&mut self.stream))
    }
}

impl AsyncRead for FilteredStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.checked_stream()?.poll_read(context, buffer)
    }
}

impl AsyncWrite for FilteredStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.checked_stream()?.poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.checked_stream()?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.checked_stream()?.poll_shutdown(context)
    }
}

#[test]
fn rejects_traffic_between_two_hosts_until_opened() {
    let mut sim = turmoil::Builder::new().build();
    let accept = || async {
        let listener = turmoil::net::TcpListener::bind("0.0.0.0:1").await?;
        let mut accepted = Vec::new();
        loop {
            accepted.push(listener.accept().await?);
        }
    };
    sim.host("refused", accept);
    sim.host("other", accept);
    sim.client("caller", async {
        let firewall = Firewall::default();
        let mut stream = firewall.dial("refused:1").await?;
        stream.write_all(b"passes").await?;
        firewall.refuse(turmoil::lookup("refused"), turmoil::lookup("caller"));
        assert_eq!(stream.write_all(b"lost").await.unwrap_err().kind(), ErrorKind::ConnectionReset);
        assert_eq!(firewall.dial("refused:1").await.err().unwrap().kind(), ErrorKind::ConnectionRefused);
        firewall.dial("other:1").await?;
        firewall.open();
        firewall.dial("refused:1").await?;
        Ok(())
    });
    sim.run().unwrap();
}
