//! Allows one incoming snapshot transfer per node. The newest transfer wins.
//!
//! The previous sender may have lost power or its connection without closing the stream. A new transfer
//! preempts it instead of waiting for a timeout.

use std::sync::Arc;

use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use tokio::time::{Duration, timeout};

/// How long to wait for the holder. A fully received snapshot is not preempted and finishes installing first.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(10);

/// A preemptible lock on receiving snapshots, shared by all clones.
#[derive(Debug, Clone, Default)]
pub(crate) struct InstallLock {
    mutex: Arc<Mutex<()>>,
    /// The number of calls to `acquire`.
    requests: Arc<watch::Sender<u64>>,
}

/// Holds the lock until it is dropped.
#[derive(Debug)]
pub(super) struct InstallGuard {
    _guard: OwnedMutexGuard<()>,
    ticket: u64,
    requests: watch::Receiver<u64>,
}

impl InstallLock {
    /// Acquires the lock, preempting a holder that is waiting for its next chunk. Returns `None` on timeout.
    pub(super) async fn acquire(&self) -> Option<InstallGuard> {
        let mut ticket = 0;
        self.requests.send_modify(|requests| {
            *requests += 1;
            ticket = *requests;
        });
        let guard = timeout(ACQUIRE_TIMEOUT, self.mutex.clone().lock_owned()).await.ok()?;
        Some(InstallGuard { _guard: guard, ticket, requests: self.requests.subscribe() })
    }
}

impl InstallGuard {
    /// Completes when another transfer requests the lock.
    pub(super) async fn preempted(&mut self) {
        let ticket = self.ticket;
        if self.requests.wait_for(|requests| *requests > ticket).await.is_err() {
            // The lock was dropped, so no further request can arrive.
            std::future::pending().await
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn waiting_transfer_is_preempted_by_a_newer_one() {
        let lock = InstallLock::default();
        let mut first = lock.acquire().await.unwrap();
        let waiting = tokio::spawn(async move { first.preempted().await });
        let second = lock.acquire().await;
        assert!(second.is_some());
        waiting.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn installation_in_progress_is_not_preempted() {
        let lock = InstallLock::default();
        let first = lock.acquire().await.unwrap();
        assert!(lock.acquire().await.is_none());
        drop(first);
        assert!(lock.acquire().await.is_some());
    }
}
