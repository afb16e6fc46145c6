//! Waits for all background work to stop, so that the data directory can be moved or reopened.

use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::install_lock::{InstallGuard, InstallLock};

/// Timeout for each task or thread. A snapshot write in progress runs to completion.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The users of the data directory other than Raft's own task: the log writer, the snapshot task and any
/// incoming snapshot.
pub(super) struct Shutdown {
    thread: Mutex<Option<thread::JoinHandle<()>>>,
    task: Mutex<Option<JoinHandle<()>>>,
    stopping: watch::Sender<bool>,
    /// Never released, so that no snapshot is received after shutdown.
    install_guard: tokio::sync::Mutex<Option<InstallGuard>>,
}

impl Shutdown {
    pub(super) fn new(thread: Option<thread::JoinHandle<()>>) -> Self {
        let (task, install_guard) = (Mutex::default(), tokio::sync::Mutex::default());
        Self { thread: Mutex::new(thread), task, stopping: watch::Sender::new(false), install_guard }
    }

    /// Spawns the snapshot task.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        *self.task.lock() = Some(tokio::spawn(task));
    }

    /// Becomes true when the snapshot task must stop.
    pub(super) fn signal(&self) -> watch::Receiver<bool> {
        self.stopping.subscribe()
    }

    /// Signals the snapshot task and waits for all users to stop. The caller must stop Raft and close the log
    /// first.
    pub(super) async fn wait(&self, install_lock: &InstallLock) {
        self.stopping.send_replace(true);
        let task = self.task.lock().take();
        if let Some(task) = task
            && timeout(STOP_TIMEOUT, task).await.is_err()
        {
            tracing::warn!("a snapshot is still being written");
        }
        let mut guard = self.install_guard.lock().await;
        if guard.is_none() {
            *guard = install_lock.acquire().await;
        }
        if guard.is_none() {
            tracing::warn!("a snapshot is still being installed");
        }
        drop(guard);
        let thread = self.thread.lock().take();
        let Some(thread) = thread else { return };
        let joined = tokio::task::spawn_blocking(move || thread.join().is_ok());
        if timeout(STOP_TIMEOUT, joined).await.is_err() {
            tracing::warn!("the log is still being written");
        }
    }
}
