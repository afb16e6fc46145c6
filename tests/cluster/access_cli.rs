//! The access commands, the kubectl plugin and the library's credentials against a Strict cluster.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use registry_client::{Client, RegistrationStatus, v1};
use registry_tests::backup::{command, ctl, fails, succeeds};
use registry_tests::binaries::binaries;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::pki::{ADMIN_TOKEN, PEER_NAME};
use registry_tests::ports::free_port;
use registry_tests::wait::{WAIT_TIMEOUT, until_true};
use registry_tests::web::Http;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};

const ADMIN: &str = "--admin-token-file admin.token";
const CI: &str = "--token-file ci.token";

#[tokio::test]
async fn access_commands_manage_a_strict_cluster() {
    let cluster =
        Cluster::start(Options { nodes: 1, secure: true, listeners: true, ..Options::mostly_idle() }).await;
    connection_errors(&cluster).await;
    tokens_and_policies(&cluster).await;
    quotas_and_history(&cluster).await;
    backups(&cluster).await;
    plugin(&cluster).await;
    running_client(&cluster).await;
}

/// Runs `registryctl` over TLS, checks its exit code and that its output contains `text`, and returns stdout.
async fn expect(cluster: &Cluster, credentials: &str, line: &str, code: i32, text: &str) -> String {
    let mut command = ctl(cluster, format!("{line} {credentials}").trim());
    let output =
        command.env("REGISTRY_CA_FILE", "ca.crt").env("REGISTRY_KEY_FILE", "").output().await.unwrap();
    let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    let words = format!("{stdout} {stderr}").split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(output.status.code() == Some(code) && words.contains(text), "{line}: {}: {words}", output.status);
    stdout
}

async fn admin(cluster: &Cluster, line: &str, text: &str) -> String {
    expect(cluster, ADMIN, line, 0, text).await
}

async fn connection_errors(cluster: &Cluster) {
    fails(&mut ctl(cluster, "status"), "--ca-file").await;
    fails(&mut ctl(cluster, "status --token-file admin.token"), "a token requires TLS").await;
    expect(cluster, "", "status", 5, "UNAUTHENTICATED").await;
    expect(cluster, "--token-file missing", "status", 2, "missing: No such file").await;
    expect(cluster, "--tls-server-name other.test", "status", 4, "not valid for name").await;
    expect(cluster, "--cert-file app.crt", "status", 2, "--key-file").await;
    let app = cluster.pki().client("spiffe://test/app");
    cluster.pki().write("app.crt", &app.cert_pem);
    cluster.pki().write("app.key", &app.key_pem);
    expect(cluster, "--cert-file app.crt --key-file app.key", "auth whoami", 0, "spiffe://test/app").await;
}

async fn tokens_and_policies(cluster: &Cluster) {
    let secret = admin(cluster, "token create ci --ttl 1h", "created token ci").await;
    cluster.pki().write("ci.token", &secret);
    assert!(!admin(cluster, "token list -o json", "expiresAt").await.contains(secret.trim()));
    expect(cluster, ADMIN, "token create ci", 5, "TOKEN_EXISTS").await;
    expect(cluster, ADMIN, "token revoke typo", 3, "not found").await;
    expect(cluster, CI, "token list", 5, "PERMISSION_DENIED").await;
    expect(cluster, CI, "status", 0, "Contents hidden").await;
    expect(cluster, CI, "auth can-i register orders", 1, "no").await;
    let port = free_port();
    expect(
        cluster,
        "",
        &format!("run {CI} --service orders --port {port} -- /bin/true"),
        5,
        "PERMISSION_DENIED",
    )
    .await;

    let create = "policy create ci --subject token:ci --subject token:next --verb read,register -n default";
    admin(cluster, &format!("{create} --service-prefix ord"), "applied policy ci").await;
    expect(cluster, ADMIN, create, 5, "a different policy").await;
    expect(cluster, CI, "auth can-i register orders", 0, "yes").await;
    expect(cluster, CI, "auth whoami", 0, "read,register default ord*").await;

    let yaml = admin(cluster, "policy get ci -o yaml", "servicePrefix").await;
    cluster
        .pki()
        .write("bad.yaml", &format!("{}---\nname: incomplete\n", yaml.replace("name: ci", "name: c")));
    expect(cluster, ADMIN, "policy apply -f bad.yaml", 2, "must not be empty").await;
    expect(cluster, ADMIN, "policy get c", 3, "not found").await;
    cluster.pki().write("ci.yaml", &yaml);
    admin(cluster, "policy apply -f ci.yaml", "unchanged").await;
}

async fn quotas_and_history(cluster: &Cluster) {
    admin(cluster, "quota set default --instances 1 --watches 5", "set the quota").await;
    admin(cluster, "quota set default --bytes 1Mi --watches unset", "set the quota").await;
    let quotas: Value = admin(cluster, "quota list -o json", "").await.parse().unwrap();
    assert_eq!(
        quotas["quotas"][0]["quota"],
        json!({ "namespace": "default", "instances": "1", "bytes": "1048576" })
    );
    expect(cluster, CI, "register orders --host h --port 1 --ttl 10min", 0, "registered").await;
    expect(cluster, CI, "register orders --host h --port 2", 5, "QUOTA_EXCEEDED").await;
    admin(cluster, "quota delete default", "deleted").await;
    expect(cluster, CI, "deregister orders --host h --port 1", 0, "").await;
    expect(cluster, CI, "history orders --limit 1", 0, "REMOVED h:1 UP deregistered").await;
    expect(cluster, CI, "history orders --limit 1", 0, "older changes were omitted").await;
    expect(cluster, CI, "history payments", 5, "PERMISSION_DENIED").await;
}

async fn backups(cluster: &Cluster) {
    expect(cluster, CI, "backup save denied", 5, "PERMISSION_DENIED").await;
    expect(cluster, "", "backup verify denied", 3, "no backup").await;
    let peers = format!("127.0.0.1:{},https://{}", free_port(), cluster.nodes[0].peer_endpoint());
    let saved = admin(cluster, &format!("backup save all/ -o name --peer-endpoints {peers}"), "").await;
    assert_eq!(expect(cluster, "", "backup list all/ -o name", 0, "").await, saved);
    let piped = ctl(cluster, "backup save -").envs(cluster.pki().cli_env()).output().await.unwrap();
    fs::write(cluster.directory.path().join("piped"), piped.stdout).unwrap();
    expect(cluster, "", "backup inspect piped", 0, "1 policy, 1 token").await;
}

/// Uses the scripted kubectl of the CLI's tests, which responds with files.
async fn plugin(cluster: &Cluster) {
    let (pki, node) = (cluster.pki(), &cluster.nodes[0]);
    let security = json!({ "mode": "Strict", "caConfigMap": "main.ca", "serverName": PEER_NAME });
    let object = json!({ "metadata": { "name": "main" }, "status": { "security": security } });
    pki.write("registryclusters.registry.dev", &json!({ "items": [object] }).to_string());
    let spec = json!({ "containers": [{ "ports": [{ "name": "console", "containerPort": 8700 }] }] });
    pki.write("pods", &json!({ "items": [{ "metadata": { "name": "main-0" }, "spec": spec }] }).to_string());
    let ports =
        [(node.endpoint(), 8080), (node.peer_endpoint(), 9080), (node.console_address().to_string(), 8700)];
    pki.write(
        "main-0",
        &ports.map(|(address, port)| format!("Forwarding from {address} -> {port}\n")).concat(),
    );
    pki.write("configmap", &pki.ca.cert_pem);
    pki.write("secret", ADMIN_TOKEN);
    let program = binaries().registryctl.with_file_name("kubectl-registry");
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../registry/cli/tests/bin:/usr/bin:/bin");
    let plugin = |line| {
        let mut command = command(cluster, &program, line);
        command
            .env("PATH", path)
            .env("FIXTURES", cluster.directory.path())
            .env("REGISTRY_CA_FILE", "ignored");
        command
    };
    for (line, expected) in
        [("status", "Security  Strict"), ("auth whoami --token-file ci.token", "token:ci")]
    {
        let output = succeeds(&mut plugin(line)).await;
        assert!(output.contains(expected), "{output}");
    }

    let mut ui = plugin("ui --no-browser --token-file ci.token").stdout(Stdio::piped()).spawn().unwrap();
    let url = BufReader::new(ui.stdout.take().unwrap()).lines().next_line().await.unwrap().unwrap();
    let (address, path) = url.trim_start_matches("http://").split_once('/').unwrap();
    let browser = Http::new(address.parse().unwrap());
    let redirect = browser.get(&format!("/{path}")).await;
    let cookie = redirect.header("set-cookie").split_once(';').unwrap().0;
    let page = browser.header("cookie", cookie).get("/ui/").await;
    assert!(page.status == 200 && page.body.contains("token:ci"), "{page:?}");
}

/// A client survives the replacement of its token, and the loss of access to one of its services.
async fn running_client(cluster: &Cluster) {
    let grant = "policy create pay --subject authenticated --verb register -A --service-prefix pay";
    admin(cluster, grant, "applied").await;
    let builder = Client::builder().seeds(cluster.endpoints()).tls(cluster.pki().tls());
    let client = builder.token_file(cluster.directory.path().join("ci.token")).build().unwrap();
    let request = |service: &str| v1::ServiceRegisterRequest {
        service_name: service.into(),
        host: "h".into(),
        port: 1,
        ttl: Duration::from_secs(5).try_into().ok(),
        ..Default::default()
    };
    let orders = client.keep_registered(request("orders")).await.unwrap();
    let payments = client.keep_registered(request("payments")).await.unwrap();
    let (incarnation, cache) = (orders.incarnation(), client.cache("orders"));
    cache.synced().await.unwrap();

    admin(cluster, "policy delete pay", "deleted").await;
    let is_denied = || matches!(payments.status(), RegistrationStatus::Postponed(error) if error.is_denied());
    until_true("the denial", WAIT_TIMEOUT, || async { is_denied() }).await;
    admin(cluster, grant, "applied").await;
    until_true("the new registration", WAIT_TIMEOUT, || async { payments.status().is_registered() }).await;

    let before = client.metrics();
    cluster.pki().write("ci.token", &admin(cluster, "token create next", "").await);
    admin(cluster, "token revoke ci", "revoked token ci").await;
    until_true("both streams to reopen", WAIT_TIMEOUT, || async {
        let now = client.metrics();
        now.watches_resumed > before.watches_resumed && now.keep_alive_streams > before.keep_alive_streams
    })
    .await;
    assert_eq!(orders.incarnation(), incarnation);
    orders.deregister().await.unwrap();
    until_true("the removal", WAIT_TIMEOUT, || async { cache.view().is_empty() }).await;
}
