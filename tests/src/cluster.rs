//! A cluster of real processes.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use registry_client::Client;
use registry_proto::v1;
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::api::Api;
use crate::binaries::binaries;
use crate::node::Node;
use crate::partition::Partition;
use crate::pki::{ADMIN_TOKEN, Pki};
use crate::slots::{Reservation, Share};
use crate::wait;

/// The configuration of a test cluster.
#[derive(Debug, Clone)]
pub struct Options {
    /// Number of nodes.
    pub nodes: usize,
    /// Routes traffic between the nodes through a [`Partition`] proxy.
    pub partition: bool,
    /// The `cluster_settings` section of the configuration file.
    pub settings: Value,
    /// Other sections of the configuration file, such as `log` or `snapshot`.
    pub file: Value,
    /// How much of the machine the cluster reserves.
    pub share: Share,
    /// Runs in Strict mode. `security` keys in `file` take precedence.
    pub secure: bool,
    /// Calls [`Node::enable_listeners`] for every node.
    pub listeners: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            nodes: 3,
            partition: false,
            settings: json!({}),
            // Small segments are quick to preallocate, so the cluster starts fast.
            file: json!({ "log": { "segment_bytes": 4 << 20 } }),
            share: Share::Half,
            secure: false,
            listeners: false,
        }
    }
}

/// The nodes of a test cluster and their files. Dropping it kills the nodes.
#[derive(Debug)]
pub struct Cluster {
    /// The nodes by index; node 0 is `registry-node-1`.
    pub nodes: Vec<Node>,
    /// The proxy between the nodes, if [`Options::partition`] is set.
    pub partition: Option<Partition>,
    /// The directory that holds all files of the cluster.
    pub directory: TempDir,
    /// The configuration file.
    pub config: PathBuf,
    pki: Option<Pki>,
    _reservation: Reservation,
}

impl Options {
    /// Three nodes for a mostly idle test, which needs only a quarter of the machine.
    pub fn mostly_idle() -> Self {
        Self { share: Share::Quarter, ..Self::default() }
    }
}

impl Cluster {
    /// Writes the configuration without starting any node.
    pub async fn prepare(options: Options) -> Self {
        // These two steps can take minutes, so they come first.
        tokio::task::spawn_blocking(binaries).await.expect("the binaries build");
        let reservation = Reservation::take(options.share).await;
        let directory = tempfile::Builder::new().prefix("registry-test-").tempdir().expect("a directory");
        let (real, advertised) = addresses();
        let host = if options.partition { advertised } else { real };
        let config = directory.path().join("cluster.json");
        let mut nodes: Vec<Node> =
            (0..options.nodes).map(|index| Node::new(directory.path(), &config, index, real)).collect();
        let pki =
            options.secure.then(|| Pki::create(directory.path(), vec![real.to_string(), host.to_string()]));
        configure(&config, &mut nodes, host, &options, pki.as_ref());
        let partition = if options.partition {
            let ports: Vec<(usize, u16)> = nodes
                .iter()
                .enumerate()
                .flat_map(|(index, node)| [(index, node.client_port), (index, node.peer_port)])
                .collect();
            Some(Partition::start(advertised, real, &ports, nodes.len()).await)
        } else {
            None
        };
        let mut cluster = Self { nodes, partition, directory, config, pki, _reservation: reservation };
        for node in &mut cluster.nodes {
            node.set_env("REGISTRY_LISTEN", real.to_string());
            if options.listeners {
                node.enable_listeners();
            }
        }
        cluster
    }

    /// Starts all nodes and waits until they are ready.
    pub async fn start(options: Options) -> Self {
        let mut cluster = Self::prepare(options).await;
        cluster.start_all();
        cluster.ready().await;
        cluster
    }

    /// Adds a stopped node whose configuration lists only itself and joins through the others. Returns its
    /// index.
    pub fn add_joiner(&mut self) -> usize {
        assert!(self.partition.is_none(), "a partition proxy cannot add ports later");
        let index = self.nodes.len();
        let listen = self.nodes[0].listen;
        let seeds: Vec<String> =
            self.nodes.iter().map(|node| format!("{}:{}", node.listen, node.peer_port)).collect();
        let config = self.directory.path().join(format!("joiner-{index}.json"));
        let mut node = Node::new(self.directory.path(), &config, index, listen);
        let options = Options { file: json!({ "log": { "segment_bytes": 4 << 20 } }), ..Options::default() };
        configure(&config, std::slice::from_mut(&mut node), listen, &options, self.pki.as_ref());
        node.set_env("REGISTRY_LISTEN", listen.to_string());
        node.set_env("REGISTRY_HTTP_PORT", node.http_port.to_string());
        node.set_env("REGISTRY_JOIN", seeds.join(","));
        self.nodes.push(node);
        index
    }

    /// Starts every node that is not running.
    pub fn start_all(&mut self) {
        for index in 0..self.nodes.len() {
            if !self.nodes[index].is_started() {
                self.start_node(index);
            }
        }
    }

    /// Starts one node.
    pub fn start_node(&mut self, index: usize) {
        self.nodes[index].start();
        if let Some(partition) = &self.partition {
            partition.set_pid(index, Some(self.nodes[index].pid()));
        }
    }

    /// Waits until every running node is ready.
    pub async fn ready(&self) {
        for node in self.nodes.iter().filter(|node| node.is_started()) {
            node.ready().await;
        }
    }

    /// `HOST:PORT` of all client ports.
    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(Node::endpoint).collect()
    }

    /// The certificates and credentials of a secure cluster.
    pub fn pki(&self) -> &Pki {
        self.pki.as_ref().expect("a secure cluster")
    }

    /// Returns a raw client for a node.
    pub fn api(&self, index: usize) -> Api {
        self.nodes[index].api()
    }

    /// Returns a library client with a long deadline, so that slow disks do not fail its calls.
    pub async fn client(&self) -> Client {
        let mut client = Client::builder().seeds(self.endpoints()).deadline(wait::WAIT_TIMEOUT);
        if let Some(pki) = &self.pki {
            client = client.tls(pki.tls()).token(ADMIN_TOKEN);
        }
        client.connect().await.expect("the client connects")
    }

    /// Waits for a leader with a quorum and returns its index.
    pub async fn leader(&self) -> usize {
        wait::until("a leader", wait::WAIT_TIMEOUT, || self.find_leader()).await
    }

    async fn find_leader(&self) -> Result<usize, String> {
        for node in self.nodes.iter().filter(|node| node.is_started()) {
            let Ok(status) = node.api().status(true).await else { continue };
            let is_leader =
                status.header.as_ref().is_some_and(|header| header.role() == v1::NodeRole::Leader);
            if is_leader && status.quorum.as_ref().is_some_and(|quorum| quorum.available) {
                return self.index_of(&status.leader_id).ok_or("an unknown leader".into());
            }
        }
        Err("no node reports being a leader with a quorum".into())
    }

    /// The largest recent lateness of a lease tick on any node.
    pub async fn lateness(&self) -> Duration {
        let mut max = 0.0_f64;
        for node in self.nodes.iter().filter(|node| node.is_started()) {
            max = max.max(node.metric("registry_lease_tick_lateness_max_seconds").await.unwrap_or(0.0));
        }
        Duration::from_secs_f64(max)
    }

    /// The index of a node by its name.
    pub fn index_of(&self, name: &str) -> Option<usize> {
        self.nodes.iter().position(|node| node.name == name)
    }

    /// The indexes of all nodes except the leader.
    pub async fn followers(&self) -> Vec<usize> {
        let leader = self.leader().await;
        (0..self.nodes.len()).filter(|index| *index != leader).collect()
    }

    /// Waits until the node has reached the leader's current revision.
    pub async fn caught_up(&self, index: usize) {
        let leader = self.leader().await;
        let goal = self.api(leader).status(true).await.expect("the leader responds").revision;
        wait::until(&format!("node {index} to reach revision {goal}"), wait::WAIT_TIMEOUT, || async {
            let revision = self.api(index).status(true).await.map_err(|status| status.to_string())?.revision;
            if revision >= goal { Ok(()) } else { Err(format!("it is at {revision}")) }
        })
        .await;
    }

    /// Suspends all processes with SIGSTOP, like a paused machine.
    pub fn freeze(&self) {
        self.signal_all(Signal::STOP);
    }

    /// Resumes the processes after [`freeze`](Self::freeze).
    pub fn thaw(&self) {
        self.signal_all(Signal::CONT);
    }

    /// Sends a signal to every running node.
    pub fn signal_all(&self, signal: Signal) {
        for node in self.nodes.iter().filter(|node| node.is_started()) {
            node.signal(signal);
        }
    }

    /// Kills all nodes with SIGKILL.
    pub fn kill_all(&mut self) {
        for node in &mut self.nodes {
            node.kill();
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for node in &self.nodes {
                let text = node.log_text();
                let lines: Vec<&str> = text.lines().collect();
                println!("--- last lines of {} ---", node.log.display());
                println!("{}", lines[lines.len().saturating_sub(40)..].join("\n"));
            }
        }
    }
}

/// Writes the configuration file, and selects how the harness connects to the nodes.
fn configure(path: &Path, nodes: &mut [Node], host: Ipv4Addr, options: &Options, pki: Option<&Pki>) {
    let members: Vec<Value> = nodes
        .iter()
        .map(|node| {
            json!({ "node_id": node.name, "host": host.to_string(),
                    "client_port": node.client_port, "raft_port": node.peer_port })
        })
        .collect();
    let mut file = json!({
        "cluster": { "nodes": members },
        "raft": { "election_timeout_min": 150, "election_timeout_max": 300, "heartbeat_interval": 50 },
    });
    if options.settings.as_object().is_some_and(|settings| !settings.is_empty()) {
        file["cluster_settings"] = options.settings.clone();
    }
    for (key, value) in options.file.as_object().expect("a JSON object") {
        file[key] = value.clone();
    }
    if let Some(pki) = pki {
        pki.configure(&mut file);
        for node in nodes {
            node.dial = pki.dial(None, Some(ADMIN_TOKEN));
        }
    }
    std::fs::write(path, serde_json::to_vec_pretty(&file).expect("the value serializes"))
        .expect("the directory is writable");
}

/// Returns two loopback addresses for this cluster alone: 127.x.y.1 and 127.x.y.2, where x and y are derived
/// from the process ID and a counter.
fn addresses() -> (Ipv4Addr, Ipv4Addr) {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let number =
        std::process::id().wrapping_mul(31).wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed).into());
    let [_, _, x, y] = number.to_be_bytes();
    let x = x % 240 + 10;
    (Ipv4Addr::new(127, x, y, 1), Ipv4Addr::new(127, x, y, 2))
}

/// The longest time that an idle node may take to apply a change.
pub const MAX_APPLY_DELAY: Duration = Duration::from_secs(10);
