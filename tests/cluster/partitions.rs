//! An isolated node serves only stale reads, and reports their staleness.

use std::time::{Duration, Instant};

use registry_client::Client;
use registry_proto::v1::{self, Consistency};
use registry_tests::api::{Api, from_duration, reason, registration, retry_transient};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::wait;

async fn age(api: &Api) -> Duration {
    let response = api.discover_at("orders", Consistency::Stale).await.expect("a stale read needs no leader");
    assert_eq!(response.instances.len(), 1, "the old view is served");
    from_duration(response.header.unwrap().staleness.expect("a stale response reports its staleness"))
}

async fn assert_read_only_when_isolated(cluster: &Cluster, isolated: usize) {
    let api = cluster.api(isolated);
    let others: Vec<usize> = (0..3).filter(|index| *index != isolated).collect();
    cluster.api(others[0]).register_with_retries(&registration("orders", "127.0.0.1", 1)).await;
    cluster.caught_up(isolated).await;

    let cut = Instant::now();
    cluster.partition.as_ref().unwrap().isolate(isolated);

    // The majority continues, with a new leader if necessary.
    wait::until("a write at the majority", wait::WAIT_TIMEOUT, || async {
        let response = cluster.api(others[0]).register(registration("billing", "127.0.0.1", 2)).await;
        response.map(|_| ()).map_err(|status| status.to_string())
    })
    .await;

    // A write proposed at the moment of the cut may have an unknown outcome. Later writes must fail
    // definitely.
    wait::until("a write to be rejected", wait::WAIT_TIMEOUT, || async {
        let status =
            api.register(registration("lost", "127.0.0.1", 3)).await.expect_err("no majority, no write");
        if reason(&status) == "NO_QUORUM" { Ok(()) } else { Err(status.to_string()) }
    })
    .await;
    // Start many staggered reads. The error must be the same wherever in a ReadIndex round their deadline
    // falls.
    let started = Instant::now();
    let mut reads = tokio::task::JoinSet::new();
    for _ in 0..100 {
        let api = api.clone();
        reads.spawn(async move { api.discover_at("orders", Consistency::Linearizable).await });
        tokio::time::sleep(Duration::from_millis(3)).await;
    }
    for rejected in reads.join_all().await {
        let rejected = rejected.expect_err("no majority, no linearizable read");
        assert_eq!(reason(&rejected), "NO_QUORUM", "{rejected}");
    }
    assert!(started.elapsed() < Duration::from_secs(5), "linearizable reads fail by their deadline");

    let first = age(&api).await;
    let between = Instant::now();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let second = age(&api).await;
    // The staleness is at least the time since the cut minus one refresh, and grows with the clock.
    assert!(first + Duration::from_secs(3) >= cut.elapsed() - between.elapsed(), "age {first:?}");
    assert!(second >= first + Duration::from_millis(900), "the age grew from {first:?} to {second:?}");
    assert!(
        second <= cut.elapsed() + Duration::from_secs(3),
        "age {second:?} of a cut of {:?}",
        cut.elapsed()
    );

    cluster.partition.as_ref().unwrap().heal();
    wait::until("the isolated node to catch up", wait::WAIT_TIMEOUT, || async {
        let response =
            api.discover_at("billing", Consistency::Linearizable).await.map_err(|s| s.to_string())?;
        if response.instances.len() == 1 { Ok(()) } else { Err("the write is not visible yet".to_owned()) }
    })
    .await;
    let shown =
        retry_transient("a read", || api.discover_at("lost", Consistency::Linearizable)).await.unwrap();
    let service = v1::ServiceStatus::try_from(shown.status).unwrap();
    println!("the write rejected during the partition: {service:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn isolated_follower_is_read_only() {
    let cluster = Cluster::start(Options { partition: true, ..Default::default() }).await;
    let follower = cluster.followers().await[0];
    assert_read_only_when_isolated(&cluster, follower).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn isolated_leader_is_read_only() {
    let cluster = Cluster::start(Options { partition: true, ..Default::default() }).await;
    let leader = cluster.leader().await;
    assert_read_only_when_isolated(&cluster, leader).await;
    // The cluster has a leader after the partition heals.
    cluster.leader().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn session_reads_stay_monotonic_with_an_isolated_node() {
    let cluster = Cluster::start(Options { partition: true, ..Default::default() }).await;
    let followers = cluster.followers().await;
    let seeds = [followers[0], followers[1]].map(|index| cluster.nodes[index].endpoint());
    let client = Client::builder().seeds(seeds).discover_members(false).deadline(wait::WAIT_TIMEOUT);
    let client = client.build().expect("endpoints");
    wait::until_true("the client to know both nodes", wait::WAIT_TIMEOUT, || async {
        client.connected_endpoints().len() == 2
    })
    .await;
    client.register(registration("orders", "127.0.0.1", 1)).await.expect("a healthy cluster registers");
    cluster.caught_up(followers[0]).await;
    cluster.partition.as_ref().unwrap().isolate(followers[0]);

    // The reads allow any staleness, and the client may send each one to either node.
    let mut newest = 0;
    for port in 2..=15 {
        wait::until("a write", wait::WAIT_TIMEOUT, || {
            client.register(registration("orders", "127.0.0.1", port))
        })
        .await;
        let read = || {
            client.discover(v1::ServiceDiscoveryRequest {
                service_name: "orders".into(),
                consistency: Consistency::Stale.into(),
                ..Default::default()
            })
        };
        let response = wait::until("a stale read", wait::WAIT_TIMEOUT, read).await;
        let revision = response.header.unwrap().revision;
        assert!(revision >= newest, "revision {revision} after {newest}");
        newest = revision;
        assert_eq!(response.instances.len(), port as usize, "the session must read its own writes");
    }
}
