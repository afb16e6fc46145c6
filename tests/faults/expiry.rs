//! Twenty thousand owners die at once, and the leader crashes during the aftermath. Without the guard, their
//! leases expire on time. With it, they are protected and expire after the hold. Other clients keep writing
//! throughout.

use std::ops::Range;
use std::time::{Duration, Instant};

use registry_proto::v1::{self, Consistency, ServiceStatus};
use registry_tests::api::{Api, duration};
use registry_tests::check::{History, Time};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::counts::Counts;
use registry_tests::owners::BatchedOwners;
use registry_tests::slots::Share;
use registry_tests::timing::{assert_expired_within, assert_not_before};
use registry_tests::wait;
use serde_json::json;

use crate::run::{Run, failover, seed, verify};

const OWNERS: usize = 20_000;
const TTL: Duration = Duration::from_secs(5);
/// The maximum delay of an expiry after the TTL (API/H2).
const MAX_EXPIRY_DELAY: Duration = Duration::from_secs(2);
/// The guard's hold: long enough that a leader that ignored the protection would expire the leases much
/// earlier.
const HOLD: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "load test: needs the whole machine"]
async fn twenty_thousand_dead_owners_expire_or_are_protected() {
    let settings = json!({ "guard": { "enabled": false } });
    let mut cluster = Cluster::start(Options { settings, share: Share::Whole, ..Default::default() }).await;
    let run = Run::start(&cluster, seed()).await;
    let expired = expire_across_failover(&mut cluster, &run).await;
    cluster
        .change_settings(|settings| {
            let guard = settings.guard.as_mut().expect("the settings include the guard");
            (guard.enabled, guard.hold) = (true, Some(duration(HOLD)));
        })
        .await;
    let protected = protect_across_failover(&mut cluster, &run).await;
    let history = run.stop(&cluster).await;
    let mut counts = Counts::for_run();
    for (when, timings) in [("during expiry", expired), ("during protection", protected)] {
        counts.add("fault.KillLeader", 1);
        counts.add("crashes", 1);
        if let Some(took) = failover(&history, timings.lost) {
            counts.failover(took);
        }
        print_writes(when, &history, timings.died..timings.gone);
    }
    verify(&history, counts);
}

/// The times of one mass failure.
struct Timings {
    /// The owners died.
    died: Time,
    /// The leader was killed.
    lost: Time,
    /// The last lease had expired.
    gone: Time,
}

/// Registers all owners of a service and stops their renewals. Returns when they died.
async fn register_and_die(cluster: &Cluster, run: &Run, service: &str) -> Time {
    let started = Instant::now();
    let apis = cluster.nodes.iter().map(|node| node.api()).collect();
    let owners = BatchedOwners::start(&run.recorder, apis, service, OWNERS, TTL).await;
    println!("{OWNERS} owners registered in {:?}", started.elapsed());
    let died = run.recorder.now();
    owners.die().await;
    died
}

/// Kills the leader and waits for the next one. Returns the times of the kill and of the election.
async fn replace_leader(cluster: &mut Cluster, run: &Run, leader: usize) -> (Time, Time) {
    cluster.nodes[leader].kill();
    let lost = run.recorder.now();
    cluster.leader().await;
    (lost, run.recorder.now())
}

/// Kills the leader once the first leases have expired, which loses the deadlines of the others.
async fn expire_across_failover(cluster: &mut Cluster, run: &Run) -> Timings {
    let died = register_and_die(cluster, run, "doomed").await;
    let leader = cluster.leader().await;
    until(&cluster.api(leader), "doomed", "the first to expire", |response| total(response) < OWNERS).await;
    let (lost, elected) = replace_leader(cluster, run, leader).await;
    let api = cluster.api((leader + 1) % cluster.nodes.len());
    let left = total(&summary(&api, "doomed").await.expect("the node is running"));
    println!("{left} of {OWNERS} were left when the leader died");
    assert!(left > 0, "all leases expired before the failover");
    until(&api, "doomed", "all to expire", |response| total(response) == 0).await;
    let (gone, late) = (run.recorder.now(), cluster.lateness().await);
    assert_expired_within(
        "the last expiry, after the failover",
        gone - elected,
        TTL + MAX_EXPIRY_DELAY,
        late,
    );
    run.start_node(cluster, leader);
    cluster.ready().await;
    Timings { died, lost, gone }
}

/// Checks that all instances are protected on every node, stay so after a failover, and finally expire.
async fn protect_across_failover(cluster: &mut Cluster, run: &Run) -> Timings {
    let died = register_and_die(cluster, run, "guarded").await;
    wait_until_all_protected(cluster).await;
    let (held, late) = (run.recorder.now(), cluster.lateness().await);
    assert_expired_within("protection of all instances", held - died, TTL + MAX_EXPIRY_DELAY, late);
    let leader = cluster.leader().await;
    let (lost, elected) = replace_leader(cluster, run, leader).await;
    wait_until_all_protected(cluster).await;
    let api = cluster.api((leader + 1) % cluster.nodes.len());
    run.start_node(cluster, leader);
    cluster.ready().await;
    run.recorder.mark_stable();
    until(&api, "guarded", "all to expire", |response| total(response) == 0).await;
    let (gone, late) = (run.recorder.now(), cluster.lateness().await);
    // Protection starts after a full TTL. The next leader holds it for the remainder recorded in the log,
    // which may be the whole hold, and for at least one TTL (P/L6).
    assert_not_before("the end of protection, after the owners died", gone - died, TTL + HOLD);
    assert_not_before("the end of protection, after the failover", gone - lost, TTL);
    assert_expired_within(
        "the end of protection, after the failover",
        gone - elected,
        HOLD + MAX_EXPIRY_DELAY,
        late,
    );
    Timings { died, lost, gone }
}

/// Waits until every running node reports all instances as protected.
async fn wait_until_all_protected(cluster: &Cluster) {
    for node in cluster.nodes.iter().filter(|node| node.is_started()) {
        let all = |response: &v1::ServiceDiscoveryResponse| {
            let protected = response.protection.map_or(0, |protection| protection.instances as usize);
            (total(response), protected, response.status()) == (OWNERS, OWNERS, ServiceStatus::Protected)
        };
        until(&node.api(), "guarded", "all to be protected", all).await;
    }
}

/// Reads a service's status and counts from one node, with a minimal page of instances.
async fn summary(api: &Api, service: &str) -> Result<v1::ServiceDiscoveryResponse, String> {
    let request = v1::ServiceDiscoveryRequest {
        service_name: service.into(),
        consistency: Consistency::Stale.into(),
        page_size: 1,
        ..Default::default()
    };
    api.discover(request).await.map_err(|status| status.to_string())
}

fn total(response: &v1::ServiceDiscoveryResponse) -> usize {
    response.counts.as_ref().map_or(0, |counts| counts.total as usize)
}

async fn until(api: &Api, service: &str, what: &str, holds: impl Fn(&v1::ServiceDiscoveryResponse) -> bool) {
    wait::until(what, wait::WAIT_TIMEOUT, || async {
        let response = summary(api, service).await?;
        if holds(&response) {
            Ok(())
        } else {
            Err(format!("{:?}, {:?}", response.counts, response.protection))
        }
    })
    .await;
}

/// Prints the write latency of the other clients during `time`.
fn print_writes(when: &str, history: &History, time: Range<Time>) {
    let writes = history.operations.iter().filter(|call| {
        let is_write = call.client != "owner" && call.call.is_write();
        is_write && time.contains(&call.invoked) && call.response().is_some()
    });
    let mut took: Vec<Duration> =
        writes.filter_map(|call| call.ended.map(|ended| ended - call.invoked)).collect();
    took.sort();
    let at = |percent: usize| took[(took.len() - 1) * percent / 100];
    println!("{} writes {when}: median {:?}, p99 {:?}, max {:?}", took.len(), at(50), at(99), at(100));
}
