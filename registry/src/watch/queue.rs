//! The modes of a watch, and its private queue of revisions from the history (P/V5).

use std::collections::VecDeque;
use std::sync::Arc;

use registry_bug::bug;
use tokio::time::Instant;

#[doc(hidden)]
#[allow(deprecated)]
pub use super::compat::{Offer, Queue};
use super::encode::{Encoded, PART_BYTES, framed};

/// The most events that a watch may leave unread (P/V5).
pub const QUEUE_EVENTS: usize = 1_024;

/// The most bytes that a watch may leave unread (P/V5).
pub const QUEUE_BYTES: usize = 1 << 20;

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

/// An ordered buffer of revisions, consumed one message at a time.
#[derive(Debug, Default)]
pub struct Waiting {
    pub(super) revisions: VecDeque<Arc<Encoded>>,
    pub(super) events: usize,
    bytes: usize,
    /// How many parts of the first revision have been taken.
    pub(super) parts_taken: usize,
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

    /// Takes as many parts as fit in one message, skipping revisions up to `after`. Returns `None` if there
    /// are none.
    pub fn take(&mut self, after: u64) -> Option<Batch> {
        let mut batch = Batch::default();
        let mut size = 0;
        while let Some(first) = self.revisions.front().cloned() {
            if first.revision > after {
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
