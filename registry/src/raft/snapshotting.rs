//! Decides when to take a snapshot, and takes it.
//!
//! The file is written before Raft is triggered. A full disk then causes a warning and a retry, whereas a
//! failure in openraft's snapshot builder is fatal.

use std::io::ErrorKind;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use registry_wal::Wal;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout};

use super::consensus::RaftHandle;
use super::options::RaftOptions;
use super::state_machine::{Shared, StateMachine};
use crate::process::file_work::blocking;

/// Interval for checking whether a snapshot is due.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Delay after a failure. A full disk is unlikely to recover sooner.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Timeout for Raft to register a prepared snapshot, which takes only a message and an in-memory update.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(5);

/// Takes snapshots based on log size and elapsed time.
pub(crate) struct SnapshotTask {
    raft: RaftHandle,
    shared: Shared,
    wal: Wal,
    min_bytes: u64,
    min_reserve_bytes: u64,
    max_age: Duration,
    poll_interval: Duration,
    last: LastSnapshot,
    stopping: watch::Receiver<bool>,
    requests: mpsc::Receiver<SnapshotRequest>,
}

/// A request for an immediate snapshot. The response is the last index that the snapshot covers.
pub(crate) type SnapshotRequest = oneshot::Sender<std::io::Result<Option<u64>>>;

/// The time and coverage of the last snapshot.
struct LastSnapshot {
    at: Instant,
    applied_bytes: u64,
    applied_index: u64,
}

impl SnapshotTask {
    pub(crate) fn new(
        options: &RaftOptions,
        raft: RaftHandle,
        shared: Shared,
        wal: Wal,
        stopping: watch::Receiver<bool>,
        requests: mpsc::Receiver<SnapshotRequest>,
    ) -> Self {
        // Entries replayed at startup count as new, because the last snapshot does not cover them.
        let last =
            LastSnapshot { at: Instant::now(), applied_bytes: 0, applied_index: snapshot_index(&shared) };
        let max_age = options.snapshot_max_age;
        Self {
            raft,
            shared,
            wal,
            min_bytes: options.snapshot_min_bytes,
            min_reserve_bytes: options.reserve_bytes,
            max_age,
            poll_interval: POLL_INTERVAL.min(max_age),
            last,
            stopping,
            requests,
        }
    }

    /// Runs until Raft stops.
    pub(crate) async fn run(mut self) {
        while self.pause(self.poll_interval).await {
            // `Consensus` owns the sender, so the channel stays open as long as Raft runs.
            if let Ok(request) = self.requests.try_recv() {
                // The requester may have stopped waiting.
                let _ = request.send(self.take_if_outdated().await);
                continue;
            }
            let snapshots = self.shared.snapshots.clone();
            // Remove snapshots that a newer local or installed one has superseded.
            if let Err(error) = blocking(move || Ok(snapshots.remove_older()?)).await {
                tracing::warn!(%error, "failed to remove old snapshot");
            }
            if self.wal.is_full() {
                self.purge_covered_entries().await;
            }
            if !self.is_due() {
                continue;
            }
            if let Err(error) = self.take_snapshot().await {
                tracing::warn!(%error, "failed to write snapshot; retrying in 30 s");
                self.pause(RETRY_DELAY).await;
            }
        }
    }

    /// Sleeps for `duration`. Returns false once Raft has stopped, after which the data directory must not be
    /// written.
    async fn pause(&mut self, duration: Duration) -> bool {
        let _ = timeout(duration, self.stopping.wait_for(|stopping| *stopping)).await;
        !*self.stopping.borrow() && self.raft.metrics().borrow_watched().running_state.is_ok()
    }

    fn is_due(&self) -> bool {
        let applied = self.shared.publisher.load().applied_index();
        if applied <= self.last.applied_index {
            return false;
        }
        let bytes = self.shared.applied_bytes.load(Ordering::Relaxed).saturating_sub(self.last.applied_bytes);
        bytes >= self.min_bytes.max(self.shared.snapshots.current_bytes())
            || self.last.at.elapsed() >= self.max_age
            || (self.is_using_reserve() && self.last.at.elapsed() >= RETRY_DELAY)
    }

    /// True if the disk is full and no spare segment is left. A snapshot then allows the log to be purged
    /// (P/W5).
    fn is_using_reserve(&self) -> bool {
        let headroom = self.wal.headroom();
        headroom.full && headroom.spare_segments == 0
    }

    /// Purges all entries that the snapshot covers, to free space on a full disk. A follower that needs them
    /// gets the snapshot instead.
    async fn purge_covered_entries(&self) {
        if let Some(index) = self.shared.snapshots.current_index()
            && let Err(error) = self.raft.trigger().purge_log(index).await
        {
            tracing::debug!(%error, "Raft has stopped");
        }
    }

    /// Takes a snapshot unless the newest is up to date. Returns the last index that it covers.
    async fn take_if_outdated(&mut self) -> std::io::Result<Option<u64>> {
        let applied = self.shared.publisher.load().applied_index();
        if self.shared.snapshots.current_index().is_none_or(|covered| covered < applied) {
            self.take_snapshot().await?;
        }
        Ok(self.shared.snapshots.current_index())
    }

    async fn take_snapshot(&mut self) -> std::io::Result<()> {
        let started = Instant::now();
        let applied_bytes = self.shared.applied_bytes.load(Ordering::Relaxed);
        let frozen = self.raft.with_state_machine(|machine: &mut StateMachine| {
            let frozen = machine.freeze();
            Box::pin(async move { frozen })
        });
        let frozen = frozen.await.map_err(std::io::Error::other)?;
        let applied_index = frozen.last_log_id.map_or(0, |id| id.index);
        let snapshots = self.shared.snapshots.clone();
        let prepare = move || Ok(snapshots.prepare(&frozen)?);
        if let Err(error) = blocking(prepare.clone()).await {
            if !matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) {
                return Err(error);
            }
            // Use the reserve (P/W5): the snapshot allows the log to be purged, which frees space.
            self.release_reserve().await?;
            // Restore the reserve, as far as space allows, whether or not the retry succeeds.
            let retried = blocking(prepare).await;
            self.wal.set_reserve_bytes(self.reserve_bytes())?;
            retried?;
        }
        self.raft.trigger().snapshot().await.map_err(std::io::Error::other)?;
        self.wait_until_registered(applied_index).await;
        self.last = LastSnapshot { at: Instant::now(), applied_bytes, applied_index };
        let bytes = self.shared.snapshots.current_bytes();
        self.wal.set_reserve_bytes(self.reserve_bytes())?;
        let took_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        tracing::info!(applied_index, bytes, took_ms, "wrote a snapshot");
        Ok(())
    }
}

impl SnapshotTask {
    /// Waits until Raft has made the prepared file its current snapshot. Until then, the store reports the
    /// size and index of the previous one.
    async fn wait_until_registered(&self, index: u64) {
        let mut metrics = self.raft.metrics();
        let registered = async {
            while self.shared.snapshots.current_index().is_none_or(|covered| covered < index) {
                if metrics.changed().await.is_err() {
                    return;
                }
            }
        };
        // Times out only if Raft has stopped or is busy with another snapshot.
        let _ = timeout(REGISTER_TIMEOUT, registered).await;
    }

    /// Twice the size of the last snapshot, so that the next one fits beside it (P/W5).
    fn reserve_bytes(&self) -> u64 {
        self.min_reserve_bytes.max(2 * self.shared.snapshots.current_bytes())
    }

    async fn release_reserve(&self) -> std::io::Result<()> {
        let (done, released) = oneshot::channel();
        self.wal.release_reserve(Box::new(move |result| drop(done.send(result))))?;
        released.await.map_err(std::io::Error::other)?
    }
}

fn snapshot_index(shared: &Shared) -> u64 {
    shared.snapshots.current_index().unwrap_or(0)
}
