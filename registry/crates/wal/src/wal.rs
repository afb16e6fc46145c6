//! The thread-safe handle to the log.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::disk::Disk;
use crate::error::Result;
use crate::memory::Shared;
use crate::options::{Identity, Observer, Options};
use crate::queue::Operation;
use crate::record::{Entry, Purged};
use crate::recover::{Recovered, recover};
use crate::status::{Headroom, LogState, Statistics};
use crate::writer::Writer;

/// Called once: with `Ok` when its operation and all earlier ones are durable, or with an error if the log
/// fails. Callbacks run on the writer's thread in queue order, and must not block.
pub type Callback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// The result of [`open`].
#[derive(Debug)]
pub struct Opened {
    /// The handle.
    pub wal: Wal,
    /// The writer, not yet running. Call [`Writer::spawn`], or drive it manually in a simulation.
    pub writer: Writer,
    /// The result of recovery.
    pub recovered: Recovered,
}

/// Opens the log on `disk`. If there is none, creates one with the UUID `create`, or fails with
/// [`Error::Missing`](crate::Error::Missing) if `create` is `None`.
///
/// Recovery truncates an unacknowledged tail and syncs a frame of a new generation, so that the tail can
/// never reappear (P/W3). Damage that precedes acknowledged frames is
/// [`Error::Corrupt`](crate::Error::Corrupt). Blocks while it reads the segments.
pub fn open(
    disk: Arc<dyn Disk>,
    options: Options,
    identity: Identity,
    create: Option<[u8; 16]>,
    observer: Arc<dyn Observer>,
) -> Result<Opened> {
    options.check()?;
    let (shared, parts, recovered) = recover(disk, options, identity, create, observer)?;
    let writer = Writer::new(Arc::clone(&shared), parts);
    Ok(Opened { wal: Wal { shared }, writer, recovered })
}

/// A thread-safe handle to the log, shared by all clones.
///
/// Calls never wait for the disk, except for a [`Wal::read`] of uncached entries. A change is visible to all
/// readers when the call returns, and durable when its callback runs. All changes pass through one queue and
/// reach the disk in call order (P/W5). After a failure, every call returns that error.
///
/// The queue is unbounded, because these calls must not block the Raft core. A caller that appends should
/// compare [`Wal::queued_bytes`] with a limit, and wait for a [`Wal::barrier`] when it is exceeded.
#[derive(Debug, Clone)]
pub struct Wal {
    shared: Arc<Shared>,
}

impl Wal {
    /// Appends consecutive entries directly after the last index. An empty log that was never purged may
    /// start at any index. On an error, nothing is queued and `done` is dropped without being called.
    pub fn append(&self, entries: Vec<Entry>, done: Callback) -> Result<()> {
        self.shared.append(entries, done)
    }

    /// The largest entry that fits in a segment, in bytes. [`Wal::append`] rejects larger ones.
    pub fn max_entry_bytes(&self) -> u64 {
        self.shared.max_entry_bytes()
    }

    /// Stores the vote, at most 1 KiB.
    pub fn set_vote(&self, vote: Bytes, done: Callback) -> Result<()> {
        self.shared.set_vote(vote, done)
    }

    /// Removes all entries with an index above `after`, or all entries if it is `None`.
    pub fn truncate_after(&self, after: Option<u64>) -> Result<()> {
        self.shared.truncate_after(after)
    }

    /// Removes all entries up to and including `purged.index`. If that is beyond the last entry, the log
    /// continues at the next index. The mark is limited to 1 KiB. Does nothing if the index is already
    /// purged. While the log waits for disk space, a purge that frees some overtakes earlier operations.
    pub fn purge(&self, purged: Purged) -> Result<()> {
        self.shared.purge(purged)
    }

    /// Sets the commit index. It is stored in the header of the next frame and causes no write of its own, so
    /// a crash may lose the latest value. That is safe, because the leader sends it again.
    pub fn set_committed(&self, committed: Option<u64>) -> Result<()> {
        self.shared.set_committed(committed)
    }

    /// Calls `done` once everything queued before is durable (P/W6).
    pub fn barrier(&self, done: Callback) -> Result<()> {
        self.shared.push(Operation::Barrier, Some(done))
    }

    /// Reads the available entries of `range`, in order: as many as fit in `max_bytes`, but at least one.
    /// Recent entries come from memory. Older ones are read from the segment files, which blocks.
    pub fn read(&self, range: Range<u64>, max_bytes: u64) -> Result<Vec<Entry>> {
        self.shared.read(range, max_bytes)
    }

    /// The log's current metadata, including queued changes.
    pub fn state(&self) -> LogState {
        self.shared.state()
    }

    /// Bytes that wait in the queue or are being written.
    pub fn queued_bytes(&self) -> u64 {
        self.shared.queued_bytes()
    }

    /// Preallocated disk space (P/W5).
    pub fn headroom(&self) -> Headroom {
        self.shared.headroom()
    }

    /// True while a full disk prevents allocating the spare segments or the reserve. The caller should then
    /// reject registrations, but still allow writes that shrink the state (P/W5).
    pub fn is_full(&self) -> bool {
        self.shared.headroom().full
    }

    /// Resizes the reserve in the background. Nodes use twice the last snapshot, and at least 64 MiB (P/W5).
    pub fn set_reserve_bytes(&self, bytes: u64) -> Result<()> {
        self.shared.push(Operation::SetReserve(bytes), None)
    }

    /// Returns the reserve to the file system, so that a snapshot can be written on a full disk. `done` is
    /// called once the space is released, even if the queue is stalled. Call [`Wal::set_reserve_bytes`] after
    /// the snapshot to allocate it again. Until then the log is [full](Wal::is_full).
    pub fn release_reserve(&self, done: Callback) -> Result<()> {
        self.shared.push(Operation::ReleaseReserve, Some(done))
    }

    /// Retries allocations that failed on a full disk. An idle writer thread also does so every 5 s.
    pub fn retry_allocation(&self) -> Result<()> {
        self.shared.push(Operation::RetryAllocation, None)
    }

    /// Values for metrics.
    pub fn statistics(&self) -> Statistics {
        self.shared.statistics()
    }

    /// Free bytes of the file system.
    pub fn free_bytes(&self) -> io::Result<u64> {
        self.shared.disk.free_bytes()
    }

    /// The error that failed the log, if any.
    pub fn failure(&self) -> Option<crate::Error> {
        self.shared.failure()
    }

    /// Registers a hook that runs after every call that queues an operation. A simulation uses it to wake the
    /// task that drives the [`Writer`]. A writer thread needs no hook.
    pub fn on_queued(&self, hook: Box<dyn Fn() + Send + Sync>) {
        self.shared.on_queued(hook);
    }

    /// Closes the log. The writer finishes the queued operations and stops. Later calls return
    /// [`Error::Closed`](crate::Error::Closed).
    pub fn close(&self) {
        self.shared.close();
    }
}
