//! The queue that all watches of one scope share (P/V5).
//!
//! The apply task appends each revision once. A watch is only a position in the feed, so neither time nor memory
//! is spent per watch until that watch takes a message.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint};
use registry_bug::bug;
use smol_str::SmolStr;
use tokio::time::Instant;

use super::buffer::Buffer;
use super::encode::{Encoded, PART_BYTES};
use crate::fairness::{Charge, FairBudget, WaitList};

/// The field number of `WatchResponse.changes`.
const CHANGES_FIELD: u32 = 3;

/// The number of parts that the feed had received before the next one to read.
pub(super) type Position = usize;

/// The revisions that at least one watch has not taken, encoded as `changes` fields of a `WatchResponse`.
#[derive(Debug)]
pub(super) struct Feed {
    parts: VecDeque<Part>,
    /// The position of the first retained part.
    first: Position,
    buffer: Buffer,
    /// The number of events ever appended.
    events: usize,
    /// How many watches are at each position.
    readers: BTreeMap<Position, usize>,
    /// Changes when a Raft snapshot replaces the state. The feed then lacks the revisions that it skipped.
    pub(super) generation: u64,
    /// The watches that have taken everything.
    pub(super) idle: WaitList,
    budget: FairBudget,
    namespace: SmolStr,
    /// Covers `parts` and the buffer's tail.
    charge: Charge,
}

/// A revision, or one fragment of a large revision.
#[derive(Debug)]
struct Part {
    revision: u64,
    is_first: bool,
    is_last: bool,
    /// Its range in the buffer.
    start: usize,
    end: usize,
    events_before: usize,
    published_at: Option<Instant>,
}

/// The parts from a position to the end of the feed.
#[derive(Debug, Clone, Copy)]
pub(super) struct Backlog {
    pub(super) revision: u64,
    /// Whether the reader has already taken a fragment of that revision.
    pub(super) is_mid_revision: bool,
    pub(super) has_later_revisions: bool,
    pub(super) events: usize,
    pub(super) bytes: usize,
    pub(super) published_at: Option<Instant>,
}

/// The changes of one message.
#[derive(Debug)]
pub(super) struct Changes {
    pub(super) fields: Vec<Bytes>,
    /// The last revision that the message completes.
    pub(super) complete: Option<u64>,
}

impl Feed {
    pub(super) fn new(budget: FairBudget, namespace: SmolStr) -> Self {
        Self {
            parts: VecDeque::new(),
            first: 0,
            buffer: Buffer::default(),
            events: 0,
            readers: BTreeMap::new(),
            generation: 0,
            idle: WaitList::default(),
            charge: budget.charge(&namespace, 0),
            budget,
            namespace,
        }
    }

    pub(super) fn has_readers(&self) -> bool {
        !self.readers.is_empty()
    }

    /// Adds a reader that receives all later revisions.
    pub(super) fn join(&mut self) -> Position {
        let end = self.first + self.parts.len();
        *self.readers.entry(end).or_default() += 1;
        end
    }

    pub(super) fn leave(&mut self, position: Position) {
        if let Some(count) = self.readers.get_mut(&position) {
            *count -= 1;
            if *count == 0 {
                self.readers.remove(&position);
                self.discard_before(self.readers.keys().next().copied().unwrap_or(Position::MAX));
            }
        }
    }

    /// Whether the part at a position was dropped for lack of memory.
    pub(super) fn has_lost(&self, position: Position) -> bool {
        position < self.first
    }

    /// Appends a revision, and drops the oldest ones if the feed exceeds its share of the budget.
    pub(super) fn append(&mut self, encoded: &Encoded) {
        let newest = self.first + self.parts.len();
        for (index, part) in encoded.parts.iter().enumerate() {
            let start = self.buffer.end();
            let write = |bytes: &mut Vec<u8>| {
                encode_key(CHANGES_FIELD, WireType::LengthDelimited, bytes);
                encode_varint(part.len() as u64, bytes);
                bytes.extend_from_slice(part);
            };
            self.buffer.append(write, &self.budget, &self.namespace);
            self.parts.push_back(Part {
                revision: encoded.revision,
                is_first: index == 0,
                is_last: index + 1 == encoded.parts.len(),
                start,
                end: self.buffer.end(),
                events_before: self.events,
                published_at: encoded.published_at,
            });
        }
        self.events += encoded.events;
        self.update_charge();
        // The rule between namespaces also applies between the feeds of one, so a stalled feed loses its
        // revisions before its neighbors do.
        while self.first < newest
            && self
                .backlog(self.first)
                .is_some_and(|all| all.bytes / 3 > self.budget.headroom(&self.namespace))
        {
            self.discard_before(self.first + 1);
        }
    }

    pub(super) fn backlog(&self, position: Position) -> Option<Backlog> {
        let next = self.parts.get(position.checked_sub(self.first)?)?;
        Some(Backlog {
            revision: next.revision,
            is_mid_revision: !next.is_first,
            has_later_revisions: self.parts.back().is_some_and(|last| last.revision != next.revision),
            events: self.events - next.events_before,
            bytes: self.buffer.end() - next.start,
            published_at: next.published_at,
        })
    }

    /// Moves a reader past the revisions up to `after`, which it has from the history.
    pub(super) fn skip(&mut self, position: &mut Position, after: u64) {
        let mut to = *position;
        while self.backlog(to).is_some_and(|next| next.revision <= after) && !bug("watch-repeats-a-revision")
        {
            to += 1;
        }
        self.advance(position, to);
    }

    /// Takes as many parts as fit in one message, and at least one. With `single`, takes exactly one.
    pub(super) fn take(&mut self, position: &mut Position, single: bool) -> Option<Changes> {
        let from = position.checked_sub(self.first)?;
        let start = self.parts.get(from)?.start;
        let fitting =
            if single { 0 } else { self.parts.partition_point(|part| part.end <= start + PART_BYTES) };
        let to = fitting.max(from + 1);
        let taken = self.parts.range(from..to);
        let complete = taken.clone().rev().find(|part| part.is_last).map(|part| part.revision);
        let fields = self.buffer.slices(start..taken.last()?.end);
        self.advance(position, self.first + to);
        Some(Changes { fields, complete })
    }

    fn advance(&mut self, position: &mut Position, to: Position) {
        if *position != to {
            *self.readers.entry(to).or_default() += 1;
            self.leave(std::mem::replace(position, to));
        }
    }

    fn discard_before(&mut self, position: Position) {
        let count = position.saturating_sub(self.first).min(self.parts.len());
        self.parts.drain(..count);
        self.first += count;
        if self.parts.capacity() > 4 * self.parts.len() + 16 {
            self.parts.shrink_to(2 * self.parts.len());
        }
        self.buffer.discard_before(self.parts.front().map_or(self.buffer.end(), |part| part.start));
        self.update_charge();
    }

    fn update_charge(&mut self) {
        self.charge.resize(self.buffer.tail_bytes() + self.parts.len() * size_of::<Part>());
    }
}
