//! The charts on a real Kubernetes: installed, tested, taken over, removed.

use std::time::{Duration, Instant};

use registry_tests::charts::read;
use tempfile::NamedTempFile;

use crate::bootstrap::apply_sample;
use crate::support::command::{helm, kubectl, run, succeed};
use crate::support::objects::SETTLING;
use crate::support::operator::{ACCOUNT, RELEASE, SYSTEM, is_error};
use crate::support::stage::{Turn, on_kubernetes};
use crate::support::wait::until_true;

pub const CLUSTER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/registry-cluster");
const OPERATOR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../charts/registry-operator");
const INSTALL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../manifests/install.yaml");
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn a_release_of_a_cluster_is_a_registry_and_leaves_its_disks() {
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
        let words = release("install", &["--set", "replicas=1"]);
        helm(&words.iter().map(String::as_str).collect::<Vec<_>>()).await;
        let available = ["wait", "--for=condition=Available", "rcl/orders", "--timeout=120s"];
        kubectl(&[&available[..], &here].concat()).await;
        helm(&[&["test", "orders"], &here[..]].concat()).await;

        let refused = release("upgrade", &["--set", "replicas=2"]);
        let refused = run("helm", &refused.iter().map(String::as_str).collect::<Vec<_>>(), "").await;
        assert!(!refused.ok && refused.stderr.contains("/replicas"), "{}", refused.stderr);

        helm(&[&["uninstall", "orders"], &here[..]].concat()).await;
        until_true("the pods to be gone", Duration::from_secs(90), || async {
            kube.pods("orders").await.is_empty()
        })
        .await;
        assert_eq!(kube.disks().await.len(), 1, "the disk is retained");
    })
    .await;
}

/// Uninstalled, installed by kubectl under another image tag, and taken over by helm: no node notices. Each new
/// operator has looked at the cluster when it says how the pods compare with its own image.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn an_operator_that_goes_and_comes_back_touches_no_node() {
    on_kubernetes("operator-release", Turn::Alone, async |kube| {
        kube.bootstrap("orders", 3).await;
        let workload = kube.start_workload("orders").await;
        let before = kube.lives("orders").await;

        helm(&["uninstall", RELEASE, "--namespace", SYSTEM, "--wait"]).await;
        assert_eq!(kube.lives("orders").await, before, "without an operator");
        kubectl(&["get", "registryclusters", "orders", "--namespace", &kube.namespace]).await;

        kubectl(&["apply", "-f", INSTALL]).await;
        let rollout = ["rollout", "status", "deployment/registry-operator", "--timeout=120s"];
        kubectl(&[&rollout[..], &["--namespace", SYSTEM]].concat()).await;
        kube.wait_for_reason("orders", "UpgradePending", "ImageChanged", SETTLING).await;
        apply_sample(kube).await;
        assert_eq!(kube.lives("orders").await, before, "with an operator by kubectl");

        let words = ["upgrade", "--install", RELEASE, OPERATOR, "--namespace", SYSTEM, "--wait"];
        let test = ["--set", "image.tag=test"];
        let refused = run("helm", &[&words[..], &test].concat(), "").await;
        assert!(refused.stderr.contains("cannot be imported"), "{}", refused.stderr);
        helm(&[&words[..], &test, &["--take-ownership"]].concat()).await;
        helm(&["test", RELEASE, "--namespace", SYSTEM]).await;
        kube.wait_for_reason("orders", "UpgradePending", "UpToDate", SETTLING).await;
        assert_eq!(kube.lives("orders").await, before, "with an operator by helm");
        workload.finish_unharmed().await;
    })
    .await;
}

/// The release of the operator as the tests have it, with `more` values.
pub async fn upgrade_operator(more: &[&str]) {
    let words = ["upgrade", RELEASE, OPERATOR, "--namespace", SYSTEM, "--wait", "--set", "image.tag=test"];
    helm(&[&words[..], more].concat()).await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn an_operator_of_one_namespace_needs_no_rights_in_others() {
    on_kubernetes("one-namespace", Turn::Alone, async |kube| {
        // One that runs while its rights change is refused, and says so.
        kube.scale_operator(0).await;
        let watched = format!("watchNamespaces={{{}}}", kube.namespace);
        upgrade_operator(&["--set", &watched]).await;
        let elsewhere = ["auth", "can-i", "list", "pods", "--all-namespaces", "--as", ACCOUNT];
        let answer = run("kubectl", &elsewhere, "").await;
        assert!(answer.stdout.starts_with("no"), "its rights end with the namespace: {answer:?}");

        kube.bootstrap("orders", 3).await;
        let log = kubectl(&["logs", "deployment/registry-operator", "--namespace", SYSTEM]).await;
        let is_trouble = |line: &&str| is_error(line) || line.contains("forbidden");
        let troubles: Vec<_> = log.lines().filter(is_trouble).collect();
        assert!(troubles.is_empty(), "{troubles:#?}");

        // For the tests that follow, as it was.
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
        until_true("the operator to be gone", SETTLING, || async { kube.operator_pods().await.is_empty() })
            .await;
        // What the release leaves: the CRD, and the namespace.
        kubectl(&["delete", "--ignore-not-found", "-f", INSTALL]).await;

        // The commands go to the namespace of the context: here to that of the test.
        let file = NamedTempFile::new().expect("a new file");
        let config = file.path().to_str().expect("a plain path");
        let present = kubectl(&["config", "view", "--raw", "--flatten", "--minify"]).await;
        std::fs::write(config, present).expect("the file can be written");
        let here = ["--current", "--namespace", &kube.namespace];
        kubectl(&[&["config", "set-context", "--kubeconfig", config], &here[..]].concat()).await;

        let begun = Instant::now();
        let (readme, manual) = (read("README.md"), read("docs/kubernetes/install.md"));
        assert!(commands(&readme).any(|command| command.starts_with("kubectl wait")));
        for command in commands(&readme).chain(commands(&manual)) {
            // Helm 4 is stricter about adopting resources. Helm 3 is covered above.
            let command = &command.replacen("helm ", "helm4 ", 1);
            let variable = format!("KUBECONFIG={config}");
            let printed = succeed("env", &["-C", ROOT, &variable, "bash", "-c", command], "").await;
            println!("$ {command}\n{printed}");
        }
        kube.wait_until_settled("registry", 3, "README and install guide", begun).await;

        // Restore the Helm release for the following tests.
        upgrade_operator(&[]).await;
    })
    .await;
}
