//! The released queue of a single watch. The node does not use it.

#![allow(deprecated)]

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::encode::Encoded;
use super::queue::{Batch, Mode, QUEUE_BYTES, QUEUE_EVENTS, Waiting};

/// The factor by which a burst may exceed both limits. A mass expiry applies eight full entries before any
/// reader is scheduled.
const BURST_FACTOR: usize = 8;

/// The time within which a burst must be consumed down to the normal limits.
const BURST_TIME: Duration = Duration::from_secs(1);

/// The result of offering a revision to a queue.
#[deprecated(note = "the watches of a scope share one queue")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Offer {
    /// The revision was queued.
    Queued,
    /// The watch does not queue revisions in its current mode.
    NotWanted,
    /// A limit was reached. The queue has been freed and the watch cut off.
    Overflow,
}

/// The queue of one watch.
#[deprecated(note = "the watches of a scope share one queue")]
#[derive(Debug)]
pub struct Queue {
    mode: Mode,
    waiting: Waiting,
    /// All changes up to this revision have been handed to the transport.
    sent: u64,
}

impl Waiting {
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
        self.waiting.bytes()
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
            && self.waiting.bytes() + revision.bytes <= QUEUE_BYTES * factor
            && revision.bytes <= capacity;
        if !fits && !self.waiting.is_empty() {
            self.cut(now);
            return Offer::Overflow;
        }
        self.waiting.push(revision.clone());
        Offer::Queued
    }

    /// Whether the queue holds a burst that should have been consumed by now.
    pub fn is_too_full(&self, now: Instant) -> bool {
        let waiting = &self.waiting;
        let is_over_limit = waiting.events > QUEUE_EVENTS || waiting.bytes() > QUEUE_BYTES;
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

impl Queue {
    #[doc(hidden)]
    #[deprecated(note = "use `has_unsent`")]
    pub fn owes(&self, revision: u64) -> bool {
        self.has_unsent(revision)
    }
}

#[cfg(test)]
#[path = "queue_test.rs"]
mod tests;
