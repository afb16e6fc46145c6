//! Sizes, identity and the observer of a log.

use crate::error::{Error, Result};
use crate::frame::PAGE_BYTES;

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;

/// The smallest segment: a head page and a few more. Only tests use this size.
const SEGMENT_BYTES_MIN: u64 = 64 * KIB;
/// The largest segment. Offsets within a segment are 32 bits, and recovery has to scan it.
const SEGMENT_BYTES_MAX: u64 = 1024 * MIB;

/// Sizes of a log.
#[derive(Debug, Clone)]
pub struct Options {
    /// Size of a segment file: a multiple of 4 KiB from 64 KiB to 1 GiB. Nodes default to 64 MiB, and tests
    /// and `dev` use 4 MiB (P/S2). It may change between restarts; existing segments keep their size.
    pub segment_bytes: u64,
    /// Size of the cache of recent entries. Entries that are not yet durable are kept even beyond this limit.
    pub cache_bytes: u64,
    /// Maximum payload of a batch, which bounds the duration of one write and sync. A larger entry forms a
    /// batch of its own.
    pub batch_bytes: u64,
    /// Number of spare segments, which are preallocated in the background. Nodes keep two (P/W5).
    pub spare_segments: usize,
    /// Disk space reserved for use when the disk is full. Nodes keep at least 64 MiB, or twice the last
    /// snapshot (P/W5). See [`Wal::set_reserve_bytes`](crate::Wal::set_reserve_bytes).
    pub reserve_bytes: u64,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            segment_bytes: 64 * MIB,
            cache_bytes: 64 * MIB,
            batch_bytes: MIB,
            spare_segments: 2,
            reserve_bytes: 64 * MIB,
        }
    }
}

impl Options {
    /// Minimal segments and batches and no reserve, for tests and simulations.
    pub fn small() -> Options {
        Options {
            segment_bytes: SEGMENT_BYTES_MIN,
            cache_bytes: 64 * KIB,
            batch_bytes: 16 * KIB,
            spare_segments: 2,
            reserve_bytes: 0,
        }
    }

    /// Validates the options.
    ///
    /// # Errors
    /// [`Error::Option`], which states the allowed values.
    pub fn check(&self) -> Result<()> {
        let page = PAGE_BYTES as u64;
        let size = self.segment_bytes;
        if !(SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&size) || !size.is_multiple_of(page) {
            return Err(Error::Option {
                name: "segment_bytes",
                value: size,
                requirement: "must be a multiple of 4096 between 65536 and 1073741824",
            });
        }
        Ok(())
    }
}

/// The owner of a log, recorded at the start of every segment (P/W4).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// UUID of the cluster.
    pub cluster_id: [u8; 16],
    /// Raft ID of this member.
    pub raft_id: u64,
    /// Random ID of the data directory.
    pub disk_id: [u8; 16],
}

/// Receives events from the writer, on the writer's thread. The log has no clock, so an observer measures
/// sync latency itself between the first two calls.
pub trait Observer: Send + Sync + 'static {
    /// A batch of this size is about to be written and synced.
    fn sync_started(&self, _bytes: u64) {}
    /// The batch is durable. Its callbacks run next.
    fn sync_finished(&self) {}
    /// The log has failed permanently, and the node must stop. Called once, after all pending callbacks have
    /// received the error.
    fn failed(&self, _error: &Error) {}
}

/// An [`Observer`] that ignores everything.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoObserver;

impl Observer for NoObserver {}
