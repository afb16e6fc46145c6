//! Fans out each published revision to the watches whose scope it affects.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use registry_state::{LeaseChange, RevisionEvents};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::encode::{Encoded, Encoder};
use super::queue::{Mode, Offer, Queue};
use super::scope::{Index, Watches};
use super::subscription::Subscription;
use crate::error::Error;
use crate::metrics::Metrics;
use crate::model::convert::Scope;
use crate::raft::{Observer, Published};
use crate::thread_safe::ThreadSafe;

/// Node-wide limits on watches (P/S2).
#[derive(Debug, Clone, Copy)]
pub struct HubLimits {
    /// Maximum open watches.
    pub watches: usize,
    /// Maximum bytes in all queues. A revision shared by several queues counts once.
    pub queue_bytes: usize,
}

impl Default for HubLimits {
    fn default() -> Self {
        Self { watches: 20_000, queue_bytes: 256 << 20 }
    }
}

/// How long a RESYNC may stay unread before the stream is reset (P/V5).
const RESYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// Interval between checks for stalled watches.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Minimum interval between a drain's progress checks. Each check visits all its watches, and in a burst
/// every message of every watch would otherwise trigger one.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The retry delay, before jitter, suggested to a client whose watch was rejected or ended.
pub const RECONNECT_DELAY: Duration = Duration::from_millis(250);

/// The watches of this node, shared by all clones.
#[derive(Debug, Clone)]
pub struct Hub {
    shared: Arc<ThreadSafe<Shared>>,
}

#[derive(Debug)]
struct Shared {
    limits: HubLimits,
    index: Mutex<Index<Mailbox>>,
    /// All revisions up to this one have been queued. Written after the queues.
    published: AtomicU64,
    queue_bytes: Arc<AtomicUsize>,
    /// The number of [`Hub::await_sent`] calls in flight. While it is zero, `progress` is not notified.
    awaiting: AtomicUsize,
    progress: Notify,
    closing: watch::Sender<bool>,
    metrics: Metrics,
}

/// The state shared between the hub and one watch.
#[derive(Debug)]
pub(super) struct Mailbox {
    pub(super) with_previous: bool,
    pub(super) state: Mutex<MailboxState>,
    pub(super) wake: Notify,
}

#[derive(Debug)]
pub(super) struct MailboxState {
    pub(super) queue: Queue,
    /// The state that a snapshot is being read from. It is stored here instead of in the stream so that the
    /// hub can take it away from a stalled reader.
    pub(super) pinned: Option<Arc<Published>>,
    /// Resets the stream of a stalled reader.
    pub(super) reset: Option<futures::future::AbortHandle>,
}

impl Hub {
    /// Creates a hub with no watches.
    pub fn new(limits: HubLimits, metrics: Metrics) -> Self {
        let shared = Shared {
            limits,
            index: Mutex::default(),
            published: AtomicU64::new(0),
            queue_bytes: Arc::default(),
            awaiting: AtomicUsize::new(0),
            progress: Notify::new(),
            closing: watch::Sender::new(false),
            metrics,
        };
        Self { shared: Arc::new(ThreadSafe::new(shared)) }
    }

    /// Registers a watch in [`Mode::CatchingUp`]. Subscribe before loading the state, so that no revision is
    /// missed (P/V4).
    ///
    /// # Errors
    /// `Overloaded` at the watch limit, and `ShuttingDown` after [`Hub::close`].
    pub fn subscribe(&self, scope: Scope, with_previous: bool) -> Result<Subscription, Error> {
        if *self.shared.closing.borrow() {
            return Err(Error::ShuttingDown);
        }
        let state = MailboxState { queue: Queue::new(0), pinned: None, reset: None };
        let mailbox = Arc::new(Mailbox { with_previous, state: Mutex::new(state), wake: Notify::new() });
        let mut index = self.shared.index.lock();
        if index.len() >= self.shared.limits.watches {
            return Err(Error::Overloaded { what: "open watches", retry_after: RECONNECT_DELAY });
        }
        let id = index.insert(&scope, mailbox.clone());
        drop(index);
        Ok(Subscription::new(self.clone(), scope, id, mailbox))
    }

    /// Ends every watch with CLOSING, after its queued changes (API/W10), and rejects new watches.
    pub fn close(&self) {
        self.shared.closing.send_replace(true);
    }

    /// Becomes true when the node closes its streams.
    pub fn closing(&self) -> watch::Receiver<bool> {
        self.shared.closing.subscribe()
    }

    /// Number of open watches.
    pub fn open_watches(&self) -> usize {
        self.shared.index.lock().len()
    }

    /// The revision up to which all changes have been queued.
    pub fn published(&self) -> u64 {
        self.shared.published.load(Ordering::SeqCst)
    }

    /// Bytes in all queues. A revision shared by several queues counts once.
    pub fn queue_bytes(&self) -> usize {
        self.shared.queue_bytes.load(Ordering::Relaxed)
    }

    /// The node's metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.shared.metrics
    }

    /// Waits until every open watch that covers one of the services has been handed `revision`, or until
    /// `deadline` (P/V7).
    pub async fn await_sent(&self, services: &[(String, String)], revision: u64, deadline: Instant) -> Sent {
        let _guard = AwaitGuard::new(&self.shared.awaiting);
        loop {
            let progress = self.shared.progress.notified();
            tokio::pin!(progress);
            progress.as_mut().enable();
            let sent = self.sent(services, revision);
            if sent.pending == 0 || Instant::now() >= deadline {
                return sent;
            }
            // After a timeout, the loop checks one last time.
            if timeout_at(deadline, progress).await.is_ok() {
                sleep_until(deadline.min(Instant::now() + DRAIN_POLL_INTERVAL)).await;
            }
        }
    }

    /// Calls [`Hub::sweep`] periodically until the node stops.
    pub async fn run(self, newest: impl Fn() -> Arc<Published>) {
        let mut ticks = tokio::time::interval(SWEEP_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.sweep(&newest(), Instant::now());
        }
    }

    /// Frees the resources of stalled watches (P/V5):
    ///
    /// - Cuts off a watch whose snapshot is older than the history, because its pinned state would keep more
    ///   memory alive than the history does.
    /// - Cuts off a watch that has not consumed a burst in time.
    /// - Resets a stream whose RESYNC has stayed unread for too long.
    pub fn sweep(&self, newest: &Published, now: Instant) {
        let floor = newest.state.history_floor();
        let mut resets = Vec::new();
        for mailbox in self.shared.index.lock().iter() {
            let mut state = mailbox.state.lock();
            let is_too_old = state.pinned.as_ref().is_some_and(|pinned| pinned.state.revision() < floor);
            if is_too_old || state.queue.is_too_full(now) {
                state.queue.cut(now);
                state.pinned = None;
                mailbox.wake.notify_one();
            }
            if matches!(state.queue.mode(), Mode::Cut(since) if now.duration_since(since) >= RESYNC_TIMEOUT) {
                resets.extend(state.reset.take());
            }
        }
        for reset in resets {
            reset.abort();
        }
        // Drains no longer wait for the watches that were cut off.
        self.wake_awaiting();
    }

    fn sent(&self, services: &[(String, String)], revision: u64) -> Sent {
        let behind = self.published() < revision;
        let index = self.shared.index.lock();
        let covering: HashMap<u64, &Arc<Mailbox>> =
            services.iter().flat_map(|(namespace, service)| index.covering(namespace, service)).collect();
        let pending = covering
            .values()
            .filter(|mailbox| behind || mailbox.state.lock().queue.has_unsent(revision))
            .count();
        Sent { watches: covering.len(), pending }
    }

    fn publish(&self, revision: &RevisionEvents, now: Instant) {
        let index = self.shared.index.lock();
        if index.is_empty() || revision.events.is_empty() {
            return;
        }
        let mut encoder = Encoder::new(revision, Some(now));
        let all_positions: Vec<usize> = (0..revision.events.len()).collect();
        self.deliver(index.all(), &mut encoder, &all_positions, now);
        if index.only_all() {
            return;
        }
        let mut namespaces: BTreeMap<&str, BTreeMap<&str, Vec<usize>>> = BTreeMap::new();
        for (position, event) in revision.events.iter().enumerate() {
            let service = &event.instance.service;
            let services = namespaces.entry(service.namespace.as_str()).or_default();
            services.entry(service.name.as_str()).or_default().push(position);
        }
        for (namespace, services) in namespaces {
            if let Some(watches) = index.namespace(namespace) {
                let mut positions: Vec<usize> = services.values().flatten().copied().collect();
                positions.sort_unstable();
                self.deliver(watches, &mut encoder, &positions, now);
            }
            for (service, positions) in services {
                if let Some(watches) = index.service(namespace, service) {
                    self.deliver(watches, &mut encoder, &positions, now);
                }
            }
        }
    }

    fn deliver(
        &self,
        watches: &Watches<Mailbox>,
        encoder: &mut Encoder<'_>,
        positions: &[usize],
        now: Instant,
    ) {
        let mut forms: [Option<Arc<Encoded>>; 2] = [None, None];
        for mailbox in watches.values() {
            let [without, with] = &mut forms;
            let form = if mailbox.with_previous { with } else { without };
            let encoded = form.get_or_insert_with(|| {
                let mut encoded = encoder.revision(positions.iter().copied(), mailbox.with_previous);
                encoded.count_in(&self.shared.queue_bytes);
                Arc::new(encoded)
            });
            // The counter already includes this revision.
            let others = self.queue_bytes().saturating_sub(encoded.bytes);
            let capacity = self.shared.limits.queue_bytes.saturating_sub(others);
            let offer = mailbox.state.lock().queue.offer(encoded, capacity, now);
            match offer {
                Offer::NotWanted => {}
                Offer::Queued => mailbox.wake.notify_one(),
                Offer::Overflow => mailbox.wake.notify_one(),
            }
        }
    }

    /// Removes a watch from the index.
    pub(super) fn unsubscribe(&self, scope: &Scope, id: u64) {
        self.shared.index.lock().remove(scope, id);
    }

    fn set_published(&self, revision: u64) {
        self.shared.published.store(revision, Ordering::SeqCst);
        self.wake_awaiting();
    }

    pub(super) fn wake_awaiting(&self) {
        if self.shared.awaiting.load(Ordering::SeqCst) > 0 {
            self.shared.progress.notify_waiters();
        }
    }
}

impl Observer for Hub {
    fn applied(&self, published: &Arc<Published>, events: &[Arc<RevisionEvents>], _leases: &[LeaseChange]) {
        let now = Instant::now();
        for revision in events {
            self.publish(revision, now);
        }
        self.set_published(published.state.revision());
    }

    /// Makes every watch resume from the history of the new state, or send COMPACTED if it cannot.
    fn reset(&self, published: &Arc<Published>) {
        for mailbox in self.shared.index.lock().iter() {
            let mut state = mailbox.state.lock();
            if matches!(state.queue.mode(), Mode::Joining | Mode::Live) {
                state.queue.enter(Mode::Reset);
                mailbox.wake.notify_one();
            }
        }
        self.set_published(published.state.revision());
    }
}

/// The delivery progress of a revision (P/V7).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sent {
    /// Open watches that cover the services.
    pub watches: usize,
    /// How many of them have not been handed the revision.
    pub pending: usize,
}

/// Increments a counter for as long as it lives.
struct AwaitGuard<'a>(&'a AtomicUsize);

impl<'a> AwaitGuard<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::SeqCst);
        Self(count)
    }
}

impl Drop for AwaitGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
#[path = "hub_test.rs"]
mod tests;

#[doc(hidden)]
#[deprecated(note = "use `RECONNECT_DELAY`")]
pub const COME_BACK_AFTER: Duration = RECONNECT_DELAY;
