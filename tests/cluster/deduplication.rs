//! A repeated write has its first outcome (P/R3), and a former owner is fenced off (P/R2).

use std::time::Duration;

use registry_proto::v1;
use registry_tests::api::{duration, leased, reason, registration, request_id, settled};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::wait;
use serde_json::json;

fn same_outcome(first: &v1::ServiceRegisterResponse, again: &v1::ServiceRegisterResponse) {
    assert!(again.header.as_ref().unwrap().replayed, "{again:?}");
    assert_eq!(again.header.as_ref().unwrap().revision, first.header.as_ref().unwrap().revision);
    assert_eq!(
        (again.outcome, again.lease_id, again.incarnation),
        (first.outcome, first.lease_id, first.incarnation)
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: fills the log to force a snapshot"]
async fn a_repetition_is_answered_from_memory_after_a_killed_leader_and_from_a_snapshot() {
    let file = json!({
        "log": { "segment_bytes": 4 << 20 },
        "snapshot": { "min_bytes": 64 << 10 },
        "raft": { "election_timeout_min": 150, "election_timeout_max": 300, "heartbeat_interval": 50,
                  "max_in_snapshot_log_to_keep": 10 },
    });
    let mut cluster = Cluster::start(Options { file, ..Default::default() }).await;
    let api = cluster.api(0);
    let mut clients = 0;
    // Of a client that has one answer only: a repetition is what is tested below.
    let (request, first) = wait::until("a first answer", wait::PATIENCE, || {
        clients += 1;
        let request = v1::ServiceRegisterRequest {
            request_id: request_id(&format!("program-{clients}"), 1),
            ..leased("orders", "127.0.0.1", 7001, Duration::from_secs(3_600))
        };
        let answer = api.register(request.clone());
        async move { answer.await.map(|answer| (request, answer)) }
    })
    .await;
    assert!(!first.header.as_ref().unwrap().replayed);
    for index in 0..3 {
        same_outcome(&first, &cluster.api(index).register_until_answered(&request).await);
    }

    let other_content = v1::ServiceRegisterRequest { weight: Some(7), ..request.clone() };
    let api = cluster.api(1);
    let refused = settled("a refusal", || api.register(other_content.clone())).await;
    assert_eq!(reason(&refused.unwrap_err()), "REQUEST_ID_REUSED");

    let leader = cluster.leader().await;
    cluster.nodes[leader].kill();
    let survivor = (leader + 1) % 3;
    same_outcome(&first, &cluster.api(survivor).register_until_answered(&request).await);

    // And after all of them were started anew from a snapshot: the log no longer has the first write.
    cluster.start_node(leader);
    cluster.ready().await;
    for port in 1..=2_000 {
        let other = registration("others", "127.0.0.1", port);
        cluster.api(survivor).register_until_answered(&other).await;
    }
    for node in &cluster.nodes {
        wait::until_true("the first entries to be purged", wait::PATIENCE, || async {
            node.metric("registry_log_purged_index").await.unwrap_or(0.0) > 100.0
        })
        .await;
    }
    cluster.kill_all();
    cluster.start_all();
    cluster.ready().await;
    same_outcome(&first, &cluster.api(leader).register_until_answered(&request).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repetition_tells_the_revision_of_then_even_before_the_first_change() {
    let cluster = Cluster::start(Options { nodes: 1, ..Options::waiting() }).await;
    let api = cluster.api(0);
    let request = v1::ServiceDeregisterRequest {
        service_name: "orders".into(),
        instance_id: "127.0.0.1:7001".into(),
        request_id: request_id("program-1", 1),
        ..Default::default()
    };
    let revision = |answer: v1::ServiceDeregisterResponse| (answer.removed, answer.header.unwrap().revision);
    let deregister = async || settled("a removal", || api.deregister(request.clone())).await.unwrap();
    assert_eq!(revision(deregister().await), (0, 0));
    api.register_until_answered(&registration("orders", "127.0.0.1", 7001)).await;
    // There is an instance now: at its revision the answer would be wrong.
    assert_eq!(revision(deregister().await), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repetition_after_expiry_does_not_bring_the_instance_back() {
    let cluster = Cluster::start(Options::waiting()).await;
    let api = cluster.api(0);
    let request = v1::ServiceRegisterRequest {
        request_id: request_id("program-1", 1),
        ..leased("orders", "127.0.0.1", 7001, Duration::from_secs(1))
    };
    // It may be over before the answer comes.
    let _ = settled("a registration", || api.register(request.clone())).await;
    wait::until_true("the instance to expire", wait::PATIENCE, || async {
        api.instances("orders").await.is_empty()
    })
    .await;
    let again = settled("a repetition", || api.register(request.clone())).await;
    assert_eq!(reason(&again.unwrap_err()), "REGISTRATION_GONE");
    assert!(api.instances("orders").await.is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_deregister_of_the_former_owner_does_not_remove_its_identical_successor() {
    let cluster = Cluster::start(Options::waiting()).await;
    let api = cluster.api(1);
    let by = |client| v1::ServiceRegisterRequest {
        request_id: request_id(client, 1),
        ttl: Some(duration(Duration::from_secs(60))),
        ..registration("orders", "127.0.0.1", 7001)
    };
    let former = api.register_until_answered(&by("first-run")).await;
    let present = api.register_until_answered(&by("second-run")).await;
    assert_eq!(present.outcome, v1::RegisterOutcome::Replaced as i32);
    assert!(present.incarnation > former.incarnation);

    let late = v1::ServiceDeregisterRequest {
        service_name: "orders".into(),
        host: "127.0.0.1".into(),
        port: 7001,
        incarnation: former.incarnation,
        ..Default::default()
    };
    let refused = settled("a refusal", || api.deregister(late.clone())).await;
    assert_eq!(reason(&refused.unwrap_err()), "STALE_INCARNATION");
    let shown = api.instances("orders").await;
    assert_eq!(shown.len(), 1);
    assert_eq!(shown[0].incarnation, present.incarnation);
}
