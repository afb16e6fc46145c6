//! Power losses under load: no acknowledged write is lost, and every node recovers by itself.
//!
//! `POWER_LOSSES=500` extends the run with more rounds, each on a new cluster.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use registry_tests::counts::Counts;
use registry_tests::faulty_disk::Loss;
use registry_tests::wait;
use tokio::time::sleep;

use crate::machines::{ALL, Machines};
use crate::run::{Run, env_number, failover, seed, verify};

/// Power losses per round.
const LOSSES_PER_ROUND: u64 = 20;
/// How many of them happen during bootstrap.
const AT_BOOTSTRAP: u64 = 2;
/// Long enough for the power to fail during a sync.
const SYNC_TIME: Duration = Duration::from_millis(5);
/// Small enough that segments are constantly recycled and restarted nodes need snapshots.
const SNAPSHOT_BYTES: u32 = 128 << 10;
const LOSSES: [Loss; 3] = [Loss::All, Loss::Part, Loss::Nothing];

/// The nodes that lose power.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Victim {
    /// All nodes, during bootstrap.
    Bootstrapping,
    /// One follower.
    Follower,
    /// The leader.
    Leader,
    /// All nodes at once.
    All,
    /// All nodes, soon after a kill and restart, in which they read unsynced data from the page cache.
    Restarted,
}

/// The number of power losses by victim and kind of loss.
type Tally = BTreeMap<(Victim, Loss), u32>;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn invariants_hold_under_power_losses() {
    let losses = env_number("POWER_LOSSES").unwrap_or(LOSSES_PER_ROUND);
    let seed = seed();
    let (mut tally, mut lossy) = (Tally::new(), 0);
    for round in 0..losses.div_ceil(LOSSES_PER_ROUND) {
        let count = LOSSES_PER_ROUND.min(losses - round * LOSSES_PER_ROUND);
        lossy += run(count, seed.wrapping_add(round), &mut tally).await;
        let all = tally.values().sum::<u32>();
        println!("{all} power losses so far, {lossy} of them discarded unsynced data: {tally:?}");
    }
    // Two thirds of the power losses can discard data, and most of those do.
    assert!(lossy >= losses / 10, "too few power losses discarded data");
}

fn up_to(limit_ms: u64, rng: &mut StdRng) -> Duration {
    Duration::from_millis(rng.random_range(0..limit_ms))
}

/// Runs one round. Returns how many of its power losses discarded data.
async fn run(losses: u64, seed: u64, tally: &mut Tally) -> u64 {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut machines = Machines::prepare(SYNC_TIME, 1, SNAPSHOT_BYTES).await;
    let (at_bootstrap, mut lossy, mut lost) = (AT_BOOTSTRAP.min(losses), 0, Vec::new());
    for _ in 0..at_bootstrap {
        let loss = LOSSES[rng.random_range(0..LOSSES.len())];
        machines.cluster.start_all();
        sleep(up_to(1_000, &mut rng)).await;
        if rng.random_bool(0.5) {
            machines.cluster.kill_all();
            machines.cluster.start_all();
            sleep(up_to(500, &mut rng)).await;
        }
        lossy += u64::from(machines.lose_power(&ALL, loss, &mut rng));
        *tally.entry((Victim::Bootstrapping, loss)).or_default() += 1;
    }
    machines.cluster.start_all();
    machines.wait_until_recovered(&ALL).await;

    let run = Run::start(&machines.cluster, seed).await;
    let started = Instant::now();
    let mut next = Vec::new();
    for _ in at_bootstrap..losses {
        if next.is_empty() {
            let victims = [Victim::Follower, Victim::Leader, Victim::All, Victim::Restarted];
            next = victims.into_iter().flat_map(|victim| LOSSES.map(|loss| (victim, loss))).collect();
        }
        let (victim, loss) = next.swap_remove(rng.random_range(0..next.len()));
        sleep(up_to(600, &mut rng)).await;
        let leader = machines.cluster.leader().await;
        let affected = match victim {
            Victim::Follower => vec![(leader + rng.random_range(1..ALL.len())) % ALL.len()],
            Victim::Leader => vec![leader],
            _ => ALL.to_vec(),
        };
        if victim == Victim::Restarted {
            machines.cluster.kill_all();
            machines.start(&affected, &run.recorder);
            sleep(up_to(800, &mut rng)).await;
        }
        wait::until_true("something to be written", wait::WAIT_TIMEOUT, || async {
            machines.disks[affected[0]].has_dirty_log()
        })
        .await;
        if victim == Victim::Leader {
            lost.push(run.recorder.now());
        }
        lossy += u64::from(machines.lose_power(&affected, loss, &mut rng));
        machines.start(&affected, &run.recorder);
        machines.wait_until_recovered(&affected).await;
        *tally.entry((victim, loss)).or_default() += 1;
    }
    println!("{} power losses under load in {:?}", losses - at_bootstrap, started.elapsed());
    let mut counts = Counts::for_run();
    counts.add("fault.PowerLoss", usize::try_from(losses).expect("the value fits"));
    counts.add("power_losses", usize::try_from(lossy).expect("the value fits"));
    let history = run.end(&machines.cluster).await;
    lost.into_iter().filter_map(|lost| failover(&history, lost)).for_each(|took| counts.failover(took));
    verify(&history, counts);
    lossy
}
