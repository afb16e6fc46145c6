//! Takes work for the writer: batches, operations that free space on a full disk (P/W5), and obsolete
//! segments.

use std::sync::Arc;

use super::Memory;
use crate::index::Location;
use crate::queue::{Operation, Queued};
use crate::segment::Segment;

impl Memory {
    /// Takes the operations of one batch: at least one, and as many as fit in `bytes_max`.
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

    /// Takes an operation that may overtake a stalled queue because it frees space. That is a release of the
    /// reserve, or else the newest purge, if it frees a segment and there is a page to record it in. Queued
    /// entries that the purge covers are never written.
    pub(crate) fn take_urgent(&mut self, has_page: bool) -> Option<Queued> {
        let is_release = |queued: &Queued| matches!(queued.operation, Operation::ReleaseReserve);
        if let Some(position) = self.queue.iter().position(is_release) {
            return self.queue.remove(position);
        }
        let purged = self.bounds.purged.clone()?;
        let needed = self.oldest_needed(self.index.get(purged.index + 1));
        let frees_segment = self.segments.keys().next().is_some_and(|oldest| *oldest < needed);
        // Until a queued truncation is written, the disk holds obsolete entries that would appear to follow
        // the purge.
        if !has_page || !frees_segment || self.truncations_queued > 0 {
            return None;
        }
        // The purge also stays in the queue, where it becomes a no-op.
        let operation = Operation::Purge(purged);
        self.queued_bytes += operation.cost();
        Some(Queued { operation, done: None })
    }

    /// Removes and returns the segments that hold no live entries, oldest first.
    pub(crate) fn take_obsolete_segments(&mut self) -> Vec<Arc<Segment>> {
        let needed = self.oldest_needed(self.index.front());
        let kept = self.segments.split_off(&needed);
        std::mem::replace(&mut self.segments, kept).into_values().collect()
    }

    /// The number of the oldest segment to keep, given the location of the first live entry. Without one,
    /// only the newest segment is kept.
    fn oldest_needed(&self, first: Option<Location>) -> u64 {
        let newest = self.segments.keys().next_back().copied().unwrap_or_default();
        first.map_or(newest, |location| location.segment)
    }
}
