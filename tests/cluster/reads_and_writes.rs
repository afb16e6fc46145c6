//! Every node serves requests: it forwards writes, and serves reads at the requested consistency.

use registry_proto::v1::{self, Consistency};
use registry_tests::api::{from_duration, leased, reason, registration, request_id, retry_transient};
use registry_tests::cluster::{Cluster, MAX_APPLY_DELAY, Options};
use registry_tests::timing::{assert_expired_within, assert_not_before};
use registry_tests::wait;
use std::time::{Duration, Instant};

#[tokio::test(flavor = "multi_thread")]
async fn write_on_any_node_is_readable_on_every_node() {
    let cluster = Cluster::start(Options::mostly_idle()).await;
    for writer in 0..3 {
        for reader in 0..3 {
            let service = format!("orders-{writer}-{reader}");
            let request = v1::ServiceRegisterRequest {
                // With a request ID, a retry returns the original outcome.
                request_id: request_id(&service, 1),
                ..registration(&service, "127.0.0.1", 7001)
            };
            let written = cluster.api(writer).register_with_retries(&request).await;
            let header = written.header.unwrap();
            assert_eq!(header.forwarded, header.role() != v1::NodeRole::Leader, "{header:?}");
            assert_eq!(written.outcome, v1::RegisterOutcome::Created as i32);
            assert_ne!(written.lease_id, 0);
            assert_eq!(written.incarnation, header.revision);

            // A linearizable read sees the write immediately.
            let api = cluster.api(reader);
            let seen = api.instances(&service).await;
            assert_eq!(seen.len(), 1);
            assert_eq!(seen[0].instance_id, "127.0.0.1:7001");

            // `min_revision` gives read-your-writes to stale reads, which report their staleness.
            let request = v1::ServiceDiscoveryRequest {
                service_name: service.clone(),
                consistency: Consistency::Stale.into(),
                min_revision: header.revision,
                min_revision_epoch: header.epoch,
                ..Default::default()
            };
            let stale = retry_transient("a stale read", || api.discover(request.clone())).await.unwrap();
            assert_eq!(stale.instances.len(), 1);
            let staleness = stale.header.unwrap().staleness.expect("a stale response reports its staleness");
            assert!(from_duration(staleness) < MAX_APPLY_DELAY);
        }
    }
}

/// The client's `Registration` addresses its instance correctly, with either a default or an explicit ID.
#[tokio::test(flavor = "multi_thread")]
async fn registration_is_updated_drained_and_removed_by_id() {
    let cluster = Cluster::start(Options::mostly_idle()).await;
    let client = cluster.client().await;
    for instance_id in ["", "pod-7"] {
        let request = v1::ServiceRegisterRequest {
            instance_id: instance_id.into(),
            state: v1::InstanceState::Starting.into(),
            ..leased("orders", "127.0.0.1", 7001, Duration::from_secs(600))
        };
        let held = client.keep_registered(request).await.unwrap();
        held.set_state(v1::InstanceState::Up).await.unwrap();
        let shown = cluster.api(0).instances("orders").await;
        assert_eq!(shown.iter().map(v1::Instance::state).collect::<Vec<_>>(), [v1::InstanceState::Up]);
        held.drain(Duration::from_secs(1)).await.unwrap();
        held.deregister().await.unwrap();
        assert_eq!(cluster.api(0).instances("orders").await, []);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn future_revision_and_other_epoch_are_rejected() {
    let cluster = Cluster::start(Options::mostly_idle()).await;
    let api = cluster.api(cluster.followers().await[0]);
    let written = api.register_with_retries(&registration("orders", "127.0.0.1", 1)).await;
    let header = written.header.unwrap();
    let read = |min_revision, min_revision_epoch| {
        let request = v1::ServiceDiscoveryRequest {
            service_name: "orders".into(),
            min_revision,
            min_revision_epoch,
            ..Default::default()
        };
        let api = api.clone();
        async move {
            let read = retry_transient("a read", || api.discover(request.clone())).await;
            read.map_err(|status| reason(&status))
        }
    };
    assert_eq!(read(header.revision + 1000, header.epoch).await.unwrap_err(), "FUTURE_REVISION");
    assert_eq!(read(header.revision, header.epoch ^ 1).await.unwrap_err(), "EPOCH_CHANGED");
    assert!(read(header.revision, header.epoch).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn unrenewed_instance_expires_after_its_ttl_and_not_before() {
    let cluster = Cluster::start(Options::mostly_idle()).await;
    let ttl = Duration::from_secs(3);
    let follower = cluster.api(cluster.followers().await[0]);
    let sent = Instant::now();
    follower.register_with_retries(&leased("orders", "127.0.0.1", 7001, ttl)).await;
    let acknowledged = Instant::now();
    let request = v1::HeartbeatRequest {
        service_name: "orders".into(),
        host: "127.0.0.1".into(),
        port: 7001,
        ..Default::default()
    };
    let renewal = || follower.heartbeat(request.clone());
    retry_transient("a renewal", renewal).await.expect("a live lease is renewed");
    let renewed = Instant::now();
    wait::until_true("the instance to expire", wait::WAIT_TIMEOUT, || async {
        follower.instances("orders").await.is_empty()
    })
    .await;
    assert_not_before("expiry after the registration was sent", sent.elapsed(), ttl);
    assert_not_before(
        "expiry after the registration was acknowledged",
        acknowledged.elapsed(),
        ttl.saturating_sub(renewed - acknowledged),
    );
    let (took, lateness) = (renewed.elapsed(), cluster.lateness().await);
    assert_expired_within("expiry after the last renewal", took, ttl + Duration::from_secs(2), lateness);
    let rejected = retry_transient("a rejection", renewal).await.unwrap_err();
    assert_eq!(reason(&rejected), "LEASE_EXPIRED");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_serves_status_metrics_and_liveness() {
    let cluster = Cluster::start(Options::mostly_idle()).await;
    for index in 0..3 {
        let status = wait::until("a node to name the leader", wait::WAIT_TIMEOUT, || async {
            let leader = cluster.leader().await;
            let status = cluster.api(index).status(false).await.map_err(|status| status.to_string())?;
            let is_right = status.leader_id == cluster.nodes[leader].name;
            if is_right { Ok(status) } else { Err(format!("{status:?}")) }
        })
        .await;
        assert_eq!(status.members.len(), 3);
        let quorum = status.quorum.unwrap();
        assert!(quorum.available && quorum.voters == 3 && quorum.needed == 2, "{quorum:?}");
        assert_eq!(status.source, v1::StatusSource::Leader as i32);
        assert!(status.members.iter().all(|member| member.kind == v1::MemberKind::Voter as i32));
        for name in ["registry_role", "registry_term", "registry_applied_index"] {
            assert!(cluster.nodes[index].metric(name).await.is_some(), "{name} is exported");
        }
        cluster.nodes[index].http("/livez").await.unwrap();
    }
}
