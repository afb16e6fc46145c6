//! One watch's handle to the hub.

use std::sync::Arc;

use futures::future::AbortHandle;
use tokio::sync::watch;

use super::hub::{Hub, Mailbox};
use super::queue::{Batch, Mode};
use crate::model::convert::Scope;
use crate::raft::Published;

/// The registration of one watch in the hub. Dropping it unsubscribes.
#[derive(Debug)]
pub struct Subscription {
    hub: Hub,
    closing: watch::Receiver<bool>,
    scope: Scope,
    id: u64,
    mailbox: Arc<Mailbox>,
}

impl Subscription {
    pub(super) fn new(hub: Hub, scope: Scope, id: u64, mailbox: Arc<Mailbox>) -> Self {
        Self { closing: hub.closing(), hub, scope, id, mailbox }
    }

    /// The scope of the watch.
    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// The hub that the watch is registered in.
    pub fn hub(&self) -> &Hub {
        &self.hub
    }

    /// Whether events include the previous value of the instance.
    pub fn with_previous(&self) -> bool {
        self.mailbox.with_previous
    }

    /// The current mode.
    pub fn mode(&self) -> Mode {
        self.mailbox.state.lock().queue.mode()
    }

    /// Enters a mode; see [`Queue::enter`](super::queue::Queue::enter).
    pub fn enter(&self, mode: Mode) {
        self.mailbox.state.lock().queue.enter(mode);
    }

    /// Switches from joining to live. Returns false if the watch has been reset or cut off in the meantime.
    pub fn go_live(&self) -> bool {
        let mut state = self.mailbox.state.lock();
        let joining = state.queue.mode() == Mode::Joining;
        if joining {
            state.queue.enter(Mode::Live);
        }
        joining
    }

    /// Marks the watch as new, so that drains do not wait for it to send the revisions published so far
    /// (P/V7). Its reader has no earlier view, and any state loaded for it will include them. Call this
    /// before loading a state.
    pub fn mark_new(&self) {
        self.mark_sent(self.hub.published());
    }

    /// Records that all changes up to `revision` have been handed to the transport.
    pub fn mark_sent(&self, revision: u64) {
        self.mailbox.state.lock().queue.mark_sent(revision);
        self.hub.wake_awaiting();
    }

    /// Takes as many parts as fit in one message, skipping revisions up to `after`.
    pub fn take(&self, after: u64) -> Option<Batch> {
        let batch = self.mailbox.state.lock().queue.take(after);
        // Wake drains even without a batch: revisions that the reader already had were dropped and are no
        // longer pending.
        self.hub.wake_awaiting();
        if let Some(at) = batch.as_ref().and_then(|batch| batch.published_at) {
            self.hub.metrics().watch_lag(at.elapsed());
        }
        batch
    }

    /// Holds a state for a snapshot, until [`Subscription::unpin`] is called or the hub takes it away.
    pub fn pin(&self, published: Arc<Published>) {
        self.mailbox.state.lock().pinned = Some(published);
    }

    /// The pinned state; `None` if the hub has taken it away and cut off the watch.
    pub fn pinned(&self) -> Option<Arc<Published>> {
        self.mailbox.state.lock().pinned.clone()
    }

    /// Releases the pinned state.
    pub fn unpin(&self) {
        self.mailbox.state.lock().pinned = None;
    }

    /// Sets the handle of the stream's task. The hub aborts it if the reader stalls for too long after being
    /// cut off.
    pub fn reset_with(&self, reset: AbortHandle) {
        self.mailbox.state.lock().reset = Some(reset);
    }

    /// Whether the node is closing its watches.
    pub fn closing(&self) -> bool {
        *self.closing.borrow()
    }

    /// Waits until there may be work to do: a new revision, a mode change or node shutdown.
    pub async fn changed(&mut self) {
        tokio::select! {
            () = self.mailbox.wake.notified() => {}
            // This cannot fail: the sender lives in the hub, which `self` keeps alive.
            _ = self.closing.wait_for(|closing| *closing) => {}
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.hub.unsubscribe(&self.scope, self.id);
        let mut state = self.mailbox.state.lock();
        state.queue.enter(Mode::CatchingUp);
        state.pinned = None;
        drop(state);
        self.hub.wake_awaiting();
    }
}
