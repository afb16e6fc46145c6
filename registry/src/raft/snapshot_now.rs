//! On-demand snapshots and related status.

use openraft::async_runtime::WatchReceiver;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::codec;
use super::consensus::Consensus;
use super::status::LogPosition;

/// The result of [`Consensus::make_snapshot`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SnapshotMade {
    /// Last entry that it includes.
    pub position: Option<LogPosition>,
    /// Its size in bytes.
    pub size_bytes: u64,
}

impl Consensus {
    /// Size of the newest snapshot in bytes, or 0 if there is none.
    pub fn snapshot_bytes(&self) -> u64 {
        self.snapshots().current_bytes()
    }

    /// Position of the last log entry.
    pub fn last_log_position(&self) -> Option<LogPosition> {
        let metrics = self.raft().data_metrics();
        let last = metrics.borrow_watched().last_log;
        last.as_ref().map(codec::position_from_raft)
    }

    /// Takes a snapshot, unless the newest already covers all applied entries, and waits until Raft has
    /// registered it.
    ///
    /// # Errors
    /// If the write fails, Raft has stopped or the deadline passes. After a timeout, the snapshot may still
    /// be taken.
    pub async fn make_snapshot(&self, deadline: Instant) -> std::io::Result<SnapshotMade> {
        let timed_out =
            |_| std::io::Error::new(std::io::ErrorKind::TimedOut, "timed out writing the snapshot");
        let (request, response) = oneshot::channel();
        self.inner.snapshot_requests.try_send(request).map_err(std::io::Error::other)?;
        let covered =
            timeout_at(deadline, response).await.map_err(timed_out)?.map_err(std::io::Error::other)??;
        let mut status = self.watch_status();
        let registered = status.wait_for(|status| {
            status.failed.is_some() || status.snapshot.map(|position| position.index) >= covered
        });
        let position = timeout_at(deadline, registered).await.map_err(timed_out)?;
        let position = position.map_err(std::io::Error::other)?.snapshot;
        Ok(SnapshotMade { position, size_bytes: self.snapshot_bytes() })
    }
}
