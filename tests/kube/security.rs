//! Strict mode with real ServiceAccount tokens, kubelets and admission control.

use std::time::{Duration, Instant, SystemTime};

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::PostParams;
use registry_tests::charts::read;
use registry_tls::{Validity, issue_ca, issue_node};
use serde_json::json;

use crate::support::command::{Output, kubectl, run, succeed};
use crate::support::fixture::{Kube, TEST_LABEL, Turn, on_kubernetes, on_test_cluster};
use crate::support::objects::{SETTLE_TIMEOUT, leader};
use crate::support::operator::ACCOUNT;
use crate::support::wait::{until, until_true};

const CLUSTER: &str = "registry";

/// The manual's example of this kind, moved to the test's namespaces.
fn example(kube: &Kube, kind: &str, namespace: &str) -> String {
    let page = read("docs/kubernetes/security.md");
    let block =
        page.split("```").find(|block| block.contains(&format!("kind: {kind}\n"))).expect("an example");
    let text = block.trim_start_matches("yaml").replace("platform", &kube.namespace);
    text.replace("billing", &format!("{}-billing", kube.namespace)).replace("shop", namespace)
}

async fn apply(manifest: &str) {
    succeed("kubectl", &["apply", "-f", "-"], manifest).await;
}

/// Starts the manual's client pod in a new namespace, whose name it returns.
async fn start_tenant(kube: &Kube, name: &str) -> String {
    let namespace = format!("{}-{name}", kube.namespace);
    let metadata = json!({"name": namespace, "labels": {TEST_LABEL: ""}});
    apply(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata}).to_string()).await;
    let pod = example(kube, "Pod", &namespace);
    // Pods are rejected until the namespace has its default ServiceAccount.
    until_true("the pod to be admitted", SETTLE_TIMEOUT, || async {
        run("kubectl", &["apply", "-f", "-"], &pod).await.ok
    })
    .await;
    kubectl(&["wait", "-n", &namespace, "--for=condition=Ready", "pod/client", "--timeout=120s"]).await;
    namespace
}

async fn registryctl(tenant: &str, command: &str) -> Output {
    let line = format!("exec -n {tenant} client -- /bin/registryctl {command}");
    run("kubectl", &line.split(' ').collect::<Vec<_>>(), "").await
}

/// Waits until the command prints `text`: on standard output if it succeeds, or else on standard error.
async fn expect(tenant: &str, command: &str, text: Result<&str, &str>) {
    until(command, Duration::from_secs(120), || async {
        let output = registryctl(tenant, command).await;
        let matches = match text {
            Ok(text) => output.ok && output.stdout.contains(text),
            Err(text) => !output.ok && output.stderr.contains(text),
        };
        if matches { Ok(()) } else { Err(output) }
    })
    .await;
}

async fn ca_bundle(kube: &Kube) -> Option<String> {
    let name = format!("{CLUSTER}.{}.ca", kube.namespace);
    kube.api::<ConfigMap>().get_opt(&name).await.unwrap()?.data?.remove("ca.crt")
}

async fn set_mode(kube: &Kube, mode: &str, reason: &str) {
    let started = Instant::now();
    kube.patch(CLUSTER, &json!({"spec": {"security": {"mode": mode}}})).await;
    kube.wait_for_reason(CLUSTER, "Secured", reason, SETTLE_TIMEOUT).await;
    kube.wait_until_settled(CLUSTER, 3, &format!("security migration to {reason}"), started).await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn new_strict_cluster_isolates_namespaces_without_a_policy() {
    on_kubernetes("strict", Turn::Shared, async |kube| {
        let (started, sample) = (Instant::now(), read("manifests/samples/secure.yaml"));
        succeed("kubectl", &["apply", "-n", &kube.namespace, "-f", "-"], &sample).await;
        let quotas = json!([{"namespace": "*", "instances": 1}]);
        kube.patch(CLUSTER, &json!({"spec": {"security": {"namespaceQuotas": quotas}}})).await;
        let status = kube.wait_until_settled(CLUSTER, 3, "bootstrap in Strict mode", started).await;
        assert_eq!(status["security"]["mode"], "Strict");
        kube.wait_for_reason(CLUSTER, "AccessSynced", "Synced", SETTLE_TIMEOUT).await;
        let output = kube.exec("registry-0", &["/bin/registryctl", "status"]).await;
        assert!(output.ok, "{output:?}");

        let (shop, billing) = tokio::join!(start_tenant(kube, "shop"), start_tenant(kube, "billing"));
        let register =
            |port| format!("register orders --host 10.0.0.1 --port {port} --ttl 1h --namespace {shop}");
        let discover = format!("discover orders --namespace {shop}");
        let denied = Err("PERMISSION_DENIED");
        expect(&shop, "auth whoami", Ok(&format!("serviceaccount:{shop}/default"))).await;
        expect(&shop, &register(1), Ok("orders")).await;
        expect(&shop, &register(2), Err("quota")).await;
        expect(&billing, &discover, denied).await;
        let wrong_audience =
            format!("{discover} --token-file /var/run/secrets/kubernetes.io/serviceaccount/token");
        expect(&shop, &wrong_audience, Err("audience")).await;

        apply(&example(kube, "RegistryPolicy", &shop)).await;
        kubectl(&["wait", "-n", &shop, "--for=condition=Ready", "rpol/readers"]).await;
        expect(&billing, &discover, Ok("10.0.0.1")).await;
        expect(&billing, &register(1), denied).await;
        expect(&billing, &format!("discover payments --namespace {shop}"), denied).await;
        apply(&format!("{}      namespace: {shop}\n", example(kube, "RegistryPolicy", &billing))).await;
        wait_for_policy(&billing, "NamespaceNotAllowed").await;
        kubectl(&["delete", "-n", &shop, "rpol/readers"]).await;
        expect(&billing, &discover, denied).await;

        assert_operator_cannot_write_other_secrets(&shop).await;
        kube.delete_cluster(CLUSTER).await;
        wait_for_policy(&billing, "ClusterNotFound").await;
        until_true("the CA bundle to be deleted", SETTLE_TIMEOUT, || async {
            ca_bundle(kube).await.is_none()
        })
        .await;
        kubectl(&["delete", "namespace", &shop, &billing, "--wait=false"]).await;
    })
    .await;
}

async fn wait_for_policy(namespace: &str, reason: &str) {
    let reason = format!("--for=jsonpath={{.status.conditions[0].reason}}={reason}");
    kubectl(&["wait", "-n", namespace, &reason, "rpol/readers", "--timeout=60s"]).await;
}

async fn assert_operator_cannot_write_other_secrets(namespace: &str) {
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "unrelated", "namespace": namespace}});
    for verb in ["create", "replace"] {
        let output = run("kubectl", &[verb, "--as", ACCOUNT, "-f", "-"], &secret.to_string()).await;
        assert!(output.stderr.contains("only the Secrets of a RegistryCluster"), "{output:?}");
        apply(&secret.to_string()).await;
    }
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn migration_ca_rotation_and_api_server_outage_fail_no_call() {
    on_test_cluster("migration", async |kube, faults| {
        // The test cluster's kubelets refresh volumes every 10 to 15 s.
        let security = json!({"strictAfter": "5s", "tls": {"caOverlap": "30s"}});
        kube.apply(CLUSTER, &json!({"update": {"settleSeconds": 2}, "security": security})).await;
        kube.wait_until_settled(CLUSTER, 3, "bootstrap of 3", Instant::now()).await;
        let plaintext = kube.start_workload(CLUSTER).await;
        set_mode(kube, "Strict", "WaitingForClients").await;
        let workload = kube.start_tls_workload(CLUSTER).await;
        // 15 s of writes: three times strictAfter.
        plaintext.wait_for_writes(300, SETTLE_TIMEOUT).await;
        kube.wait_for_reason(CLUSTER, "Secured", "WaitingForClients", Duration::from_secs(5)).await;
        plaintext.finish_without_errors().await;
        set_mode(kube, "Strict", "Strict").await;

        let (pods, old) = (kube.pod_runs(CLUSTER).await, ca_bundle(kube).await.unwrap());
        kube.patch(CLUSTER, &json!({"metadata": {"annotations": {"registry.dev/rotate-ca": "1"}}})).await;
        kube.wait_for_reason(CLUSTER, "CertificatesReady", "Rotating", SETTLE_TIMEOUT).await;
        kube.delete_operator_pod().await;
        kube.wait_for_reason(CLUSTER, "CertificatesReady", "Valid", SETTLE_TIMEOUT).await;
        assert!(!ca_bundle(kube).await.unwrap().contains(&old));
        assert_eq!(kube.pod_runs(CLUSTER).await, pods);

        // Three lease TTLs without an API server, including a failover.
        let leader = kube.pod(leader(&kube.status(CLUSTER).await.unwrap())).await;
        faults.freeze("kube-apiserver").await;
        faults.kill_process(&leader);
        workload.wait_for_writes(600, SETTLE_TIMEOUT).await;
        faults.thaw("kube-apiserver").await;

        set_mode(kube, "Permissive", "Permissive").await;
        workload.finish_without_errors().await;
        let plaintext = kube.start_named_workload(CLUSTER, "reverted", |_| ()).await;
        set_mode(kube, "Disabled", "Disabled").await;
        plaintext.finish_without_errors().await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn cluster_that_was_down_past_certificate_expiry_recovers() {
    on_kubernetes("expiry", Turn::Shared, async |kube| {
        // A client CA must not be mistaken for one that the members should retire.
        let tls = json!({"clientCAConfigMap": "kube-root-ca.crt"});
        let security =
            json!({"mode": "Strict", "tls": tls, "rateLimit": {"requestsPerSecond": 100, "burst": 500}});
        kube.apply(CLUSTER, &json!({"security": security})).await;
        kube.wait_until_settled(CLUSTER, 3, "bootstrap in Strict mode", Instant::now()).await;
        kube.patch(CLUSTER, &json!({"spec": {"paused": true}})).await;
        kube.wait_for_condition(CLUSTER, "Paused", "True", SETTLE_TIMEOUT).await;

        let day = Duration::from_secs(86_400);
        let expired = || Validity::starting(SystemTime::now() - day * 2, day);
        let ca = issue_ca("expired", expired()).unwrap();
        let node =
            issue_node(&ca, &format!("registry-peers.{}.svc", kube.namespace), &[], expired()).unwrap();
        for (name, credential) in [("registry-node-ca", &ca), ("registry-node-tls", &node)] {
            let mut secret = kube.api::<Secret>().get(name).await.unwrap();
            let data = [
                ("tls.crt", &credential.cert_pem),
                ("tls.key", &credential.key_pem),
                ("ca.crt", &ca.cert_pem),
            ];
            secret.data =
                Some(data.map(|(key, pem)| (key.to_owned(), ByteString(pem.clone().into()))).into());
            kube.api().replace(name, &PostParams::default(), &secret).await.unwrap();
        }
        kubectl(&["delete", "pods", "--all", "-n", &kube.namespace]).await;
        kubectl(&["wait", "-n", &kube.namespace, "--for=jsonpath={.status.replicas}=3", "sts/registry"])
            .await;
        let running = "--for=jsonpath={.status.phase}=Running";
        kubectl(&["wait", "-n", &kube.namespace, running, "pods", "--all", "--timeout=120s"]).await;
        kube.wait_for_condition(CLUSTER, "Ready", "False", SETTLE_TIMEOUT).await;

        kube.patch(CLUSTER, &json!({"spec": {"paused": false}})).await;
        kube.wait_until_settled(CLUSTER, 3, "recovery from expired certificates", Instant::now()).await;
        kube.wait_for_reason(CLUSTER, "CertificatesReady", "Valid", SETTLE_TIMEOUT).await;
    })
    .await;
}
