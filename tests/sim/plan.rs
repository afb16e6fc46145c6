//! The parameters that a seed determines before a run starts.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use registry_tests::load::Scale;

/// Everything that differs between runs, except the faults themselves. It is printed when a seed is replayed.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The source of all randomness.
    pub seed: u64,
    /// The number of nodes.
    pub nodes: usize,
    /// The duration of the fault phase.
    pub fault_duration: Duration,
    /// The maximum time between two faults. It is short, so that most hit a cluster that is still recovering.
    pub max_fault_interval: Duration,
    /// The maximum message latency on a healthy network.
    pub latency: Duration,
    /// The duration of a log sync.
    pub sync_time: Duration,
    /// Log entries retained behind a snapshot. Small, so that lagging nodes need a snapshot.
    pub keep_log_entries: u64,
    /// Events retained for resuming watches. Small, so that some positions are compacted.
    pub history_events: u64,
    /// The workload.
    pub scale: Scale,
}

impl Plan {
    /// The plan of a seed.
    pub fn of(seed: u64) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let nodes = [3, 3, 3, 3, 5, 5, 5, 7][rng.random_range(0..8)];
        Self {
            seed,
            nodes,
            fault_duration: Duration::from_secs(rng.random_range(10..25)),
            max_fault_interval: Duration::from_millis(rng.random_range(400..1_500)),
            latency: Duration::from_millis(rng.random_range(1..8)),
            sync_time: Duration::from_micros(rng.random_range(500..20_000)),
            keep_log_entries: rng.random_range(10..50),
            history_events: rng.random_range(150..600),
            scale: Scale {
                writers: rng.random_range(2..5),
                sessions: rng.random_range(1..3),
                // Five or more can trigger the mass-expiry guard.
                owners: rng.random_range(2..9),
                crowd: rng.random_range(10..100),
                // Long enough to survive a freeze.
                long_ttl: Duration::from_secs(6),
                pause: Duration::from_millis(rng.random_range(40..200)),
                notes_bytes: 7_500,
            },
        }
    }
}
