//! The bounded queue of one watch. On overflow, its contents are replaced by a single RESYNC (P/V5).

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use registry_bug::bug;
use tokio::time::Instant;

use super::encode::{Encoded, PART_BYTES, framed};

/// Maximum events queued for one watch (P/V5).
pub const QUEUE_EVENTS: usize = 1_024;

/// Maximum bytes queued for one watch (P/V5).
pub const QUEUE_BYTES: usize = 1 << 20;

/// The factor by which a burst may exceed both limits. A mass expiry applies eight full entries before any
/// reader is scheduled.
const BURST_FACTOR: usize = 8;

/// The time within which a burst must be consumed down to the normal limits.
const BURST_TIME: Duration = Duration::from_secs(1);

/// The phase of a watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// The watch is reading a snapshot or the history. Nothing is queued.
    CatchingUp,
    /// Revisions are queued, while the watch still sends the history up to the first queued one.
    Joining,
    /// The watch sends from the queue.
    Live,
    /// A Raft snapshot has replaced the state, so the watch must catch up from the new history.
    Reset,
    /// The watch was cut off at this time for reading too slowly. Only RESYNC remains to be sent.
    Cut(Instant),
}

/// The result of offering a revision to a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Offer {
    /// The revision was queued.
    Queued,
    /// The watch does not queue revisions in its current mode.
    NotWanted,
    /// A limit was reached. The queue has been freed and the watch cut off.
    Overflow,
}

/// An ordered buffer of revisions, consumed one message at a time.
#[derive(Debug, Default)]
pub struct Waiting {
    revisions: VecDeque<Arc<Encoded>>,
    events: usize,
    bytes: usize,
    /// How many parts of the first revision have been taken.
    parts_taken: usize,
}

/// The queue of one watch.
#[derive(Debug)]
pub struct Queue {
    mode: Mode,
    waiting: Waiting,
    /// All changes up to this revision have been handed to the transport.
    sent: u64,
}

/// Parts taken from a queue that fit in one message.
#[derive(Debug, Default)]
pub struct Batch {
    /// Encoded `v1::RevisionChanges`.
    pub parts: Vec<bytes::Bytes>,
    /// The last revision that this batch completes, if any.
    pub complete: Option<u64>,
    /// The publication time of the oldest revision that this batch completes.
    pub published_at: Option<Instant>,
}

impl Waiting {
    /// Appends the next revision.
    pub fn push(&mut self, revision: Arc<Encoded>) {
        self.events += revision.events;
        self.bytes += revision.bytes;
        self.revisions.push_back(revision);
        if bug("watch-out-of-order") {
            self.revisions.rotate_right(1);
        }
    }

    /// The total size of the buffered revisions.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether the buffer is empty.
    pub fn is_empty(&self) -> bool {
        self.revisions.is_empty()
    }

    /// Whether the oldest revision was published less than `BURST_TIME` ago.
    fn is_burst(&self, now: Instant) -> bool {
        let oldest = self.revisions.front().and_then(|first| first.published_at);
        oldest.is_some_and(|at| now.duration_since(at) < BURST_TIME)
    }

    /// Drops everything except the rest of a partially taken revision.
    fn retain_partial(&mut self) {
        let Self { mut revisions, parts_taken, .. } = std::mem::take(self);
        if parts_taken > 0
            && let Some(partial) = revisions.pop_front()
        {
            self.push(partial);
            self.parts_taken = parts_taken;
        }
    }

    /// Takes as many parts as fit in one message, skipping revisions up to `after`. Returns `None` if there
    /// are none.
    pub fn take(&mut self, after: u64) -> Option<Batch> {
        let mut batch = Batch::default();
        let mut size = 0;
        while let Some(first) = self.revisions.front().cloned() {
            if first.revision > after || bug("watch-repeats-a-revision") {
                while let Some(part) = first.parts.get(self.parts_taken) {
                    if size + framed(part.len()) > PART_BYTES && !batch.parts.is_empty() {
                        return Some(batch);
                    }
                    size += framed(part.len());
                    batch.parts.push(part.clone());
                    self.parts_taken += 1;
                }
                batch.complete = Some(first.revision);
                batch.published_at = batch.published_at.or(first.published_at);
            }
            self.revisions.pop_front();
            self.parts_taken = 0;
            self.events -= first.events;
            self.bytes -= first.bytes;
        }
        (!batch.parts.is_empty()).then_some(batch)
    }
}

impl Queue {
    /// Creates a queue in [`Mode::CatchingUp`] for a watch that has been sent all changes up to `sent`.
    pub fn new(sent: u64) -> Self {
        Self { mode: Mode::CatchingUp, waiting: Waiting::default(), sent }
    }

    /// The current mode.
    pub fn mode(&self) -> Mode {
        self.mode
    }

    #[cfg(test)]
    fn bytes(&self) -> usize {
        self.waiting.bytes
    }

    /// Changes the mode, unless the watch is cut off, which is final. Queued revisions are dropped unless the
    /// watch will still send them.
    pub fn enter(&mut self, mode: Mode) {
        match (self.mode, mode) {
            (Mode::Cut(_), _) => return,
            (Mode::Joining, Mode::Live) => {}
            // Restarting a partially sent revision would send its first parts twice.
            (_, Mode::Reset) => self.waiting.retain_partial(),
            _ => self.waiting = Waiting::default(),
        }
        self.mode = mode;
    }

    /// Ends the watch with RESYNC and frees its queue.
    pub fn cut(&mut self, now: Instant) {
        self.enter(Mode::Cut(now));
    }

    /// Records that all changes up to `revision` have been handed to the transport.
    pub fn mark_sent(&mut self, revision: u64) {
        self.sent = self.sent.max(revision);
    }

    /// Offers a revision. `capacity` is the node's remaining queue budget in bytes. An empty queue accepts a
    /// revision of any size.
    pub fn offer(&mut self, revision: &Arc<Encoded>, capacity: usize, now: Instant) -> Offer {
        if !matches!(self.mode, Mode::Joining | Mode::Live) {
            return Offer::NotWanted;
        }
        let factor = if self.waiting.is_burst(now) { BURST_FACTOR } else { 1 };
        let fits = self.waiting.events + revision.events <= QUEUE_EVENTS * factor
            && self.waiting.bytes + revision.bytes <= QUEUE_BYTES * factor
            && revision.bytes <= capacity;
        if !fits && !self.waiting.is_empty() {
            if !bug("watch-skips-a-revision") {
                self.cut(now);
            }
            return Offer::Overflow;
        }
        self.waiting.push(revision.clone());
        Offer::Queued
    }

    /// Whether the queue holds a burst that should have been consumed by now.
    pub fn is_too_full(&self, now: Instant) -> bool {
        let waiting = &self.waiting;
        let is_over_limit = waiting.events > QUEUE_EVENTS || waiting.bytes > QUEUE_BYTES;
        // A single revision may exceed the limits.
        matches!(self.mode, Mode::Joining | Mode::Live)
            && is_over_limit
            && waiting.revisions.len() > 1
            && !waiting.is_burst(now)
    }

    /// Takes as many parts as fit in one message, skipping revisions up to `after`. Returns `None` if there
    /// are none.
    pub fn take(&mut self, after: u64) -> Option<Batch> {
        let batch = self.waiting.take(after)?;
        self.mark_sent(batch.complete.unwrap_or_default());
        Some(batch)
    }

    /// Whether the watch still has to send changes at or before `revision`.
    pub fn has_unsent(&self, revision: u64) -> bool {
        match self.mode {
            Mode::Cut(_) => false,
            Mode::Live => self.waiting.revisions.front().is_some_and(|first| first.revision <= revision),
            Mode::CatchingUp | Mode::Joining | Mode::Reset => self.sent < revision,
        }
    }
}

#[cfg(test)]
#[path = "queue_test.rs"]
mod tests;
