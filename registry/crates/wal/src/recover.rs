//! Opens a log after a clean or unclean stop. It replays the segments, discards everything after the last
//! valid frame, and starts a new generation there.

use std::sync::Arc;

use crate::disk::{Disk, write_all_at};
use crate::error::{Error, Result};
use crate::frame::PAGE_BYTES;
use crate::memory::{Memory, Shared};
use crate::options::{Identity, Observer, Options};
use crate::replay::{Cut, End, Replay, Segments};
use crate::segment::{FileName, PURGE_PAGE_BYTES, Segment};
use crate::space::Space;
use crate::status::LogState;
use crate::writer::Tail;

/// The result of recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recovered {
    /// True if there was no log and this call created it.
    pub created: bool,
    /// UUID of the log.
    pub log: [u8; 16],
    /// The recovered state.
    pub state: LogState,
    /// The unacknowledged tail that was truncated, if any.
    pub cut: Option<Cut>,
    /// The generation that this process writes.
    pub generation: u64,
}

/// Recovers or creates the log. Returns the shared state, the writer's state and a report.
pub(crate) fn recover(
    disk: Arc<dyn Disk>,
    options: Options,
    identity: Identity,
    create: Option<[u8; 16]>,
    observer: Arc<dyn Observer>,
) -> Result<(Arc<Shared>, (Tail, Space), Recovered)> {
    let names = disk.list().map_err(|source| Error::io("list", disk.describe(""), source))?;
    let mut segments = open_segments(&disk, &names)?;
    let mut space =
        Space::new(Arc::clone(&disk), options.segment_bytes, options.spare_segments, options.reserve_bytes);
    let mut replay = Replay::new(identity, options.cache_bytes);
    replay.run(&segments)?;
    let (cut, newest_generation) = replay.check_tail(&segments)?;
    replay.check_complete(&disk)?;

    let created = replay.end.is_none();
    if created && create.is_none() {
        return Err(Error::Missing { folder: disk.describe("") });
    }
    space.adopt(&names)?;
    // Segments after the end were started by a previous process and hold no valid frame. Discard the last
    // first, so that a crash leaves no gap.
    let last = replay.end.map_or(0, |end| end.segment);
    for segment in segments.split_off(&(last + 1)).into_values().rev() {
        discard(&mut space, segment)?;
    }
    replay.committed = replay.committed.min(replay.bounds.last);
    let log = replay.log.or(create).unwrap_or_default();
    let tail = begin_generation(&replay, log, newest_generation + 1, &mut segments, &mut space)?;

    let generation = tail.generation;
    let mut memory = Memory::new(replay.bounds, replay.committed, replay.cache, replay.index);
    memory.segments = segments;
    // A crash may have interrupted recycling after a purge. On a full disk, those segments are the only space
    // left.
    space.retire(memory.take_obsolete_segments());
    memory.headroom = space.headroom();
    let shared = Arc::new(Shared::new(disk, options, observer, memory));
    let recovered = Recovered { created, log, state: shared.state(), cut, generation };
    Ok((shared, (tail, space), recovered))
}

/// Opens all segment files, whose numbers must be consecutive.
fn open_segments(disk: &Arc<dyn Disk>, names: &[String]) -> Result<Segments> {
    let mut segments = Segments::new();
    for name in names {
        if let Some(FileName::Segment(number)) = FileName::parse(name) {
            segments.insert(number, Arc::new(Segment::open(disk, number)?));
        }
    }
    if let Some((&u64::MAX, last)) = segments.last_key_value() {
        return Err(last.corrupt(0, "segment number out of range"));
    }
    for (segment, next) in segments.values().zip(segments.values().skip(1)) {
        if segment.number + 1 != next.number {
            let reason =
                format!("the previous segment is missing; the last segment found is {}", segment.path());
            return Err(next.corrupt(0, reason));
        }
    }
    Ok(segments)
}

/// Recycles a segment that holds no valid frame.
fn discard(space: &mut Space, segment: Arc<Segment>) -> Result<()> {
    let name = segment.name();
    // No reader can hold it yet.
    match Arc::try_unwrap(segment) {
        Ok(segment) => space.reuse(&name, segment.size, segment.file),
        Err(held) => Err(held.corrupt(0, "still in use while the log is opened")),
    }
}

/// Writes and syncs the first frame of a new generation at the end of the log, in a new segment if necessary.
fn begin_generation(
    replay: &Replay,
    log: [u8; 16],
    generation: u64,
    segments: &mut Segments,
    space: &mut Space,
) -> Result<Tail> {
    let end = replay.end.unwrap_or_default();
    if let Some(last) = segments.get(&end.segment) {
        rewrite_last(last, end)?;
    }
    let last = segments.get(&end.segment).cloned();
    let mut tail = Tail {
        log,
        identity: replay.identity,
        // A new log has no segment yet.
        segment: match last {
            Some(last) => last,
            None => new_segment(end.segment + 1, segments, space)?,
        },
        offset: end.offset,
        generation,
        next_frame: end.frame + 1,
        synced: end.frame,
        bounds: replay.bounds.clone(),
    };
    if tail.offset + PAGE_BYTES as u64 + PURGE_PAGE_BYTES > tail.segment.size {
        if !space.ensure_spare()? {
            // The segment and the disk are both full. No stale frame after the end can become valid later:
            // there is no further segment, and any frame in the purge page was rejected at the only position
            // where it could count. The first write may therefore start the generation.
            return Ok(tail);
        }
        tail.segment = new_segment(end.segment + 1, segments, space)?;
        tail.offset = 0;
    }
    let number = tail.next_frame;
    let head = tail.head(Vec::new(), number, tail.segment.number, replay.committed);
    tail.write(&head, number)?;
    Ok(tail)
}

/// Rewrites and syncs the last write, which may exist only in the page cache if the process was killed before
/// the sync or the sync failed. After a failed sync the kernel treats the pages as clean, so another sync
/// alone would do nothing. The bytes are identical, so a power loss cannot damage an acknowledged sector.
fn rewrite_last(segment: &Segment, end: End) -> Result<()> {
    let bytes = segment.read(end.last_write, (end.offset - end.last_write) as usize)?;
    let written = write_all_at(&*segment.file, &bytes, end.last_write);
    written.map_err(|source| segment.error("write", source))?;
    segment.file.sync_data().map_err(|source| segment.error("sync", source))
}

fn new_segment(number: u64, segments: &mut Segments, space: &mut Space) -> Result<Arc<Segment>> {
    let segment = Arc::new(space.take_segment(number)?);
    segments.insert(number, Arc::clone(&segment));
    Ok(segment)
}
