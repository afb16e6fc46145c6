//! Runs the backup, restore and recovery commands against a [`Cluster`].

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use serde_json::json;
use tokio::process::Command;

use crate::binaries::binaries;
use crate::cluster::{Cluster, Options};

/// A cluster with small files that promotes learners quickly.
pub fn options(nodes: usize) -> Options {
    Options {
        nodes,
        settings: json!({ "promote_after": "200ms" }),
        file: json!({ "log": { "segment_bytes": 2 << 20, "reserve_bytes": 1 << 20 } }),
        ..Options::mostly_idle()
    }
}

/// Runs `program` in the cluster's directory, with space-separated arguments and no inherited variables.
pub fn command(cluster: &Cluster, program: &Path, arguments: &str) -> Command {
    let mut command = Command::new(program);
    command
        .args(arguments.split(' '))
        .current_dir(&cluster.directory)
        .stdin(Stdio::null())
        .kill_on_drop(true);
    command.env_clear().env("REGISTRY_ENDPOINTS", cluster.endpoints().join(","));
    command
}

/// A `registryctl` command.
pub fn ctl(cluster: &Cluster, arguments: &str) -> Command {
    command(cluster, &binaries().registryctl, &format!("--timeout 60s {arguments}"))
}

/// A `registry` command on the data directory of a node.
pub fn offline(cluster: &Cluster, index: usize, arguments: &str) -> Command {
    let (mut command, node) = (command(cluster, &binaries().registry, arguments), &cluster.nodes[index]);
    command.arg("--config").arg(&cluster.config).args(["--node", &node.name, "--data-dir"]).arg(&node.data);
    command
}

/// Asserts that the command succeeds, and returns its standard output.
pub async fn succeeds(command: &mut Command) -> String {
    let output = command.output().await.unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Asserts that the command fails with `message` on standard error.
pub async fn fails(command: &mut Command, message: &str) {
    let output = command.output().await.unwrap();
    let reported = String::from_utf8_lossy(&output.stderr).contains(message);
    assert!(!output.status.success() && reported, "expected {message:?} from {command:?}: {output:?}");
}

/// Kills the nodes and deletes their data.
pub fn destroy(cluster: &mut Cluster, indexes: impl IntoIterator<Item = usize>) {
    for index in indexes {
        cluster.nodes[index].kill();
        fs::remove_dir_all(&cluster.nodes[index].data).unwrap();
    }
}

/// Starts all stopped nodes and waits until every node is a ready voter.
pub async fn start_voters(cluster: &mut Cluster) {
    cluster.start_all();
    cluster.ready().await;
    cluster.wait_for_voters(&cluster.nodes.iter().map(|node| node.name.as_str()).collect::<Vec<_>>()).await;
}

/// The files below `directory` by relative path, except lock files, which hold a process ID.
pub fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let name = PathBuf::from(entry.file_name());
        if entry.path().is_dir() {
            found.extend(files(&entry.path()).into_iter().map(|(path, bytes)| (name.join(path), bytes)));
        } else if !name.ends_with("lock") {
            found.insert(name, fs::read(entry.path()).unwrap());
        }
    }
    found
}
