//! Tests against a node that rejects every call with the same error.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use registry_client::transport::TcpDial;
use registry_proto::internal as pb;
use tokio::net::TcpListener;
use tokio::time::{Duration, timeout};
use tonic::service::Routes;

use super::*;
use crate::api::grpc::listen::Server;
use crate::api::grpc::observe::Unobserved;
use crate::process::environment::Environment;
use crate::raft::peers::{Hints, PeerClient, Purpose};

/// Starts a node that rejects every call. Returns its endpoint, call counter and server.
async fn rejecting_node(error: PeerError) -> (String, Arc<AtomicUsize>, Server) {
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = calls.clone();
    let response = move || {
        counted.fetch_add(1, Ordering::Relaxed);
        let error = Status::from(error.clone());
        async move { error.into_http::<Body>() }
    };
    let listener = Environment::system().bind.bind("127.0.0.1:0").await.unwrap();
    let routes = Routes::from(axum::Router::new().fallback(response));
    let server = Server::start(listener, routes, Arc::new(Unobserved)).unwrap();
    (server.address().to_string(), calls, server)
}

fn peers_with(endpoint: &str) -> Peers {
    let peers = Peers::new(Arc::new(TcpDial::default()), "c".into(), 1, 7, Hints::default());
    peers.set_endpoint(2, endpoint);
    peers
}

/// Makes a call of the given kind and asserts that it fails.
async fn call(mut client: PeerClient, kind: &str) {
    let rejected = match kind {
        "append" => client.append(futures::stream::iter([pb::AppendRequest::default()])).await.is_err(),
        "snapshot" => {
            let parts = futures::stream::iter([pb::InstallSnapshotRequest::default()]);
            client.install_snapshot(parts).await.is_err()
        }
        "writes" => {
            let writes = futures::stream::iter([pb::ForwardWritesRequest::default()]);
            client.forward_writes(writes).await.is_err()
        }
        "renewals" => {
            let renewals = futures::stream::iter([pb::ForwardRenewalsRequest::default()]);
            client.forward_renewals(renewals).await.is_err()
        }
        "vote" => client.vote(pb::VoteRequest::default()).await.is_err(),
        "read index" => client.read_index(pb::ReadIndexRequest::default()).await.is_err(),
        _ => client.probe(pb::ProbeRequest::default()).await.is_err(),
    };
    assert!(rejected, "{kind}");
}

#[tokio::test]
async fn removed_member_learns_of_its_removal_from_any_call() {
    let removed = PeerError::new(PeerErrorReason::Removed, "removed").with("index", 41);
    let (endpoint, _, _server) = rejecting_node(removed).await;
    for kind in ["append", "snapshot", "writes", "renewals", "vote", "read index", "probe"] {
        let peers = peers_with(&endpoint);
        call(peers.client(2, Purpose::Control).unwrap(), kind).await;
        let removal = timeout(Duration::from_secs(5), peers.wait_for_removal()).await;
        assert_eq!(removal, Ok(41), "{kind}");
    }
}

#[tokio::test]
async fn other_errors_do_not_signal_removal() {
    let (endpoint, _, _server) = rejecting_node(PeerError::new(PeerErrorReason::NotLeader, "not me")).await;
    let peers = peers_with(&endpoint);
    call(peers.client(2, Purpose::Control).unwrap(), "vote").await;
    assert!(timeout(Duration::from_millis(20), peers.wait_for_removal()).await.is_err());
}

/// A pod's address was reassigned to a pod of another cluster, and the member returns at a new address.
#[tokio::test]
async fn connection_to_the_wrong_node_is_redialed_by_hint() {
    // Both listen on the same port, as pods do.
    let other = PeerError::new(PeerErrorReason::ClusterMismatch, "of another cluster");
    let (wrong_endpoint, wrong_node_calls, _wrong_node) = rejecting_node(other).await;
    let port = wrong_endpoint.rsplit_once(':').unwrap().1;
    let member = TcpListener::bind((Ipv4Addr::new(127, 9, 9, 9), port.parse().unwrap())).await.unwrap();

    let hints = Hints::default();
    let peers = Peers::new(Arc::new(TcpDial::default()), "c".into(), 1, 7, hints.clone());
    peers.set_endpoint(2, &format!("localhost:{port}"));
    hints.heard(2, member.local_addr().unwrap().ip());
    call(peers.client(2, Purpose::Control).unwrap(), "vote").await;
    assert_eq!(wrong_node_calls.load(Ordering::Relaxed), 1);
    let retry = tokio::spawn(call(peers.client(2, Purpose::Control).unwrap(), "vote"));
    timeout(Duration::from_secs(5), member.accept()).await.expect("the hint is dialed").unwrap();
    retry.abort();
    assert_eq!(wrong_node_calls.load(Ordering::Relaxed), 1, "the wrong node is not called again");
}
