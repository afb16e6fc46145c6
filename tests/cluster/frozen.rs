//! Time during which the whole cluster is frozen does not count against leases (P/L3).

use std::time::{Duration, Instant};

use registry_proto::v1;
use registry_tests::api::{leased, retry_transient};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::timing::assert_not_before;
use registry_tests::wait;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: freezes the cluster for a minute"]
async fn cluster_wide_freeze_expires_no_lease() {
    // Every owner eventually stops renewing, which would trigger the mass-expiry guard.
    let settings = json!({ "guard": { "enabled": false } });
    let cluster = Cluster::start(Options { settings, ..Options::mostly_idle() }).await;
    let ttl = Duration::from_secs(15);
    let api = cluster.api(0);
    let mut leases = Vec::new();
    for port in 1..=20 {
        let request = leased("orders", "127.0.0.1", port, ttl);
        leases.push(api.register_with_retries(&request).await.lease_id);
    }
    let registered = Instant::now();
    cluster.freeze();
    let frozen = Duration::from_secs(60);
    tokio::time::sleep(frozen).await;
    cluster.thaw();

    // Half of the owners renew right after the thaw.
    for lease_id in &leases[..10] {
        let request = v1::HeartbeatRequest { lease_id: *lease_id, ..Default::default() };
        retry_transient("a renewal", || api.heartbeat(request.clone())).await.expect("nothing has expired");
    }
    let count = || async { api.instances("orders").await.len() };
    assert_eq!(count().await, 20, "all instances are there after the thaw");

    // The other half expires after one TTL of unfrozen time. The renewed leases last at least as long.
    wait::until_true("the silent owners to expire", wait::WAIT_TIMEOUT, || async { count().await <= 10 })
        .await;
    // One tick of the lease clock can include up to 2 s of the frozen time.
    assert_not_before(
        "expiry of the silent owners, excluding the frozen time",
        registered.elapsed() - frozen,
        ttl - Duration::from_secs(2),
    );
}
