//! TLS and bearer tokens.

use std::fs;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use registry_client::v1::ErrorReason;
use registry_client::{CallOptions, Client, TlsConfig};
use registry_tls::{Credential, Validity, issue_ca, issue_client, issue_node, provider};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tempfile::TempDir;
use tonic::{Code, Status};

use crate::mock::{Fault, Mock, instance, orders, rejection, wait_until};

fn validity() -> Validity {
    Validity::starting(SystemTime::now(), Duration::from_secs(3600))
}

/// Switches all nodes to a certificate for `hosts` from a new CA, which is returned.
fn enable_tls(mock: &Mock, hosts: &[&str]) -> Credential {
    let der =
        |credential: &Credential| CertificateDer::from_pem_slice(credential.cert_pem.as_bytes()).unwrap();
    let ca = issue_ca("ca", validity()).unwrap();
    let hosts: Vec<_> = hosts.iter().map(ToString::to_string).collect();
    let node = issue_node(&ca, "peers.test", &hosts, validity()).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(der(&ca)).unwrap();
    let clients =
        WebPkiClientVerifier::builder_with_provider(roots.into(), provider()).allow_unauthenticated();
    let config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(clients.build().unwrap())
        .with_single_cert(vec![der(&node)], PrivateKeyDer::from_pem_slice(node.key_pem.as_bytes()).unwrap());
    *mock.net.tls.lock().unwrap() = Some(Arc::new(config.unwrap()).into());
    ca
}

fn trusting(ca: &Credential) -> TlsConfig {
    TlsConfig::new().ca_pem(ca.cert_pem.clone())
}

fn unauthenticated(cause: &str) -> Status {
    rejection(Code::Unauthenticated, ErrorReason::Unauthenticated, "NEVER", &[("cause", cause)])
}

fn last_token(mock: &Mock) -> String {
    mock.net.tokens.lock().unwrap().last().unwrap().clone()
}

#[tokio::test]
async fn discovered_members_are_verified_by_host_or_server_name() {
    let mock = Mock::new(3);
    let tls = trusting(&enable_tls(&mock, &["node-1", "node-2"]));
    let builder = Client::builder().dial(mock.net.clone()).seed("https://node-1:8080");
    let client = builder.clone().tls(tls.clone()).build().unwrap();
    wait_until("two nodes are connected", || client.connected_endpoints() == mock.endpoints()[..2]).await;
    let error =
        client.with(CallOptions::new().at("https://node-3:8080")).discover(orders()).await.unwrap_err();
    assert!(error.message().contains("not valid for name \"node-3\""), "{error}");
    assert_eq!(mock.nodes[2].count("cluster_status"), 0);

    let client = builder.tls(tls.server_name("node-1.")).build().unwrap();
    wait_until("all nodes are connected", || client.connected_endpoints().len() == 3).await;
}

#[tokio::test]
async fn misconfiguration_is_explained_and_never_sends_the_token() {
    let (mock, plaintext) = (Mock::new(1), Mock::new(1));
    let tls = trusting(&enable_tls(&mock, &["node-1"]));
    let other = issue_ca("other", validity()).unwrap();
    let Credential { cert_pem, key_pem } = issue_client(&other, "app", validity()).unwrap();
    for (builder, expected) in [
        (plaintext.builder(), "a token requires TLS"),
        (plaintext.builder().tls(tls.clone()), "is TLS enabled"),
        (mock.builder().tls(trusting(&other)), "not signed by a trusted CA"),
        (mock.builder().tls(tls.clone()).seed("http://node-1:8080"), "cannot be combined"),
        (mock.builder().tls(TlsConfig::new().ca_pem(&*key_pem)), "expected PEM certificates"),
        (mock.builder().tls(tls.clone().identity_pem(&*cert_pem, &*other.key_pem)), "does not match"),
        (mock.builder().tls(tls.identity_pem(cert_pem, key_pem)), "client certificate"),
    ] {
        let error = builder.token("secret").connect().await.unwrap_err();
        assert!(error.message().contains(expected), "{expected}: {error}");
    }
    assert!(mock.net.tokens.lock().unwrap().is_empty() && plaintext.net.tokens.lock().unwrap().is_empty());
}

#[tokio::test]
async fn certificate_files_are_reloaded_unless_broken() {
    let (mock, directory) = (Mock::new(1), TempDir::new().unwrap());
    let [ca_file, cert_file, key_file] = ["ca", "cert", "key"].map(|name| directory.path().join(name));
    let rotate = || {
        let ca = enable_tls(&mock, &["node-1"]);
        let client = issue_client(&ca, "app", validity()).unwrap();
        for (path, pem) in
            [(&ca_file, ca.cert_pem), (&cert_file, client.cert_pem), (&key_file, client.key_pem)]
        {
            fs::write(path, pem).unwrap();
        }
    };
    rotate();
    let tls = TlsConfig::new().ca_file(&ca_file).identity_files(&cert_file, &key_file);
    let client = mock.builder().tls(tls).connect().await.unwrap();
    rotate();
    mock.net.cut("node-1:8080");
    client.discover(orders()).await.unwrap();
    fs::write(&key_file, "truncated").unwrap();
    mock.net.cut("node-1:8080");
    client.discover(orders()).await.unwrap();
}

#[tokio::test]
async fn rejected_call_is_retried_only_with_a_new_token() {
    let (mock, directory) = (Mock::new(1), TempDir::new().unwrap());
    let (tls, file) = (trusting(&enable_tls(&mock, &["node-1"])), directory.path().join("token"));
    fs::write(&file, "\u{feff}first\r\n").unwrap();
    let client = mock.builder().tls(tls).token_file(&file).discover_members(false).connect().await.unwrap();

    fs::write(&file, "").unwrap();
    mock.nodes[0].fail("register", Fault::Reject(unauthenticated("expired")));
    assert!(client.register(instance(1)).await.unwrap_err().is_denied());
    client.discover(orders()).await.unwrap();
    assert_eq!(last_token(&mock), "Bearer first");

    fs::write(&file, "second").unwrap();
    mock.nodes[0].fail("register", Fault::Reject(unauthenticated("expired")));
    client.register(instance(1)).await.unwrap();
    assert_eq!(last_token(&mock), "Bearer second");
    assert_eq!(client.metrics().sessions_restarted, 0);
}

#[tokio::test]
async fn watch_retries_an_expired_token_but_not_an_unknown_one() {
    let (mock, directory) = (Mock::new(1), TempDir::new().unwrap());
    let (tls, file) = (trusting(&enable_tls(&mock, &["node-1"])), directory.path().join("token"));
    fs::write(&file, "first").unwrap();
    let client = mock.builder().tls(tls).token_file(&file).build().unwrap();
    for (cause, recovers) in [("expired", true), ("unknown", false)] {
        mock.nodes[0].fail("watch", Fault::Reject(unauthenticated(cause)));
        assert_eq!(client.cache("orders").synced().await.is_ok(), recovers, "{cause}");
    }
}
