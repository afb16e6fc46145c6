//! Runs three nodes under steady load without faults for `SOAK_MINUTES`, and checks that no resource grows.

use std::time::{Duration, Instant};

use rand::RngExt;
use registry_proto::v1;
use registry_tests::api::{Api, leased};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::counts::Counts;
use registry_tests::owners::Owners;
use registry_tests::storm::Storm;
use registry_tests::trend::Trend;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::run::env_number;

/// The rate of reads and registrations, on a fixed set of services and instances.
const CALLS_PER_SECOND: f64 = 200.0;
/// Owners that renew throughout.
const OWNERS: u32 = 200;
/// Watchers that switch to another service and node every few seconds.
const WATCHERS: usize = 60;
/// The interval between registrations that are never renewed.
const ABANDON_INTERVAL: Duration = Duration::from_millis(200);
/// The sampling interval of a long run. A short run samples faster, to get sixty samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// The limit of memory growth, in MiB per hour.
const MAX_GROWTH: f64 = 1.0;
/// The tolerated increase in descriptors, because log and snapshot files are opened and closed.
const DESCRIPTOR_SLACK: usize = 5;
/// A shorter run would measure warm-up instead of growth.
const MIN_MINUTES: u64 = 20;
/// From this duration on, the slope itself must be within the limit. A shorter run fails only if it exceeds
/// the limit by more than the noise.
const CONCLUSIVE_MINUTES: u64 = 60;

/// The time since the start in hours, the resident memory in MiB, and the number of descriptors.
type Sample = (f64, f64, usize);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: one minute of load"]
async fn steady_load_is_served() {
    soak(1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: at least 20 minutes; run by `.ci/run soak`"]
async fn memory_and_descriptors_do_not_grow() {
    let minutes = env_number("SOAK_MINUTES").unwrap_or(MIN_MINUTES);
    assert!(minutes >= MIN_MINUTES, "SOAK_MINUTES must be at least {MIN_MINUTES}");
    for (node, samples) in soak(minutes).await {
        assert_no_growth(&node, &samples, minutes);
    }
}

/// Runs the load, checks that it was served, and returns the samples of each node.
async fn soak(minutes: u64) -> Vec<(String, Vec<Sample>)> {
    let time = Duration::from_secs(60 * minutes);
    // Small limits make the in-memory buffers fill up early, and without the guard abandoned instances
    // expire.
    let settings = json!({ "history": { "events": 2_000 }, "guard": { "enabled": false } });
    let file = json!({
        "log": { "segment_bytes": 4 << 20, "cache_bytes": 1 << 20 },
        "snapshot": { "min_bytes": 1 << 20 },
        "raft": { "election_timeout_min": 150, "election_timeout_max": 300, "heartbeat_interval": 50,
                  "max_in_snapshot_log_to_keep": 1_000 },
    });
    let cluster = Cluster::start(Options { settings, file, ..Options::mostly_idle() }).await;
    let apis: Vec<Api> = cluster.nodes.iter().map(|node| node.api()).collect();
    let _owners = Owners::start(&apis, "alive", 1..OWNERS + 1, Duration::from_secs(15)).await;
    let mut others = JoinSet::new();
    (0..WATCHERS).for_each(|_| drop(others.spawn(watch(apis.clone()))));
    others.spawn(register_and_abandon(apis.clone()));
    let storm = Storm::open(cluster.endpoints(), CALLS_PER_SECOND);

    sleep(time / 6).await;
    let samples = sample(&cluster, time - time / 6, SAMPLE_INTERVAL.min(time / 72)).await;
    let tally = storm.finish();
    assert!(others.try_join_next().is_none(), "the load ended early");
    println!(
        "{:.0} successful calls per second, first failure: {:?}",
        tally.succeeded_per_second(),
        tally.failure
    );
    assert!(tally.succeeded_per_second() > CALLS_PER_SECOND / 2.0, "too few calls succeeded");
    println!("{}", Counts::for_run());
    cluster.nodes.iter().map(|node| node.name.clone()).zip(samples).collect()
}

async fn sample(cluster: &Cluster, time: Duration, interval: Duration) -> Vec<Vec<Sample>> {
    let mut samples = vec![Vec::new(); cluster.nodes.len()];
    let started = Instant::now();
    while started.elapsed() < time {
        sleep(interval).await;
        for (node, samples) in cluster.nodes.iter().zip(&mut samples) {
            let mebibytes = node.resident_bytes() as f64 / f64::from(1 << 20);
            samples.push((started.elapsed().as_secs_f64() / 3_600.0, mebibytes, node.descriptors()));
        }
    }
    samples
}

fn assert_no_growth(node: &str, samples: &[Sample], minutes: u64) {
    let memory: Vec<(f64, f64)> = samples.iter().map(|(hours, mebibytes, _)| (*hours, *mebibytes)).collect();
    let trend = Trend::of(&memory).expect("enough samples");
    let descriptors: Vec<usize> = samples.iter().map(|(_, _, descriptors)| *descriptors).collect();
    let (first, last) = (memory[0].1, memory[memory.len() - 1].1);
    println!(
        "{node}: {first:.1} MiB, then {last:.1} MiB: {:+.1} MiB per hour, give or take {:.1}; {} descriptors, then {}",
        trend.slope,
        trend.noise,
        descriptors[0],
        descriptors[descriptors.len() - 1]
    );
    let grows =
        if minutes >= CONCLUSIVE_MINUTES { trend.slope > MAX_GROWTH } else { trend.is_above(MAX_GROWTH) };
    assert!(!grows, "the memory of {node} grows");
    // Connections come and go, so descriptors leak only if their number never returns to its earlier level.
    let quarter = descriptors.len() / 4;
    let before = descriptors[..quarter].iter().max().expect("enough samples");
    let after = descriptors[descriptors.len() - quarter..].iter().min().expect("enough samples");
    assert!(*after <= before + DESCRIPTOR_SLACK, "the descriptors of {node} grow");
}

/// Watches one random service after another.
async fn watch(apis: Vec<Api>) {
    loop {
        let (at, service, seconds) = {
            let mut rng = rand::rng();
            (rng.random_range(0..apis.len()), rng.random_range(0..100), rng.random_range(1..20))
        };
        let request = v1::WatchRequest { service_name: format!("storm-{service}"), ..Default::default() };
        let read = async {
            let Ok(mut stream) = apis[at].watch(request).await else { return };
            while let Ok(Some(_)) = stream.message().await {}
        };
        // Abandon the stream, as most clients do.
        let _ = timeout(Duration::from_secs(seconds), read).await;
        sleep(Duration::from_millis(100)).await;
    }
}

/// Keeps registering instances that are never renewed.
async fn register_and_abandon(apis: Vec<Api>) {
    for (port, api) in (1..=u32::from(u16::MAX)).cycle().zip(apis.iter().cycle()) {
        // The result does not matter: the next call registers another instance.
        let _ = api.register(leased("forgotten", "10.0.0.6", port, Duration::from_secs(2))).await;
        sleep(ABANDON_INTERVAL).await;
    }
}
