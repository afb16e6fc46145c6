//! Selects the log's storage and runs its writer: a thread on a real node, or a task in a simulation.

use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use registry_wal::{Disk, Opened, Wal, Writer};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::has_data;

/// The storage behind the log.
#[derive(Debug, Clone)]
pub enum LogDisk {
    /// Files in the data directory, written by a dedicated thread.
    Files,
    /// Simulated disks, written by a task because a deterministic simulation cannot use threads.
    Simulated {
        /// Provides the disks.
        disks: Arc<dyn SimulatedDisks>,
        /// The simulated duration of writing and syncing one batch.
        sync_time: Duration,
    },
}

/// Provides the log disks of a simulation.
pub trait SimulatedDisks: std::fmt::Debug + Send + Sync + 'static {
    /// The log disk of the data directory with this disk ID. A node that is reset gets a new ID, and
    /// therefore an empty log.
    fn disk(&self, disk_id: &str) -> Arc<dyn Disk>;

    /// Called when the disk's node crashes during a write. Later writes may reach the disk, but are not
    /// synced.
    fn ends_while_writing(&self, disk_id: &str);
}

impl LogDisk {
    /// Whether a data directory contains a log or a snapshot, which means that its node was or is about to be
    /// a member (P/N3).
    ///
    /// # Errors
    /// If the directory cannot be read.
    pub fn has_data(&self, directory: &Path, disk_id: &str) -> std::io::Result<bool> {
        match self {
            Self::Files => has_data(directory),
            Self::Simulated { disks, .. } => {
                Ok(has_data(directory)? || !disks.disk(disk_id).list()?.is_empty())
            }
        }
    }
}

/// The log's writer thread; `None` in a simulation.
pub(super) type WalThread = Option<JoinHandle<()>>;

/// Starts the thread or task that writes the log.
pub(super) fn start_writer(
    opened: Opened,
    disk: &LogDisk,
    disk_id: &str,
) -> std::io::Result<(Wal, WalThread)> {
    let Opened { wal, writer, recovered } = opened;
    if recovered.cut.is_some() {
        tracing::info!(?recovered, "truncated the unacknowledged tail of the log");
    }
    let thread = match disk {
        LogDisk::Files => Some(writer.spawn()?),
        LogDisk::Simulated { disks, sync_time } => {
            let queued = Arc::new(Notify::new());
            let simulated =
                SimulatedWriter { writer, batch: None, disks: disks.clone(), disk_id: disk_id.to_owned() };
            wal.on_queued(Box::new({
                let queued = queued.clone();
                move || queued.notify_one()
            }));
            tokio::spawn(write_in_task(simulated, queued, *sync_time));
            None
        }
    };
    Ok((wal, thread))
}

/// The writer loop as a task, so that it runs in simulated time.
async fn write_in_task(mut simulated: SimulatedWriter, queued: Arc<Notify>, sync_time: Duration) {
    loop {
        queued.notified().await;
        while let Some(batch) = simulated.writer.take_batch() {
            simulated.batch = Some(batch);
            sleep(sync_time).await;
            // On failure, the log has already notified all callbacks and its observer.
            if let Some(batch) = simulated.batch.take()
                && simulated.writer.run_once(batch).is_err()
            {
                return;
            }
        }
        while matches!(simulated.writer.step(), Ok(true)) {}
    }
}

/// The writer of a simulated log and its batch in flight. A crash drops it, which starts the write and leaves
/// an unknown part of the batch on disk.
struct SimulatedWriter {
    writer: Writer,
    batch: Option<registry_wal::Batch>,
    disks: Arc<dyn SimulatedDisks>,
    disk_id: String,
}

impl Drop for SimulatedWriter {
    fn drop(&mut self) {
        if let Some(batch) = self.batch.take() {
            self.disks.ends_while_writing(&self.disk_id);
            // The sync fails, and no caller is left to receive the error.
            let _ = self.writer.run_once(batch);
        }
    }
}
