//! Disk space management (P/W5). New segments come from spares, which are zero-filled in the background or
//! recycled. A reserve stays allocated for use when the disk is full.
//!
//! Spares are filled by writing zeros. With blocks that are only allocated, each sync must also journal that
//! they are in use, which costs 40% of the throughput. Filling proceeds in steps of 1 MiB, so that it never
//! delays a batch for long.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use crate::disk::{Disk, DiskFile, is_out_of_space, write_all_at};
use crate::error::{Error, Result};
use crate::segment::{FileName, RESERVE_NAME, Segment};
use crate::status::Headroom;

/// Bytes written and synced per step, which takes a few milliseconds even on a network volume.
const FILL_BYTES: usize = 1024 * 1024;

#[derive(Debug)]
struct Spare {
    number: u64,
    file: Box<dyn DiskFile>,
}

/// A spare that is being filled.
#[derive(Debug)]
struct Partial {
    number: u64,
    file: Box<dyn DiskFile>,
    filled: u64,
}

#[derive(Debug)]
struct Reserve {
    file: Box<dyn DiskFile>,
    bytes: u64,
}

/// Manages the spares, the reserve and the segments that await recycling.
#[derive(Debug)]
pub(crate) struct Space {
    disk: Arc<dyn Disk>,
    segment_bytes: u64,
    target_spares: usize,
    target_reserve_bytes: u64,
    spares: VecDeque<Spare>,
    partial: Option<Partial>,
    reserve: Option<Reserve>,
    /// Purged segments, oldest first. Each is recycled once no reader holds it.
    retired: VecDeque<Arc<Segment>>,
    next_spare: u64,
    /// An allocation failed for lack of space and has not succeeded since.
    full: bool,
    /// Background allocation is suspended until [`Space::retry`].
    blocked: bool,
    /// The reserve was released, and is not reallocated until [`Space::set_reserve`].
    released: bool,
}

impl Space {
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        segment_bytes: u64,
        target_spares: usize,
        target_reserve_bytes: u64,
    ) -> Space {
        Space {
            disk,
            segment_bytes,
            target_spares,
            target_reserve_bytes,
            spares: VecDeque::new(),
            partial: None,
            reserve: None,
            retired: VecDeque::new(),
            next_spare: 0,
            full: false,
            blocked: false,
            released: false,
        }
    }

    /// Adopts the reserve and the correctly sized spares of a previous process, and removes its other spares.
    pub(crate) fn adopt(&mut self, names: &[String]) -> Result<()> {
        let mut removed = false;
        for name in names {
            match FileName::parse(name) {
                Some(FileName::Spare(number)) => {
                    self.next_spare = self.next_spare.max(number + 1);
                    let (file, bytes) = self.open(name)?;
                    if bytes == self.segment_bytes {
                        self.spares.push_back(Spare { number, file });
                    } else {
                        self.remove(name)?;
                        removed = true;
                    }
                }
                Some(FileName::Partial(number)) => {
                    self.next_spare = self.next_spare.max(number + 1);
                    self.remove(name)?;
                    removed = true;
                }
                Some(FileName::Segment(_)) => {}
                None if name == RESERVE_NAME => {
                    let (file, bytes) = self.open(name)?;
                    self.reserve = Some(Reserve { file, bytes });
                }
                None => tracing::debug!(
                    file = self.disk.describe(name),
                    "ignoring unknown file in the log directory"
                ),
            }
        }
        if removed { self.sync_directory() } else { Ok(()) }
    }

    pub(crate) fn headroom(&self) -> Headroom {
        Headroom {
            spare_segments: self.spares.len(),
            reserve_bytes: self.reserve.as_ref().map_or(0, |reserve| reserve.bytes),
            full: self.full,
            stalled: false,
        }
    }

    /// True if no spare is ready and one can be allocated, so that a batch might have to wait for it.
    pub(crate) fn needs_spare(&self) -> bool {
        self.spares.is_empty() && !self.blocked
    }

    /// Turns a spare into a segment. On return its name is durable, but it holds no valid frame yet. If there
    /// is no spare, one is created synchronously, using the reserve if the disk is full.
    pub(crate) fn take_segment(&mut self, number: u64) -> Result<Segment> {
        self.ensure_spare()?;
        let Some(spare) = self.spares.pop_front() else { return Err(self.full_error()) };
        let from = FileName::Spare(spare.number).text();
        self.rename(&from, &FileName::Segment(number).text())?;
        self.sync_directory()?;
        Ok(Segment::new(Arc::clone(&self.disk), number, self.segment_bytes, spare.file))
    }

    /// Ensures that a spare exists, shrinking the reserve if necessary. Returns false if the disk is full and
    /// the reserve is exhausted.
    pub(crate) fn ensure_spare(&mut self) -> Result<bool> {
        while self.recycle_one()? {}
        // After a full disk, try again only if the file system reports enough free space.
        let mut should_try = !self.full || self.has_free_space();
        while self.spares.is_empty() {
            if should_try {
                match self.fill_step() {
                    Ok(()) => continue,
                    Err(error) if is_full(&error) => {}
                    Err(error) => return Err(error),
                }
            }
            self.mark_full()?;
            if !self.shrink_reserve()? {
                return Ok(false);
            }
            should_try = true;
        }
        Ok(true)
    }

    /// Records a full disk, and suspends background allocation until there is free space.
    fn mark_full(&mut self) -> Result<()> {
        self.abandon_partial()?;
        self.full = true;
        self.blocked = true;
        Ok(())
    }

    /// True if the file system reports enough space for the next allocation, or cannot report its free space.
    fn has_free_space(&self) -> bool {
        let reserved = self.reserve.as_ref().map_or(0, |reserve| reserve.bytes);
        let missing = if self.spares.len() < self.target_spares {
            self.segment_bytes
        } else {
            self.target_reserve_bytes.saturating_sub(reserved)
        };
        self.disk.free_bytes().map_or(true, |free| free >= missing)
    }

    /// Queues obsolete segments for recycling, oldest first. The heads of all later segments, and the purge
    /// that made these obsolete, must already be durable (P/W4).
    pub(crate) fn retire(&mut self, segments: Vec<Arc<Segment>>) {
        self.retired.extend(segments);
    }

    /// Runs one step of background work. Returns true if more remains. A full disk is not an error.
    pub(crate) fn step(&mut self) -> Result<bool> {
        if self.recycle_one()? {
            return Ok(true);
        }
        // Leave released space to the snapshot, which frees more than it uses.
        if self.blocked || self.released {
            return Ok(false);
        }
        let outcome = if self.spares.len() < self.target_spares {
            self.fill_step().map(|()| true)
        } else {
            self.adjust_reserve().map(|()| false)
        };
        match outcome {
            Ok(true) => Ok(true),
            Ok(false) => {
                if std::mem::take(&mut self.full) {
                    tracing::info!("spare log segments and reserve are allocated again");
                }
                Ok(false)
            }
            Err(error) if is_full(&error) => {
                if !self.full {
                    tracing::warn!(%error, "disk full: cannot allocate spare log segments and the reserve");
                }
                self.mark_full()?;
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    /// Resumes background allocation if it was suspended and there is now free space. Returns true if it did.
    pub(crate) fn retry(&mut self) -> bool {
        if !self.blocked || !self.has_free_space() {
            return false;
        }
        self.blocked = false;
        true
    }

    /// Sets the target size of the reserve, which later steps apply.
    pub(crate) fn set_reserve(&mut self, bytes: u64) {
        self.target_reserve_bytes = bytes;
        self.released = false;
        self.blocked = false;
    }

    /// Returns the reserve to the file system.
    pub(crate) fn release_reserve(&mut self) -> Result<()> {
        self.full = true;
        self.released = true;
        self.resize_reserve(0)
    }

    /// Turns the oldest retired segment into a spare, or removes it if there are enough. Returns false if
    /// there is none or a reader still holds it. Each segment gets its own directory sync, because a gap in
    /// the segment numbers would count as corruption.
    fn recycle_one(&mut self) -> Result<bool> {
        let Some(oldest) = self.retired.pop_front() else { return Ok(false) };
        let segment = match Arc::try_unwrap(oldest) {
            Ok(segment) => segment,
            Err(held) => {
                self.retired.push_front(held);
                return Ok(false);
            }
        };
        self.reuse(&segment.name(), segment.size, segment.file)?;
        Ok(true)
    }

    /// Turns a file that is not part of the log into a spare, or removes it if it is not needed.
    pub(crate) fn reuse(&mut self, name: &str, bytes: u64, file: Box<dyn DiskFile>) -> Result<()> {
        if bytes == self.segment_bytes && self.spares.len() < self.target_spares {
            let number = self.next_number();
            self.rename(name, &FileName::Spare(number).text())?;
            self.spares.push_back(Spare { number, file });
        } else {
            self.remove(name)?;
        }
        self.sync_directory()
    }

    /// Runs one step of zero-filling a spare, creating the file if necessary.
    fn fill_step(&mut self) -> Result<()> {
        let mut partial = match self.partial.take() {
            Some(partial) => partial,
            None => {
                let number = self.next_number();
                let name = FileName::Partial(number).text();
                let file = self.disk.create(&name).map_err(|source| self.error("create", &name, source))?;
                Partial { number, file, filled: 0 }
            }
        };
        let remaining = usize::try_from(self.segment_bytes - partial.filled).unwrap_or(usize::MAX);
        let count = remaining.min(FILL_BYTES);
        let written = write_all_at(&*partial.file, &vec![0; count], partial.filled);
        let synced = written.and_then(|()| partial.file.sync_data());
        partial.filled += count as u64;
        let (number, complete) = (partial.number, partial.filled == self.segment_bytes);
        let name = FileName::Partial(number).text();
        self.partial = Some(partial);
        synced.map_err(|source| self.error("fill", &name, source))?;
        if complete && let Some(partial) = self.partial.take() {
            self.rename(&name, &FileName::Spare(number).text())?;
            self.sync_directory()?;
            self.spares.push_back(Spare { number, file: partial.file });
        }
        Ok(())
    }

    fn abandon_partial(&mut self) -> Result<()> {
        let Some(partial) = self.partial.take() else { return Ok(()) };
        self.remove(&FileName::Partial(partial.number).text())
    }

    fn adjust_reserve(&mut self) -> Result<()> {
        let reserved = self.reserve.as_ref().map_or(0, |reserve| reserve.bytes);
        if reserved == self.target_reserve_bytes {
            return Ok(());
        }
        match self.resize_reserve(self.target_reserve_bytes) {
            Err(Error::Io { source, .. }) if source.kind() == io::ErrorKind::Unsupported => {
                tracing::warn!(
                    "the file system does not support preallocation; no disk space is reserved for the log"
                );
                self.target_reserve_bytes = 0;
                self.resize_reserve(0)
            }
            other => other,
        }
    }

    /// Releases one segment's worth of the reserve. Returns false if the reserve is empty.
    fn shrink_reserve(&mut self) -> Result<bool> {
        match self.reserve.as_ref().map_or(0, |reserve| reserve.bytes) {
            0 => Ok(false),
            bytes => self.resize_reserve(bytes.saturating_sub(self.segment_bytes)).map(|()| true),
        }
    }

    fn resize_reserve(&mut self, bytes: u64) -> Result<()> {
        let reserve = match self.reserve.take() {
            Some(reserve) => reserve,
            None if bytes == 0 => return Ok(()),
            None => {
                let created = self.disk.create(RESERVE_NAME);
                Reserve {
                    file: created.map_err(|source| self.error("create", RESERVE_NAME, source))?,
                    bytes: 0,
                }
            }
        };
        let resized = if bytes > reserve.bytes {
            // A failed allocation may have partly succeeded.
            reserve.file.allocate(bytes).inspect_err(|_| drop(reserve.file.set_size(reserve.bytes)))
        } else {
            reserve.file.set_size(bytes)
        };
        let resized = resized.and_then(|()| reserve.file.sync_data());
        let reserved = if resized.is_ok() { bytes } else { reserve.bytes };
        self.reserve = Some(Reserve { bytes: reserved, ..reserve });
        resized.map_err(|source| self.error("resize", RESERVE_NAME, source))
    }

    fn next_number(&mut self) -> u64 {
        self.next_spare += 1;
        self.next_spare - 1
    }

    fn open(&self, name: &str) -> Result<(Box<dyn DiskFile>, u64)> {
        let opened = self.disk.open(name).and_then(|file| file.size().map(|bytes| (file, bytes)));
        opened.map_err(|source| self.error("open", name, source))
    }

    fn rename(&self, from: &str, to: &str) -> Result<()> {
        self.disk.rename(from, to).map_err(|source| self.error("rename", from, source))
    }

    fn remove(&self, name: &str) -> Result<()> {
        self.disk.remove(name).map_err(|source| self.error("remove", name, source))
    }

    fn sync_directory(&self) -> Result<()> {
        self.disk.sync_directory().map_err(|source| self.error("sync", "", source))
    }

    fn error(&self, action: &'static str, name: &str, source: io::Error) -> Error {
        Error::io(action, self.disk.describe(name), source)
    }

    fn full_error(&self) -> Error {
        Error::Full { folder: self.disk.describe("") }
    }
}

fn is_full(error: &Error) -> bool {
    matches!(error, Error::Io { source, .. } if is_out_of_space(source))
}
