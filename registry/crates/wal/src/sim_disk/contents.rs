//! A file's current and durable contents.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{Fate, PAGE_BYTES};

/// The buffers are copy-on-write, so that forks and crashes are cheap. Exhaustive tests make thousands.
#[derive(Debug, Clone, Default)]
pub(super) struct Contents {
    pub(super) current: Arc<Vec<u8>>,
    pub(super) durable: Arc<Vec<u8>>,
    pub(super) dirty: BTreeSet<u64>,
    /// Pages whose sync failed. The kernel treats them as clean: reads return the new data, but no later sync
    /// writes it.
    pub(super) sync_failed: BTreeSet<u64>,
}

impl Contents {
    pub(super) fn crash(&mut self, mut fate: impl FnMut(u64) -> Fate) {
        for page in self.unsynced() {
            match fate(page) {
                Fate::Lost => {}
                Fate::Kept => self.keep(page, PAGE_BYTES),
                Fate::Torn(bytes) => self.keep(page, bytes.min(PAGE_BYTES)),
            }
        }
        self.dirty.clear();
        self.sync_failed.clear();
        self.current = Arc::clone(&self.durable);
    }

    /// Pages that may not be on the disk.
    pub(super) fn unsynced(&self) -> BTreeSet<u64> {
        &self.dirty | &self.sync_failed
    }

    pub(super) fn fail_sync(&mut self) {
        self.sync_failed.append(&mut self.dirty);
    }

    pub(super) fn sync(&mut self) {
        let size = self.current.len();
        if self.durable.len() < size {
            Arc::make_mut(&mut self.durable).resize(size, 0);
        }
        for page in std::mem::take(&mut self.dirty) {
            self.keep(page, PAGE_BYTES);
        }
    }

    /// Makes the first bytes of a page durable.
    fn keep(&mut self, page: u64, bytes: usize) {
        let from = page as usize * PAGE_BYTES;
        let to = (from + bytes).min(self.current.len());
        if from < to {
            let durable = Arc::make_mut(&mut self.durable);
            durable.resize(durable.len().max(to), 0);
            durable[from..to].copy_from_slice(&self.current[from..to]);
        }
    }

    pub(super) fn write(&mut self, bytes: &[u8], from: usize) {
        let to = from + bytes.len();
        if to > self.current.len() {
            self.resize(to);
        }
        Arc::make_mut(&mut self.current)[from..to].copy_from_slice(bytes);
        for page in (from / PAGE_BYTES) as u64..to.div_ceil(PAGE_BYTES) as u64 {
            self.sync_failed.remove(&page);
            self.dirty.insert(page);
        }
    }

    pub(super) fn resize(&mut self, bytes: usize) {
        Arc::make_mut(&mut self.current).resize(bytes, 0);
        // Truncation is journaled, so the removed data never reappears.
        if bytes < self.durable.len() {
            Arc::make_mut(&mut self.durable).truncate(bytes);
        }
    }
}
