//! A firewall between nodes that answers instead of staying silent: what two of them send each other is refused,
//! so connections end with an error at their next byte, and no new one opens. It can also lead a node to another address
//! than the one that it asks for.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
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

/// Opens streams in the simulated network, but for those that it refuses. All nodes share one.
#[derive(Debug, Clone, Default)]
pub struct Firewall {
    rules: Arc<Mutex<Rules>>,
    /// Name of the node that dials.
    caller: String,
}

#[derive(Debug, Default)]
struct Rules {
    refused: BTreeSet<Pair>,
    /// Where a caller gets instead of an address.
    misled: BTreeMap<(String, IpAddr), IpAddr>,
    /// Hosts without a listener. A crashed turmoil host is silent, whereas a kernel refuses connections.
    closed: BTreeSet<IpAddr>,
    /// A proxy accepts every dial, and closes the connection if the target refuses it.
    is_proxied: bool,
    /// Connections of an earlier generation are reset.
    generation: u64,
}

impl Firewall {
    /// That of a node.
    pub fn of(&self, caller: &str) -> Self {
        Self { rules: self.rules.clone(), caller: caller.to_owned() }
    }

    fn rules(&self) -> MutexGuard<'_, Rules> {
        self.rules.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// From now on these two refuse each other.
    pub fn refuse(&self, one: IpAddr, other: IpAddr) {
        self.rules().refused.insert(pair(one, other));
    }

    /// From now on a caller that dials `address` gets to `instead`.
    pub fn mislead(&self, caller: &str, address: IpAddr, instead: IpAddr) {
        self.rules().misled.insert((caller.to_owned(), address), instead);
    }

    /// Nobody refuses or misses anybody any more.
    pub fn open(&self) {
        let mut rules = self.rules();
        rules.refused.clear();
        rules.misled.clear();
    }

    /// Refuses new connections to a host. Existing connections are unaffected.
    pub fn close_listener(&self, host: IpAddr) {
        self.rules().closed.insert(host);
    }

    /// Reverts [`close_listener`](Self::close_listener).
    pub fn open_listener(&self, host: IpAddr) {
        self.rules().closed.remove(&host);
    }

    /// Hides refusals from the caller, as a service mesh does.
    pub fn add_proxy(&self) {
        self.rules().is_proxied = true;
    }

    /// Resets all existing connections between nodes at their next byte.
    pub fn reset_connections(&self) {
        self.rules().generation += 1;
    }

    async fn connect(&self, endpoint: &str) -> io::Result<Passing> {
        let target = self.lead(endpoint)?;
        if self.rules().closed.contains(&target.ip()) {
            tokio::time::sleep(REFUSAL_DELAY).await;
            return Err(ErrorKind::ConnectionRefused.into());
        }
        let stream = TcpStream::connect(target).await?;
        let pair = pair(stream.local_addr()?.ip(), stream.peer_addr()?.ip());
        self.check(pair, ErrorKind::ConnectionRefused)?;
        Ok(Passing { stream, pair, generation: self.rules().generation, firewall: self.clone() })
    }

    /// Where the caller gets by dialing this endpoint.
    fn lead(&self, endpoint: &str) -> io::Result<SocketAddr> {
        let (host, port) = endpoint.rsplit_once(':').ok_or(ErrorKind::InvalidInput)?;
        let port = port.parse().map_err(|_| ErrorKind::InvalidInput)?;
        let address = turmoil::lookup(host);
        let instead = self.rules().misled.get(&(self.caller.clone(), address)).copied();
        Ok(SocketAddr::new(instead.unwrap_or(address), port))
    }

    fn check(&self, pair: Pair, error: ErrorKind) -> io::Result<()> {
        if self.rules().refused.contains(&pair) { Err(error.into()) } else { Ok(()) }
    }
}

impl Dial for Firewall {
    fn dial(&self, endpoint: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let (firewall, endpoint) = (self.clone(), endpoint.to_owned());
        Box::pin(async move {
            let stream: Box<dyn ByteStream> = match firewall.connect(&endpoint).await {
                Ok(stream) => Box::new(stream),
                Err(_) if firewall.rules().is_proxied => Box::new(tokio::io::duplex(1).0),
                Err(error) => return Err(error),
            };
            Ok(stream)
        })
    }
}

/// A connection through the firewall.
struct Passing {
    stream: TcpStream,
    pair: Pair,
    generation: u64,
    firewall: Firewall,
}

impl Passing {
    /// The stream, if bytes pass.
    fn passes(&mut self) -> io::Result<Pin<&mut TcpStream>> {
        self.firewall.check(self.pair, ErrorKind::ConnectionReset)?;
        if self.generation != self.firewall.rules().generation {
            return Err(ErrorKind::ConnectionReset.into());
        }
        Ok(Pin::new(&mut self.stream))
    }
}

impl AsyncRead for Passing {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.passes()?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Passing {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.passes()?.poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.passes()?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.passes()?.poll_shutdown(context)
    }
}

#[test]
fn two_hosts_refuse_each_other_until_the_firewall_opens() {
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
