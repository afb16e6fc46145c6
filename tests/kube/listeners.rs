//! The Consul API, DNS and the console of a Strict cluster, used as the chart's notes describe.

use std::time::Instant;

use registry_tests::charts::documents;
use registry_tests::wait::WAIT_TIMEOUT;
use serde_json::{Value, json};

use crate::charts::CLUSTER;
use crate::plugin::Background;
use crate::support::command::{helm, kubectl, run, succeed};
use crate::support::faults::Faults;
use crate::support::fixture::{Kube, on_test_cluster};
use crate::support::objects::leader;
use crate::support::wait::until;

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn pod_uses_consul_dns_and_console_through_a_leader_kill() {
    on_test_cluster("listeners", async |kube, faults| {
        let here = &kube.namespace;
        let (notes, status) =
            release(kube, "consul.enabled=true,dns.enabled=true,console.enabled=true").await;
        install_stub(&notes, faults).await;
        start_client(kube).await;
        let consul = note(&notes, "CONSUL_HTTP_ADDR=").split_once('=').unwrap().1;
        register(kube, consul, "web", "192.0.2.1").await;
        register(kube, consul, "private", "192.0.2.9").await;
        let names = ["web.service.consul", "web.default.svc.registry.internal"];
        expect_in_pod(kube, &format!("getent hosts {}", names[0]), "192.0.2.1").await;
        expect_in_pod(kube, &format!("dig +tcp +short SRV {}", names[1]), " 7001 ").await;
        expect_in_pod(kube, "dig private.service.consul", "NXDOMAIN").await;

        let lookups = format!(
            "set -e; n=0; until getent hosts {} | grep -q 192.0.2.2; do getent hosts {} {} >/dev/null; \
             n=$((n + 1)); : >/tmp/resolving; sleep 0.1; done; echo $n",
            names[0], names[0], names[1]
        );
        let failover = async {
            expect_in_pod(kube, "echo /tmp/*", "resolving").await;
            faults.kill_process(&kube.pod(leader(&status)).await);
            crate::failover::wait_for_other_leader(kube, &status).await;
            kube.wait_until_settled("orders", 3, "leader killed until converged", Instant::now()).await;
            register(kube, consul, "web", "192.0.2.2").await;
        };
        let (rounds, ()) = tokio::join!(in_pod(kube, &lookups), failover);
        println!("{} rounds of lookups", rounds.expect("no lookup fails during the failover").trim());
        expect_in_pod(
            kube,
            &curl(&format!("{consul}/v1/health/service/web?passing&ns=default")),
            "192.0.2.2",
        )
        .await;

        expect_in_pod(kube, &curl(&format!("https://orders-console.{here}.svc:8700/ui/")), ">private<").await;
        let arguments =
            note(&notes, "kubectl registry").replace(&format!("kubectl registry -n {here}"), "registry");
        let mut ui = Background::start(kube, &format!("{arguments} --no-browser --timeout 60s"));
        let url = ui.line_with("http://127.0.0.1").await;
        let page = succeed("curl", &["-sSfL", "--noproxy", "*", "--cookie", "", &url], "").await;
        assert!(page.contains(">private<"), "{page}");
        drop(ui);
        check_pod_monitor(kube).await;

        release(kube, "dns.enabled=true").await;
        let services =
            kubectl(&["get", "services", "-n", here, "-o=jsonpath={.items[*].metadata.name}"]).await;
        assert_eq!(services, "orders orders-dns orders-peers");
        let ports = kubectl(&["get", "netpol/orders", "-n", here, "-o=jsonpath={.spec.ingress..port}"]).await;
        assert_eq!(ports, "9080 8080 9180 8600 8600");
        expect_in_pod(kube, &format!("getent hosts {}", names[1]), "192.0.2.2").await;
    })
    .await;
}

/// Installs or upgrades the chart. Returns its notes and the status of the converged cluster.
async fn release(kube: &Kube, listeners: &str) -> (String, Value) {
    let started = Instant::now();
    let values = format!(
        "--set=security.mode=Strict,update.settleSeconds=0,checks.caConfigMap=kube-root-ca.crt,{listeners}"
    );
    let notes = helm(&["upgrade", "--install", "orders", CLUSTER, "-n", &kube.namespace, &values]).await;
    (notes, kube.wait_until_settled("orders", 3, listeners, started).await)
}

fn note<'a>(notes: &'a str, part: &str) -> &'a str {
    notes.lines().find(|line| line.contains(part)).expect(part).trim()
}

async fn install_stub(notes: &str, faults: &Faults) {
    let address = succeed("sh", &["-c", note(notes, "get service")], "").await;
    let block = &notes[notes.find(note(notes, ":53 {")).unwrap()..];
    faults.add_dns_stub(&block[..=block.find('}').unwrap()].replace("DNS_SERVICE_IP", &address)).await;
}

/// Starts a pod that may register in the namespace `default`, where only `web` is public.
async fn start_client(kube: &Kube) {
    let here = &kube.namespace;
    let policy = |name: &str, subject: &str, verbs: &[&str], prefix: Option<&str>| {
        let rule = json!({"verbs": verbs, "namespace": "default", "servicePrefix": prefix});
        let spec = json!({"clusterRef": {"name": "orders"}, "subjects": [subject], "rules": [rule]});
        json!({"apiVersion": "registry.dev/v1alpha1", "kind": "RegistryPolicy", "metadata": {"name": name}, "spec": spec})
    };
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "client"}, "spec": {
        "terminationGracePeriodSeconds": 0,
        "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
        "containers": [{
            "name": "client", "image": "registry.dev/tools:test", "imagePullPolicy": "Never", "args": ["infinity"],
            "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
            "volumeMounts": [{"name": "registry", "mountPath": "/registry"}],
        }],
        "volumes": [{"name": "registry", "projected": {"sources": [
            {"configMap": {"name": format!("orders.{here}.ca")}},
            {"serviceAccountToken": {"audience": format!("orders.{here}.svc"), "path": "token"}},
        ]}}],
    }});
    let items = [
        policy("client", &format!("serviceaccount:{here}/default"), &["read", "register"], None),
        policy("dns", "anonymous", &["read"], Some("web")),
        pod,
    ];
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string();
    succeed("kubectl", &["apply", "-n", here, "-f", "-"], &list).await;
    succeed("kubectl", &["wait", "-n", here, "--for=condition=Ready", "--timeout=120s", "-f", "-"], &list)
        .await;
}

async fn in_pod(kube: &Kube, script: &str) -> Result<String, String> {
    let output =
        run("kubectl", &["exec", "-n", &kube.namespace, "client", "--", "sh", "-c", script], "").await;
    if output.ok { Ok(output.stdout) } else { Err(format!("{output:?}")) }
}

async fn expect_in_pod(kube: &Kube, script: &str, expected: &str) {
    until(&format!("`{script}` to print {expected}"), WAIT_TIMEOUT, || async {
        let output = in_pod(kube, script).await?;
        if output.contains(expected) { Ok(()) } else { Err(output) }
    })
    .await;
}

fn curl(url: &str) -> String {
    format!(
        r#"curl -sS --fail-with-body --cacert /registry/ca.crt --oauth2-bearer "$(cat /registry/token)" '{url}'"#
    )
}

async fn register(kube: &Kube, consul: &str, name: &str, address: &str) {
    let body = json!({"Name": name, "ID": address, "Address": address, "Port": 7001, "Check": {"TTL": "1h"}});
    let register = curl(&format!("{consul}/v1/agent/service/register?ns=default"));
    let pass = curl(&format!("{consul}/v1/agent/check/pass/service:{address}?ns=default"));
    expect_in_pod(
        kube,
        &format!("{register} -X PUT -d '{body}' && {pass} -X PUT && echo passing"),
        "passing",
    )
    .await;
}

/// The PodMonitor's selector and port name match the pods that the operator creates.
async fn check_pod_monitor(kube: &Kube) {
    let flags = ["--set=monitoring.podMonitor.enabled=true", "--show-only=templates/podmonitor.yaml"];
    let spec = documents(&helm(&["template", "orders", CLUSTER, flags[0], flags[1]]).await)[0]["spec"].take();
    let pod = json!(kube.pod("orders-0").await);
    for (label, value) in spec["selector"]["matchLabels"].as_object().unwrap() {
        assert_eq!(&pod["metadata"]["labels"][label], value);
    }
    let endpoint = &spec["podMetricsEndpoints"][0];
    let ports = pod["spec"]["containers"][0]["ports"].as_array().unwrap();
    let port = &ports.iter().find(|port| port["name"] == endpoint["port"]).unwrap()["containerPort"];
    let scrape =
        format!("curl -sSf http://orders-0.orders-peers:{port}{}", endpoint["path"].as_str().unwrap());
    expect_in_pod(kube, &scrape, "registry_ready 1").await;
}
