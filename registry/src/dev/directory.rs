//! The directory of a development cluster: its configuration, admin token and process table.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::listeners::Listeners;
use super::process::Process;
use super::show::Screen;
use crate::certificates::directory::{CA_DAYS, CaDirectory};
use crate::cluster::identity::is_in_use;
use crate::config::{Sources, ValidConfig, check_all, is_wildcard};

/// Time limit for a killed node to exit. The kernel frees gigabytes of memory in less.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
const KILL_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The options of `up`. Unset values come from the existing cluster or the defaults.
#[derive(Debug, Clone, Default)]
pub(super) struct Topology {
    pub(super) nodes: Option<usize>,
    pub(super) host: Option<String>,
    pub(super) base_port: Option<u16>,
    pub(super) secure: bool,
}

/// The generated CA. `--fresh` deletes it, so the name must not collide with a user's own directory.
const TLS_DIR: &str = "dev-tls";
const DEFAULT_NODES: usize = 3;
const DEFAULT_HOST: &str = "127.0.0.1";
const DEFAULT_PORT: u16 = 8080;
/// Offsets of the peer and HTTP ports from the client ports.
const PEER_OFFSET: u16 = 1_000;
const HTTP_OFFSET: u16 = 1_100;

/// One node of the cluster.
#[derive(Debug, Clone)]
pub(super) struct DevNode {
    pub(super) node_id: String,
    pub(super) number: usize,
    pub(super) listen: String,
    pub(super) client: String,
    pub(super) peer: String,
    pub(super) http: String,
    pub(super) http_port: u16,
    pub(super) data: PathBuf,
    pub(super) log: PathBuf,
}

/// `dev.json`.
#[derive(Debug, Default, Serialize, Deserialize)]
struct ProcessTable {
    processes: BTreeMap<String, Process>,
}

/// An opened cluster directory.
#[derive(Debug)]
pub(super) struct ClusterDir {
    path: PathBuf,
    pub(super) nodes: Vec<DevNode>,
    /// The CA bundle of a secure cluster.
    pub(super) ca_file: Option<PathBuf>,
}

impl ClusterDir {
    /// Opens or creates the directory. `fresh` deletes an existing cluster first.
    pub(super) fn create(path: &Path, topology: &Topology, fresh: bool) -> Result<Self, String> {
        fs::create_dir_all(path).map_err(|error| cannot("create", path, &error))?;
        let config = path.join("cluster.json");
        if config.exists()
            && Self::open(path).is_ok_and(|old| old.running().is_ok_and(|list| !list.is_empty()))
        {
            return Err(format!(
                "a cluster is already running in {}; inspect it with dev status or stop it with dev down",
                path.display()
            ));
        }
        if fresh {
            remove_cluster_files(path)?;
        }
        if config.exists() {
            let directory = Self::open(path)?;
            directory.check_topology(topology)?;
            return Ok(directory);
        }
        if path.join("data").exists() {
            return Err(format!(
                "{} has data but no cluster.json: use another --dir, or delete and recreate it with --fresh",
                path.display()
            ));
        }
        write_token(&path.join("admin.token"))?;
        let text =
            serde_json::to_vec_pretty(&cluster_file(path, topology)?).map_err(|error| error.to_string())?;
        fs::write(&config, text).map_err(|error| cannot("write", &config, &error))?;
        Self::open(path)
    }

    /// Opens a directory that `up` created.
    pub(super) fn open(path: &Path) -> Result<Self, String> {
        let config = path.join("cluster.json");
        if !config.exists() {
            return Err(format!(
                "no cluster in {}: create one with dev up, or specify --dir",
                path.display()
            ));
        }
        let sources = Sources { file: config, ..Sources::default() };
        let configs = check_all(&sources).map_err(|errors| errors.0.join("; "))?;
        let nodes =
            configs.iter().enumerate().map(|(index, config)| dev_node(path, index + 1, config)).collect();
        for name in ["logs", "data"] {
            let part = path.join(name);
            fs::create_dir_all(&part).map_err(|error| cannot("create", &part, &error))?;
        }
        let ca_file = configs.into_iter().find_map(|config| Some(config.security.tls?.ca_file));
        Ok(Self { path: path.to_owned(), nodes, ca_file })
    }

    /// Looks up a node by its number, which starts at 1.
    pub(super) fn node(&self, number: usize) -> Result<DevNode, String> {
        self.nodes
            .iter()
            .find(|node| node.number == number)
            .cloned()
            .ok_or_else(|| format!("there is no node {number}: valid numbers are 1 to {}", self.nodes.len()))
    }

    pub(super) fn config(&self) -> PathBuf {
        self.path.join("cluster.json")
    }

    /// The path of the admin token.
    pub(super) fn token(&self) -> PathBuf {
        self.path.join("admin.token")
    }

    pub(super) fn logs(&self) -> PathBuf {
        self.path.join("logs")
    }

    /// Whether the cluster uses the default endpoints.
    pub(super) fn has_default_ports(&self) -> bool {
        self.nodes.first().is_some_and(|node| node.client == format!("{DEFAULT_HOST}:{DEFAULT_PORT}"))
    }

    /// The running nodes and their processes.
    pub(super) fn running(&self) -> Result<Vec<(DevNode, Process)>, String> {
        let recorded = self.read_process_table()?;
        let process =
            |node: &DevNode| recorded.processes.get(&node.node_id).filter(|process| process.is_alive());
        Ok(self.nodes.iter().filter_map(|node| Some((node.clone(), process(node)?.clone()))).collect())
    }

    /// Starts a node and records its process in `dev.json`.
    pub(super) fn start(&self, node: &DevNode, screen: &Screen) -> Result<(Child, Listeners), String> {
        let _guard = self.lock()?;
        let mut recorded = self.read_process_table()?;
        if recorded.processes.get(&node.node_id).is_some_and(Process::is_alive) {
            return Err(format!("{} is already running", node.node_id));
        }
        let listeners = Listeners::select(self, node, screen)?;
        let (child, process) = Process::start(node, &self.config(), &self.token(), &listeners.variables)?;
        recorded.processes.insert(node.node_id.clone(), process);
        self.write_process_table(&recorded)?;
        Ok((child, listeners))
    }

    /// Kills a node, and waits until it can be started again.
    pub(super) fn kill(&self, node: &DevNode) -> Result<(), String> {
        let _guard = self.lock()?;
        match self.read_process_table()?.processes.get(&node.node_id) {
            Some(process) if process.is_alive() => process.signal(Signal::KILL)?,
            _ => return Err(format!("{} is not running", node.node_id)),
        }
        let deadline = Instant::now() + KILL_TIMEOUT;
        while is_in_use(&node.data) {
            if Instant::now() > deadline {
                return Err(format!(
                    "{} did not exit after SIGKILL; check for stalled disk I/O",
                    node.node_id
                ));
            }
            sleep(KILL_POLL_INTERVAL);
        }
        Ok(())
    }

    fn read_process_table(&self) -> Result<ProcessTable, String> {
        let path = self.path.join("dev.json");
        match fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text).map_err(|error| {
                format!("cannot parse {}: {error}; delete it if no nodes are running", path.display())
            }),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(ProcessTable::default()),
            Err(error) => Err(cannot("read", &path, &error)),
        }
    }

    fn write_process_table(&self, recorded: &ProcessTable) -> Result<(), String> {
        let (path, temporary) = (self.path.join("dev.json"), self.path.join("dev.json.tmp"));
        let text = serde_json::to_vec_pretty(recorded).map_err(|error| error.to_string())?;
        fs::write(&temporary, text).map_err(|error| cannot("write", &temporary, &error))?;
        fs::rename(&temporary, &path).map_err(|error| cannot("write", &path, &error))
    }

    /// Locks `dev.json` against concurrent commands until the file is dropped.
    fn lock(&self) -> Result<File, String> {
        let path = self.path.join("dev.lock");
        let file = File::create(&path).map_err(|error| cannot("open", &path, &error))?;
        flock(&file, FlockOperation::LockExclusive).map_err(|error| cannot("lock", &path, &error.into()))?;
        Ok(file)
    }

    fn check_topology(&self, topology: &Topology) -> Result<(), String> {
        if topology.secure && self.ca_file.is_none() {
            return Err(format!(
                "the cluster in {} was created without --secure; delete and recreate it with --fresh",
                self.path.display()
            ));
        }
        let first = self.nodes.first().ok_or("cluster.json lists no nodes")?;
        let differs = topology.nodes.is_some_and(|nodes| nodes != self.nodes.len())
            || topology.host.as_ref().is_some_and(|host| *host != first.listen)
            || topology.base_port.is_some_and(|port| port.to_string() != port_of(&first.client));
        if differs {
            return Err(format!(
                "the cluster in {} has {} nodes starting at {}; omit --nodes, --host and --base-port, or delete and recreate it with --fresh",
                self.path.display(),
                self.nodes.len(),
                first.client
            ));
        }
        Ok(())
    }
}

fn port_of(endpoint: &str) -> String {
    endpoint.rsplit(':').next().unwrap_or_default().to_owned()
}

fn dev_node(path: &Path, number: usize, config: &ValidConfig) -> DevNode {
    let node = &config.node;
    DevNode {
        node_id: node.node_id.clone(),
        number,
        listen: config.listen.clone(),
        client: node.client_endpoint(),
        peer: node.peer_endpoint(),
        http: crate::config::endpoint(&node.host, config.http_port),
        http_port: config.http_port,
        data: path.join("data").join(&node.node_id),
        log: path.join("logs").join(format!("registry_node_{number}.log")),
    }
}

fn cluster_file(path: &Path, topology: &Topology) -> Result<serde_json::Value, String> {
    let port = topology.base_port.unwrap_or(DEFAULT_PORT);
    let listen = topology.host.as_deref().unwrap_or(DEFAULT_HOST);
    // A wildcard address can be bound, but not advertised.
    let host = if is_wildcard(listen) { DEFAULT_HOST } else { listen };
    let nodes: Vec<_> = (0..u16::try_from(topology.nodes.unwrap_or(DEFAULT_NODES)).unwrap_or(1))
        .map(|index| {
            json!({
                "node_id": format!("registry-node-{}", index + 1),
                "host": host,
                "client_port": port + index,
                "raft_port": port + PEER_OFFSET + index,
                "http_port": port + HTTP_OFFSET + index,
            })
        })
        .collect();
    let mut file = json!({
        "cluster": { "nodes": nodes },
        "listen": listen,
        "raft": { "election_timeout_min": 150, "election_timeout_max": 300, "heartbeat_interval": 50 },
        // Small files, so that the cluster starts quickly on any disk.
        "log": { "segment_bytes": "4MiB", "reserve_bytes": "8MiB" },
        // No load balancer routes to these nodes, so they need not linger.
        "shutdown": { "linger": 0 },
        "admin_token_file": path.join("admin.token"),
    });
    if topology.secure {
        file["security"] = CaDirectory::new(&path.join(TLS_DIR))
            .and_then(|directory| directory.init(None, &[host.to_owned()], CA_DAYS))
            .map_err(|error| error.to_string())?;
    }
    Ok(file)
}

fn write_token(path: &Path) -> Result<(), String> {
    let token = format!("{}{}\n", uuid::Uuid::new_v4().simple(), uuid::Uuid::new_v4().simple());
    let mut options = fs::OpenOptions::new();
    options
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
        .and_then(|mut file| file.write_all(token.as_bytes()))
        .map_err(|error| cannot("write", path, &error))
}

/// Removes only the files that `up` creates, because the directory may contain the user's own.
fn remove_cluster_files(path: &Path) -> Result<(), String> {
    for name in ["data", "logs", TLS_DIR, "cluster.json", "admin.token", "dev.json", "dev.json.tmp"] {
        let part = path.join(name);
        let removed = if part.is_dir() { fs::remove_dir_all(&part) } else { fs::remove_file(&part) };
        match removed {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                return Err(cannot("remove", &part, &error));
            }
            _ => {}
        }
    }
    Ok(())
}

fn cannot(action: &str, path: &Path, error: &std::io::Error) -> String {
    format!("cannot {action} {}: {error}. Check owner and permissions, or use another --dir", path.display())
}
