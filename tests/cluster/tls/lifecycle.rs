//! Reload, expiry and removal of certificates.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use registry_client::transport::{Connection, ConnectionOptions};
use registry_proto::v1;
use registry_proto::v1::cluster_service_client::ClusterServiceClient;
use registry_tests::api::registration;
use registry_tests::cluster::Cluster;
use registry_tests::pki::one_day;
use registry_tests::wait;
use registry_tls::{Credential, Validity, issue_ca, issue_client};
use tokio::time::timeout;

use super::{metric_becomes, reloaded, secure};

const EXPIRY: &str = "registry_tls_expiry_timestamp_seconds{certificate=\"node\"}";
const HOUR: Duration = Duration::from_secs(3_600);

fn expiry(validity: Validity) -> f64 {
    validity.not_after.duration_since(UNIX_EPOCH).unwrap().as_secs() as f64
}

#[tokio::test(flavor = "multi_thread")]
async fn mismatched_files_raise_the_alert_and_prevent_a_restart() {
    let mut cluster = Cluster::start(secure(1)).await;
    let pki = cluster.pki().clone();
    let before = cluster.admin(0).status().await.unwrap().security.unwrap();
    let validity = Validity::starting(SystemTime::now(), HOUR);
    let next = pki.node(&pki.ca, validity);

    pki.write("node.crt", &next.cert_pem);
    metric_becomes(&cluster, "registry_tls_reload_failed", |failed| failed == 1.0).await;
    let after = cluster.admin(0).status().await.unwrap().security.unwrap();
    assert_eq!(after.certificate_fingerprint, before.certificate_fingerprint);
    assert!(after.reload_error.contains("does not match"), "{after:?}");

    pki.install(&next);
    metric_becomes(&cluster, EXPIRY, |at| at == expiry(validity)).await;
    assert_eq!(cluster.nodes[0].metric("registry_tls_reload_failed").await, Some(0.0));

    cluster.kill_all();
    pki.write("node.crt", "");
    cluster.start_all();
    assert_eq!(cluster.nodes[0].exited().await.code(), Some(78));
    assert!(cluster.nodes[0].log_text().contains("node.crt: no PEM certificate found"));
}

async fn connect(cluster: &Cluster, certificate: &Credential) -> Result<Connection, tonic::Status> {
    let dial = cluster.pki().dial(Some(certificate), None);
    let connection =
        Connection::open(&dial, &cluster.nodes[0].endpoint(), ConnectionOptions::default()).await?;
    ClusterServiceClient::new(connection.clone())
        .cluster_status(v1::ClusterStatusRequest { local: true })
        .await?;
    Ok(connection)
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_close_on_certificate_expiry_or_ca_removal() {
    let mut cluster = Cluster::prepare(secure(1)).await;
    let (pki, other_ca) = (cluster.pki().clone(), issue_ca("other", one_day()).unwrap());
    pki.trust(&[&pki.ca, &other_ca]);
    cluster.start_all();
    cluster.ready().await;
    let kept = connect(&cluster, &pki.client("kept")).await.unwrap();
    let distrusted = issue_client(&other_ca, "removed", one_day()).unwrap();
    let removed = connect(&cluster, &distrusted).await.unwrap();
    let expiring = wait::until("a short-lived certificate to be accepted", wait::WAIT_TIMEOUT, || async {
        let validity = Validity::starting(SystemTime::now(), Duration::from_secs(1));
        connect(&cluster, &issue_client(&pki.ca, "expiring", validity).unwrap()).await
    })
    .await;

    timeout(wait::WAIT_TIMEOUT, expiring.ended()).await.unwrap();
    assert!(removed.is_open());
    pki.trust(&[&pki.ca]);
    timeout(wait::WAIT_TIMEOUT, removed.ended()).await.unwrap();
    connect(&cluster, &distrusted).await.unwrap_err();
    assert!(kept.is_open());
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_that_was_down_past_expiry_recovers_with_new_files() {
    let mut cluster = Cluster::start(secure(3)).await;
    let pki = cluster.pki().clone();
    let permanent = v1::ServiceRegisterRequest {
        ttl: Some(prost_types::Duration::default()),
        ..registration("orders", "127.0.0.1", 1)
    };
    cluster.api(0).register_with_retries(&permanent).await;
    cluster.kill_all();
    let past = Validity::starting(SystemTime::now() - 2 * HOUR, HOUR);
    let expired_ca = issue_ca("expired", past).unwrap();
    pki.trust(&[&expired_ca]);
    pki.install(&pki.node(&expired_ca, past));

    cluster.start_all();
    metric_becomes(&cluster, EXPIRY, |at| at == expiry(past)).await;
    metric_becomes(&cluster, "registry_tls_handshake_failures_total", |count| count > 0.0).await;
    assert_eq!(cluster.nodes[0].metric("registry_leader").await, Some(0.0));
    assert!(cluster.nodes[0].log_text().contains("the node certificate has expired"));

    let ca = issue_ca("new", one_day()).unwrap();
    let node = pki.node(&ca, one_day());
    pki.trust(&[&ca]);
    pki.install(&node);
    reloaded(&cluster, &node, &[&ca]).await;
    cluster.ready().await;
    assert_eq!(cluster.api(1).instances("orders").await.len(), 1);
}
