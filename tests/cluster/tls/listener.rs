//! The connections and requests that each mode accepts.

use registry_client::transport::{Channel, ConnectionOptions};
use registry_proto::internal::peer_service_client::PeerServiceClient;
use registry_proto::internal::{HelloRequest, VoteRequest};
use registry_proto::v1;
use registry_tests::admin::Admin;
use registry_tests::api::Api;
use registry_tests::cluster::Cluster;
use registry_tests::pki::{ADMIN_TOKEN, PEER_NAME, one_day};
use registry_tests::wait;
use registry_tls::{issue_ca, issue_node};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::Code;

use super::{metric_becomes, secure};

#[tokio::test(flavor = "multi_thread")]
async fn strict_refuses_plaintext_on_both_ports() {
    let cluster = Cluster::start(secure(1)).await;
    let node = &cluster.nodes[0];
    for status in [
        Api::new(&node.endpoint()).status(true).await.unwrap_err(),
        Admin::new(&node.peer_endpoint()).with_token(ADMIN_TOKEN).status().await.unwrap_err(),
    ] {
        assert_eq!(status.code(), Code::Unauthenticated);
        assert!(status.message().contains("TLS is required"), "{status}");
    }
    assert_eq!(node.metric("registry_requests_denied_total{reason=\"plaintext\"}").await, Some(2.0));
    let security = cluster.admin(0).status().await.unwrap().security.unwrap();
    assert_eq!((security.mode(), security.last_violation_age), (v1::SecurityMode::Strict, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_rpcs_require_a_node_certificate_of_the_cluster() {
    let cluster = Cluster::start(secure(1)).await;
    let (pki, endpoint) = (cluster.pki(), cluster.nodes[0].peer_endpoint());
    let peer = |certificate: Option<_>| {
        let dial = pki.dial(certificate.as_ref(), Some(ADMIN_TOKEN));
        PeerServiceClient::new(Channel::new(dial, &endpoint, ConnectionOptions::default()))
    };
    let foreign = issue_node(&pki.ca, "other.registry.test", &["*.registry.test".into()], one_day()).unwrap();
    for mut client in [None, Some(pki.client(PEER_NAME)), Some(foreign)].map(peer) {
        let vote = client.vote(VoteRequest::default()).await.unwrap_err();
        let hello = client.hello(HelloRequest::default()).await.unwrap_err();
        let forward = client.forward_writes(tokio_stream::empty()).await.unwrap_err();
        for status in [vote, hello, forward] {
            assert!(status.message().contains("require a node certificate"), "{status}");
        }
    }
    // A node's request reaches the handler, which rejects its empty content.
    let status = peer(Some(pki.node(&pki.ca, one_day()))).vote(VoteRequest::default()).await.unwrap_err();
    assert!(![Code::Unauthenticated, Code::Unavailable].contains(&status.code()), "{status}");

    let untrusted = pki.node(&issue_ca("other", one_day()).unwrap(), one_day());
    peer(Some(untrusted)).hello(HelloRequest::default()).await.unwrap_err();
    metric_becomes(&cluster, "registry_tls_handshake_failures_total", |count| count > 0.0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn permissive_reports_a_plaintext_stream_until_it_ends() {
    let mut options = secure(1);
    options.file["security"]["mode"] = "Permissive".into();
    let cluster = Cluster::start(options).await;
    let age = || async { cluster.admin(0).status().await.unwrap().security.unwrap().last_violation_age };
    assert_eq!(age().await, None);
    let plaintext = Api::new(&cluster.nodes[0].endpoint());
    let watch = plaintext.open_watch(&v1::WatchRequest::default()).await;
    let zero = Some(prost_types::Duration::default());
    assert_eq!(age().await, zero);
    metric_becomes(&cluster, "registry_security_violations_total{reason=\"plaintext\"}", |n| n > 0.0).await;
    assert!(cluster.nodes[0].log_text().contains("Strict mode would refuse"));
    assert_eq!(cluster.nodes[0].metric("registry_security_recent_violation").await, Some(1.0));
    drop(watch);
    wait::until_true("the violation to end", wait::WAIT_TIMEOUT, || async { age().await != zero }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_handshakes_are_limited_and_time_out() {
    let cluster = Cluster::start(secure(1)).await;
    let established = cluster.api(0);
    established.status(true).await.unwrap();
    let mut stalled = Vec::new();
    for _ in 0..300 {
        let mut stream = TcpStream::connect(cluster.nodes[0].endpoint()).await.unwrap();
        stream.write_all(&[0x16, 0x03, 0x01]).await.unwrap();
        stalled.push(stream);
    }
    metric_becomes(&cluster, "registry_connections_refused_total{reason=\"handshakes\"}", |n| n > 0.0).await;
    established.status(true).await.unwrap();
    for mut stream in stalled {
        timeout(wait::WAIT_TIMEOUT, stream.read_u8()).await.expect("the server closes it").unwrap_err();
    }
    cluster.api(0).status(true).await.unwrap();
}
