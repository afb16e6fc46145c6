//! What the writer takes out: batches, on a full disk what makes room (P/W5), and segments that hold nothing any more.

use std::sync::Arc;

use super::Memory;
use crate::index::Location;
use crate::queue::{Operation, Queued};
use crate::segment::Segment;

impl Memory {
    /// Takes operations for one batch: until the next would exceed `bytes_max`, at least one.
    pub(crate) fn take(&mut self, bytes_max: u64) -> Vec<Queued> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        while let Some(next) = self.queue.front() {
            bytes += next.operation.cost();
            if bytes > bytes_max && !taken.is_empty() {
                break;
            }
            taken.extend(self.queue.pop_front());
        }
        taken
    }

    /// Undoes [`Memory::take`].
    pub(crate) fn put_back(&mut self, operations: Vec<Queued>) {
        operations.into_iter().rev().for_each(|queued| self.queue.push_front(queued));
    }

    /// What goes first while the queue waits for room, because it makes some: the release of the reserve, or else the
    /// newest purge, if it frees a segment and there is a page for it. What it purges of the queue is never written.
    pub(crate) fn take_urgent(&mut self, has_page: bool) -> Option<Queued> {
        let is_release = |queued: &Queued| matches!(queued.operation, Operation::ReleaseReserve);
        if let Some(position) = self.queue.iter().position(is_release) {
            return self.queue.remove(position);
        }
        let purged = self.bounds.purged.clone()?;
        let needed = self.oldest_needed(self.index.get(purged.index + 1));
        let frees = self.segments.keys().next().is_some_and(|oldest| *oldest < needed);
        // Before a truncation the disk has other entries under the same indexes: they would seem to follow the purge.
        if !has_page || !frees || self.truncations_queued > 0 {
            return None;
        }
        // It stays in the queue too, and does nothing when its turn comes.
        let operation = Operation::Purge(purged);
        self.queued_bytes += operation.cost();
        Some(Queued { operation, done: None })
    }

    /// Takes out the segments that hold nothing any more, oldest first.
    pub(crate) fn take_unneeded(&mut self) -> Vec<Arc<Segment>> {
        let needed = self.oldest_needed(self.index.front());
        let kept = self.segments.split_off(&needed);
        std::mem::replace(&mut self.segments, kept).into_values().collect()
    }

    /// Number of the oldest segment that is needed if the first entry stands there; of the newest if there is none.
    fn oldest_needed(&self, first: Option<Location>) -> u64 {
        let newest = self.segments.keys().next_back().copied().unwrap_or_default();
        first.map_or(newest, |location| location.segment)
    }
}
