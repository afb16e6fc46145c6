//! The log's state and statistics.

use bytes::Bytes;

use crate::record::Purged;

/// The log's metadata, as callers see it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LogState {
    /// Index of the first entry; `None` if the log has no entries.
    pub first: Option<u64>,
    /// Index of the last entry, or the purged index if no entry follows it. `None` if there has never been an
    /// entry.
    pub last: Option<u64>,
    /// The purge position.
    pub purged: Option<Purged>,
    /// The most recent vote.
    pub vote: Option<Bytes>,
    /// The commit index. Recovery clamps it to `last` (P/W6).
    pub committed: Option<u64>,
}

/// Preallocated disk space (P/W5).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Headroom {
    /// Segments ready for use.
    pub spare_segments: usize,
    /// Bytes allocated as reserve.
    pub reserve_bytes: u64,
    /// An allocation failed for lack of space and has not succeeded since.
    pub full: bool,
    /// The spares and the reserve are exhausted too, so queued operations wait for space.
    pub stalled: bool,
}

/// Values for metrics. Counters start at zero in each process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Number of segments.
    pub segments: usize,
    /// Total size of the segment files.
    pub segment_bytes: u64,
    /// Preallocated disk space.
    pub headroom: Headroom,
    /// Entries held in memory.
    pub cached_entries: usize,
    /// Size of the cached entries.
    pub cached_bytes: u64,
    /// Bytes waiting to be written.
    pub queued_bytes: u64,
    /// Frames written and synced.
    pub frames: u64,
    /// Bytes written in frames, with their padding.
    pub written_bytes: u64,
}
