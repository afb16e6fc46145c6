//! Fault injection through the subcommands of `tests/testcluster/testcluster`.

use std::path::PathBuf;
use std::sync::Mutex;

use k8s_openapi::api::core::v1::Pod;
use rustix::process::{Pid, Signal, kill_process};

use super::command::{kubectl, succeed};
use super::pods::{address, name, uid};

/// Injects faults into one test cluster. They are undone after the test, whatever its outcome.
#[derive(Debug)]
pub struct Faults {
    dir: PathBuf,
    /// The command lines that undo the injected faults.
    undo: Mutex<Vec<Vec<String>>>,
}

impl Faults {
    /// The faults of the cluster that `REGISTRY_TESTCLUSTER` names, if it is set.
    pub fn from_environment() -> Option<Self> {
        let dir = std::env::var_os("REGISTRY_TESTCLUSTER").filter(|dir| !dir.is_empty())?;
        Some(Self { dir: dir.into(), undo: Mutex::default() })
    }

    /// Simulates a power loss of `node-INDEX`: its pods stop immediately and respond to nothing.
    pub async fn kill_node(&self, index: usize) {
        self.undo_with(&["start-node", &index.to_string()]);
        self.testcluster(&["kill-node", &index.to_string()]).await;
    }

    /// Boots `node-INDEX`.
    pub async fn start_node(&self, index: usize) {
        self.cancel_undo("start-node", &index.to_string());
        self.testcluster(&["start-node", &index.to_string()]).await;
    }

    /// Sends SIGKILL to the process in a data or operator pod. The test cluster's processes run on this
    /// machine.
    pub fn kill_process(&self, pod: &Pod) {
        // Depending on the cgroup driver, the UID is written with underscores or dashes.
        let uid = uid(pod);
        let belongs_to_pod = |groups: &str| groups.contains(uid) || groups.contains(&uid.replace('-', "_"));
        let processes = std::fs::read_dir("/proc").expect("/proc is mounted");
        let mut killed = 0;
        for process in processes.flatten().map(|entry| entry.path()) {
            let text = |file: &str| std::fs::read_to_string(process.join(file)).unwrap_or_default();
            if matches!(text("comm").trim(), "registry" | "registry-operat")
                && belongs_to_pod(&text("cgroup"))
            {
                let id = process.file_name().and_then(|id| id.to_str()?.parse().ok()).expect("a process id");
                kill_process(Pid::from_raw(id).expect("above zero"), Signal::KILL)
                    .expect("the tests run as root");
                killed += 1;
            }
        }
        assert_eq!(killed, 1, "one node process in the pod");
    }

    /// Partitions the pod `one` from the other `pods`. All of them stay reachable from elsewhere.
    pub async fn split(&self, one: &str, pods: &[Pod]) {
        self.undo_with(&["heal"]);
        let (one, others): (Vec<&Pod>, Vec<&Pod>) = pods.iter().partition(|pod| name(pod) == one);
        let addresses = |pods: Vec<&Pod>| pods.into_iter().filter_map(address).collect::<Vec<_>>().join(",");
        self.testcluster(&["split", &addresses(one), &addresses(others)]).await;
    }

    /// Removes all partitions.
    pub async fn heal(&self) {
        self.testcluster(&["heal"]).await;
    }

    /// Freezes a component, such as `kube-apiserver`, `kube-controller-manager` or `coredns`. Freezing
    /// `kubelet-2` cuts that node off from the API server while its pods keep running.
    pub async fn freeze(&self, component: &str) {
        self.undo_with(&["signal", "CONT", component]);
        self.testcluster(&["signal", "STOP", component]).await;
    }

    /// Resumes a frozen component.
    pub async fn thaw(&self, component: &str) {
        self.testcluster(&["signal", "CONT", component]).await;
    }

    /// Makes the next pod get the lowest free address, which another pod has just released.
    pub async fn reuse_addresses(&self) {
        self.testcluster(&["reuse"]).await;
    }

    /// Cordons these nodes. Only pods that tolerate it are scheduled there.
    pub async fn cordon(&self, nodes: &[&str]) {
        self.push_undo([&["kubectl", "uncordon"], nodes].concat().into_iter().map(str::to_owned).collect());
        kubectl(&[&["cordon"], nodes].concat()).await;
    }

    /// Taints a dead node as out of service, as an administrator would.
    pub async fn out_of_service(&self, node: &str) {
        let taint = "node.kubernetes.io/out-of-service";
        self.push_undo(["kubectl", "taint", "nodes", node, &format!("{taint}-")].map(str::to_owned).to_vec());
        kubectl(&["taint", "nodes", node, &format!("{taint}=nodeshutdown:NoExecute")]).await;
    }

    /// Caches DNS responses for this many seconds, like NodeLocal DNSCache. 0 disables caching, as with
    /// kubeadm.
    pub async fn cache_dns(&self, seconds: u32) {
        self.undo_with(&["dns-cache", "0"]);
        self.testcluster(&["dns-cache", &seconds.to_string()]).await;
    }

    /// Adds a server block to the Corefile.
    pub async fn add_dns_stub(&self, block: &str) {
        self.undo_with(&["dns-stub", ""]);
        self.testcluster(&["dns-stub", block]).await;
    }

    /// The root directory as seen by a running component, such as `kubelet-2`.
    pub fn root_of(&self, component: &str) -> PathBuf {
        let pid = std::fs::read_to_string(self.dir.join("pid").join(component)).expect("a pid file");
        format!("/proc/{}/root", pid.trim()).into()
    }

    /// The API server's audit log of requests by service accounts, with one JSON object per line.
    pub fn audit_log(&self) -> PathBuf {
        self.dir.join("log/audit.log")
    }

    /// The directory with the logs of all operators that have run, one file per container.
    pub fn operator_logs(&self) -> PathBuf {
        self.dir.join("log/operator")
    }

    /// Undoes the remaining faults in reverse order.
    pub async fn undo(&self) {
        let actions = std::mem::take(&mut *self.undo.lock().expect("the lock is not poisoned"));
        for action in actions.into_iter().rev() {
            execute(action).await;
        }
    }

    fn undo_with(&self, args: &[&str]) {
        self.push_undo(self.command_line(args));
    }

    fn push_undo(&self, action: Vec<String>) {
        let mut undo = self.undo.lock().expect("the lock is not poisoned");
        if !undo.contains(&action) {
            undo.push(action);
        }
    }

    /// Drops a pending undo command, because a running node must not be started again.
    fn cancel_undo(&self, verb: &str, subject: &str) {
        let undone = self.command_line(&[verb, subject]);
        self.undo.lock().expect("the lock is not poisoned").retain(|action| *action != undone);
    }

    async fn testcluster(&self, args: &[&str]) {
        execute(self.command_line(args)).await;
    }

    /// The command line for a `testcluster` subcommand.
    fn command_line(&self, args: &[&str]) -> Vec<String> {
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/testcluster/testcluster");
        let dir = self.dir.to_str().expect("a plain path");
        [&[script, args[0], dir], &args[1..]].concat().into_iter().map(str::to_owned).collect()
    }
}

async fn execute(command: Vec<String>) {
    let args: Vec<&str> = command.iter().map(String::as_str).collect();
    succeed(args[0], &args[1..], "").await;
}
