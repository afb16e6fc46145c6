//! Administration from outside the cluster, where pod DNS names do not resolve.

use std::process::Stdio;

use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::support::command::{kubectl, run, succeed};
use crate::support::fixture::{Kube, Turn, on_kubernetes};
use crate::support::objects::{SETTLE_TIMEOUT, follower, leader};
use crate::support::wait::until_true;

const PODS: &str = "orders-0\norders-1\norders-2\n";

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

async fn plugin(kube: &Kube, line: &str) -> String {
    kubectl(&words(&format!("registry -n {} --timeout 60s {line}", kube.namespace))).await
}

/// A long-running kubectl command, killed when dropped.
pub struct Background {
    _child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Background {
    pub fn start(kube: &Kube, line: &str) -> Self {
        let mut command = Command::new("kubectl");
        command.args(words(line)).args(["-n", &kube.namespace]).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().expect("kubectl starts");
        Self { lines: BufReader::new(child.stdout.take().expect("piped")).lines(), _child: child }
    }

    pub async fn line_with(&mut self, text: &str) -> String {
        let search = async {
            loop {
                let line = self.lines.next_line().await.expect("readable").expect("kubectl is still running");
                if line.contains(text) {
                    return line;
                }
            }
        };
        tokio::time::timeout(SETTLE_TIMEOUT, search).await.expect(text)
    }
}

/// Whether any process forwards ports for the plugin into the test's namespace.
fn has_tunnels(kube: &Kube) -> bool {
    let flag = format!("--namespace={}", kube.namespace);
    let processes = std::fs::read_dir("/proc").expect("procfs").flatten();
    processes
        .filter_map(|process| std::fs::read_to_string(process.path().join("cmdline")).ok())
        .any(|command| command.contains("port-forward") && command.contains(&flag))
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn cluster_is_administered_through_port_forwards() {
    on_kubernetes("plugin", Turn::Shared, async |kube| {
        let status = kube.bootstrap("orders", 3).await;
        let (old_leader, follower) = (leader(&status), follower(&status));

        let mut forward = Background::start(kube, &format!("port-forward pod/{follower} :8080"));
        let line = forward.line_with("Forwarding from 127.0.0.1").await;
        let endpoints = format!("--endpoints={}", words(&line)[2]);
        assert_eq!(succeed("registryctl", &[&endpoints, "member", "list", "-o", "name"], "").await, PODS);
        let refused = run("registryctl", &[&endpoints, "member", "transfer-leader"], "").await;
        assert!(!refused.ok && refused.stderr.contains("kubectl registry"), "{refused:?}");
        drop(forward);

        // Only the leader's admin API reports disk IDs.
        assert!(plugin(kube, &format!("member list -o json --pod {follower}")).await.contains("diskId"));
        assert!(plugin(kube, "settings get membership_owner").await.contains("operator"));
        assert!(plugin(kube, "upgrade finalize --yes").await.contains("nothing changed"));
        assert_eq!(
            plugin(kube, &format!("member transfer-leader {follower} -o name")).await.trim(),
            follower
        );

        // The watch is pinned to one pod, so it has to reopen its tunnel when that pod is replaced.
        let mut watch =
            Background::start(kube, &format!("registry watch cart --timeout 60s --pod {old_leader}"));
        watch.line_with("SYNCED").await;
        kubectl(&["delete", "pod", old_leader, "-n", &kube.namespace]).await;
        plugin(kube, "register cart --host 192.0.2.1 --port 80 --ttl 0").await;
        watch.line_with("cart/192.0.2.1:80").await;

        assert!(has_tunnels(kube));
        drop(watch);
        until_true("the tunnels of the killed plugin to close", SETTLE_TIMEOUT, || async {
            !has_tunnels(kube)
        })
        .await;
    })
    .await;
}
