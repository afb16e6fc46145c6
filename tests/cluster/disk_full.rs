//! A full disk blocks only the writes that grow the state (P/W5).

use std::time::{Duration, Instant};

use registry_proto::v1::{self, Consistency};
use registry_tests::api::{Api, is_transient, leased, reason, registration, request_id, retry_transient};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::small_disk::SmallDisk;
use registry_tests::timing::{assert_expired_within, assert_within};
use registry_tests::wait;
use serde_json::json;
use tonic::Status;
use tonic_types::StatusExt;

/// Enough for a node's files, plus free space to fill.
const DISK_BYTES: u64 = 48 << 20;

/// Starts three nodes, each on its own small disk.
async fn start() -> (Cluster, Vec<SmallDisk>) {
    let file = json!({ "log": { "segment_bytes": 2 << 20, "reserve_bytes": 4 << 20 } });
    let mut cluster = Cluster::prepare(Options { file, ..Default::default() }).await;
    let disks = cluster.nodes.iter_mut().map(|node| SmallDisk::attach(node, DISK_BYTES)).collect();
    cluster.start_all();
    cluster.ready().await;
    for node in &cluster.nodes {
        wait::until_true("the reserve", wait::WAIT_TIMEOUT, || async {
            node.metric("registry_log_reserve_bytes").await == Some(f64::from(4 << 20))
        })
        .await;
    }
    (cluster, disks)
}

/// Updates one of twenty permanent instances with 8 KiB of new metadata, which grows the log but not the
/// state.
fn large(number: u32) -> v1::ServiceRegisterRequest {
    let content = |at| (format!("k{at}"), format!("{number:0>1000}"));
    v1::ServiceRegisterRequest {
        instance_id: format!("large-{}", number % 20),
        ttl: Some(prost_types::Duration::default()),
        metadata: (0..8).map(content).collect(),
        ..registration("large", "10.0.0.1", 1)
    }
}

async fn is_set(cluster: &Cluster, node: usize, metric: &str) -> bool {
    cluster.nodes[node].metric(metric).await == Some(1.0)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root to mount a tmpfs"]
async fn follower_with_full_disk_blocks_no_writes_and_recovers() {
    let (cluster, disks) = start().await;
    let client = cluster.client().await;
    let mut number = 0;
    let victim = cluster.followers().await[0];
    let pid = cluster.nodes[victim].pid();
    disks[victim].fill();
    // The node uses up its spare segments, then its reserve, and finally stalls. If the snapshots taken every
    // 30 s free more space than the test writes, it keeps running on its reserve instead. The other nodes
    // accept registrations throughout.
    let (full_by, stalled_by) =
        (Instant::now() + wait::WAIT_TIMEOUT, Instant::now() + Duration::from_secs(20));
    loop {
        for _ in 0..50 {
            number += 1;
            client.register(large(number)).await.expect("two of three disks have free space");
        }
        let is_full = is_set(&cluster, victim, "registry_disk_full").await;
        if is_full && (is_set(&cluster, victim, "registry_log_stalled").await || Instant::now() > stalled_by)
        {
            break;
        }
        assert!(Instant::now() < full_by, "the disk of node {victim} never became full");
    }
    println!(
        "the log of node {victim} is stalled: {}",
        is_set(&cluster, victim, "registry_log_stalled").await
    );
    for _ in 0..50 {
        number += 1;
        client.register(large(number)).await.expect("two of three disks have free space");
    }
    let status = cluster.api(cluster.leader().await).status(true).await.expect("the leader responds");
    let shown = status.members.iter().find(|member| member.node_id == cluster.nodes[victim].name);
    assert!(shown.is_some_and(|member| member.detail.contains("disk is full")), "{shown:?}");
    let stale = cluster
        .api(victim)
        .discover_at("large", Consistency::Stale)
        .await
        .expect("the node still serves reads");
    assert_eq!(stale.instances.len(), 20);
    assert!(cluster.nodes[victim].http("/readyz").await.is_ok(), "the node stays ready");

    disks[victim].free();
    let freed = Instant::now();
    cluster.caught_up(victim).await;
    assert_within("a node catches up after its disk was freed", freed.elapsed(), Duration::from_secs(5));
    wait::until_true("free disk space", wait::WAIT_TIMEOUT, || async {
        !is_set(&cluster, victim, "registry_disk_full").await
    })
    .await;
    assert_eq!(cluster.nodes[victim].pid(), pid, "the node did not restart");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root to mount a tmpfs"]
async fn leader_with_full_disk_transfers_leadership() {
    let (cluster, disks) = start().await;
    let client = cluster.client().await;
    let leader = cluster.leader().await;
    disks[leader].fill();
    let deadline = Instant::now() + wait::WAIT_TIMEOUT;
    let mut number = 0;
    while cluster.leader().await == leader || !is_set(&cluster, leader, "registry_disk_full").await {
        for _ in 0..50 {
            number += 1;
            client.register(large(number)).await.expect("the next leader accepts the write");
        }
        assert!(Instant::now() < deadline, "node {leader} still leads, or has not noticed its full disk");
    }
}

/// Registers until a request is rejected because a quorum of disks is full.
async fn register_until_rejected(api: &Api) -> Status {
    let deadline = Instant::now() + wait::WAIT_TIMEOUT;
    for number in 0.. {
        match api.register(large(number)).await {
            Ok(_) => {}
            Err(status) if reason(&status) == "QUOTA_EXCEEDED" => {
                let delay = status.get_details_retry_info().and_then(|info| info.retry_delay);
                // Right after the disks fill up, a leader may know only that its own disk is full.
                if delay >= Some(Duration::from_secs(30)) {
                    return status;
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            Err(status) if is_transient(&status) => {}
            Err(status) => panic!("{status}"),
        }
        assert!(Instant::now() < deadline, "no registration was rejected");
    }
    unreachable!()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root to mount a tmpfs"]
async fn full_disks_on_all_nodes_reject_only_registrations() {
    let (mut cluster, disks) = start().await;
    let client = cluster.client().await;
    let ttl = Duration::from_secs(3);
    let held =
        client.keep_registered(leased("held", "10.0.0.1", 1, ttl)).await.expect("the disks have free space");
    let api = cluster.api(0);
    let abandoned = client
        .keep_registered(leased("silent", "10.0.0.1", 1, ttl))
        .await
        .expect("the disks have free space");
    let leaving = api.register_with_retries(&leased("leaves", "10.0.0.1", 1, Duration::ZERO)).await;

    disks.iter().for_each(SmallDisk::fill);
    let rejection = register_until_rejected(&api).await;
    let quota = rejection.get_details_error_info().and_then(|info| info.metadata.get("quota").cloned());
    assert_eq!(quota.as_deref(), Some("the disks of a majority"), "{rejection}");
    assert!(rejection.message().contains("free disk space"), "{rejection}");

    // Deregistration, renewal and expiry continue. Dropping a registration stops its renewals.
    assert!(held.status().is_registered() && abandoned.status().is_registered());
    drop(abandoned);
    let silent_since = Instant::now();
    let request = v1::ServiceDeregisterRequest {
        service_name: "leaves".into(),
        host: "10.0.0.1".into(),
        port: 1,
        incarnation: leaving.incarnation,
        // With a request ID, a retry returns the original outcome.
        request_id: request_id("leaver", 1),
        ..Default::default()
    };
    let response = retry_transient("a deregistration", || api.deregister(request.clone())).await;
    assert_eq!(response.expect("deregistration still works").removed, 1);
    wait::until_true("the silent owner to expire", wait::WAIT_TIMEOUT, || async {
        api.instances("silent").await.is_empty()
    })
    .await;
    let bound = ttl + Duration::from_secs(2);
    assert_expired_within("expiry", silent_since.elapsed(), bound, cluster.lateness().await);
    assert_eq!(api.instances("held").await.len(), 1);
    assert_eq!(client.metrics().leases_lost, 0);
    assert!(held.status().is_registered());

    // A restart needs no free space either.
    let victim = cluster.followers().await[0];
    cluster.nodes[victim].kill();
    cluster.start_node(victim);
    cluster.nodes[victim].ready().await;
    let rejection = retry_transient("a rejection", || api.register(large(0))).await;
    assert_eq!(reason(&rejection.expect_err("still full")), "QUOTA_EXCEEDED");

    disks.iter().for_each(SmallDisk::free);
    let freed = Instant::now();
    wait::until("a registration", wait::WAIT_TIMEOUT, || api.register(large(1))).await;
    assert_within("registrations after the disks were freed", freed.elapsed(), Duration::from_secs(5));
}
