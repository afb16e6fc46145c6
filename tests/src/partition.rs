//! A TCP proxy between the nodes that injects network faults.
//!
//! Nodes advertise the proxy's addresses, and it forwards to their real ones. Each direction between two
//! nodes can be cut or delayed, on existing and new connections. A cut behaves like an unplugged cable:
//! nothing arrives, nothing is refused, and traffic resumes after healing. Two nodes can also refuse each
//! other, like a rejecting firewall, which closes their connections. The proxy finds the node that opened a
//! connection through `/proc`, so the nodes need not cooperate.

use std::collections::{HashMap, HashSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

/// The source and destination node, by index.
type Direction = (usize, usize);

/// The active faults.
#[derive(Debug, Default)]
struct Faults {
    /// Directions in which traffic is held back.
    cuts: HashSet<Direction>,
    /// Directions in which existing and new connections are closed.
    refusals: HashSet<Direction>,
    /// Directions in which each chunk is delayed by a random time from the range.
    delays: HashMap<Direction, Range<Duration>>,
}

/// The network between the nodes of one cluster.
#[derive(Debug)]
pub struct Partition {
    faults: watch::Sender<Faults>,
    pids: Pids,
    _listeners: JoinSet<()>,
}

type Pids = Arc<Mutex<Vec<Option<u32>>>>;

impl Partition {
    /// Listens on `(advertised, port)` for each pair of node and port, and forwards to `(real, port)`.
    pub async fn start(advertised: Ipv4Addr, real: Ipv4Addr, ports: &[(usize, u16)], nodes: usize) -> Self {
        let faults = watch::Sender::new(Faults::default());
        let pids: Pids = Arc::new(Mutex::new(vec![None; nodes]));
        let mut listeners = JoinSet::new();
        for &(node, port) in ports {
            let listener = TcpListener::bind((advertised, port)).await.expect("the proxy's address is free");
            let (faults, pids) = (faults.subscribe(), pids.clone());
            let link = Link { to: node, target: (real, port).into(), faults, pids };
            listeners.spawn(async move {
                let mut connections = JoinSet::new();
                while let Ok((stream, _)) = listener.accept().await {
                    connections.spawn(link.clone().serve(stream));
                    while connections.try_join_next().is_some() {}
                }
            });
        }
        Self { faults, pids, _listeners: listeners }
    }

    /// Sets the current process ID of a node.
    pub fn set_pid(&self, node: usize, pid: Option<u32>) {
        self.pids.lock()[node] = pid;
    }

    /// Holds back what `from` sends to `to`.
    pub fn cut(&self, from: usize, to: usize) {
        self.faults.send_modify(|faults| {
            faults.cuts.insert((from, to));
        });
    }

    /// Closes the connections between two nodes, and every new one immediately.
    pub fn refuse(&self, one: usize, other: usize) {
        self.faults.send_modify(|faults| faults.refusals.extend([(one, other), (other, one)]));
    }

    /// Delays each chunk that `from` sends to `to` by a random time from `times`, preserving the order.
    pub fn delay(&self, from: usize, to: usize, times: Range<Duration>) {
        self.faults.send_modify(|faults| {
            faults.delays.insert((from, to), times);
        });
    }

    /// Holds back everything between `node` and the others.
    pub fn isolate(&self, node: usize) {
        let nodes = self.pids.lock().len();
        for other in (0..nodes).filter(|other| *other != node) {
            self.cut(node, other);
            self.cut(other, node);
        }
    }

    /// Removes all faults. Traffic that was held back or delayed is delivered first.
    pub fn heal(&self) {
        self.faults.send_replace(Faults::default());
    }
}

#[derive(Clone)]
struct Link {
    to: usize,
    target: SocketAddr,
    faults: watch::Receiver<Faults>,
    pids: Pids,
}

/// Attempts to find the owner of a connection before it counts as external, and is therefore never cut. One
/// attempt can miss it, because the kernel's socket table changes while it is read.
const OWNER_LOOKUPS: u32 = 50;

impl Link {
    /// The node that opened the connection, or `None` if this test or another program did.
    async fn find_owner(&self, stream: &TcpStream) -> Option<usize> {
        // From the opener's point of view: its own address, then the proxy's.
        let ends = (stream.peer_addr().ok()?, stream.local_addr().ok()?);
        for _ in 0..OWNER_LOOKUPS {
            let mut pids = self.pids.lock().clone();
            let nodes = pids.len();
            pids.push(Some(std::process::id()));
            match socket_inode(ends).await.as_deref() {
                // The opener has closed its socket, so further lookups cannot succeed.
                Some("0") => return None,
                inode => {
                    if let Some(found) = inode.and_then(|inode| owner(inode, &pids)) {
                        return (found < nodes).then_some(found);
                    }
                }
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        None
    }

    async fn serve(self, client: TcpStream) {
        let from = self.find_owner(&client).await;
        tokio::select! {
            biased;
            () = self.until_refused(from) => {}
            () = self.forward(client, from) => {}
        }
    }

    /// Waits until the two nodes refuse each other.
    async fn until_refused(&self, from: Option<usize>) {
        let Some(from) = from else { return std::future::pending().await };
        let direction = (from, self.to);
        let _ = self.faults.clone().wait_for(|faults| faults.refusals.contains(&direction)).await;
    }

    async fn forward(&self, client: TcpStream, from: Option<usize>) {
        let Ok(server) = TcpStream::connect(self.target).await else { return };
        let _ = (client.set_nodelay(true), server.set_nodelay(true));
        let (client_read, client_write) = client.into_split();
        let (server_read, server_write) = server.into_split();
        let outbound = from.map(|from| (from, self.to));
        let inbound = from.map(|from| (self.to, from));
        tokio::join!(
            pump(client_read, server_write, outbound, self.faults.clone()),
            pump(server_read, client_write, inbound, self.faults.clone()),
        );
    }
}

/// Chunks buffered per connection and direction. Beyond that, the sender's socket fills up, as on a real
/// network.
const MAX_BUFFERED_CHUNKS: usize = 256;

/// Forwards bytes in one direction, applying its delay. While it is cut, both data and the end of the stream
/// wait.
async fn pump(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    direction: Option<Direction>,
    faults: watch::Receiver<Faults>,
) {
    let (sender, mut chunks) = mpsc::channel::<(Option<Instant>, Vec<u8>)>(MAX_BUFFERED_CHUNKS);
    let current = faults.clone();
    let receive = async move {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(read @ 1..) = from.read(&mut buffer).await {
            let delay = direction.and_then(|direction| current.borrow().delays.get(&direction).cloned());
            let due = delay.map(|times| Instant::now() + rand::rng().random_range(times));
            if sender.send((due, buffer[..read].to_vec())).await.is_err() {
                return;
            }
        }
    };
    let deliver = async move {
        while let Some((due, bytes)) = chunks.recv().await {
            if let Some(due) = due {
                sleep_until(due).await;
            }
            if !until_open(direction, &faults).await || to.write_all(&bytes).await.is_err() {
                break;
            }
        }
        if until_open(direction, &faults).await {
            let _ = to.shutdown().await;
        }
    };
    tokio::pin!(deliver);
    // Deliver everything that was read, and stop reading once delivery fails.
    tokio::select! {
        () = &mut deliver => {}
        () = receive => deliver.await,
    }
}

/// Waits until the direction is not cut. Returns false if the proxy was dropped.
async fn until_open(direction: Option<Direction>, faults: &watch::Receiver<Faults>) -> bool {
    let Some(direction) = direction else { return true };
    faults.clone().wait_for(|faults| !faults.cuts.contains(&direction)).await.is_ok()
}

/// The local and remote address of a connection, from the opener's point of view.
type Ends = (SocketAddr, SocketAddr);

/// The node whose process has the socket with this inode.
fn owner(inode: &str, pids: &[Option<u32>]) -> Option<usize> {
    let wanted = format!("socket:[{inode}]");
    pids.iter().position(|pid| {
        let Some(pid) = pid else { return false };
        let Ok(files) = std::fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
        files.flatten().any(|file| {
            std::fs::read_link(file.path()).is_ok_and(|target| target.to_string_lossy() == wanted.as_str())
        })
    })
}

/// The inode of the socket with these addresses, from `/proc/net/tcp`: columns 1 and 2 are its addresses,
/// column 9 the inode. The local address alone is ambiguous, because one port serves connections to many
/// addresses, including closed ones.
async fn socket_inode((own, remote): Ends) -> Option<String> {
    let (own, remote) = (proc_format(own)?, proc_format(remote)?);
    // A scan takes tens of milliseconds on a machine with many sockets. Concurrent lookups share one, off the runtime:
    // otherwise connections time out, and their retries cause still more scans.
    static LAST_SCAN: Mutex<Option<(Instant, String)>> = Mutex::new(None);
    let requested = Instant::now();
    let lookup = move || {
        let mut scan = LAST_SCAN.lock();
        if scan.as_ref().is_none_or(|(started, _)| *started <= requested) {
            *scan = Some((Instant::now(), std::fs::read_to_string("/proc/net/tcp").ok()?));
        }
        let (_, columns) = scan.as_ref()?.1.split_once(&format!(" {own} {remote} "))?;
        columns.split_whitespace().nth(6).map(str::to_owned)
    };
    tokio::task::spawn_blocking(lookup).await.ok()?
}

/// Formats an address as `/proc/net/tcp` does: in hexadecimal, with the IP's bytes reversed.
fn proc_format(address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else { return None };
    let [a, b, c, d] = address.ip().octets();
    Some(format!("{d:02X}{c:02X}{b:02X}{a:02X}:{:04X}", address.port()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn finds_connection_owner_by_both_addresses() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (server, from) = listener.accept().await.unwrap();
        let ends = (from, server.local_addr().unwrap());
        assert_eq!(ends, (client.local_addr().unwrap(), client.peer_addr().unwrap()));
        let pids = [None, Some(std::process::id())];
        let inode = socket_inode(ends).await.unwrap();
        assert_eq!(owner(&inode, &pids), Some(1));
        assert_eq!(owner(&inode, &[None]), None);
        let elsewhere = SocketAddr::from((Ipv4Addr::new(127, 0, 0, 2), ends.1.port()));
        assert_eq!(socket_inode((from, elsewhere)).await, None, "another connection of the same port");
    }

    /// Returns a proxy for which this process is node 0, the advertised address of node 1, and its real
    /// listener.
    async fn network(number: u8) -> (Partition, SocketAddr, TcpListener) {
        let (advertised, real) = (Ipv4Addr::new(127, 3, number, 1), Ipv4Addr::new(127, 3, number, 2));
        let server = TcpListener::bind((real, 0)).await.unwrap();
        let port = server.local_addr().unwrap().port();
        let network = Partition::start(advertised, real, &[(1, port)], 2).await;
        network.set_pid(0, Some(std::process::id()));
        (network, (advertised, port).into(), server)
    }

    #[tokio::test]
    async fn refusal_closes_existing_and_new_connections() {
        let (network, advertised, server) = network(6).await;
        let connect = || TcpStream::connect(advertised);

        let mut client = connect().await.unwrap();
        let (mut accepted, _) = server.accept().await.unwrap();
        network.refuse(1, 0);
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0);
        assert_eq!(accepted.read(&mut [0]).await.unwrap(), 0);
        assert_eq!(connect().await.unwrap().read(&mut [0]).await.unwrap(), 0);

        network.heal();
        client = connect().await.unwrap();
        client.write_all(b"a").await.unwrap();
        let (mut accepted, _) = server.accept().await.unwrap();
        accepted.read_exact(&mut [0]).await.unwrap();
    }

    #[tokio::test]
    async fn delay_affects_one_direction_and_keeps_order() {
        let (network, advertised, server) = network(5).await;
        let least = Duration::from_millis(100);
        network.delay(0, 1, least..least * 2);

        let mut client = TcpStream::connect(advertised).await.unwrap();
        let (mut accepted, _) = server.accept().await.unwrap();
        let started = Instant::now();
        let mut arrived = [0; 2];
        client.write_all(b"a").await.unwrap();
        accepted.read_exact(&mut arrived[..1]).await.unwrap();
        assert!(started.elapsed() >= least, "it took {:?}", started.elapsed());
        for chunk in [b"b", b"c"] {
            client.write_all(chunk).await.unwrap();
            tokio::time::sleep(least / 10).await;
        }
        accepted.read_exact(&mut arrived).await.unwrap();
        assert_eq!(&arrived, b"bc");

        // Take the best of several tries, because the machine may be busy.
        let mut best = Duration::MAX;
        for _ in 0..10 {
            let started = Instant::now();
            accepted.write_all(b"d").await.unwrap();
            client.read_exact(&mut arrived[..1]).await.unwrap();
            best = best.min(started.elapsed());
        }
        assert!(best < least, "it took {best:?}");
    }
}
