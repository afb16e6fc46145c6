use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream;
use prost::Message;
use registry_proto::internal::forwarded_reply;
use registry_proto::v1;
use tokio::time::sleep;

use super::*;
use crate::error::decode_status;
use crate::error::reason_of;
use crate::lease::expiry;
use crate::lease::forward::Forwarder;
use crate::lease::renewals::Renewals;
use crate::testbed::{LEADERSHIP, Testbed};

const TTL_MS: u64 = 5_000;

async fn leader() -> (Arc<Testbed>, RenewalServer) {
    let testbed = Testbed::new(1_000);
    tokio::spawn(expiry::run(testbed.leases.clone(), testbed.clone()));
    while testbed.leases.leadership() != Some(LEADERSHIP) {
        sleep(Duration::from_millis(10)).await;
    }
    let renewals = Renewals::new(testbed.leases.clone(), testbed.clone(), Forwarder::disconnected());
    (testbed.clone(), RenewalServer::new(renewals, testbed.hub.clone(), testbed))
}

async fn forward(server: &RenewalServer, request: ForwardRenewalsRequest) -> ForwardRenewalsResponse {
    let mut responses = server.forward_renewals(2, stream::iter([Ok(request)]).boxed()).await.unwrap();
    responses.next().await.unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn ttl_counts_from_arrival_at_the_follower() {
    let (testbed, server) = leader().await;
    let waited = testbed.register("a", "waited", TTL_MS);
    let fresh = testbed.register("a", "fresh", TTL_MS);
    sleep(Duration::from_secs(4)).await;
    let start = Instant::now();
    let request = ForwardRenewalsRequest {
        lease_ids: vec![waited, 99, fresh],
        waited_ms: vec![1_000, 0, 0],
        sequence: 5,
        ..Default::default()
    };
    let response = forward(&server, request).await;
    assert_eq!((response.expired, response.sequence), (vec![99], 5));
    let mut expired_at = std::collections::BTreeMap::new();
    while expired_at.len() < 2 {
        sleep(Duration::from_millis(10)).await;
        for id in ["waited", "fresh"] {
            if testbed.state().instance("default", "a", id).is_none() {
                expired_at.entry(id).or_insert(start.elapsed());
            }
        }
    }
    let (waited, fresh) = (expired_at["waited"], expired_at["fresh"]);
    assert!(waited >= Duration::from_secs(4) && waited <= Duration::from_secs(6), "{waited:?}");
    assert!(fresh >= Duration::from_secs(5) && fresh <= Duration::from_secs(7), "{fresh:?}");
}

#[tokio::test(start_paused = true)]
async fn forwarded_heartbeats_get_client_responses() {
    let (testbed, server) = leader().await;
    let lease = testbed.register("a", "1", TTL_MS);
    let heartbeat = |instance_id: &str| {
        let request = v1::HeartbeatRequest {
            service_name: "a".into(),
            instance_id: instance_id.into(),
            ..Default::default()
        };
        Bytes::from(request.encode_to_vec())
    };
    let request = ForwardRenewalsRequest {
        heartbeats: vec![heartbeat("absent"), heartbeat("1")],
        waited_ms: vec![0, 20],
        ..Default::default()
    };
    let mut replies = forward(&server, request).await.replies.into_iter();
    let Some(forwarded_reply::Outcome::Status(status)) = replies.next().unwrap().outcome else { panic!() };
    assert_eq!(reason_of(&decode_status(&status)), Some(v1::ErrorReason::LeaseExpired));
    let reply = replies.next().unwrap();
    let Some(forwarded_reply::Outcome::Response(response)) = reply.outcome else { panic!() };
    assert_eq!(v1::HeartbeatResponse::decode(response).unwrap().lease_id, lease);
    assert_eq!(reply.revision, 1);
}

#[tokio::test(start_paused = true)]
async fn non_leader_fails_the_whole_batch() {
    let (testbed, server) = leader().await;
    let lease = testbed.register("a", "1", TTL_MS);
    testbed.leadership.send_replace(None);
    let request = ForwardRenewalsRequest { lease_ids: vec![lease], waited_ms: vec![0], ..Default::default() };
    let response = forward(&server, request).await;
    let status = decode_status(&response.error);
    assert_eq!(reason_of(&status), Some(v1::ErrorReason::NotLeader));
    assert!(response.expired.is_empty());
}

#[tokio::test(start_paused = true)]
async fn invalid_batch_ends_the_stream() {
    let (_testbed, server) = leader().await;
    let invalid = [
        ForwardRenewalsRequest { lease_ids: vec![1], ..Default::default() },
        ForwardRenewalsRequest { lease_ids: vec![1], waited_ms: vec![1_001], ..Default::default() },
        ForwardRenewalsRequest {
            lease_ids: vec![1; BATCH_LEASES + 1],
            waited_ms: vec![0; BATCH_LEASES + 1],
            ..Default::default()
        },
    ];
    for request in invalid {
        let mut responses = server.forward_renewals(2, stream::iter([Ok(request)]).boxed()).await.unwrap();
        let status = responses.next().await.unwrap().unwrap_err();
        assert_eq!(PeerError::reason_of(&status), Some(PeerErrorReason::InvalidField));
    }
}

#[tokio::test(start_paused = true)]
async fn watches_are_awaited_until_just_before_the_deadline() {
    let (testbed, server) = leader().await;
    let _watch = testbed.hub.subscribe(crate::model::convert::Scope::All, true).unwrap();
    testbed.register("a", "1", TTL_MS);
    let services = vec![registry_proto::internal::WatchedService {
        namespace: "default".into(),
        service_name: "a".into(),
    }];
    let request = AwaitWatchesRequest { revision: 1, services, ..Default::default() };
    let deadline = Instant::now() + Duration::from_secs(2);
    let response = server.await_watches(request, deadline).await.unwrap();
    assert_eq!((response.watches, response.pending), (1, 1));
    assert!(Instant::now() < deadline);
}
