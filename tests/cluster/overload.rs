//! At three times the machine's capacity, renewals and deregistrations continue while other calls are shed
//! (P/O1).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use registry_client::Client;
use registry_proto::v1::{self, Consistency, ErrorReason};
use registry_tests::api::registration;
use registry_tests::bystanders::Bystanders;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::slots::Share;
use registry_tests::storm::{Kind, Storm, Tally};
use registry_tests::timing::assert_within;
use registry_tests::wait;
use serde_json::json;

/// Duration of the overload. `OVERLOAD_SECONDS` overrides it.
fn overload_duration() -> Duration {
    let seconds = std::env::var("OVERLOAD_SECONDS").ok().and_then(|text| text.parse().ok());
    Duration::from_secs(seconds.unwrap_or(15))
}

/// Maximum memory growth of a node under overload: calls in flight, their responses and the log cache.
const MAX_MEMORY_GROWTH: u64 = 384 << 20;

/// Calls shed by all nodes, by class.
async fn shed(cluster: &Cluster) -> BTreeMap<String, f64> {
    let mut shed = BTreeMap::new();
    for node in &cluster.nodes {
        let text = wait::until("metrics", wait::WAIT_TIMEOUT, || node.http("/metrics")).await;
        for line in text.lines().filter(|line| line.starts_with("registry_calls_shed_total{")) {
            let (labels, value) = line.rsplit_once(' ').expect("a value");
            let class = labels.split('"').nth(1).expect("a class").to_owned();
            *shed.entry(class).or_default() += value.parse::<f64>().expect("a number");
        }
    }
    shed
}

/// Sends deregistrations until the deadline, and returns how many succeeded. None may be shed, but some can
/// time out if the machine starves the nodes.
async fn deregister_until(client: &Client, until: Instant) -> u32 {
    let (mut number, mut succeeded) = (0, 0);
    while Instant::now() < until {
        number += 1;
        let request = v1::ServiceDeregisterRequest {
            service_name: "absent".into(),
            host: "10.0.0.1".into(),
            port: number,
            ..Default::default()
        };
        match client.deregister(request).await {
            Ok(_) => succeeded += 1,
            Err(error) => {
                assert!(!error.is(ErrorReason::Overloaded), "deregistrations are not shed: {error}")
            }
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    succeeded
}

/// Waits until every node responds promptly to each kind of call again.
async fn wait_for_recovery(cluster: &Cluster) {
    for (index, node) in cluster.nodes.iter().enumerate() {
        let api = node.api();
        wait::until(&format!("node {index} to recover"), wait::WAIT_TIMEOUT, || async {
            let started = Instant::now();
            for consistency in [Consistency::Stale, Consistency::Linearizable] {
                api.discover_at("storm-1", consistency).await.map_err(|status| status.to_string())?;
            }
            api.register(registration("after", "10.0.0.1", 1)).await.map_err(|status| status.to_string())?;
            let took = started.elapsed();
            if took < Duration::from_millis(500) { Ok(()) } else { Err(format!("it took {took:?}")) }
        })
        .await;
    }
}

fn print(label: &str, tally: &Tally) {
    println!(
        "{label}: {:.0}/s sent, {:.0}/s answered, {} unsent; stale {:?}, linearizable {:?}, register {:?}; {:?}",
        tally.sent_per_second(),
        tally.succeeded_per_second(),
        tally.unsent,
        tally.of(Kind::Stale),
        tally.of(Kind::Linearizable),
        tally.of(Kind::Register),
        tally.failure,
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "load test: needs the whole machine"]
async fn triple_load_sheds_stale_reads_first_and_loses_no_lease() {
    // Keep the caches that grow with load small, so that unintended growth is visible.
    let file = json!({
        "log": { "segment_bytes": 4 << 20, "reserve_bytes": 8 << 20, "cache_bytes": 4 << 20 },
        "snapshot": { "min_bytes": 16 << 20 },
    });
    let settings = json!({ "history": { "bytes": 1 << 20 } });
    let mut cluster =
        Cluster::prepare(Options { file, settings, share: Share::Whole, ..Default::default() }).await;
    // Pin the nodes to one core and leave the other to the load generator, which could not reach three times
    // their capacity otherwise.
    if std::thread::available_parallelism().is_ok_and(|cores| cores.get() > 1) {
        for node in &mut cluster.nodes {
            node.set_launcher(["taskset", "--cpu-list", "0"].map(String::from).to_vec());
        }
    }
    cluster.start_all();
    cluster.ready().await;
    let honest = Bystanders::register(&cluster).await;
    let client = Client::connect(cluster.endpoints()).await.expect("the cluster responds");

    let baseline = Storm::closed(cluster.endpoints(), 32);
    tokio::time::sleep(Duration::from_secs(4)).await;
    let baseline = baseline.finish();
    print("32 callers", &baseline);
    let capacity = baseline.succeeded_per_second();
    let before: Vec<u64> = cluster.nodes.iter().map(|node| node.resident_bytes()).collect();
    let shed_before = shed(&cluster).await;

    let storm = Storm::open(cluster.endpoints(), 3.0 * capacity);
    let deregistered = deregister_until(&client, Instant::now() + overload_duration()).await;
    let after: Vec<u64> = cluster.nodes.iter().map(|node| node.resident_bytes()).collect();
    let storm = storm.finish();
    let overload_ended = Instant::now();
    wait_for_recovery(&cluster).await;
    assert_within("recovery", overload_ended.elapsed(), Duration::from_secs(5));
    print("triple load", &storm);
    let shed = shed(&cluster).await;
    println!(
        "shed before {shed_before:?}, after {shed:?}; {deregistered} deregistrations; {after:?} bytes resident"
    );

    honest.check();
    assert!(deregistered > 0, "no deregistration succeeded");
    let expired: f64 = futures::future::join_all(
        cluster
            .nodes
            .iter()
            .map(|node| async { node.metric("registry_leases_expired_total").await.unwrap_or(0.0) }),
    )
    .await
    .iter()
    .sum();
    assert_eq!(expired, 0.0, "no lease expired");
    let [stale, linearizable, register] =
        [Kind::Stale, Kind::Linearizable, Kind::Register].map(|kind| storm.of(kind).shed_share());
    // Registrations and linearizable reads are not compared: a forwarded registration passes admission twice,
    // on the follower and on the leader, so it can be shed as often as a read. The unit tests of admission
    // cover the order of all classes.
    assert!(
        stale > linearizable && stale > register,
        "stale reads are shed first: {stale}, then {linearizable} and {register}"
    );
    for class in ["relief", "renewal", "status"] {
        assert_eq!(shed.get(class), None, "{class} is not shed");
    }
    for (before, after) in before.iter().zip(&after) {
        assert!(after - before.min(after) < MAX_MEMORY_GROWTH, "{before} bytes before, {after} after");
    }
}
