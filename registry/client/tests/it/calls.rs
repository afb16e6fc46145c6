//! Retries and their request IDs.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use registry_client::CallOptions;
use registry_client::v1::{self, ErrorReason, Position};
use tonic::{Code, Status};

use crate::mock::{
    Fault, Mock, instance, no_quorum, not_leader, orders, rejection, shutting_down, wait_until,
};

fn short() -> CallOptions {
    CallOptions::new().deadline(Duration::from_millis(400)).attempt_timeout(Duration::from_millis(100))
}

/// The request IDs of the writes that all nodes received.
fn ids(mock: &Mock) -> Vec<v1::RequestId> {
    let calls = |node: &Arc<crate::mock::Node>| node.calls.lock().unwrap().clone();
    mock.nodes.iter().flat_map(calls).filter_map(|(_, id)| id).collect()
}

#[tokio::test]
async fn leader_hint_is_followed_immediately() {
    let mock = Mock::new(3);
    mock.elect(1);
    let client = mock.client().await;
    for _ in 0..20 {
        client.list_services(v1::ListServicesRequest::default()).await.unwrap();
    }
    let attempts: usize = mock.nodes.iter().map(|node| node.count("list_services")).sum();
    assert!(attempts <= 40, "expected at most one redirect per call, {attempts} calls");
    assert_eq!(mock.nodes[1].count("list_services"), 20);
}

#[tokio::test]
async fn http_endpoints_work_as_seeds_and_pinned_nodes() {
    let mock = Mock::new(1);
    let builder = registry_client::Client::builder().dial(mock.net.clone());
    let client = builder.seed("http://node-1:8080/").connect().await.unwrap();
    assert_eq!(client.connected_endpoints(), ["node-1:8080"]);
    client.with(CallOptions::new().at("http://node-1:8080")).register(instance(1)).await.unwrap();
}

#[tokio::test]
async fn maximum_duration_is_a_valid_timeout() {
    let mock = Mock::new(1);
    let client = mock.client().await;
    let unlimited = CallOptions::new().deadline(Duration::MAX).attempt_timeout(Duration::MAX);
    client.with(unlimited).register(instance(1)).await.unwrap();
}

#[tokio::test]
async fn circular_leader_hints_back_off_until_the_deadline() {
    let mock = Mock::new(2);
    let client = mock.client().await;
    for _ in 0..1000 {
        mock.nodes[0].fail("register", Fault::Reject(not_leader("node-2:8080")));
        mock.nodes[1].fail("register", Fault::Reject(not_leader("node-1:8080")));
    }
    let error = client.with(short()).register(instance(1)).await.unwrap_err();
    assert!(error.is(ErrorReason::NotLeader) && !error.is_outcome_unknown(), "{error}");
    assert!(error.leader_endpoint().is_some());
    let attempts = mock.nodes[0].count("register") + mock.nodes[1].count("register");
    assert!(attempts < 100, "{attempts} attempts in 400 ms");
    let serials: BTreeSet<_> = ids(&mock).into_iter().map(|id| id.serial).collect();
    assert_eq!(serials, BTreeSet::from([1]));
}

#[tokio::test]
async fn write_with_a_lost_response_is_applied_once() {
    let mock = Mock::new(3);
    let client = mock.client().await;
    mock.nodes[0].fail("register", Fault::LoseResponse);
    mock.nodes.iter().skip(1).for_each(|node| node.fail("register", Fault::LoseResponse));
    let response = client.register(instance(1)).await.unwrap();
    assert!(response.header.as_ref().unwrap().replayed);
    assert_eq!(response.outcome(), v1::RegisterOutcome::Created);
    assert_eq!(mock.store().revision, 1);
    let ids = ids(&mock);
    assert!(ids.len() >= 2 && ids.iter().all(|id| id.serial == 1), "{ids:?}");
}

#[tokio::test]
async fn unknown_outcome_is_retried_with_the_same_id_then_reported() {
    let mock = Mock::new(1);
    let client = mock.client().await;
    let unknown = rejection(Code::Unknown, ErrorReason::OutcomeUnknown, "SAME_REQUEST", &[]);
    mock.nodes[0].fail("register", Fault::ApplyThenFail(unknown.clone()));
    assert!(client.register(instance(1)).await.unwrap().header.unwrap().replayed);

    mock.nodes[0].fail("register", Fault::ApplyThenFail(unknown));
    for _ in 0..1000 {
        mock.nodes[0].fail("register", Fault::Reject(no_quorum()));
    }
    let error = client.with(short()).register(instance(2)).await.unwrap_err();
    assert!(error.is(ErrorReason::NoQuorum) && error.is_outcome_unknown(), "{error}");
    assert_eq!(client.metrics().outcomes_unknown, 1);
}

#[tokio::test]
async fn serial_rejected_before_the_log_is_reused() {
    let mock = Mock::new(1);
    let client = mock.client().await;
    mock.nodes[0].fail("register", Fault::Reject(no_quorum()));
    let once = client.with(CallOptions::new().no_retry());
    assert!(once.register(instance(1)).await.unwrap_err().is(ErrorReason::NoQuorum));
    client.register(instance(2)).await.unwrap();
    client.register(instance(3)).await.unwrap();
    let serials: Vec<_> = ids(&mock).into_iter().map(|id| (id.serial, id.done_below)).collect();
    assert_eq!(serials, [(1, 1), (1, 1), (2, 2)]);
}

#[tokio::test]
async fn serial_rejected_in_the_log_is_not_reused() {
    let mock = Mock::new(1);
    let client = mock.client().await;
    client.register(instance(1)).await.unwrap();
    // This happens when joining an open lease with a different TTL: the registry remembers the rejection.
    let invalid = rejection(Code::InvalidArgument, ErrorReason::InvalidField, "NEVER", &[]);
    mock.nodes[0].fail("register", Fault::ApplyThenFail(invalid));
    assert!(client.register(instance(2)).await.unwrap_err().is(ErrorReason::InvalidField));
    assert!(!client.register(instance(3)).await.unwrap().header.unwrap().replayed);
}

#[tokio::test]
async fn waiting_drain_does_not_block_other_writes() {
    let mock = Mock::new(1);
    let client = mock.client().await;
    client.register(instance(1)).await.unwrap();
    mock.nodes[0].fail("drain", Fault::Hang);
    let request = v1::DrainRequest {
        service_name: "orders".into(),
        host: "10.0.0.1".into(),
        port: 1,
        ..Default::default()
    };
    let draining = tokio::spawn({
        let client = client.clone();
        async move { client.drain(request).await }
    });
    wait_until("the drain waits", || mock.nodes[0].count("drain") == 1).await;
    for port in 2..=21 {
        client.register(instance(port)).await.unwrap();
    }
    assert!(!draining.is_finished());
    assert_eq!(mock.store().violations, Vec::<String>::new());
}

#[tokio::test]
async fn forgotten_session_restarts_only_if_nothing_was_applied() {
    let mock = Mock::new(1);
    let client = mock.client().await;
    client.register(instance(1)).await.unwrap();
    let first = client.client_id();
    mock.store().forget_clients();
    client.register(instance(2)).await.unwrap();
    assert_ne!(client.client_id(), first);
    assert_eq!(client.metrics().sessions_restarted, 1);

    client.register(instance(3)).await.unwrap();
    mock.nodes[0].fail("register", Fault::Reject(Status::unavailable("proxy error")));
    let before = mock.store().revision;
    mock.store().forget_clients();
    let error = client.register(instance(4)).await.unwrap_err();
    assert!(error.is(ErrorReason::SessionUnknown) && error.is_outcome_unknown(), "{error}");
    assert_eq!(mock.store().revision, before);
    client.register(instance(4)).await.unwrap();
}

#[tokio::test]
async fn concurrent_writes_keep_the_serial_rules_despite_faults() {
    let mock = Arc::new(Mock::new(3));
    // This many lost connections take a while.
    let client = mock.client().await.with(CallOptions::new().deadline(Duration::from_secs(60)));
    for (index, node) in mock.nodes.iter().enumerate() {
        for round in 0..20 {
            node.fail(
                "register",
                match (index + round) % 4 {
                    0 => Fault::LoseResponse,
                    1 => Fault::Reject(no_quorum()),
                    2 => Fault::Reject(shutting_down()),
                    _ => Fault::ApplyThenFail(Status::unavailable("proxy lost the response")),
                },
            );
        }
    }
    let writers: Vec<_> = (0..64)
        .map(|writer| {
            let client = client.clone();
            tokio::spawn(async move {
                for write in 0..5 {
                    client.register(instance(1 + writer * 5 + write)).await.unwrap();
                }
            })
        })
        .collect();
    for writer in writers {
        writer.await.unwrap();
    }
    let store = mock.store();
    assert_eq!(store.violations, Vec::<String>::new());
    assert_eq!((store.instances.len(), store.revision, store.clients()), (320, 320, 1));
}

#[tokio::test]
async fn graceful_node_shutdown_fails_no_call() {
    let mock = Arc::new(Mock::new(3));
    let client = mock.client().await;
    let callers: Vec<_> = (0..16)
        .map(|caller| {
            let client = client.clone();
            tokio::spawn(async move {
                for call in 0..20 {
                    client.discover(orders()).await.unwrap();
                    client.register(instance(1 + caller * 20 + call)).await.unwrap();
                }
            })
        })
        .collect();
    wait_until("calls are running", || mock.nodes[0].count("register") > 50).await;
    mock.nodes[0].fail("register", Fault::Reject(shutting_down()));
    mock.elect(1);
    mock.net.go_away("node-1:8080");
    for caller in callers {
        caller.await.unwrap();
    }
    assert_eq!(client.metrics().calls_failed, 0);
    wait_until("the node is gone", || client.connected_endpoints().len() == 2).await;
}

#[tokio::test]
async fn call_fails_over_from_a_hung_node() {
    let mock = Mock::new(2);
    let client = mock.client().await.with(CallOptions::new().attempt_timeout(Duration::from_millis(100)));
    mock.nodes.iter().for_each(|node| node.fail("discover", Fault::Hang));
    for _ in 0..4 {
        client.discover(orders()).await.unwrap();
    }
    mock.nodes[0].fail("register", Fault::Hang);
    client.register(instance(1)).await.unwrap();
    assert_eq!(client.metrics().calls_failed, 0);
}

#[tokio::test]
async fn overload_is_retried_and_internal_error_is_not() {
    let mock = Mock::new(1);
    let client = mock.client().await;
    let overloaded = rejection(Code::ResourceExhausted, ErrorReason::Overloaded, "LATER", &[]);
    mock.nodes[0].fail("discover", Fault::Reject(overloaded));
    client.discover(orders()).await.unwrap();
    assert_eq!(mock.nodes[0].count("discover"), 2);

    let internal = rejection(Code::Internal, ErrorReason::Internal, "NEVER", &[]);
    mock.nodes[0].fail("register", Fault::Reject(internal));
    let error = client.register(instance(1)).await.unwrap_err();
    assert!(error.is_outcome_unknown());
    assert_eq!(mock.nodes[0].count("register"), 1);
}

#[tokio::test]
async fn stale_reads_are_monotonic() {
    let mock = Mock::new(2);
    let client = mock.client().await;
    let written = client.register(instance(1)).await.unwrap().header.unwrap();
    *mock.nodes[1].lag_at.lock().unwrap() = Some(0);
    let stale = client.with(CallOptions::new().stale());
    for _ in 0..20 {
        assert!(stale.discover(orders()).await.unwrap().header.unwrap().revision >= written.revision);
    }
    let pinned = client.with(CallOptions::new().stale().at("node-2:8080"));
    assert_eq!(pinned.discover(orders()).await.unwrap().header.unwrap().revision, 0);

    // After the cluster is rebuilt, the client's last position is meaningless.
    mock.store().epoch += 1;
    *mock.nodes[1].lag_at.lock().unwrap() = None;
    stale.discover(orders()).await.unwrap();
    let other_epoch = Position { epoch: 1, revision: 1 };
    let explicit = client.with(CallOptions::new().stale().min_revision(other_epoch));
    assert!(explicit.discover(orders()).await.unwrap_err().is(ErrorReason::EpochChanged));
}

#[tokio::test]
async fn without_a_quorum_writes_fail_and_stale_reads_work() {
    let mock = Mock::new(3);
    let client = mock.client().await;
    client.register(instance(1)).await.unwrap();
    mock.store().leader = None;
    let error = client.with(short()).register(instance(2)).await.unwrap_err();
    assert!(error.is(ErrorReason::NoQuorum) && !error.is_outcome_unknown(), "{error}");
    assert_eq!(client.with(short().stale()).discover(orders()).await.unwrap().instances.len(), 1);
    mock.elect(0);
    client.register(instance(2)).await.unwrap();
    assert_eq!(mock.store().violations, Vec::<String>::new());
}
