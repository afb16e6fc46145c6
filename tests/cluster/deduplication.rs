//! A retried write returns its original outcome (P/R3), and a former owner is fenced off (P/R2).

use std::time::Duration;

use registry_proto::v1;
use registry_tests::api::{duration, leased, reason, registration, request_id, retry_transient};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::wait;
use serde_json::json;

fn assert_replayed(first: &v1::ServiceRegisterResponse, retry: &v1::ServiceRegisterResponse) {
    assert!(retry.header.as_ref().unwrap().replayed, "{retry:?}");
    assert_eq!(retry.header.as_ref().unwrap().revision, first.header.as_ref().unwrap().revision);
    assert_eq!(
        (retry.outcome, retry.lease_id, retry.incarnation),
        (first.outcome, first.lease_id, first.incarnation)
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: fills the log to force a snapshot"]
async fn retry_is_replayed_after_failover_and_snapshot_restore() {
    let file = json!({
        "log": { "segment_bytes": 4 << 20 },
        "snapshot": { "min_bytes": 64 << 10 },
        "raft": { "election_timeout_min": 150, "election_timeout_max": 300, "heartbeat_interval": 50,
                  "max_in_snapshot_log_to_keep": 10 },
    });
    let mut cluster = Cluster::start(Options { file, ..Default::default() }).await;
    let api = cluster.api(0);
    let mut clients = 0;
    // Use a new client ID for each attempt, so that the first response is not itself a replay.
    let (request, first) = wait::until("the first response", wait::WAIT_TIMEOUT, || {
        clients += 1;
        let request = v1::ServiceRegisterRequest {
            request_id: request_id(&format!("program-{clients}"), 1),
            ..leased("orders", "127.0.0.1", 7001, Duration::from_secs(3_600))
        };
        let response = api.register(request.clone());
        async move { response.await.map(|response| (request, response)) }
    })
    .await;
    assert!(!first.header.as_ref().unwrap().replayed);
    for index in 0..3 {
        assert_replayed(&first, &cluster.api(index).register_with_retries(&request).await);
    }

    let other_content = v1::ServiceRegisterRequest { weight: Some(7), ..request.clone() };
    let api = cluster.api(1);
    let rejected = retry_transient("a rejection", || api.register(other_content.clone())).await;
    assert_eq!(reason(&rejected.unwrap_err()), "REQUEST_ID_REUSED");

    let leader = cluster.leader().await;
    cluster.nodes[leader].kill();
    let survivor = (leader + 1) % 3;
    assert_replayed(&first, &cluster.api(survivor).register_with_retries(&request).await);

    // Restart all nodes from a snapshot, after the original write was purged from the log.
    cluster.start_node(leader);
    cluster.ready().await;
    for port in 1..=2_000 {
        let other = registration("others", "127.0.0.1", port);
        cluster.api(survivor).register_with_retries(&other).await;
    }
    for node in &cluster.nodes {
        wait::until_true("the first entries to be purged", wait::WAIT_TIMEOUT, || async {
            node.metric("registry_log_purged_index").await.unwrap_or(0.0) > 100.0
        })
        .await;
    }
    cluster.kill_all();
    cluster.start_all();
    cluster.ready().await;
    assert_replayed(&first, &cluster.api(leader).register_with_retries(&request).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_returns_the_original_revision_even_if_zero() {
    let cluster = Cluster::start(Options { nodes: 1, ..Options::mostly_idle() }).await;
    let api = cluster.api(0);
    let request = v1::ServiceDeregisterRequest {
        service_name: "orders".into(),
        instance_id: "127.0.0.1:7001".into(),
        request_id: request_id("program-1", 1),
        ..Default::default()
    };
    let revision =
        |response: v1::ServiceDeregisterResponse| (response.removed, response.header.unwrap().revision);
    let deregister = async || retry_transient("a removal", || api.deregister(request.clone())).await.unwrap();
    assert_eq!(revision(deregister().await), (0, 0));
    api.register_with_retries(&registration("orders", "127.0.0.1", 7001)).await;
    // The instance exists now, so "nothing removed" would be wrong at the current revision.
    assert_eq!(revision(deregister().await), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_after_expiry_does_not_recreate_the_instance() {
    let cluster = Cluster::start(Options::mostly_idle()).await;
    let api = cluster.api(0);
    let request = v1::ServiceRegisterRequest {
        request_id: request_id("program-1", 1),
        ..leased("orders", "127.0.0.1", 7001, Duration::from_secs(1))
    };
    // The lease may expire before the response arrives.
    let _ = retry_transient("a registration", || api.register(request.clone())).await;
    wait::until_true("the instance to expire", wait::WAIT_TIMEOUT, || async {
        api.instances("orders").await.is_empty()
    })
    .await;
    let retry = retry_transient("a retry", || api.register(request.clone())).await;
    assert_eq!(reason(&retry.unwrap_err()), "REGISTRATION_GONE");
    assert!(api.instances("orders").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn late_deregister_by_former_owner_spares_its_successor() {
    let cluster = Cluster::start(Options::mostly_idle()).await;
    let api = cluster.api(1);
    let by = |client| v1::ServiceRegisterRequest {
        request_id: request_id(client, 1),
        ttl: Some(duration(Duration::from_secs(60))),
        ..registration("orders", "127.0.0.1", 7001)
    };
    let former = api.register_with_retries(&by("first-run")).await;
    let current = api.register_with_retries(&by("second-run")).await;
    assert_eq!(current.outcome, v1::RegisterOutcome::Replaced as i32);
    assert!(current.incarnation > former.incarnation);

    let late = v1::ServiceDeregisterRequest {
        service_name: "orders".into(),
        host: "127.0.0.1".into(),
        port: 7001,
        incarnation: former.incarnation,
        ..Default::default()
    };
    let rejected = retry_transient("a rejection", || api.deregister(late.clone())).await;
    assert_eq!(reason(&rejected.unwrap_err()), "STALE_INCARNATION");
    let shown = api.instances("orders").await;
    assert_eq!(shown.len(), 1);
    assert_eq!(shown[0].incarnation, current.incarnation);
}
