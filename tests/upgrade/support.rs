//! Clusters that mix released binaries with the current one.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use registry_proto::v1;
use registry_state::FEATURE_LEVEL;
use registry_tests::admin::{id_of, name_of};
use registry_tests::api::leased;
use registry_tests::binaries::binaries;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::node::Node;
use registry_tests::wait::{self, WAIT_TIMEOUT};
use serde_json::{Value, json};

use crate::release::Release;

pub const AUTO_FINALIZE: &str = "REGISTRY_UPGRADE__AUTO_FINALIZE";
/// A service name that needs feature level 2.
pub const QUALIFIED_NAME: &str = "DEFAULT_GROUP@@cart";

#[derive(Debug, Clone, Copy)]
pub enum Version {
    Old(Release),
    New,
}

impl Version {
    pub fn first() -> Self {
        Self::Old(Release::first())
    }

    pub fn released() -> impl Iterator<Item = Self> {
        Release::all().map(Self::Old)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Old(release) => release.commit,
            Self::New => "current",
        }
    }

    /// The highest feature level that this version supports.
    pub fn level(self) -> u32 {
        match self {
            Self::Old(release) => release.level,
            Self::New => FEATURE_LEVEL,
        }
    }

    pub fn binary(self, name: &str) -> PathBuf {
        match self {
            Self::New => binaries().registry.with_file_name(name),
            Self::Old(release) => release.binaries().join(name),
        }
    }

    /// Runs this version's `registryctl`. Returns stdout on success and stderr on failure.
    pub async fn ctl(self, cluster: &Cluster, arguments: &str) -> Result<String, String> {
        let mut command = std::process::Command::new(self.binary("registryctl"));
        command.args(["--timeout", "60s", "--endpoints", &cluster.endpoints().join(",")]);
        command.args(arguments.split(' '));
        let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    }
}

/// A stopped cluster with one node per version and auto-finalize off.
pub async fn prepare(versions: &[Version]) -> Cluster {
    let file = json!({
        "log": { "segment_bytes": 2 << 20, "reserve_bytes": 1 << 20 },
        // The tests choose the leader, so a busy machine must not cause elections.
        "raft": { "election_timeout_min": 500, "election_timeout_max": 1000, "heartbeat_interval": 100,
                  "max_in_snapshot_log_to_keep": 10 },
    });
    let mut cluster = Cluster::prepare(Options { nodes: versions.len(), file, ..Options::default() }).await;
    for (node, version) in cluster.nodes.iter_mut().zip(versions) {
        node.set_binary(&version.binary("registry"));
        node.set_env(AUTO_FINALIZE, "false");
        node.set_env("REGISTRY_UPGRADE__FINALIZE_AFTER", "1s");
    }
    cluster
}

pub async fn start(versions: &[Version]) -> Cluster {
    let mut cluster = prepare(versions).await;
    cluster.start_all();
    cluster.ready().await;
    cluster
}

/// Kills the node if it is running and starts it with `version`.
pub fn launch(node: &mut Node, version: Version) {
    node.kill();
    node.set_binary(&version.binary("registry"));
    node.start();
}

pub async fn make_leader(cluster: &Cluster, index: usize) {
    let members = cluster.members().await;
    let id = id_of(members.iter().find(|member| name_of(member) == cluster.nodes[index].name).unwrap());
    wait::until("a leadership transfer", WAIT_TIMEOUT, || async {
        match cluster.leader().await {
            leader if leader == index => Ok(()),
            leader => Err(cluster.admin(leader).transfer(id).await),
        }
    })
    .await;
}

pub fn permanent(service: &str, host: &str) -> v1::ServiceRegisterRequest {
    leased(service, host, 80, Duration::ZERO)
}

pub fn read_json(path: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

/// Waits until the node has applied `level` and recorded it in its data directory.
pub async fn wait_for_level(node: &Node, level: u32) {
    wait::until(&format!("{} to be at level {level}", node.name), WAIT_TIMEOUT, || async {
        let applied = node.api().status(true).await.map_err(|status| status.to_string())?.feature_level;
        let stored = &read_json(&node.data.join("identity.json"))["format"];
        if applied == level && *stored == level { Ok(()) } else { Err(format!("{applied}, stored {stored}")) }
    })
    .await;
}

/// Hashes of all files below `directory`, except the lock file, which holds a process ID.
pub fn contents(directory: &Path) -> BTreeMap<PathBuf, blake3::Hash> {
    let mut files = BTreeMap::new();
    for path in std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            files.extend(contents(&path));
        } else if !path.ends_with("lock") {
            files.insert(path.clone(), blake3::hash(&std::fs::read(path).unwrap()));
        }
    }
    files
}
