//! Tasks that wait for the same event, and that the pacer wakes a few at a time.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::runtime::Handle;
use tokio::sync::Notify;

/// Wakes one task. A wake-up that arrives before the task waits is not lost.
#[derive(Debug, Default)]
pub(crate) struct Signal {
    notify: Notify,
    /// Whether the signal is in a [`WaitList`] or in the pacer's queue.
    is_listed: AtomicBool,
}

impl Signal {
    pub(crate) async fn wait(&self) {
        self.notify.notified().await;
    }

    /// Wakes the task at once. It keeps its place in a list.
    pub(crate) fn interrupt(&self) {
        self.notify.notify_one();
    }

    pub(super) fn wake(&self) {
        self.is_listed.store(false, Ordering::SeqCst);
        self.notify.notify_one();
    }
}

/// Whether the waiter has dropped its own reference.
pub(super) fn is_abandoned(signal: &Arc<Signal>) -> bool {
    Arc::strong_count(signal) == 1
}

/// Waiters in order of arrival. [`Pacer::release`](super::Pacer::release) takes them all in constant time.
#[derive(Debug, Default)]
pub(crate) struct WaitList {
    pub(super) signals: VecDeque<Arc<Signal>>,
    /// The runtime of the waiters.
    pub(super) runtime: Option<Handle>,
    /// The length at which abandoned signals are removed.
    prune_at: usize,
}

impl WaitList {
    /// Adds a signal of the current task, unless its wake-up is already pending.
    pub(crate) fn push(&mut self, signal: &Arc<Signal>) {
        if signal.is_listed.swap(true, Ordering::SeqCst) {
            return;
        }
        if self.signals.len() >= self.prune_at {
            self.signals.retain(|signal| !is_abandoned(signal));
            self.prune_at = 2 * self.signals.len() + 8;
        }
        self.runtime.get_or_insert_with(Handle::current);
        self.signals.push_back(signal.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn list_does_not_grow_with_departed_or_repeated_waiters() {
        let (mut list, stays) = (WaitList::default(), Arc::default());
        for _ in 0..1_000 {
            list.push(&stays);
            list.push(&Arc::default());
        }
        assert!(list.signals.len() <= 10, "{}", list.signals.len());
    }
}
