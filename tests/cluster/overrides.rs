//! An override persists whatever happens to its instance, and expires after its TTL (P/L7).

use std::time::{Duration, Instant};

use registry_proto::v1::{self, EventCause, InstanceState};
use registry_tests::api::{Api, duration, leased, request_id, retry_transient};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::follow::EventCollector;
use registry_tests::timing::{assert_not_before, assert_within};
use registry_tests::wait;

const TTL: Duration = Duration::from_secs(3);

fn override_request(ttl: Option<Duration>) -> v1::SetInstanceOverrideRequest {
    v1::SetInstanceOverrideRequest {
        service_name: "orders".into(),
        host: "127.0.0.1".into(),
        port: 1,
        operator_override: Some(v1::InstanceOverride {
            state: InstanceState::Down.into(),
            weight: Some(7),
            comment: "bad disk".into(),
            actor: "ada".into(),
            ..Default::default()
        }),
        ttl: ttl.map(duration),
        ..Default::default()
    }
}

fn owned_by(client: &str) -> v1::ServiceRegisterRequest {
    v1::ServiceRegisterRequest { request_id: request_id(client, 1), ..leased("orders", "127.0.0.1", 1, TTL) }
}

/// The only listed override, and whether its instance is registered.
async fn listed(api: &Api) -> Option<(v1::InstanceOverride, bool)> {
    let request = v1::ListInstanceOverridesRequest { all_namespaces: true, ..Default::default() };
    let overrides =
        wait::until("the list", wait::WAIT_TIMEOUT, || api.overrides(request.clone())).await.overrides;
    assert!(overrides.len() <= 1, "{overrides:?}");
    let entry = overrides.into_iter().next()?;
    Some((entry.operator_override.expect("the entry has an override"), entry.registered))
}

/// Registers as `client`. Asserts that the override's state and weight apply, and that the owner's values are
/// reported separately.
async fn register_and_assert_overridden(api: &Api, client: &str) {
    api.register_with_retries(&owned_by(client)).await;
    let instances = api.instances("orders").await;
    let [instance] = instances.as_slice() else { panic!("{instances:?}") };
    assert_eq!((instance.state(), instance.weight), (InstanceState::Down, Some(7)));
    let reported = instance.reported.expect("the owner's values are reported");
    assert_eq!((reported.state(), reported.weight), (InstanceState::Up, Some(100)));
    assert_eq!(instance.operator_override.as_ref().expect("the override is reported").actor, "ada");
}

#[tokio::test(flavor = "multi_thread")]
async fn override_survives_new_owner_expiry_restart_and_failover() {
    let mut cluster = Cluster::start(Options::mostly_idle()).await;
    let follower = cluster.api(cluster.followers().await[0]);
    let set = retry_transient("an override", || follower.set_override(override_request(None))).await.unwrap();
    assert!(!set.registered, "the instance is not registered yet");
    let header = set.header.unwrap();
    assert_eq!(header.forwarded, header.role() != v1::NodeRole::Leader, "{header:?}");
    let stored = set.operator_override.unwrap();

    register_and_assert_overridden(&cluster.api(0), "one").await;
    register_and_assert_overridden(&cluster.api(1), "another").await;
    wait::until_true("the instance to expire", wait::WAIT_TIMEOUT, || async {
        cluster.api(0).instances("orders").await.is_empty()
    })
    .await;
    assert_eq!(listed(&cluster.api(2)).await, Some((stored.clone(), false)));

    cluster.kill_all();
    cluster.start_all();
    cluster.ready().await;
    assert_eq!(listed(&cluster.api(1)).await, Some((stored.clone(), false)));
    register_and_assert_overridden(&cluster.api(2), "after-the-restart").await;

    let leader = cluster.leader().await;
    cluster.nodes[leader].kill();
    let next = cluster.leader().await;
    register_and_assert_overridden(&cluster.api(next), "after-the-failover").await;
    assert_eq!(listed(&cluster.api(next)).await, Some((stored, true)));

    let watch = EventCollector::start(cluster.api(next), "orders").await;
    let clear = v1::ClearInstanceOverrideRequest {
        service_name: "orders".into(),
        instance_id: "127.0.0.1:1".into(),
        request_id: request_id("clears", 1),
        ..Default::default()
    };
    let api = cluster.api(next);
    let cleared = retry_transient("an override to be cleared", || api.clear_override(clear.clone())).await;
    assert!(cleared.unwrap().cleared);
    watch.until(EventCause::OverrideCleared, 1, wait::WAIT_TIMEOUT).await;
    let again = v1::ClearInstanceOverrideRequest { request_id: request_id("clears-again", 1), ..clear };
    let cleared = retry_transient("nothing to be cleared", || api.clear_override(again.clone())).await;
    assert!(!cleared.unwrap().cleared, "the override is already cleared");
    assert_eq!(listed(&cluster.api(next)).await, None);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for an override to expire"]
async fn override_expires_on_time_across_a_failover() {
    let mut cluster = Cluster::start(Options::mostly_idle()).await;
    let permanent = v1::ServiceRegisterRequest { ttl: Some(duration(Duration::ZERO)), ..owned_by("one") };
    let api = cluster.api(1);
    api.register_with_retries(&permanent).await;
    let mut watches = Vec::new();
    for index in 0..3 {
        watches.push(EventCollector::start(cluster.api(index), "orders").await);
    }
    let ttl = Duration::from_secs(5);
    let requested = Instant::now();
    retry_transient("an override", || api.set_override(override_request(Some(ttl)))).await.unwrap();
    for watch in &watches {
        let ended = watch.until(EventCause::OverrideExpired, 1, wait::WAIT_TIMEOUT).await;
        assert_not_before("override expiry", ended - requested, ttl);
        assert_within("override expiry", ended - requested, ttl + Duration::from_secs(2));
    }

    let ttl = Duration::from_secs(12);
    let requested = Instant::now();
    retry_transient("an override", || api.set_override(override_request(Some(ttl)))).await.unwrap();
    tokio::time::sleep(Duration::from_secs(4)).await;
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill();
    let next = cluster.leader().await;
    let ended = watches[next].until(EventCause::OverrideExpired, 2, wait::WAIT_TIMEOUT * 2).await;
    assert_not_before("override expiry across a failover", ended - requested, ttl);
    // The remaining time is logged once a minute, so a failover adds at most one minute.
    let bound = ttl + Duration::from_secs(60 + 2);
    assert!(
        ended - requested <= bound,
        "the override expired after {:?}, the bound is {bound:?}",
        ended - requested
    );
    assert_eq!(listed(&cluster.api(next)).await, None);
    assert_eq!(cluster.nodes[next].metric("registry_overrides").await, Some(0.0));
}
