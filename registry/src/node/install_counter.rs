//! Counts installed snapshots and provides a crash point after each installation.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use registry_state::{LeaseChange, RevisionEvents};

use crate::metrics::Metrics;
use crate::process::crash_point::CrashPoint;
use crate::raft::{Observer, Published};

pub(super) struct InstallCounter {
    metrics: Metrics,
    crash: CrashPoint,
    /// False during recovery, when loading the local snapshot also resets the state.
    recovered: AtomicBool,
}

impl InstallCounter {
    pub(super) fn new(metrics: Metrics, crash: CrashPoint) -> Self {
        Self { metrics, crash, recovered: AtomicBool::new(false) }
    }

    /// Starts counting, once recovery is complete.
    pub(super) fn start_counting(&self) {
        self.recovered.store(true, Ordering::Release);
    }
}

impl Observer for InstallCounter {
    fn applied(&self, _: &Arc<Published>, _: &[Arc<RevisionEvents>], _: &[LeaseChange]) {}

    fn reset(&self, _: &Arc<Published>) {
        if self.recovered.load(Ordering::Acquire) {
            self.metrics.snapshot_installed();
            // The file is durable and the log still ends before it (P/W6).
            self.crash.pass("snapshot-installed");
        }
    }
}
