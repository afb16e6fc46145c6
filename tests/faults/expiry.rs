//! Twenty thousand owners die at once, and the leader dies in the middle of what comes of it. Without the guard their
//! leases run out in time; with the guard they are kept, and then let go. Others go on writing all the time.

use std::ops::Range;
use std::time::{Duration, Instant};

use registry_proto::v1::{self, Consistency, ServiceStatus};
use registry_tests::api::{Api, duration};
use registry_tests::check::{History, Time};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::counts::Counts;
use registry_tests::owners::BatchedOwners;
use registry_tests::timing::{assert_expired_within, assert_not_before};
use registry_tests::turn::Share;
use registry_tests::wait;
use serde_json::json;

use crate::run::{Run, failover, judge, seed};

const OWNERS: usize = 20_000;
const TTL: Duration = Duration::from_secs(5);
/// How much later than its time to live a lease is gone at most (API/H2).
const LATE: Duration = Duration::from_secs(2);
/// How long the guard holds: a leader that came by leases that nobody kept would have ended them long before.
const HOLD: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "load test: needs the whole machine"]
async fn twenty_thousand_owners_that_die_at_once_expire_in_time_or_are_kept_for_a_while() {
    let settings = json!({ "guard": { "enabled": false } });
    let mut cluster = Cluster::start(Options { settings, share: Share::Whole, ..Default::default() }).await;
    let run = Run::start(&cluster, seed()).await;
    let expired = expire_over_a_failover(&mut cluster, &run).await;
    cluster
        .change_settings(|settings| {
            let guard = settings.guard.as_mut().expect("it is told");
            (guard.enabled, guard.hold) = (true, Some(duration(HOLD)));
        })
        .await;
    let kept = keep_over_a_failover(&mut cluster, &run).await;
    let history = run.stop(&cluster).await;
    let mut counts = Counts::of_a_run();
    for (when, death) in [("while they expired", expired), ("while they were kept and let go", kept)] {
        counts.add("fault.KillLeader", 1);
        counts.add("crashes", 1);
        if let Some(took) = failover(&history, death.lost) {
            counts.failover(took);
        }
        print_writes(when, &history, death.died..death.gone);
    }
    judge(&history, counts);
}

/// What happened when.
struct Death {
    /// The owners died.
    died: Time,
    /// The leader had died.
    lost: Time,
    /// The last lease was gone.
    gone: Time,
}

/// Registers all owners of a service, and lets them die.
async fn register_and_die(cluster: &Cluster, run: &Run, service: &str) -> Time {
    let begun = Instant::now();
    let apis = cluster.nodes.iter().map(|node| node.api()).collect();
    let owners = BatchedOwners::start(&run.recorder, apis, service, OWNERS, TTL).await;
    println!("{OWNERS} owners registered in {:?}", begun.elapsed());
    let died = run.recorder.now();
    owners.die().await;
    died
}

/// Kills the leader and waits for the next. Gives the times of both.
async fn replace_leader(cluster: &mut Cluster, run: &Run, leader: usize) -> (Time, Time) {
    cluster.nodes[leader].kill();
    let lost = run.recorder.now();
    cluster.leader().await;
    (lost, run.recorder.now())
}

/// The leader dies when the first leases have run out, and takes the deadlines of the others with it.
async fn expire_over_a_failover(cluster: &mut Cluster, run: &Run) -> Death {
    let died = register_and_die(cluster, run, "doomed").await;
    let leader = cluster.leader().await;
    until(&cluster.api(leader), "doomed", "the first to expire", |shown| total(shown) < OWNERS).await;
    let (lost, reign) = replace_leader(cluster, run, leader).await;
    let api = cluster.api((leader + 1) % cluster.nodes.len());
    let left = total(&show(&api, "doomed").await.expect("it runs"));
    println!("{left} of {OWNERS} were left when the leader died");
    assert!(left > 0, "it was not in the middle");
    until(&api, "doomed", "all to expire", |shown| total(shown) == 0).await;
    let (gone, late) = (run.recorder.now(), cluster.lateness().await);
    assert_expired_within("the last expiry, after the failover", gone - reign, TTL + LATE, late);
    run.start_node(cluster, leader);
    cluster.ready().await;
    Death { died, lost, gone }
}

/// Every node shows that all are kept, also under the next leader; then all of them go.
async fn keep_over_a_failover(cluster: &mut Cluster, run: &Run) -> Death {
    let died = register_and_die(cluster, run, "guarded").await;
    all_are_kept(cluster).await;
    let (held, late) = (run.recorder.now(), cluster.lateness().await);
    assert_expired_within("the guard of all, after the death", held - died, TTL + LATE, late);
    let leader = cluster.leader().await;
    let (lost, reign) = replace_leader(cluster, run, leader).await;
    all_are_kept(cluster).await;
    let api = cluster.api((leader + 1) % cluster.nodes.len());
    run.start_node(cluster, leader);
    cluster.ready().await;
    run.recorder.calm();
    until(&api, "guarded", "all to be let go", |shown| total(shown) == 0).await;
    let (gone, late) = (run.recorder.now(), cluster.lateness().await);
    // Before it holds, a full time to live has to pass. The next leader lets it hold for what the log says is left,
    // which may still be all of it, and for one time to live at least (P/L6).
    assert_not_before("the end of the guard, after the death", gone - died, TTL + HOLD);
    assert_not_before("the end of the guard, after the failover", gone - lost, TTL);
    assert_expired_within("the end of the guard, after the failover", gone - reign, HOLD + LATE, late);
    Death { died, lost, gone }
}

/// Waits until every node that runs shows that the guard keeps all.
async fn all_are_kept(cluster: &Cluster) {
    for node in cluster.nodes.iter().filter(|node| node.is_started()) {
        let all = |shown: &v1::ServiceDiscoveryResponse| {
            let kept = shown.protection.map_or(0, |protection| protection.instances as usize);
            (total(shown), kept, shown.status()) == (OWNERS, OWNERS, ServiceStatus::Protected)
        };
        until(&node.api(), "guarded", "all to be kept", all).await;
    }
}

/// What a node says about a service, without its instances.
async fn show(api: &Api, service: &str) -> Result<v1::ServiceDiscoveryResponse, String> {
    let request = v1::ServiceDiscoveryRequest {
        service_name: service.into(),
        consistency: Consistency::Stale.into(),
        page_size: 1,
        ..Default::default()
    };
    api.discover(request).await.map_err(|status| status.to_string())
}

fn total(shown: &v1::ServiceDiscoveryResponse) -> usize {
    shown.counts.as_ref().map_or(0, |counts| counts.total as usize)
}

async fn until(api: &Api, service: &str, what: &str, holds: impl Fn(&v1::ServiceDiscoveryResponse) -> bool) {
    wait::until(what, wait::PATIENCE, || async {
        let shown = show(api, service).await?;
        if holds(&shown) { Ok(()) } else { Err(format!("{:?}, {:?}", shown.counts, shown.protection)) }
    })
    .await;
}

/// How long the writes of the others took.
fn print_writes(when: &str, history: &History, time: Range<Time>) {
    let writes = history.operations.iter().filter(|call| {
        let is_write = call.client != "owner" && call.call.is_write();
        is_write && time.contains(&call.invoked) && call.answer().is_some()
    });
    let mut took: Vec<Duration> =
        writes.filter_map(|call| call.ended.map(|ended| ended - call.invoked)).collect();
    took.sort();
    let at = |percent: usize| took[(took.len() - 1) * percent / 100];
    println!("{} writes {when}: median {:?}, p99 {:?}, max {:?}", took.len(), at(50), at(99), at(100));
}
