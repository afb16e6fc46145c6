//! The nodes of a run. Each is a complete node as `registry serve` runs it, on a simulated host whose disk
//! loses, tears or keeps unsynced writes.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use registry::config::{Sources, ValidConfig, load};
use registry::node::{Spawners, run_on};
use registry::raft::{LogDisk, SimulatedDisks};
use registry_wal::Disk;
use registry_wal::sim_disk::{Fault, SimDisk, SimOperation};
use serde_json::json;
use tempfile::TempDir;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::environment::environment;
use crate::firewall::Firewall;
use crate::plan::Plan;
use crate::run::{GUARD_HOLD, TimeJump, apply_time_jumps};
use crate::witness::Witness;

/// The client port of every node.
pub const CLIENT_PORT: u16 = 8080;
/// The peer and admin port of every node.
pub const PEER_PORT: u16 = 9080;
/// The admin token.
pub const TOKEN: &str = "simulated";
/// The wall clock offset of each node, by index modulo 3.
const WALL_OFFSETS_MS: [i64; 3] = [3_600_000, -3_600_000, 0];

/// The name of a node and of its host.
pub fn name(index: usize) -> String {
    format!("node-{}", index + 1)
}

/// A node's log disks, by disk ID. A new ID gets an empty disk.
#[derive(Debug, Clone, Default)]
struct Disks(Arc<Mutex<BTreeMap<String, SimDisk>>>);

impl SimulatedDisks for Disks {
    fn disk(&self, disk_id: &str) -> Arc<dyn Disk> {
        Arc::new(self.0.lock().entry(disk_id.to_owned()).or_default().clone())
    }

    fn ends_while_writing(&self, disk_id: &str) {
        if let Some(disk) = self.0.lock().get(disk_id) {
            disk.fail(SimOperation::Sync, 0, Fault::Error(io::ErrorKind::Interrupted));
        }
    }
}

/// The state of a node that outlives its process.
#[derive(Debug, Clone)]
pub struct Host {
    /// The node's name.
    pub name: String,
    index: usize,
    seed: u64,
    directory: PathBuf,
    config: PathBuf,
    disks: Disks,
    disk: LogDisk,
    firewall: Firewall,
    starts: Arc<AtomicU64>,
    /// The reasons for its unexpected exits.
    exits: Arc<Mutex<Vec<String>>>,
}

/// How a process ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// kill -9: all writes survive.
    Killed,
    /// The machine loses power, which may discard unsynced writes.
    PowerLost,
    /// The whole disk is lost.
    DiskLost,
    /// The log is lost, but the node's identity survives.
    LogLost,
}

impl Host {
    /// Creates the hosts of a plan, with their data below `directory`.
    pub fn all(plan: &Plan, directory: &TempDir, firewall: &Firewall) -> Vec<Self> {
        let config = directory.path().join("cluster.json");
        write_config(plan, directory.path(), &config);
        (0..plan.nodes)
            .map(|index| {
                let disks = Disks::default();
                Self {
                    name: name(index),
                    index,
                    seed: plan.seed,
                    directory: directory.path().join(name(index)),
                    config: config.clone(),
                    disk: LogDisk::Simulated { disks: Arc::new(disks.clone()), sync_time: plan.sync_time },
                    disks,
                    firewall: firewall.clone(),
                    starts: Arc::default(),
                    exits: Arc::default(),
                }
            })
            .collect()
    }

    /// Runs one process of the node, together with its witness. `jumps` announces time jumps.
    pub async fn run_process(self, jumps: watch::Receiver<TimeJump>, witness: Witness) -> turmoil::Result {
        let incarnation = self.starts.fetch_add(1, Ordering::Relaxed);
        let seed = self.seed.wrapping_mul(1_000_003) + (self.index as u64) * 10_007 + incarnation;
        let wall_offset_ms = WALL_OFFSETS_MS[self.index % WALL_OFFSETS_MS.len()];
        let slept = Arc::new(AtomicU64::new(0));
        let environment =
            environment(seed, wall_offset_ms, slept.clone(), self.firewall.for_node(&self.name));
        // No signals are sent: the simulation kills nodes or calls the admin API.
        let (_stop, signals) = watch::channel(0);
        let spawners = Spawners { clients: Handle::current(), raft: Handle::current() };
        let node = run_on(self.disk.clone(), self.config(), environment, spawners, signals);
        tokio::select! {
            ended = node => {
                let why = ended.map_or_else(|fatal| format!("{}: {fatal}", self.name), |()| self.name.clone());
                self.exits.lock().push(why);
            }
            never = apply_time_jumps(jumps, async |jump| self.jump(jump, &slept).await) => match never {},
            never = witness.run() => match never {},
        }
        Ok(())
    }

    async fn jump(&self, jump: TimeJump, slept_ms: &AtomicU64) {
        if jump.sleeper == Some(self.index) {
            slept_ms.fetch_add(u64::try_from(jump.time.as_millis()).expect("a short run"), Ordering::Relaxed);
        } else {
            tokio::time::advance(jump.time).await;
        }
    }

    fn config(&self) -> ValidConfig {
        let flags = vec![("data_dir", self.directory.display().to_string())];
        let sources = Sources {
            file: self.config.clone(),
            flags,
            node_id: Some(self.name.clone()),
            ..Sources::default()
        };
        load(&sources).expect("the configuration of the simulation is valid")
    }

    /// Applies the effect of `end` to the disk. Call it after the process has stopped.
    pub fn end(&self, end: End, seed: u64) {
        match end {
            End::Killed => self.disks.0.lock().values().for_each(SimDisk::kill),
            End::PowerLost => {
                let disks = self.disks.0.lock();
                disks.values().zip(seed..).for_each(|(disk, seed)| disk.crash_seeded(seed));
            }
            End::LogLost => self.disks.0.lock().clear(),
            End::DiskLost => {
                self.disks.0.lock().clear();
                fs::remove_dir_all(&self.directory).expect("the directory is writable");
            }
        }
    }

    /// The reasons for this node's unexpected exits.
    pub fn unexpected_exits(&self) -> Vec<String> {
        self.exits.lock().clone()
    }
}

fn write_config(plan: &Plan, directory: &Path, path: &Path) {
    let token = directory.join("token");
    fs::write(&token, TOKEN).expect("the directory is writable");
    let nodes: Vec<_> = (0..plan.nodes)
        .map(|index| {
            json!({ "node_id": name(index), "host": name(index),
                    "client_port": CLIENT_PORT, "raft_port": PEER_PORT })
        })
        .collect();
    let file = json!({
        "cluster": { "nodes": nodes },
        "listen": "0.0.0.0",
        "admin_token_file": token,
        // Twice as long as usual: most of the work of a run is that nodes hear each other.
        "raft": { "election_timeout_min": 300, "election_timeout_max": 600, "heartbeat_interval": 100,
                  "max_in_snapshot_log_to_keep": plan.keep_log_entries },
        "log": { "segment_bytes": 2 << 20, "reserve_bytes": 1 << 20, "cache_bytes": 1 << 20 },
        "snapshot": { "min_bytes": 64 << 10, "max_age": "5s" },
        "cluster_settings": {
            "dead_member_after": "2s", "promote_after": "500ms", "admission_timeout": "30s",
            "history": { "events": plan.history_events },
            "guard": { "hold": format!("{}s", GUARD_HOLD.as_secs()) },
        },
    });
    fs::write(path, file.to_string()).expect("the directory is writable");
}
