//! Dials pods through `kubectl port-forward`, with one process per pod.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;

use registry_client::transport::{ByteStream, Dial};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

use super::Pod;
use super::kubectl::{Kubectl, Process, failure, read_all};

/// The client port of every pod that the operator creates.
pub(super) const CLIENT_PORT: u16 = 8080;
const PEER_PORT: u16 = 9080;

/// Tunnels to the pods of one cluster, opened on first use and reopened after a failure. Shared by all clones.
#[derive(Debug, Clone)]
pub(crate) struct Tunnels {
    kubectl: Arc<Kubectl>,
    /// The pod ports that each tunnel forwards.
    ports: BTreeSet<u16>,
    pods: Arc<BTreeMap<String, Mutex<Option<Tunnel>>>>,
}

#[derive(Debug)]
struct Tunnel {
    process: Process,
    /// Local addresses by pod port.
    addresses: BTreeMap<u16, SocketAddr>,
    /// Finishes when kubectl exits.
    stderr: JoinHandle<Vec<u8>>,
}

impl Tunnels {
    pub(super) fn new(kubectl: Arc<Kubectl>, pods: &[Pod]) -> Self {
        let ports = pods.iter().filter_map(|pod| pod.console_port).chain([CLIENT_PORT, PEER_PORT]).collect();
        let pods = pods.iter().map(|pod| (pod.name.clone(), Mutex::default())).collect();
        Self { kubectl, ports, pods: Arc::new(pods) }
    }

    /// Stops the open tunnels and waits for them. A tunnel that is still starting stops when it is dropped.
    pub(crate) async fn close(&self) {
        let open: Vec<_> = self.pods.values().filter_map(|slot| slot.try_lock().ok()?.take()).collect();
        for tunnel in open {
            // The command's result does not depend on how kubectl exits.
            let _ = tunnel.process.stop().await;
        }
    }

    /// Connects to `POD:PORT` or `POD.DOMAIN:PORT`, the form that members advertise.
    async fn connect(self, endpoint: String) -> io::Result<Box<dyn ByteStream>> {
        let unknown = || io::Error::other("not an endpoint of this RegistryCluster's pods");
        let (host, port) = endpoint.rsplit_once(':').ok_or_else(unknown)?;
        let port: u16 = port.parse().map_err(|_| unknown())?;
        let pod = host.split_once('.').map_or(host, |(pod, _)| pod);
        let mut slot = self.pods.get(pod).ok_or_else(unknown)?.lock().await;
        let tunnel = match slot.take().filter(|tunnel| !tunnel.stderr.is_finished()) {
            Some(tunnel) => tunnel,
            None => Tunnel::open(&self.kubectl, pod, &self.ports).await?,
        };
        let address = *slot.insert(tunnel).addresses.get(&port).ok_or_else(unknown)?;
        drop(slot);
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Box::new(stream))
    }
}

impl Dial for Tunnels {
    fn dial(&self, endpoint: &str) -> Pin<Box<dyn Future<Output = io::Result<Box<dyn ByteStream>>> + Send>> {
        Box::pin(self.clone().connect(endpoint.to_owned()))
    }
}

impl Tunnel {
    /// Forwards a free local port to each of `ports`. The caller's connect timeout bounds the wait.
    async fn open(kubectl: &Kubectl, pod: &str, ports: &BTreeSet<u16>) -> io::Result<Self> {
        let pod = format!("pod/{pod}");
        let ports: Vec<_> = ports.iter().map(|port| format!(":{port}")).collect();
        let mut args = vec!["port-forward", &pod];
        args.extend(ports.iter().map(String::as_str).chain(["--address=127.0.0.1"]));
        let (process, stdout, stderr) = kubectl.spawn(&args)?;
        let stderr = tokio::spawn(read_all(stderr));
        let mut lines = BufReader::new(stdout).lines();
        let mut addresses = BTreeMap::new();
        while addresses.len() < ports.len() {
            let Some(line) = lines.next_line().await? else {
                return Err(io::Error::other(failure(&stderr.await?)));
            };
            addresses.extend(forwarded(&line));
        }
        // kubectl prints a line for each connection, and would die of SIGPIPE if the pipe were closed.
        tokio::spawn(read_all(lines.into_inner()));
        Ok(Self { process, addresses, stderr })
    }
}

/// Parses `Forwarding from 127.0.0.1:41234 -> 8080`.
fn forwarded(line: &str) -> Option<(u16, SocketAddr)> {
    let (address, port) = line.strip_prefix("Forwarding from ")?.split_once(" -> ")?;
    Some((port.parse().ok()?, address.parse().ok()?))
}
