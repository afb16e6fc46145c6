//! Installing, testing, adopting and uninstalling the Helm charts on a real cluster.

use std::time::{Duration, Instant};

use registry_tests::charts::read;
use tempfile::NamedTempFile;

use crate::bootstrap::apply_sample;
use crate::support::command::{helm, kubectl, run, succeed};
use crate::support::fixture::{Turn, on_kubernetes};
use crate::support::objects::SETTLE_TIMEOUT;
use crate::support::operator::{ACCOUNT, RELEASE, SYSTEM, is_error};
use crate::support::wait::until_true;

pub const CLUSTER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/registry-cluster");
const OPERATOR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/registry-operator");
const INSTALL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../manifests/install.yaml");
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn cluster_chart_works_and_retains_volumes_on_uninstall() {
    on_kubernetes("chart", Turn::Shared, async |kube| {
        let here = ["--namespace", &kube.namespace];
        let image = ["--set", "test.image=registry.dev/registry:test"];
        let release = |verb, more: &[&'static str]| {
            [&[verb, "orders", CLUSTER], &here[..], &image, more]
                .concat()
                .into_iter()
                .map(str::to_owned)
                .collect::<Vec<_>>()
        };
        let args = release("install", &["--set", "replicas=1"]);
        helm(&args.iter().map(String::as_str).collect::<Vec<_>>()).await;
        let available = ["wait", "--for=condition=Available", "rcl/orders", "--timeout=120s"];
        kubectl(&[&available[..], &here].concat()).await;
        helm(&[&["test", "orders"], &here[..]].concat()).await;

        let rejected = release("upgrade", &["--set", "replicas=2"]);
        let rejected = run("helm", &rejected.iter().map(String::as_str).collect::<Vec<_>>(), "").await;
        assert!(!rejected.ok && rejected.stderr.contains("/replicas"), "{}", rejected.stderr);

        helm(&[&["uninstall", "orders"], &here[..]].concat()).await;
        until_true("the pods to be gone", Duration::from_secs(90), || async {
            kube.pods("orders").await.is_empty()
        })
        .await;
        assert_eq!(kube.disks().await.len(), 1, "the disk is retained");
    })
    .await;
}

/// Uninstalls the operator, installs it with kubectl under another image tag, then adopts it with Helm. No
/// pod may restart. The `UpgradePending` condition, which compares the pods with the operator's image, shows
/// when each new operator has reconciled the cluster.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn operator_reinstall_restarts_no_pod() {
    on_kubernetes("operator-release", Turn::Alone, async |kube| {
        kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        let before = kube.pod_runs("orders").await;

        helm(&["uninstall", RELEASE, "--namespace", SYSTEM, "--wait"]).await;
        assert_eq!(kube.pod_runs("orders").await, before, "without an operator");
        kubectl(&["get", "registryclusters", "orders", "--namespace", &kube.namespace]).await;

        kubectl(&["apply", "-f", INSTALL]).await;
        let rollout = ["rollout", "status", "deployment/registry-operator", "--timeout=120s"];
        kubectl(&[&rollout[..], &["--namespace", SYSTEM]].concat()).await;
        kube.wait_for_reason("orders", "UpgradePending", "ImageChanged", SETTLE_TIMEOUT).await;
        apply_sample(kube).await;
        assert_eq!(kube.pod_runs("orders").await, before, "with an operator installed by kubectl");

        let args = ["upgrade", "--install", RELEASE, OPERATOR, "--namespace", SYSTEM, "--wait"];
        let test = ["--set", "image.tag=test"];
        let rejected = run("helm", &[&args[..], &test].concat(), "").await;
        assert!(rejected.stderr.contains("cannot be imported"), "{}", rejected.stderr);
        helm(&[&args[..], &test, &["--take-ownership"]].concat()).await;
        helm(&["test", RELEASE, "--namespace", SYSTEM]).await;
        kube.wait_for_reason("orders", "UpgradePending", "UpToDate", SETTLE_TIMEOUT).await;
        assert_eq!(kube.pod_runs("orders").await, before, "with an operator installed by Helm");
        workload.finish_without_errors().await;
    })
    .await;
}

/// Upgrades the operator release to the test values plus the Helm flags in `more`.
pub async fn upgrade_operator(more: &[&str]) {
    let args = ["upgrade", RELEASE, OPERATOR, "--namespace", SYSTEM, "--wait", "--set", "image.tag=test"];
    helm(&[&args[..], more].concat()).await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn namespaced_operator_needs_no_access_to_other_namespaces() {
    on_kubernetes("one-namespace", Turn::Alone, async |kube| {
        // An operator that runs while its permissions change would get 403 responses and log them.
        kube.scale_operator(0).await;
        let watched = format!("watchNamespaces={{{}}}", kube.namespace);
        upgrade_operator(&["--set", &watched]).await;
        let elsewhere = ["auth", "can-i", "list", "pods", "--all-namespaces", "--as", ACCOUNT];
        let output = run("kubectl", &elsewhere, "").await;
        assert!(output.stdout.starts_with("no"), "the operator is limited to its namespace: {output:?}");

        kube.bootstrap("orders", 3).await;
        let log = kubectl(&["logs", "deployment/registry-operator", "--namespace", SYSTEM]).await;
        let is_problem = |line: &&str| is_error(line) || line.contains("forbidden");
        let problems: Vec<_> = log.lines().filter(is_problem).collect();
        assert!(problems.is_empty(), "{problems:#?}");

        // Restore the operator for the following tests.
        kube.scale_operator(0).await;
        upgrade_operator(&[]).await;
    })
    .await;
}

/// The `kubectl` and `helm` commands of a page. `tests/kube/run` has already built and loaded the image.
fn commands(page: &str) -> impl Iterator<Item = &str> {
    let lines = page.lines().map(|line| line.trim_start_matches("$ "));
    lines.filter(|line| line.starts_with("kubectl ") || line.starts_with("helm "))
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn readme_and_install_guide_work_on_an_empty_cluster() {
    on_kubernetes("readme", Turn::Alone, async |kube| {
        helm(&["uninstall", RELEASE, "--namespace", SYSTEM, "--wait"]).await;
        until_true("the operator to be gone", SETTLE_TIMEOUT, || async {
            kube.operator_pods().await.is_empty()
        })
        .await;
        // Delete what the release leaves behind: the CRDs and the namespace.
        kubectl(&["delete", "--ignore-not-found", "-f", INSTALL]).await;

        // The commands use the context's namespace, so point a copy of the context at the test's namespace.
        let file = NamedTempFile::new().expect("a new file");
        let config = file.path().to_str().expect("a plain path");
        let current = kubectl(&["config", "view", "--raw", "--flatten", "--minify"]).await;
        std::fs::write(config, current).expect("the file can be written");
        let here = ["--current", "--namespace", &kube.namespace];
        kubectl(&[&["config", "set-context", "--kubeconfig", config], &here[..]].concat()).await;

        let started = Instant::now();
        let (readme, manual) = (read("README.md"), read("docs/kubernetes/install.md"));
        assert!(commands(&readme).any(|command| command.starts_with("kubectl wait")));
        for command in commands(&readme).chain(commands(&manual)) {
            // Helm 4 is stricter about adopting resources. Helm 3 is covered above.
            let command = &command.replacen("helm ", "helm4 ", 1);
            let variable = format!("KUBECONFIG={config}");
            let printed = succeed("env", &["-C", ROOT, &variable, "bash", "-c", command], "").await;
            println!("$ {command}\n{printed}");
        }
        kube.wait_until_settled("registry", 3, "README and install guide", started).await;

        // Restore the Helm release for the following tests.
        upgrade_operator(&[]).await;
    })
    .await;
}
