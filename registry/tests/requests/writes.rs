//! Writes through the leader and through followers.

use registry_proto::v1::{self, ErrorReason, RegisterOutcome};
use tonic_types::StatusExt;

use crate::nodes::{LONG_TTL, Nodes, discover, reason, registration, until, with_retries};

fn request_id(client: &str, serial: u64) -> Option<v1::RequestId> {
    Some(v1::RequestId { client: client.into(), serial, done_below: serial })
}

fn owned(client: &str, serial: u64, port: u32) -> v1::ServiceRegisterRequest {
    v1::ServiceRegisterRequest { request_id: request_id(client, serial), ..registration(port) }
}

/// Takes the leader from the response header, because leadership may have changed during the test.
fn assert_one_hop(nodes: &Nodes, index: usize, header: &v1::ResponseHeader) {
    let is_leader = header.leader_endpoint == nodes.endpoint(index);
    assert_eq!(header.forwarded, !is_leader, "exactly the followers forward");
}

#[tokio::test(flavor = "multi_thread")]
async fn write_on_any_node_is_immediately_visible_on_all() {
    let nodes = Nodes::start().await;
    for index in 0..3 {
        let port = 7_000 + u32::try_from(index).unwrap();
        let response = nodes.register(index, owned(&format!("run-{index}"), 1, port)).await.unwrap();
        assert_eq!(response.outcome(), RegisterOutcome::Created);
        let header = response.header.unwrap();
        assert_one_hop(&nodes, index, &header);
        assert_eq!(header.node_id, format!("node-{index}"));
        assert_eq!(response.instance.unwrap().instance_id, format!("127.0.0.1:{port}"));
        for other in 0..3 {
            let found = nodes.discover(other, discover()).await.unwrap();
            assert_eq!(found.instances.len(), index + 1, "registered at {index}, read at {other}");
            assert_eq!(found.header.unwrap().staleness, None);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_changed_registration_creates_a_revision() {
    let nodes = Nodes::start().await;
    for index in 0..3 {
        let port = 7_100 + u32::try_from(index).unwrap();
        let first = nodes.register(index, registration(port)).await.unwrap();
        // After this read, the node's local state has the instance too.
        nodes.discover(index, discover()).await.unwrap();
        let again = nodes.register(index, registration(port)).await.unwrap();
        assert_eq!(again.outcome(), RegisterOutcome::Renewed);
        assert_eq!(again.incarnation, first.incarnation);
        assert_eq!(again.lease_id, first.lease_id);
        let header = again.header.unwrap();
        assert_eq!(header.revision, first.header.unwrap().revision);
        // Only the leader can tell that the registration changes nothing.
        assert_one_hop(&nodes, index, &header);

        let changed = v1::ServiceRegisterRequest {
            incarnation: first.incarnation,
            weight: Some(7),
            ..owned(&format!("run-{index}"), 1, port)
        };
        let changed = nodes.register(index, changed).await.unwrap();
        assert_eq!(changed.outcome(), RegisterOutcome::Updated);
        assert_eq!(changed.incarnation, first.incarnation);
        assert!(changed.header.unwrap().revision > first.incarnation);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_on_another_node_gets_the_original_response() {
    let nodes = Nodes::start().await;
    let leader = nodes.leader().await;
    let follower = (leader + 1) % 3;
    let request = owned("run-1", 1, 7_200);
    let first = nodes.register(leader, request.clone()).await.unwrap();
    // An unrelated write comes between the request and its retry.
    nodes.register(leader, registration(7_201)).await.unwrap();
    let again = nodes.register(follower, request.clone()).await.unwrap();
    let header = again.header.unwrap();
    assert!(header.replayed);
    assert_one_hop(&nodes, follower, &header);
    assert_eq!(header.revision, first.header.unwrap().revision);
    assert_eq!((again.outcome, again.lease_id), (first.outcome, first.lease_id));

    let other = v1::ServiceRegisterRequest { weight: Some(1), ..request };
    assert_eq!(reason(nodes.register(follower, other).await), ErrorReason::RequestIdReused);
    let unknown = owned("run-2", 5, 7_202);
    assert_eq!(reason(nodes.register(follower, unknown).await), ErrorReason::SessionUnknown);
}

#[tokio::test(flavor = "multi_thread")]
async fn former_owner_is_rejected_with_the_current_incarnation() {
    let nodes = Nodes::start().await;
    let follower = nodes.follower().await;
    let first = nodes.register(follower, owned("run-1", 1, 7_300)).await.unwrap();
    let second = nodes.register(follower, owned("run-2", 1, 7_300)).await.unwrap();
    assert_eq!(second.outcome(), RegisterOutcome::Replaced);
    assert!(second.incarnation > first.incarnation);

    let late = v1::ServiceDeregisterRequest {
        service_name: "orders".into(),
        host: "127.0.0.1".into(),
        port: 7_300,
        incarnation: first.incarnation,
        ..Default::default()
    };
    let rejected = nodes.deregister(follower, late.clone()).await.unwrap_err();
    let info = rejected.get_details_error_info().unwrap();
    assert_eq!(info.reason, "STALE_INCARNATION");
    assert_eq!(info.metadata["current_incarnation"], second.incarnation.to_string());
    assert_eq!(info.metadata["retry"], "NEVER");
    assert!(!info.metadata["leader_endpoint"].is_empty());

    let own = v1::ServiceDeregisterRequest {
        incarnation: second.incarnation,
        request_id: request_id("run-2", 2),
        ..late.clone()
    };
    assert_eq!(nodes.deregister(follower, own).await.unwrap().removed, 1);
    let again = v1::ServiceDeregisterRequest { incarnation: 0, ..late };
    assert_eq!(nodes.deregister(follower, again).await.unwrap().removed, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_shares_a_lease_and_is_rejected_atomically() {
    let nodes = Nodes::start().await;
    let follower = nodes.follower().await;
    // The batch sets the TTL.
    let entry = |port| v1::ServiceRegisterRequest { ttl: None, ..registration(port) };
    let registrations = (7_400..7_410).map(entry).collect();
    let batch = v1::BatchRegisterRequest { registrations, ttl: LONG_TTL, ..Default::default() };
    let response = with_retries(async || nodes.registry(follower).batch_register(batch.clone()).await).await;
    let response = response.unwrap();
    assert_eq!(response.results.len(), 10);
    assert!(response.results.iter().all(|result| result.incarnation == response.results[0].incarnation));

    let mut wrong = batch;
    wrong.registrations[3].incarnation = 99;
    wrong.registrations[4].port = 7_999;
    let rejected = with_retries(async || nodes.registry(follower).batch_register(wrong.clone()).await).await;
    let info = rejected.unwrap_err().get_details_error_info().unwrap();
    assert_eq!((info.reason.as_str(), info.metadata["index"].as_str()), ("STALE_INCARNATION", "3"));
    let found = nodes.discover(0, discover()).await.unwrap();
    assert_eq!(found.instances.len(), 10, "no part of the batch took effect");

    let request = v1::SetInstanceStateRequest {
        lease_id: response.lease_id,
        request_id: request_id("run-1", 1),
        state: v1::InstanceState::Draining as i32,
        ..Default::default()
    };
    let set = with_retries(async || nodes.registry(follower).set_instance_state(request.clone()).await).await;
    assert_eq!(set.unwrap().changed, 10);
    let request = v1::DrainRequest { lease_id: response.lease_id, ..Default::default() };
    let drained = until("a complete drain", async || {
        let drained =
            with_retries(async || nodes.registry(follower).drain(request.clone()).await).await.unwrap();
        // A stalled node is reported as silent, so retry.
        if drained.complete { Ok(drained) } else { Err(format!("{drained:?}")) }
    })
    .await;
    assert!(drained.silent_nodes.is_empty(), "{drained:?}");
    assert_eq!((drained.watches, drained.pending_watches), (0, 0));
    assert_eq!(drained.revision, drained.header.unwrap().revision, "the previous call already set DRAINING");
    let request = v1::ServiceDeregisterRequest {
        lease_id: response.lease_id,
        request_id: request_id("run-1", 2),
        ..Default::default()
    };
    assert_eq!(nodes.deregister(follower, request).await.unwrap().removed, 10);
    let request = v1::HeartbeatRequest { lease_id: response.lease_id, ..Default::default() };
    let renewed = with_retries(async || nodes.registry(follower).heartbeat(request.clone()).await).await;
    assert_eq!(reason(renewed), ErrorReason::LeaseExpired);
}

#[tokio::test(flavor = "multi_thread")]
async fn retried_renewal_does_not_replace_a_later_owner() {
    let nodes = Nodes::start().await;
    let leader = nodes.leader().await;
    nodes.register(leader, owned("run-1", 1, 7_500)).await.unwrap();
    let renewed = nodes.register(leader, owned("run-1", 2, 7_500)).await.unwrap();
    assert_eq!(renewed.outcome(), RegisterOutcome::Renewed);
    nodes.register(leader, owned("run-2", 1, 7_500)).await.unwrap();
    let late = nodes.register(leader, owned("run-1", 2, 7_500)).await;
    assert_eq!(reason(late), ErrorReason::RegistrationGone);
}
