//! Runs every kind of [`nemesis`] fault against three nodes, one at a time.

use std::time::{Duration, SystemTime};

use rand::SeedableRng;
use rand::rngs::StdRng;
use registry_tests::check::{History, Response};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::counts::Counts;
use registry_tests::timing::spread;
use registry_tests::wall_clock::WallClock;
use serde_json::json;

use crate::nemesis::{self, Injected, counts};
use crate::run::{Run, env_number, failover, seed, verify};

/// The duration of a round. A history is kept in memory, so a longer run has more rounds instead of longer
/// ones.
const ROUND: Duration = Duration::from_secs(60);
/// The initial wall clock offsets of the nodes, in seconds.
const CLOCK_OFFSETS: [i64; 3] = [3_600, -3_600, 3_600];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long, and needs libfaketime"]
async fn invariants_hold_under_kills_pauses_and_partitions() {
    let seconds = env_number("FAULT_SECONDS").unwrap_or(ROUND.as_secs());
    println!("{seconds} s of faults");
    let seed = seed();
    let mut left = Duration::from_secs(seconds);
    let (mut injected, mut failovers) = (Vec::new(), Vec::new());
    let mut round = 0;
    while !left.is_zero() {
        let time = left.min(ROUND);
        println!("round {round}");
        let (history, faults) = run(time, seed.wrapping_add(round)).await;
        println!("round {round}:");
        let mut counted = Counts::for_run();
        for fault in &faults {
            counted.fault(fault.fault);
            counted.add("crashes", fault.fault.crashes());
            if fault.forces_election()
                && let Some(took) = failover(&history, fault.from)
            {
                counted.failover(took);
                failovers.push(took);
            }
        }
        verify(&history, counted);
        injected.extend(faults);
        left -= time;
        round += 1;
    }
    println!("{} faults: {:?}", injected.len(), counts(&injected));
    if !failovers.is_empty() {
        let (least, median, most) = spread(&failovers);
        let count = failovers.len();
        failovers.sort();
        let slow = failovers[count * 9 / 10];
        println!("{count} failovers: min {least:?}, median {median:?}, 90 % {slow:?}, max {most:?}");
    }
}

/// Runs one round, and returns its history and faults.
async fn run(time: Duration, seed: u64) -> (History, Vec<Injected>) {
    let mut rng = StdRng::seed_from_u64(seed);
    let file = json!({
        "log": { "segment_bytes": 4 << 20 },
        // Small enough that restarted nodes sometimes need a snapshot.
        "snapshot": { "min_bytes": 128 << 10 },
        "raft": { "election_timeout_min": 150, "election_timeout_max": 300, "heartbeat_interval": 50,
                  "max_in_snapshot_log_to_keep": 200 },
    });
    let mut cluster = Cluster::prepare(Options { partition: true, file, ..Default::default() }).await;
    let clocks = WallClock::attach(&mut cluster.nodes);
    clocks.iter().zip(CLOCK_OFFSETS).for_each(|(clock, offset)| clock.set(offset));
    let real_time = SystemTime::now();
    cluster.start_all();
    cluster.ready().await;
    let run = Run::start(&cluster, seed).await;
    let injected = nemesis::run_faults(&mut cluster, &clocks, &run.recorder, time, &mut rng).await;
    let history = run.end(&cluster).await;
    assert!(is_skewed(&history, real_time), "the nodes' clocks were not skewed");
    (history, injected)
}

/// Whether the first registration's timestamp is far from `real_time`.
fn is_skewed(history: &History, real_time: SystemTime) -> bool {
    let timestamp = history.operations.iter().find_map(|call| match call.response() {
        Some(Response::Registered(response)) => response.instance.as_ref()?.registered_at,
        _ => None,
    });
    let timestamp = timestamp
        .and_then(|timestamp| SystemTime::try_from(timestamp).ok())
        .expect("something was registered");
    let off = timestamp.duration_since(real_time).unwrap_or_else(|before| before.duration());
    off > Duration::from_secs(3_000)
}
