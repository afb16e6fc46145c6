//! The writer takes batches from the queue, writes each as one frame, syncs once and runs the callbacks in
//! order.
//!
//! It has no thread until [`Writer::spawn`] is called. A simulation instead calls [`Writer::take_batch`],
//! [`Writer::run_once`] and [`Writer::step`] from a task, and controls how long a sync takes.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use registry_bug::bug;

use crate::bounds::Bounds;
use crate::disk::write_all_at;
use crate::error::{Error, Result};
use crate::frame::{FrameBuilder, FrameHeader, HEADER_BYTES, PAGE_BYTES, WRITE_FORMAT};
use crate::index::Location;
use crate::memory::{Shared, Work};
use crate::options::Identity;
use crate::queue::{Operation, Queued, committed_before};
use crate::record::{Entry, Purged, Record};
use crate::segment::{PURGE_PAGE_BYTES, Segment};
use crate::space::Space;

/// How long an idle thread waits before it retries allocations that failed on a full disk.
const IDLE_WAIT: Duration = Duration::from_secs(5);

/// Retry interval while writes are blocked by a full disk.
const STALL_WAIT: Duration = Duration::from_millis(250);

/// The operations of one frame, in queue order.
#[derive(Debug)]
pub struct Batch {
    operations: Vec<Queued>,
    committed: Option<u64>,
    /// Bytes that the frame must leave free at the end of the segment.
    keep_free_bytes: u64,
}

impl Drop for Batch {
    /// Fails the callbacks of a batch that was never written, so that no caller waits forever.
    fn drop(&mut self) {
        run_callbacks(std::mem::take(&mut self.operations), &Err(Error::Closed));
    }
}

impl Batch {
    /// An upper bound on the segment space that the batch needs.
    fn required_bytes(&self) -> u64 {
        let payload: u64 = self.operations.iter().map(|queued| queued.operation.cost()).sum();
        (HEADER_BYTES as u64 + payload).next_multiple_of(PAGE_BYTES as u64) + self.keep_free_bytes
    }
}

/// The position and header fields of the next frame.
#[derive(Debug)]
pub(crate) struct Tail {
    pub(crate) log: [u8; 16],
    pub(crate) identity: Identity,
    pub(crate) segment: Arc<Segment>,
    /// Offset of the next frame in the segment.
    pub(crate) offset: u64,
    pub(crate) generation: u64,
    /// Number of the next frame.
    pub(crate) next_frame: u64,
    /// Highest frame known durable.
    pub(crate) synced: u64,
    /// The log's metadata as of the frames written so far.
    pub(crate) bounds: Bounds,
}

impl Tail {
    /// Appends a head frame to `buffer`. One starts every segment and every generation.
    pub(crate) fn head(&self, buffer: Vec<u8>, number: u64, segment: u64, committed: Option<u64>) -> Vec<u8> {
        let Bounds { vote, purged, last, .. } = &self.bounds;
        let mut builder = FrameBuilder::new(buffer);
        builder.push(&Record::head(&self.identity, vote.clone(), purged.as_ref(), *last));
        builder.finish(&self.header(number, segment, committed))
    }

    fn header(&self, number: u64, segment: u64, committed: Option<u64>) -> FrameHeader {
        FrameHeader {
            log: self.log,
            segment,
            generation: self.generation,
            number,
            synced: self.synced,
            committed,
            // Set by the builder.
            length: 0,
            format: WRITE_FORMAT,
        }
    }

    /// Writes whole frames up to number `last_frame` at the tail and syncs them.
    pub(crate) fn write(&mut self, bytes: &[u8], last_frame: u64) -> Result<()> {
        let segment = &self.segment;
        write_all_at(&*segment.file, bytes, self.offset).map_err(|source| segment.error("write", source))?;
        if !bug("no-sync") {
            segment.file.sync_data().map_err(|source| segment.error("sync", source))?;
        }
        self.offset += bytes.len() as u64;
        self.next_frame = last_frame + 1;
        self.synced = last_frame;
        Ok(())
    }
}

/// An index update, collected while a frame is built and applied after the sync.
#[derive(Debug)]
enum IndexChange {
    /// The entry's index, offset in the frame, and length.
    Push(u64, u32, u32),
    Truncate(Option<u64>),
    Purge(u64),
}

/// The single writer of a log. Dropping it closes the log.
#[derive(Debug)]
pub struct Writer {
    shared: Arc<Shared>,
    tail: Tail,
    space: Space,
    /// Reused between frames, to avoid an allocation of up to 1 MiB per batch.
    buffer: Vec<u8>,
}

impl Writer {
    pub(crate) fn new(shared: Arc<Shared>, (tail, space): (Tail, Space)) -> Writer {
        Writer { shared, tail, space, buffer: Vec::new() }
    }

    /// Runs the writer on a dedicated thread until the log is closed or fails.
    pub fn spawn(self) -> io::Result<JoinHandle<()>> {
        std::thread::Builder::new().name("wal".to_owned()).spawn(move || self.run())
    }

    fn run(mut self) {
        let mut has_work = true;
        loop {
            // Background work runs only while the queue is empty, or when no spare segment is ready.
            let outcome = match self.shared.wait(if has_work { Duration::ZERO } else { IDLE_WAIT }) {
                Work::Closed => return,
                Work::Nothing if has_work => self.step().map(|remaining| has_work = remaining),
                Work::Nothing => {
                    has_work = self.space.retry();
                    Ok(())
                }
                Work::Queued => self.run_queued().map(|()| has_work = true),
            };
            if outcome.is_err() {
                return;
            }
        }
    }

    fn run_queued(&mut self) -> Result<()> {
        match self.take_batch() {
            Some(batch) => self.run_once(batch)?,
            None => return self.stall(),
        }
        if self.space.needs_spare() {
            self.step()?;
        }
        Ok(())
    }

    /// Handles a queue that yielded no batch, because the disk is full or the log has failed.
    fn stall(&mut self) -> Result<()> {
        if let Some(failure) = self.shared.failure() {
            return Err(failure);
        }
        if self.shared.memory.lock().is_closed() {
            // Otherwise the queued callbacks would never run.
            self.fail(&Error::Closed, Vec::new());
            return Err(Error::Closed);
        }
        std::thread::sleep(STALL_WAIT);
        Ok(())
    }

    /// Takes the next batch from the queue: at most `batch_bytes` of [`Options`](crate::Options), or a single
    /// larger entry. Returns `None` if the queue is empty, the batch must wait for disk space
    /// ([`Headroom::stalled`], P/W5) or the log has failed.
    ///
    /// [`Headroom::stalled`]: crate::Headroom::stalled
    pub fn take_batch(&mut self) -> Option<Batch> {
        let mut batch = {
            let mut memory = self.shared.memory.lock();
            let operations = memory.take(self.shared.batch_bytes());
            let committed = memory.committed_on_disk();
            (!operations.is_empty()).then_some(Batch {
                operations,
                committed,
                keep_free_bytes: PURGE_PAGE_BYTES,
            })?
        };
        let has_space = if self.needs_segment(&batch) { self.space.ensure_spare() } else { Ok(true) };
        let operations = match has_space {
            Ok(true) => return Some(batch),
            Ok(false) => std::mem::take(&mut batch.operations),
            Err(error) => {
                self.fail(&error, std::mem::take(&mut batch.operations));
                return None;
            }
        };
        let mut memory = self.shared.memory.lock();
        memory.put_back(operations);
        let has_page = self.tail.offset + PURGE_PAGE_BYTES <= self.tail.segment.size;
        if let Some(urgent) = memory.take_urgent(has_page) {
            let committed = memory.committed_on_disk();
            return Some(Batch { operations: vec![urgent], committed, keep_free_bytes: 0 });
        }
        if !memory.headroom.stalled {
            tracing::error!(
                "disk full and log reserve exhausted; writes are blocked until space is available"
            );
        }
        memory.headroom = crate::Headroom { stalled: true, ..self.space.headroom() };
        None
    }

    fn needs_segment(&self, batch: &Batch) -> bool {
        batch.operations.iter().any(|queued| queued.operation.is_recorded())
            && self.tail.offset + batch.required_bytes() > self.tail.segment.size
    }

    /// Makes a batch durable with one write and one sync, then runs its callbacks in order. After an error
    /// the log has failed, all pending callbacks have received the error, and the writer is unusable.
    pub fn run_once(&mut self, mut batch: Batch) -> Result<()> {
        let written = match self.shared.failure() {
            Some(failure) => Err(failure),
            None => self.write(&batch),
        };
        let operations = std::mem::take(&mut batch.operations);
        match &written {
            Ok(()) => run_callbacks(operations, &written),
            Err(error) => self.fail(error, operations),
        }
        written
    }

    /// Runs one step of background work: recycling a segment, filling a spare or allocating the reserve.
    /// Writes at most 1 MiB, and returns true if more work remains. Errors are handled as in
    /// [`Writer::run_once`]; a full disk is not an error.
    pub fn step(&mut self) -> Result<bool> {
        let outcome = self.space.step();
        self.shared.memory.lock().headroom = self.space.headroom();
        outcome.inspect_err(|error| self.fail(error, Vec::new()))
    }

    fn write(&mut self, batch: &Batch) -> Result<()> {
        let mut changes = Vec::with_capacity(batch.operations.len());
        let mut frame_at = None;
        if batch.operations.iter().any(|queued| queued.operation.is_recorded()) {
            frame_at = Some(self.write_frame(batch, &mut changes)?);
        }
        for queued in &batch.operations {
            match queued.operation {
                Operation::SetReserve(bytes) => self.space.set_reserve(bytes),
                Operation::ReleaseReserve => self.space.release_reserve()?,
                Operation::RetryAllocation => drop(self.space.retry()),
                _ => {}
            }
        }
        self.finish_batch(batch, changes, frame_at);
        Ok(())
    }

    /// Builds, writes and syncs the frame, in a new segment if it might not fit. Returns the frame's offset
    /// and the number of bytes written.
    fn write_frame(&mut self, batch: &Batch, changes: &mut Vec<IndexChange>) -> Result<(u64, u64)> {
        let mut number = self.tail.next_frame;
        let mut buffer = std::mem::take(&mut self.buffer);
        if self.tail.offset + batch.required_bytes() > self.tail.segment.size {
            // The new segment's head and the frame share one write and one sync.
            let segment = self.space.take_segment(self.tail.segment.number + 1)?;
            // A power loss may keep only the head, so its commit index must not pass a truncation in this
            // batch.
            let committed = committed_before(batch.operations.iter(), batch.committed);
            buffer = self.tail.head(buffer, number, segment.number, committed);
            self.tail.segment = Arc::new(segment);
            self.tail.offset = 0;
            number += 1;
        }
        let frame_at = buffer.len();
        let mut builder = FrameBuilder::new(buffer);
        for queued in &batch.operations {
            let purged = self.tail.bounds.purged_index();
            let Some(record) = record_of(&queued.operation, purged) else { continue };
            let position = builder.push(&record);
            changes.extend(apply_operation(&mut self.tail.bounds, &queued.operation, position)?);
        }
        let mut bytes = builder.finish(&self.tail.header(number, self.tail.segment.number, batch.committed));
        let frame_offset = self.tail.offset + frame_at as u64;
        let length = bytes.len() as u64;
        self.shared.observer.sync_started(length);
        self.tail.write(&bytes, number)?;
        self.shared.observer.sync_finished();
        bytes.clear();
        self.buffer = bytes;
        Ok((frame_offset, length))
    }

    /// Adds the durable changes to the index, and retires obsolete segments.
    fn finish_batch(&mut self, batch: &Batch, changes: Vec<IndexChange>, frame_at: Option<(u64, u64)>) {
        let active = self.tail.segment.number;
        let mut memory = self.shared.memory.lock();
        memory.segments.entry(active).or_insert_with(|| Arc::clone(&self.tail.segment));
        let (frame_offset, frame_bytes) = frame_at.unwrap_or((0, 0));
        let mut truncations = 0;
        for change in changes {
            match change {
                IndexChange::Push(index, offset, length) => {
                    let offset = frame_offset as u32 + offset;
                    memory.index.push(index, Location { segment: active, offset, length });
                }
                IndexChange::Truncate(after) => {
                    truncations += 1;
                    memory.index.truncate_after(after);
                }
                IndexChange::Purge(upto) => memory.index.purge(upto),
            }
        }
        memory.frames += u64::from(frame_at.is_some());
        memory.written_bytes += frame_bytes;
        memory.finish_batch(truncations, batch.operations.iter().map(|queued| queued.operation.cost()).sum());
        self.space.retire(memory.take_obsolete_segments());
        memory.headroom = self.space.headroom();
    }

    fn fail(&self, error: &Error, operations: Vec<Queued>) {
        let waiting = self.shared.fail(error);
        let first = waiting.is_some();
        run_callbacks(operations, &Err(error.clone()));
        run_callbacks(waiting.unwrap_or_default(), &Err(error.clone()));
        if first {
            tracing::error!(%error, "the log failed");
            self.shared.observer.failed(error);
        }
    }
}

impl Drop for Writer {
    /// Fails the queued callbacks, so that no caller waits forever.
    fn drop(&mut self) {
        run_callbacks(self.shared.fail(&Error::Closed).unwrap_or_default(), &Err(Error::Closed));
    }
}

fn run_callbacks(operations: Vec<Queued>, outcome: &Result<()>) {
    for done in operations.into_iter().filter_map(|queued| queued.done) {
        done(outcome.clone().map_err(io::Error::from));
    }
}

/// The record to write for an operation, if any.
fn record_of(operation: &Operation, purged: Option<u64>) -> Option<Record> {
    match operation {
        // Already covered by a purge that overtook the queue.
        Operation::Append(Entry { index, .. }) | Operation::Purge(Purged { index, .. })
            if Some(*index) <= purged =>
        {
            None
        }
        Operation::Append(entry) => Some(Record::entry(entry)),
        Operation::Vote(vote) => Some(Record::vote(vote.clone())),
        Operation::Truncate(after) => Some(Record::truncate(*after)),
        Operation::Purge(purged) => Some(Record::purge(purged)),
        Operation::Barrier
        | Operation::SetReserve(_)
        | Operation::ReleaseReserve
        | Operation::RetryAllocation => None,
    }
}

/// Applies an operation to `bounds` and returns its effect on the index. Operations were validated when they
/// were queued, so an error here is a bug that must not reach the disk.
fn apply_operation(
    bounds: &mut Bounds,
    operation: &Operation,
    (offset, length): (u32, u32),
) -> Result<Option<IndexChange>> {
    Ok(match operation {
        Operation::Append(entry) => {
            bounds.append(entry.index)?;
            Some(IndexChange::Push(entry.index, offset, length))
        }
        Operation::Vote(vote) => {
            bounds.vote = Some(vote.clone());
            None
        }
        Operation::Truncate(after) => {
            bounds.truncate_after(*after)?;
            Some(IndexChange::Truncate(*after))
        }
        Operation::Purge(purged) => {
            bounds.purge(purged.clone());
            Some(IndexChange::Purge(purged.index))
        }
        Operation::Barrier
        | Operation::SetReserve(_)
        | Operation::ReleaseReserve
        | Operation::RetryAllocation => None,
    })
}
