//! The reconciliation loop: executes the plan one step at a time while this node leads.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::plan::{Step, plan};
use super::{Membership, Progress};
use crate::error::peer::PeerError;
use crate::raft::Leadership;

/// Longest wait for a Raft event, because timeouts expire without one. Also the pause in a settled cluster.
const TICK: Duration = Duration::from_millis(500);
/// Minimum interval between iterations. Under load the Raft status changes constantly.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// Backoff after a failed step.
const RETRY_BACKOFF: Duration = Duration::from_secs(1);
/// Timeout for confirming a new leadership.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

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
                // Raft has stopped, so the node is about to stop too.
                return;
            }
            let leadership = self.shared.consensus.leadership();
            if confirmed != leadership {
                confirmed = self.on_leadership_change(leadership).await;
            }
            if let Some(leadership) = confirmed
                && let Err(error) = self.step(leadership).await
            {
                tracing::debug!(%error, "membership step failed");
                sleep(RETRY_BACKOFF).await;
            }
            let view = confirmed.map(|leadership| self.view(leadership));
            self.shared.metrics.membership().show(view.as_ref());
            sleep(if view.is_some_and(|view| view.is_settled()) { TICK } else { MIN_INTERVAL }).await;
        }
    }

    /// Resets the progress and confirms a new leadership, which applies the entries of earlier leaders (F7).
    async fn on_leadership_change(&self, leadership: Option<Leadership>) -> Option<Leadership> {
        *self.shared.progress.lock() = Progress::default();
        leadership?;
        let leader = self.confirm_leadership(Instant::now() + CONFIRM_TIMEOUT).await.ok()?;
        Some(leader.leadership)
    }

    /// Executes the next planned step, if there is one.
    async fn step(&self, leadership: Leadership) -> Result<(), PeerError> {
        // Administrative changes take priority.
        let Ok(_guard) = self.shared.change_lock.try_lock() else { return Ok(()) };
        if self.shared.consensus.leadership() != Some(leadership) {
            return Ok(());
        }
        let Some(step) = plan(&self.view(leadership)) else { return Ok(()) };
        self.run_step(leadership, &step).await
    }

    /// Executes a step and reports it in status, logs and metrics. Requires the change lock.
    async fn run_step(&self, leadership: Leadership, step: &Step) -> Result<(), PeerError> {
        self.shared.progress.lock().step = step.to_string();
        let started = Instant::now();
        let result = self.execute(leadership, step).await;
        self.shared.progress.lock().step.clear();
        let took_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        match &result {
            Ok(()) => {
                self.shared.metrics.membership().step(step.kind(), "done");
                tracing::info!(%step, took_ms, "membership changed");
                self.shared.progress.lock().trouble.clear();
            }
            Err(error) => {
                self.shared.metrics.membership().step(step.kind(), "failed");
                self.record_failure(format!("{step}: {error}"));
            }
        }
        result
    }

    /// Records a failure, and logs it unless it repeats the previous one.
    fn record_failure(&self, failure: String) {
        let mut progress = self.shared.progress.lock();
        if progress.trouble != failure {
            tracing::warn!("cannot {failure}");
            progress.trouble = failure;
        }
    }
}
