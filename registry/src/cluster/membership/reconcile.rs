//! The reconciliation loop: executes the plan one step at a time while this node leads.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::plan::{Step, plan};
use super::{Membership, Progress, locked};
use crate::error::peer::PeerError;
use crate::raft::Leadership;

/// Longest wait for a Raft event, because timeouts expire without one. Also the pause in a settled cluster.
const TICK: Duration = Duration::from_millis(500);
/// Minimum interval between iterations. Under load the Raft status changes constantly.
const PAUSE: Duration = Duration::from_millis(100);
/// Backoff after a failed step.
const RETRY: Duration = Duration::from_secs(1);
/// Timeout for confirming a new leadership.
const CONFIRM_WAIT: Duration = Duration::from_secs(2);

impl Membership {
    /// Runs until Raft stops.
    pub async fn run(self) {
        let mut status = self.shared.consensus.watch_status();
        let mut leader = self.shared.consensus.watch_leader();
        let mut confirmed = None;
        loop {
            if confirmed.is_none() && leader.wait_for(|status| status.leadership().is_some()).await.is_err() {
                return;
            }
            if matches!(timeout(TICK, status.changed()).await, Ok(Err(_))) {
                // Raft has ended, and the node ends with it.
                return;
            }
            let leadership = self.shared.consensus.leadership();
            if confirmed != leadership {
                confirmed = self.begin(leadership).await;
            }
            if let Some(leadership) = confirmed
                && let Err(error) = self.step(leadership).await
            {
                tracing::debug!(%error, "membership step failed");
                sleep(RETRY).await;
            }
            let view = confirmed.map(|leadership| self.view(leadership));
            self.shared.metrics.membership().show(view.as_ref());
            sleep(if view.is_some_and(|view| view.is_settled()) { TICK } else { PAUSE }).await;
        }
    }

    /// A new leader first applies the entries of its predecessors (F7).
    async fn begin(&self, leadership: Option<Leadership>) -> Option<Leadership> {
        *locked(&self.shared.progress) = Progress::default();
        leadership?;
        let leader = self.confirm_leadership(Instant::now() + CONFIRM_WAIT).await.ok()?;
        Some(leader.leadership)
    }

    /// Takes the next step of the plan, if there is one.
    async fn step(&self, leadership: Leadership) -> Result<(), PeerError> {
        // Administrative changes take priority.
        let Ok(_guard) = self.shared.change_lock.try_lock() else { return Ok(()) };
        if self.shared.consensus.leadership() != Some(leadership) {
            return Ok(());
        }
        let Some(step) = plan(&self.view(leadership)) else { return Ok(()) };
        self.take(leadership, &step).await
    }

    /// Executes a step and reports it in status, logs and metrics. Requires the change lock.
    pub(super) async fn take(&self, leadership: Leadership, step: &Step) -> Result<(), PeerError> {
        locked(&self.shared.progress).step = step.to_string();
        let begun = Instant::now();
        let done = self.execute(leadership, step).await;
        locked(&self.shared.progress).step.clear();
        let took_ms = u64::try_from(begun.elapsed().as_millis()).unwrap_or(u64::MAX);
        match &done {
            Ok(()) => {
                self.shared.metrics.membership().step(step.kind(), "done");
                tracing::info!(%step, took_ms, "membership changed");
                locked(&self.shared.progress).trouble.clear();
            }
            Err(error) => {
                self.shared.metrics.membership().step(step.kind(), "failed");
                self.record_failure(format!("{step}: {error}"));
            }
        }
        done
    }

    /// Records a failure, and logs it unless it repeats the previous one.
    fn record_failure(&self, trouble: String) {
        let mut progress = locked(&self.shared.progress);
        if progress.trouble != trouble {
            tracing::warn!("cannot {trouble}");
            progress.trouble = trouble;
        }
    }
}
