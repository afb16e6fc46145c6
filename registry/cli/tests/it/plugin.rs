//! `kubectl-registry` with a scripted kubectl. The `kube` test suite runs it against real Kubernetes.

use std::time::Duration;

use registry_proto::internal::MemberPlace;
use rustix::process::{Pid, Signal, test_kill_process};
use serde_json::json;
use tempfile::TempDir;
use tokio::process::Command;

use crate::mock::Mock;
use crate::mock_admin::{MockAdmin, Script, member, status};
use crate::program::{Output, Program, TEST_TIMEOUT};

mod ui;

/// A RegistryCluster `main`: `main-0` is a follower, and `main-1` is the leader.
struct Fixture {
    directory: TempDir,
    registry: Mock,
    leader: MockAdmin,
}

impl Fixture {
    async fn new() -> Self {
        let peer_endpoints = "main-0.main-peers.invalid:9080,main-1.main-peers.invalid:9080";
        let registry = Mock::with_peers(peer_endpoints).await;
        let follows = Some("main-1.main-peers.invalid:9080".into());
        let (_, follower_port) = MockAdmin::start(Script { follows, ..Script::default() }).await;
        let statuses = [status(vec![member(1, "main-1", MemberPlace::Voter)])].into();
        let (leader, leader_port) =
            MockAdmin::start(Script { statuses, token: Some("secret".into()), ..Script::default() }).await;
        let fixture = Self { directory: TempDir::new().unwrap(), registry, leader };
        fixture.list("registryclusters.registry.dev", &["main"]);
        fixture.list("pods", &["main-0", "main-1", "main-debug"]);
        fixture.write("secret", "secret");
        for (pod, peer) in [("main-0", follower_port), ("main-1", leader_port)] {
            let client = fixture.registry.endpoint();
            fixture
                .write(pod, &format!("Forwarding from {client} -> 8080\nForwarding from {peer} -> 9080\n"));
        }
        fixture
    }

    fn write(&self, file: &str, text: &str) {
        std::fs::write(self.directory.path().join(file), text).unwrap();
    }

    fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.directory.path().join(file)).unwrap()
    }

    fn remove(&self, file: &str) {
        std::fs::remove_file(self.directory.path().join(file)).unwrap();
    }

    fn list(&self, resource: &str, names: &[&str]) {
        let items: Vec<_> = names.iter().map(|name| json!({ "metadata": { "name": name } })).collect();
        self.write(resource, &json!({ "items": items }).to_string());
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_kubectl-registry"));
        command
            .args(line.split_whitespace())
            .env(
                "PATH",
                format!("{}/tests/bin:{}", env!("CARGO_MANIFEST_DIR"), std::env::var("PATH").unwrap()),
            )
            .env("FIXTURES", self.directory.path())
            .env("KUBECONFIG", self.directory.path().join("kubeconfig"))
            .env("REGISTRY_ENDPOINTS", "must be ignored")
            .env("REGISTRY_ADMIN_TOKEN_FILE", "must be ignored");
        command
    }

    async fn expect(&self, line: &str, code: i32, stderr: &str) -> Output {
        let output = Program::spawn(&mut self.command(line)).output().await;
        assert!(output.code == code && output.err.contains(stderr), "{line}: {output:?}");
        output
    }

    fn tunnels(&self) -> Vec<Pid> {
        let pids = self.read("pids");
        let pids = pids.lines().map(|pid| Pid::from_raw(pid.parse().unwrap()).unwrap());
        pids.filter(|pid| test_kill_process(*pid).is_ok()).collect()
    }

    async fn wait_until_tunnels_exit(&self) {
        let exited = async {
            while !self.tunnels().is_empty() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, exited).await.expect("no kubectl is left");
    }
}

#[tokio::test]
async fn administration_tunnels_to_the_leader_with_the_secret() {
    let fixture = Fixture::new().await;
    assert_eq!(fixture.expect("member list -o name --pod main-0", 0, "").await.out, "main-1\n");
    fixture.expect("settings set voters_target=5 --pod main-0", 0, "").await;
    assert_eq!(fixture.leader.calls(), ["update version 0"]);
    assert!(fixture.read("calls").contains("get secret main-admin"));
    assert_eq!(fixture.tunnels(), []);
}

#[tokio::test]
async fn every_kubectl_call_uses_the_selected_context_and_namespace() {
    let fixture = Fixture::new().await;
    let line = "--context prod discover x -n shop --registry-namespace inner --kubeconfig file";
    fixture.expect(line, 3, "service not found").await;
    let calls = fixture.read("calls");
    assert!(
        calls.lines().all(|call| call.ends_with("--kubeconfig file --context=prod --namespace=shop")),
        "{calls}"
    );
    fixture.expect("status", 0, "").await;
    assert!(fixture.read("calls").contains("--address=127.0.0.1 --context=current"));
}

#[tokio::test]
async fn selection_errors_list_the_choices() {
    let fixture = Fixture::new().await;
    fixture.expect("status --pod main-7", 3, "main-0, main-1\n").await;
    fixture.expect("status --endpoints h:1", 2, "--pod").await;
    fixture.list("registryclusters.registry.dev", &["edge", "main"]);
    fixture.expect("status", 2, "--registry-cluster to one of: edge, main").await;
    fixture.expect("status --registry-cluster mian", 3, "edge, main").await;
    fixture.expect("status --registry-cluster main", 0, "").await;
    fixture.list("registryclusters.registry.dev", &[]);
    fixture.expect("status -n shop", 3, "namespace shop contains none").await;
    assert!(fixture.expect("completion bash", 0, "").await.out.contains("--registry-cluster"));
}

#[tokio::test]
async fn kubectl_failures_affect_only_dependent_commands() {
    let fixture = Fixture::new().await;
    fixture.remove("secret");
    fixture.remove("main-0");
    fixture.expect("status", 0, "").await;
    fixture.expect("settings get", 1, "access to Secret main-admin").await;
    fixture.expect("status --pod main-0", 4, "kubectl: cat:").await;
    let output =
        Program::spawn(fixture.command("status").env("PATH", fixture.directory.path())).output().await;
    assert!(output.code == 1 && output.err.contains("kubectl not found"), "{output:?}");
}

#[tokio::test]
async fn no_signal_leaves_a_tunnel_behind() {
    for signal in [Signal::TERM, Signal::KILL] {
        let fixture = Fixture::new().await;
        let program = Program::spawn(&mut fixture.command("watch orders"));
        fixture.registry.wait_for_call("watch orders from the start").await;
        assert_ne!(fixture.tunnels(), []);
        program.signal(signal);
        fixture.wait_until_tunnels_exit().await;
    }
}
