//! One watch's handle to the hub.

use std::sync::Arc;

use futures::future::AbortHandle;
use tokio::sync::watch;
use tokio::time::Instant;

use super::feed::Changes;
use super::hub::{Hub, Mailbox};
use super::message::field_values;
use super::queue::{Batch, Mode};
use crate::fairness::Lane;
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
        self.mailbox.channel.with_previous
    }

    /// The current mode.
    pub fn mode(&self) -> Mode {
        self.mailbox.with_reader(|reader, feed| reader.refresh(feed))
    }

    /// Changes the mode, unless the watch is cut off. Only the step from joining to live keeps queued changes.
    pub fn enter(&self, mode: Mode) {
        self.mailbox.with_reader(|reader, feed| reader.enter(feed, mode));
    }

    /// Switches from joining to live. Returns false if the watch has been reset or cut off in the meantime.
    pub fn go_live(&self) -> bool {
        self.mailbox.with_reader(|reader, feed| {
            let joining = reader.refresh(feed) == Mode::Joining;
            if joining {
                reader.enter(feed, Mode::Live);
            }
            joining
        })
    }

    /// Marks the watch as new, so that drains do not wait for it to send the revisions published so far
    /// (P/V7). Its reader has no earlier view, and any state loaded for it will include them. Call this
    /// before loading a state.
    pub fn mark_new(&self) {
        self.mark_sent(self.hub.published());
    }

    /// Records that all changes up to `revision` have been handed to the transport.
    pub fn mark_sent(&self, revision: u64) {
        self.mailbox.state.lock().reader.mark_sent(revision);
        self.hub.wake_awaiting();
    }

    /// Takes as many parts as fit in one message, skipping revisions up to `after`.
    pub fn take(&self, after: u64) -> Option<Batch> {
        let (Changes { fields, complete }, published_at) = self.take_shared(after)?;
        Some(Batch { parts: field_values(fields).collect(), complete, published_at })
    }

    /// Like [`Subscription::take`], but in time and memory that do not depend on the number of revisions.
    pub(super) fn take_shared(&self, after: u64) -> Option<(Changes, Option<Instant>)> {
        let taken = self.mailbox.with_reader(|reader, feed| {
            let published_at = reader.backlog(feed, after)?.published_at;
            Some((reader.take(feed)?, published_at))
        });
        // Wake drains even without changes: revisions that the reader already had were skipped and are no
        // longer pending.
        self.hub.wake_awaiting();
        if let Some((Changes { complete: Some(_), .. }, Some(at))) = &taken {
            self.hub.metrics().watch_lag(at.elapsed());
        }
        taken
    }

    /// The size of the queued revisions after `after`.
    pub(super) fn backlog_bytes(&self, after: u64) -> usize {
        self.mailbox
            .with_reader(|reader, feed| reader.backlog(feed, after))
            .map_or(0, |backlog| backlog.bytes)
    }

    pub(super) fn lane(&self) -> &Lane {
        &self.mailbox.channel.lane
    }

    /// Waits for the watch's turn to encode or send `bytes`.
    pub(super) async fn turn(&self, bytes: usize) {
        self.hub.pacer().turn(self.lane(), bytes).await;
    }

    /// Marks the transport as waiting for a message, until the guard is dropped.
    pub(super) fn polled(&self) -> Polled {
        self.mailbox.state.lock().reader.unpolled_since = None;
        Polled(self.mailbox.clone())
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
        let has_work = self.mailbox.with_reader(|reader, feed| {
            // Checking and registering under the feed's lock misses no revision.
            let has_work = reader.backlog(feed, 0).is_some()
                || matches!(reader.refresh(feed), Mode::Reset | Mode::Cut(_));
            if !has_work {
                feed.idle.push(&self.mailbox.wake);
            }
            has_work
        });
        if has_work {
            return self.turn(0).await;
        }
        tokio::select! {
            () = self.mailbox.wake.wait() => {}
            // This cannot fail: the sender lives in the hub, which `self` keeps alive.
            _ = self.closing.wait_for(|closing| *closing) => {}
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.hub.unsubscribe(&self.scope, self.id, &self.mailbox);
        self.enter(Mode::CatchingUp);
        self.unpin();
        self.hub.wake_awaiting();
    }
}

/// While this exists, a backlog is the node's delay and not the client's.
pub(super) struct Polled(Arc<Mailbox>);

impl Drop for Polled {
    fn drop(&mut self) {
        self.0.state.lock().reader.unpolled_since = Some(Instant::now());
    }
}
