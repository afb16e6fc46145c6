//! Three nodes on simulated machines, each with a disk that can fail and lose power.

use std::time::Duration;

use rand::rngs::StdRng;
use registry_tests::check::Recorder;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::faulty_disk::{FaultyDisk, Loss};
use registry_tests::wait;
use rustix::process::Signal;
use serde_json::json;

/// All nodes.
pub const ALL: [usize; 3] = [0, 1, 2];

/// Log entries retained behind a snapshot.
pub const LOG_TO_KEEP: u64 = 200;

/// A cluster and its disks.
pub struct Machines {
    /// The nodes.
    pub cluster: Cluster,
    /// Their disks, by node index.
    pub disks: Vec<FaultyDisk>,
}

impl Machines {
    /// Prepares the cluster. `timeouts` multiplies the usual Raft timings, and `snapshot_bytes` is the log
    /// size that triggers a snapshot.
    pub async fn prepare(sync_time: Duration, timeouts: u32, snapshot_bytes: u32) -> Self {
        let file = json!({
            // Small enough that a short run fills segments.
            "log": { "segment_bytes": 2 << 20, "reserve_bytes": 1 << 20 },
            "snapshot": { "min_bytes": snapshot_bytes },
            "raft": { "election_timeout_min": 150 * timeouts, "election_timeout_max": 300 * timeouts,
                      "heartbeat_interval": 50 * timeouts, "max_in_snapshot_log_to_keep": LOG_TO_KEEP },
        });
        let mut cluster = Cluster::prepare(Options { file, ..Default::default() }).await;
        let disks = FaultyDisk::attach_all(&mut cluster);
        disks.iter().for_each(|disk| disk.set_sync_time(sync_time));
        Self { cluster, disks }
    }

    /// Cuts the power of these nodes simultaneously. Returns whether any log lost unsynced data.
    pub fn lose_power(&mut self, nodes: &[usize], loss: Loss, rng: &mut StdRng) -> bool {
        for &node in nodes {
            self.cluster.nodes[node].signal(Signal::KILL);
            self.disks[node].cut_power();
        }
        let mut has_lost = false;
        for &node in nodes {
            self.cluster.nodes[node].kill();
            has_lost |= self.disks[node].lose_power(&mut self.cluster.nodes[node], loss, rng);
        }
        has_lost
    }

    /// Starts these nodes.
    pub fn start(&mut self, nodes: &[usize], recorder: &Recorder) {
        for &node in nodes {
            recorder.starts(&self.cluster.nodes[node].name);
            self.cluster.start_node(node);
        }
    }

    /// Waits until these nodes are ready.
    ///
    /// # Panics
    /// If a node finds its data lost or damaged, although no synced data was discarded.
    pub async fn wait_until_recovered(&self, nodes: &[usize]) {
        for node in nodes.iter().map(|node| &self.cluster.nodes[*node]) {
            wait::until(&format!("{} to recover", node.name), wait::WAIT_TIMEOUT, || async {
                let log = node.log_text();
                let lost = log.lines().find(|line| {
                    line.contains("node is quarantined") || line.contains("waiting for readmission")
                });
                assert_eq!(lost, None, "I1: {} has lost acknowledged data", node.name);
                node.http("/readyz").await
            })
            .await;
        }
    }
}
