//! An append-only byte buffer whose ranges many readers can hold without copying.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use smol_str::SmolStr;

use crate::fairness::{Charge, FairBudget, SMALL_BYTES};

/// Bytes addressed by their offset since the buffer's creation. The newest ones collect in a tail, which becomes
/// an immutable block once it is no longer small.
#[derive(Debug, Default)]
pub(super) struct Buffer {
    /// Each with the offset of its first byte.
    blocks: VecDeque<(usize, Bytes)>,
    tail: Vec<u8>,
    tail_start: usize,
}

/// Stays charged until the buffer and every reader have dropped it.
struct Block(Vec<u8>, #[allow(dead_code, reason = "held for its Drop")] Charge);

impl AsRef<[u8]> for Block {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Buffer {
    pub(super) fn end(&self) -> usize {
        self.tail_start + self.tail.len()
    }

    /// The bytes that no block accounts for.
    pub(super) fn tail_bytes(&self) -> usize {
        self.tail.len()
    }

    pub(super) fn append(
        &mut self,
        write: impl FnOnce(&mut Vec<u8>),
        budget: &FairBudget,
        namespace: &SmolStr,
    ) {
        write(&mut self.tail);
        if self.tail.len() >= SMALL_BYTES {
            let mut bytes = std::mem::take(&mut self.tail);
            bytes.shrink_to_fit();
            let (start, charge) = (self.tail_start, budget.charge(namespace, bytes.len()));
            self.tail_start += bytes.len();
            self.blocks.push_back((start, Bytes::from_owner(Block(bytes, charge))));
        }
    }

    /// The pieces of a retained range. Only the part in the tail is copied.
    pub(super) fn slices(&self, range: Range<usize>) -> Vec<Bytes> {
        let within =
            |start: usize, length: usize| range.start.saturating_sub(start)..(range.end - start).min(length);
        let first = self.blocks.partition_point(|(start, block)| start + block.len() <= range.start);
        let blocks = self.blocks.range(first..).take_while(|(start, _)| *start < range.end);
        let mut slices: Vec<_> =
            blocks.map(|(start, block)| block.slice(within(*start, block.len()))).collect();
        if range.end > self.tail_start {
            slices.push(Bytes::copy_from_slice(&self.tail[within(self.tail_start, self.tail.len())]));
        }
        slices
    }

    /// Frees the bytes before `offset`, as far as they do not share a block with later ones.
    pub(super) fn discard_before(&mut self, offset: usize) {
        while self.blocks.front().is_some_and(|(start, block)| start + block.len() <= offset) {
            self.blocks.pop_front();
        }
        if offset == self.end() {
            *self = Self { tail_start: offset, ..Self::default() };
        } else if offset > self.tail_start {
            self.tail.drain(..offset - self.tail_start);
            self.tail_start = offset;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn slices_equal_the_appended_bytes(steps in prop::collection::vec((1..9_000_usize, 0..9_000_usize), 1..30)) {
            let (mut buffer, budget, mut all, mut floor) = (Buffer::default(), FairBudget::new(0), Vec::new(), 0);
            for (length, discarded) in steps {
                let bytes: Vec<u8> = (all.len()..all.len() + length).map(|at| (at % 251) as u8).collect();
                buffer.append(|tail| tail.extend(&bytes), &budget, &"a".into());
                all.extend(bytes);
                let end = all.len() - length / 2;
                prop_assert!(buffer.slices(floor..end).concat() == all[floor..end]);
                floor = all.len().min(floor + discarded);
                buffer.discard_before(floor);
            }
            buffer.discard_before(all.len());
            prop_assert_eq!(budget.used() + buffer.tail_bytes(), 0);
        }
    }
}
