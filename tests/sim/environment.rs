//! The simulated environment of nodes and clients: time, network and randomness.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use registry::process::crash_point::CrashPoint;
use registry::process::environment::{Clock, Environment, Random};
use tokio::time::Instant;

use crate::firewall::Firewall;
use crate::network::SimulatedBind;

/// The clock of a run's history. It is strictly increasing, so events within one simulation step keep their
/// order.
#[derive(Debug, Clone, Default)]
pub struct RunClock {
    nanos: Arc<AtomicU64>,
}

impl RunClock {
    /// Advances the clock to `time`, unless it is already later.
    pub fn advance_to(&self, time: Duration) {
        self.nanos.fetch_max(u64::try_from(time.as_nanos()).expect("a short run"), Ordering::Relaxed);
    }

    /// Returns a time later than any that it returned before.
    pub fn now(&self) -> Duration {
        Duration::from_nanos(self.nanos.fetch_add(1, Ordering::Relaxed))
    }
}

/// The environment of one node process. `wall_offset_ms` skews its wall clock, on which nothing may depend.
/// `slept_ms` is how long its machine has been suspended, which only the boot clock counts.
pub fn environment(
    seed: u64,
    wall_offset_ms: i64,
    slept_ms: Arc<AtomicU64>,
    firewall: Firewall,
) -> Environment {
    Environment {
        clock: Arc::new(NodeClock { started: Instant::now(), wall_offset_ms, slept_ms }),
        dial: Arc::new(firewall),
        bind: Arc::new(SimulatedBind),
        random: Arc::new(SeededRandom(Mutex::new(StdRng::seed_from_u64(seed)))),
        crash: CrashPoint::default(),
    }
}

#[derive(Debug)]
struct NodeClock {
    started: Instant,
    wall_offset_ms: i64,
    slept_ms: Arc<AtomicU64>,
}

/// 2026-01-01, the initial wall time of every run.
const WALL_EPOCH_MS: u64 = 1_767_225_600_000;

impl Clock for NodeClock {
    fn boot(&self) -> Duration {
        // The machine has been up for a while when its node starts.
        let slept = Duration::from_millis(self.slept_ms.load(Ordering::Relaxed));
        Duration::from_secs(1_000) + self.started.elapsed() + slept
    }

    fn unix_ms(&self) -> u64 {
        let elapsed = u64::try_from(self.started.elapsed().as_millis()).expect("a short run");
        (WALL_EPOCH_MS + elapsed).saturating_add_signed(self.wall_offset_ms)
    }
}

#[derive(Debug)]
struct SeededRandom(Mutex<StdRng>);

impl Random for SeededRandom {
    fn nonzero_u64(&self) -> u64 {
        self.0.lock().random_range(1..=u64::MAX)
    }

    fn uuid(&self) -> String {
        let mut bytes = [0; 16];
        self.0.lock().fill_bytes(&mut bytes);
        uuid::Builder::from_random_bytes(bytes).into_uuid().to_string()
    }
}
