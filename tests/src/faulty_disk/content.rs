//! The pages of a file, both as cached and as stored on the disk.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rand::RngExt;
use rand::rngs::StdRng;

use super::Loss;

/// The page size in bytes.
pub const PAGE: u64 = 4096;
/// The size of an atomic disk write in bytes.
const SECTOR: usize = 512;

type Page = [u8; PAGE as usize];

/// The content of a file, initially empty.
#[derive(Debug, Default)]
pub struct Content {
    cache: Pages,
    disk: Pages,
    /// Pages that the next sync has to write.
    dirty: BTreeSet<u64>,
}

/// A sparse file: pages that were never written read as zeros.
#[derive(Debug, Clone, Default, PartialEq)]
struct Pages {
    size: u64,
    pages: BTreeMap<u64, Arc<Page>>,
}

impl Pages {
    fn truncate(&mut self, size: u64) {
        self.size = self.size.min(size);
        drop(self.pages.split_off(&size.div_ceil(PAGE)));
        if let Some(last) = self.pages.get_mut(&(size / PAGE)) {
            Arc::make_mut(last)[(size % PAGE) as usize..].fill(0);
        }
    }
}

impl Content {
    /// Length in bytes.
    pub fn size(&self) -> u64 {
        self.cache.size
    }

    /// Reads up to `count` bytes from `offset`, fewer at the end of the file.
    pub fn read(&self, offset: u64, count: usize) -> Vec<u8> {
        let end = self.cache.size.min(offset.saturating_add(count as u64));
        let mut bytes = Vec::new();
        let mut at = offset;
        while at < end {
            let from = (at % PAGE) as usize;
            let count = (PAGE - at % PAGE).min(end - at) as usize;
            match self.cache.pages.get(&(at / PAGE)) {
                Some(page) => bytes.extend_from_slice(&page[from..from + count]),
                None => bytes.resize(bytes.len() + count, 0),
            }
            at += count as u64;
        }
        bytes
    }

    /// Writes `bytes` at `offset`. Returns whether the file grew or allocated a page.
    pub fn write(&mut self, offset: u64, mut bytes: &[u8]) -> bool {
        let end = offset + bytes.len() as u64;
        let (size, allocated) = (self.cache.size, self.cache.pages.len());
        let mut at = offset;
        while !bytes.is_empty() {
            let from = (at % PAGE) as usize;
            let (head, tail) = bytes.split_at(bytes.len().min(PAGE as usize - from));
            let page = self.cache.pages.entry(at / PAGE).or_insert_with(|| Arc::new([0; PAGE as usize]));
            Arc::make_mut(page)[from..from + head.len()].copy_from_slice(head);
            self.dirty.insert(at / PAGE);
            at += head.len() as u64;
            bytes = tail;
        }
        self.cache.size = size.max(end);
        self.cache.size > size || self.cache.pages.len() > allocated
    }

    /// Extends the file to at least `size` bytes.
    pub fn grow(&mut self, size: u64) {
        self.cache.size = self.cache.size.max(size);
    }

    /// Truncates the cached file. [`truncate_on_disk`](Self::truncate_on_disk) follows when the journal is
    /// committed.
    pub fn truncate(&mut self, size: u64) {
        self.cache.truncate(size);
        drop(self.dirty.split_off(&size.div_ceil(PAGE)));
    }

    /// Applies a truncation that the journal has committed.
    pub fn truncate_on_disk(&mut self, size: u64) {
        self.disk.truncate(size);
    }

    /// Makes all writes durable.
    pub fn sync(&mut self) {
        self.disk.size = self.cache.size;
        for number in std::mem::take(&mut self.dirty) {
            if let Some(page) = self.cache.pages.get(&number) {
                self.disk.pages.insert(number, page.clone());
            }
        }
    }

    /// Simulates a failed sync: the dirty pages are never written.
    pub fn fail_sync(&mut self) {
        self.dirty.clear();
    }

    /// Whether the file has unsynced pages.
    pub fn is_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Applies a power loss, after which each unsynced page has reached the disk or not. Returns whether the
    /// content changed.
    pub fn lose_power(&mut self, loss: Loss, rng: &mut StdRng) -> bool {
        let dirty = std::mem::take(&mut self.dirty);
        if loss != Loss::All {
            let size = self.surviving_size(loss, rng);
            for number in dirty {
                let Some(new) = self.cache.pages.get(&number) else { continue };
                let fate = if loss == Loss::Nothing { 0 } else { rng.random_range(0..3) };
                match (fate, self.disk.pages.get(&number)) {
                    (1, _) => {}
                    (2, Some(old)) => {
                        let torn = torn(old, new, rng);
                        self.disk.pages.insert(number, Arc::new(torn));
                    }
                    // A new block joins the file only after it is written, so it is never torn.
                    _ => drop(self.disk.pages.insert(number, new.clone())),
                }
            }
            self.disk.size = size;
            self.disk.truncate(size);
        }
        let before = std::mem::replace(&mut self.cache, self.disk.clone());
        before != self.cache
    }

    /// A file that grew may have any length between the old and the new one, in whole pages.
    fn surviving_size(&self, loss: Loss, rng: &mut StdRng) -> u64 {
        let (old, new) = (self.disk.size, self.cache.size);
        if new <= old || loss == Loss::Nothing {
            return new.max(old);
        }
        match rng.random_range(0..3) {
            0 => old,
            1 => new,
            _ => (rng.random_range(old..=new) / PAGE * PAGE).max(old),
        }
    }
}

/// A page torn at a random sector boundary: one side is new, the other old.
fn torn(old: &Page, new: &Page, rng: &mut StdRng) -> Page {
    let boundary = SECTOR * rng.random_range(1..PAGE as usize / SECTOR);
    let (first, last) = if rng.random_bool(0.5) { (new, old) } else { (old, new) };
    let mut page = *first;
    page[boundary..].copy_from_slice(&last[boundary..]);
    page
}
