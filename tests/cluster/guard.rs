//! The mass-expiry guard keeps instances for a hold time when most owners stop renewing at once (P/L6).

use std::collections::HashMap;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use registry_proto::v1::{self, Consistency, EventCause, ServiceStatus};
use registry_tests::api::{Api, from_duration, retry_transient};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::follow::EventCollector;
use registry_tests::owners::Owners;
use registry_tests::timing::{assert_expired_within, assert_not_before, assert_within};
use registry_tests::wait;
use serde_json::json;

const TTL: Duration = Duration::from_secs(6);
const SLACK: Duration = Duration::from_secs(2);

fn with_hold(hold: &str) -> Options {
    Options { settings: json!({ "guard": { "hold": hold } }), ..Options::mostly_idle() }
}

fn apis(cluster: &Cluster) -> Vec<Api> {
    (0..cluster.nodes.len()).map(|index| cluster.api(index)).collect()
}

async fn watches(cluster: &Cluster, service: &str) -> Vec<EventCollector> {
    let mut followers = Vec::new();
    for api in apis(cluster) {
        followers.push(EventCollector::start(api, service).await);
    }
    followers
}

/// Waits until the node lists `total` instances of the service, `protected` of them protected.
async fn wait_for_counts(
    api: &Api,
    service: &str,
    total: u32,
    protected: u32,
) -> v1::ServiceDiscoveryResponse {
    wait::until(&format!("{protected} of {total} protected"), wait::WAIT_TIMEOUT, || async {
        let response = api.discover_at(service, Consistency::Stale).await.map_err(|s| s.to_string())?;
        let counts = response.counts.unwrap_or_default();
        let matches = counts.total == total && counts.protected == protected;
        if matches { Ok(response) } else { Err(format!("{counts:?}")) }
    })
    .await
}

/// Asserts that every instance is still UP, is marked protected, and reports the age of its last renewal.
fn check_ages(response: &v1::ServiceDiscoveryResponse, last_renewal: &HashMap<u32, Instant>) {
    let protection = response.protection.expect("the service is protected");
    assert!(protection.instances > 0 && protection.held_for.is_some(), "{protection:?}");
    assert_eq!(response.status(), ServiceStatus::Protected);
    let unix_now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    for instance in &response.instances {
        assert_eq!(instance.state(), v1::InstanceState::Up, "the guard never touches the state");
        let protection = instance.protection.expect("the instance is protected");
        let silent_for = from_duration(protection.silent_for.expect("silent_for is set"));
        // The value is truncated to milliseconds, so slightly over two thirds of the TTL can equal two
        // thirds.
        assert!(silent_for * 3 >= TTL * 2, "{silent_for:?} is not overdue");
        let since = Duration::try_from_secs_f64(
            protection.since.map_or(0.0, |at| at.seconds as f64 + f64::from(at.nanos) / 1e9),
        );
        let age = silent_for + unix_now.saturating_sub(since.expect("after 1970"));
        let actual = last_renewal[&instance.port].elapsed();
        // The age counts from the renewal's arrival, and the lease clock pauses while the leader is stalled.
        assert!(age <= actual + Duration::from_millis(500), "{age:?} is more than {actual:?}");
        assert!(age + Duration::from_secs(10) >= actual, "{age:?} is far less than {actual:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for protection across failovers"]
async fn protection_survives_failover_and_ends_after_hold_time() {
    let hold = Duration::from_secs(20);
    let mut cluster = Cluster::start(with_hold("20s")).await;
    let owners = Owners::start(&apis(&cluster), "orders", 1..201, TTL).await;
    let watches = watches(&cluster, "orders").await;
    // Let every owner renew at least once. Their renewals are staggered.
    tokio::time::sleep(TTL * 2 / 3).await;
    let leases = owners.leases.clone();
    let last_renewal = owners.die();
    let died = Instant::now();

    for watch in &watches {
        watch.until(EventCause::Protected, 200, wait::WAIT_TIMEOUT).await;
        assert_eq!(watch.removed().len(), 0, "an instance was removed before protection began");
    }
    let firsts = watches.iter().map(|watch| watch.of(EventCause::Protected)[0].at);
    let first = firsts.min().expect("three watches");
    assert_within("protection after the owners died", first - died, TTL + SLACK);
    for api in apis(&cluster) {
        check_ages(&wait_for_counts(&api, "orders", 200, 200).await, &last_renewal);
    }
    assert_eq!(cluster.nodes[0].metric("registry_protected_instances").await, Some(200.0));
    assert_eq!(cluster.nodes[0].metric("registry_protected_leases").await, Some(200.0));

    // The next leader gives protected leases no new deadline.
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill();
    let next = cluster.leader().await;
    let elected = Instant::now();
    tokio::time::sleep(TTL + SLACK).await;
    let survivors: Vec<usize> = (0..3).filter(|index| *index != leader).collect();
    for index in &survivors {
        assert_eq!(watches[*index].removed().len(), 0, "an instance was removed after the failover");
        check_ages(&wait_for_counts(&cluster.api(*index), "orders", 200, 200).await, &last_renewal);
    }

    // Three owners resume renewing, and their instances stay.
    let (api, resumed) = (cluster.api(next), &leases[..3]);
    let renew = || async {
        for (lease_id, _) in resumed {
            let request = v1::HeartbeatRequest { lease_id: *lease_id, ..Default::default() };
            retry_transient("a renewal", || api.heartbeat(request.clone()))
                .await
                .expect("the lease is renewed");
        }
    };
    renew().await;
    watches[next].until(EventCause::Recovered, 3, wait::WAIT_TIMEOUT).await;
    cluster.start_node(leader);
    cluster.ready().await;
    let shown = wait_for_counts(&cluster.api(leader), "orders", 200, 197).await;
    assert!(shown.protection.expect("the service is protected").held_for.is_some());

    wait::until_true("the end of protection", wait::WAIT_TIMEOUT, || async {
        renew().await;
        watches[next].of(EventCause::Expired).len() == 197
    })
    .await;
    let expired = watches[next].of(EventCause::Expired);
    assert_not_before("the end of protection", expired[0].at - first, hold);
    // The remaining hold time is logged every 30 s, so protection ends at most one hold time after the
    // failover.
    let took = expired[196].at - elected;
    assert_expired_within(
        "the end of protection, after the failover",
        took,
        hold + SLACK,
        cluster.lateness().await,
    );
    wait_for_counts(&cluster.api(leader), "orders", 3, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn two_silent_owners_expire_on_time_in_any_service_size() {
    let cluster = Cluster::start(Options::mostly_idle()).await;
    let apis = apis(&cluster);
    let many = Owners::start(&apis, "orders", 3..201, TTL).await;
    let two = Owners::start(&apis, "orders", 1..3, TTL).await;
    let pair = Owners::start(&apis, "pair", 1..3, TTL).await;
    let (orders, pairs) = (watches(&cluster, "orders").await, watches(&cluster, "pair").await);
    tokio::time::sleep(TTL * 2 / 3).await;
    let (orders_renewals, pair_renewals) = (two.die(), pair.die());

    for (watches, last_renewal) in [(&orders, &orders_renewals), (&pairs, &pair_renewals)] {
        for watch in watches {
            watch.until(EventCause::Expired, 2, wait::WAIT_TIMEOUT).await;
            assert_eq!(watch.of(EventCause::Protected).len(), 0, "two leases are not a mass expiry");
            for gone in watch.removed() {
                let took = gone.at - last_renewal[&gone.instance.port];
                assert_not_before("the expiry", took, TTL);
                assert_expired_within("the expiry", took, TTL + SLACK, cluster.lateness().await);
            }
        }
    }
    assert_eq!(apis[0].instances("orders").await.len(), 198);
    drop(many);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for protection across failovers"]
async fn end_protection_works_across_failovers() {
    let mut cluster = Cluster::start(Options::mostly_idle()).await;
    let services = ["a", "b", "c"];
    let mut owners = Vec::new();
    for service in services {
        owners.push(Owners::start(&apis(&cluster), service, 1..21, TTL).await);
    }
    tokio::time::sleep(TTL * 2 / 3).await;
    owners.into_iter().for_each(|owners| drop(owners.die()));
    for service in services {
        wait_for_counts(&cluster.api(0), service, 20, 20).await;
    }

    // End protection through a follower.
    let follower = cluster.followers().await[0];
    let ended = cluster.api(follower).end_protection("a").await;
    let header = ended.header.unwrap();
    assert_eq!((ended.ended, header.forwarded), (20, header.role() != v1::NodeRole::Leader));
    let requested = Instant::now();
    wait_for_counts(&cluster.api(follower), "a", 0, 0).await;
    assert_within("expiry of the released leases", requested.elapsed(), TTL / 3 + SLACK);

    // End protection on a leader that has just inherited the guard.
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill();
    let next = cluster.leader().await;
    assert_eq!(cluster.api(next).end_protection("b").await.ended, 20);
    let requested = Instant::now();
    wait_for_counts(&cluster.api(next), "b", 0, 0).await;
    assert_within("expiry of the released leases, after a failover", requested.elapsed(), TTL / 3 + SLACK);
    cluster.start_node(leader);
    cluster.ready().await;

    // End protection on a leader that crashes right after responding. The next leader gives the released
    // leases a full TTL, like all others.
    let leader = cluster.leader().await;
    assert_eq!(cluster.api(leader).end_protection("c").await.ended, 20);
    cluster.nodes[leader].kill();
    let next = cluster.leader().await;
    let elected = Instant::now();
    wait_for_counts(&cluster.api(next), "c", 0, 0).await;
    assert_within("expiry of the released leases, under the next leader", elected.elapsed(), TTL + SLACK);
}
