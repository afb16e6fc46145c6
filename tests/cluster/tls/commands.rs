//! `registry tls`.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use registry_client::{Client, TlsConfig};
use registry_tests::binaries::binaries;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::pki::tls_dial;
use registry_tls::{Credential, inspect};
use serde_json::{Map, Value};

use super::reloaded;

/// Returns standard output on success, and standard error on failure.
fn tls(directory: &Path, arguments: &str) -> Result<String, String> {
    let mut command = Command::new(&binaries().registry);
    let output = command.current_dir(directory).arg("tls").args(arguments.split(' ')).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn generated_files_run_a_strict_cluster_and_renew_online() {
    let mut cluster = Cluster::prepare(Options::mostly_idle()).await;
    let root = cluster.directory.path().to_owned();
    let path = |name: &str| root.join("registry-tls").join(name);
    let read = |name: &str| fs::read_to_string(path(name)).unwrap();
    let pair =
        |name| Credential { cert_pem: read(&format!("{name}.crt")), key_pem: read(&format!("{name}.key")) };

    let printed = tls(&root, "init --config cluster.json").unwrap();
    let mut config: Map<String, Value> = serde_json::from_slice(&fs::read(&cluster.config).unwrap()).unwrap();
    config.extend(serde_saphyr::from_str::<Map<String, Value>>(&printed).unwrap());
    fs::write(&cluster.config, Value::Object(config).to_string()).unwrap();
    let trust = TlsConfig::new().ca_file(path("ca.crt"));
    for node in &mut cluster.nodes {
        node.dial = tls_dial(trust.clone(), Some(read("admin.token").trim()));
    }
    cluster.start_all();
    cluster.ready().await;

    tls(&root, "renew --host registry.example").unwrap();
    reloaded(&cluster, &pair("node"), &[&pair("ca")]).await;
    assert_eq!(inspect(&read("node.crt")).unwrap()[0].dns_names[1..], ["localhost", "registry.example"]);

    tls(&root, "client orders").unwrap();
    let identity = trust.identity_files(path("client-orders.crt"), path("client-orders.key"));
    let client = Client::builder().seeds(cluster.endpoints()).tls(identity).connect().await.unwrap();
    assert_eq!(client.who_am_i(Default::default()).await.unwrap().subject, "cn:orders");
    for secret in ["ca.key", "node.key", "client-orders.key", "admin.token"] {
        assert_eq!(path(secret).metadata().unwrap().permissions().mode() & 0o777, 0o600, "{secret}");
    }
}

#[test]
fn failed_commands_change_no_files() {
    let directory = tempfile::tempdir().unwrap();
    let run = |arguments| tls(directory.path(), &format!("--dir . {arguments}"));
    let fails = |arguments, expected: &str| {
        let before = contents(directory.path());
        let error = run(arguments).unwrap_err();
        assert!(error.contains(expected), "{expected} not in {error}");
        assert!(contents(directory.path()) == before, "{arguments} changed a file");
    };
    fails("renew", "run `registry tls init`");
    fails("init --host a.example:8080", "not a DNS name or an IP address");
    fails("init --peer-name *.example", "without wildcards");
    fails("init --days 0", "--days");
    for arguments in ["init", "client a.b", "client cn:a.b"] {
        run(arguments).unwrap();
    }
    fails("init", "already exists");
    fails("client registry-ca --out ca", "does not belong to");
    fails("client registry-node --out node", "does not belong to");
    fails("client a-b", "does not belong to cn:a-b");
}
