//! Replays a log after a clean or unclean stop (P/W2, P/W3, P/W4).
//!
//! Replay starts at the head of the oldest segment. Each frame must pass its checksum, carry the log's UUID
//! and its segment's number, have the next frame number, and not belong to an older generation. Let F be the
//! first frame that is missing or invalid.
//!
//! If a later frame records F as synced, F was acknowledged and the log is corrupt. Otherwise F was never
//! acknowledged, and the log ends before it. A frame of a new generation is then written and synced in its
//! place, which turns everything after it into free space. This happens at every start, because the free
//! space after a clean end looks the same as a torn tail.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::bounds::Bounds;
use crate::cache::Cache;
use crate::disk::Disk;
use crate::error::{Error, Result};
use crate::frame::{FORMAT, FrameHeader, HEADER_BYTES, PAGE_BYTES, verifies};
use crate::index::{Index, Location};
use crate::options::Identity;
use crate::record::{DecodedRecord, HeadRecord, Kind, PurgeRecord, split};
use crate::segment::Segment;

/// Bytes read at a time when scanning for frames after the end.
const SCAN_BYTES: u64 = 1024 * 1024;

/// Where the log's unacknowledged tail was truncated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cut {
    /// Path of the file.
    pub file: String,
    /// Offset of the first discarded frame.
    pub offset: u64,
}

/// The last valid frame, and the position of the next.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct End {
    pub(crate) segment: u64,
    pub(crate) offset: u64,
    pub(crate) frame: u64,
    pub(crate) generation: u64,
    /// Offset of the last write, which starts at the first frame that no later frame records as synced.
    pub(crate) last_write: u64,
}

/// The state accumulated during replay.
pub(crate) struct Replay {
    pub(crate) identity: Identity,
    pub(crate) log: Option<[u8; 16]>,
    pub(crate) end: Option<End>,
    pub(crate) bounds: Bounds,
    pub(crate) committed: Option<u64>,
    pub(crate) index: Index,
    pub(crate) cache: Cache,
}

pub(crate) type Segments = BTreeMap<u64, Arc<Segment>>;

impl Replay {
    pub(crate) fn new(identity: Identity, cache_bytes: u64) -> Replay {
        Replay {
            identity,
            log: None,
            end: None,
            bounds: Bounds::default(),
            committed: None,
            index: Index::default(),
            cache: Cache::new(cache_bytes),
        }
    }

    /// Replays all valid frames, in order.
    pub(crate) fn run(&mut self, segments: &Segments) -> Result<()> {
        for segment in segments.values() {
            let mut offset = 0;
            while let Some((header, payload)) = self.next_frame(segment, offset)? {
                if !(1..=FORMAT).contains(&header.format) {
                    return Err(Error::Format {
                        file: segment.path(),
                        found: header.format,
                        supported: FORMAT,
                    });
                }
                self.apply_frame(segment, offset, &header, &payload)?;
                // A segment's head frame and the frame after it are a single write.
                let last_write = match self.end {
                    Some(end) if end.segment == segment.number && header.synced < end.frame => end.last_write,
                    _ => offset,
                };
                offset += header.padded_bytes();
                self.log = Some(header.log);
                self.committed = header.committed;
                let (segment, frame) = (segment.number, header.number);
                self.end = Some(End { segment, offset, frame, generation: header.generation, last_write });
            }
            // A segment without a valid head frame ends the log.
            if offset == 0 {
                break;
            }
        }
        Ok(())
    }

    /// The frame at `offset`, if it is valid and next in sequence.
    fn next_frame(&self, segment: &Segment, offset: u64) -> Result<Option<(FrameHeader, Bytes)>> {
        let Some(header) = read_header(segment, offset)? else { return Ok(None) };
        let follows = match self.end {
            Some(end) => header.number == end.frame + 1 && header.generation >= end.generation,
            None => true,
        };
        if !follows || !self.belongs_to(segment, &header) {
            return Ok(None);
        }
        Ok(read_verified(segment, offset, &header)?.map(|payload| (header, payload)))
    }

    fn belongs_to(&self, segment: &Segment, header: &FrameHeader) -> bool {
        header.segment == segment.number && self.log.is_none_or(|log| log == header.log)
    }

    /// Applies the records of a frame.
    fn apply_frame(
        &mut self,
        segment: &Segment,
        offset: u64,
        header: &FrameHeader,
        payload: &Bytes,
    ) -> Result<()> {
        let corrupt = |reason: String| segment.corrupt(offset, format!("frame {}: {reason}", header.number));
        let records = split(payload).map_err(corrupt)?;
        if offset == 0 && !matches!(records.first(), Some(DecodedRecord { kind: Kind::Head(_), .. })) {
            return Err(corrupt("the segment does not start with a header frame".to_owned()));
        }
        for record in records {
            let location = Location {
                segment: segment.number,
                offset: (offset as u32).saturating_add(HEADER_BYTES as u32 + record.offset),
                length: record.length,
            };
            self.apply_record(segment, record.kind, location).map_err(|error| match error {
                Error::OutOfOrder { .. } => corrupt(error.to_string()),
                other => other,
            })?;
        }
        Ok(())
    }

    fn apply_record(&mut self, segment: &Segment, kind: Kind, location: Location) -> Result<()> {
        match kind {
            Kind::Head(head) => {
                self.check_identity(segment, &head)?;
                match self.end {
                    None => self.begin(head),
                    Some(_) => self.check_head(segment, &head, location)?,
                }
            }
            Kind::Entry(entry) => {
                self.bounds.append(entry.index)?;
                self.index.push(entry.index, location);
                // Copy the data, because a slice would keep the whole frame in memory.
                self.cache.push(entry.index, Bytes::copy_from_slice(&entry.data));
                self.cache.evict(self.index.end());
            }
            Kind::Vote(vote) => self.bounds.vote = Some(vote),
            Kind::Truncate(truncate) => {
                self.bounds.truncate_after(truncate.after)?;
                self.index.truncate_after(truncate.after);
                self.cache.truncate(truncate.after.map_or(0, |after| after.saturating_add(1)));
            }
            Kind::Purge(purge) => {
                self.index.purge(purge.index);
                self.cache.purge(purge.index.saturating_add(1));
                self.bounds.purge(purge.into());
            }
        }
        Ok(())
    }

    /// Initializes the state from the head of the oldest segment. Earlier entries were in recycled segments,
    /// and `check_complete` later verifies that all of them were purged.
    fn begin(&mut self, head: HeadRecord) {
        let next = head.last.map(|last| last.saturating_add(1));
        let first = match &head.purged {
            Some(purged) => Some(purged.index.saturating_add(1)),
            None => head.last.map(|_| 0),
        };
        self.bounds = Bounds { vote: head.vote, purged: head.purged.map(Into::into), last: head.last, first };
        self.index = Index::starting_at(next);
        self.cache.truncate(0);
        self.cache.purge(next.unwrap_or(0));
    }

    /// A later head must match the replayed state, because it is the only record left once earlier segments
    /// are recycled.
    fn check_head(&self, segment: &Segment, head: &HeadRecord, location: Location) -> Result<()> {
        let Bounds { vote, purged, last, .. } = &self.bounds;
        if (&head.vote, head.last) == (vote, *last) && head.purged == purged.as_ref().map(PurgeRecord::from) {
            return Ok(());
        }
        let reason =
            format!("segment header {head:?} does not match the preceding frames ({:?})", self.bounds);
        Err(segment.corrupt(location.offset.into(), reason))
    }

    fn check_identity(&self, segment: &Segment, head: &HeadRecord) -> Result<()> {
        let Identity { cluster_id, raft_id, disk_id } = self.identity;
        let foreign = |field, found: String, expected: String| {
            Err(Error::Foreign { file: segment.path(), field, found, expected })
        };
        if head.cluster_id != cluster_id.as_slice() {
            return foreign("cluster id", hex(&head.cluster_id), hex(&cluster_id));
        }
        if head.raft_id != raft_id {
            return foreign("raft id", head.raft_id.to_string(), raft_id.to_string());
        }
        if head.disk_id != disk_id.as_slice() {
            return foreign("disk id", hex(&head.disk_id), hex(&disk_id));
        }
        Ok(())
    }

    /// Scans everything after the last valid frame (P/W3). Fails if a frame there records the missing frame
    /// as synced.
    ///
    /// Otherwise returns the position of any discarded frames, and the newest generation seen. The next
    /// generation must be higher, or those frames could become valid after its first frame.
    pub(crate) fn check_tail(&self, segments: &Segments) -> Result<(Option<Cut>, u64)> {
        let mut newest = self.end.map_or(0, |end| end.generation);
        let begin = self
            .end
            .map_or((segments.keys().next().copied().unwrap_or(0), 0), |end| (end.segment, end.offset));
        let expected = self.end.map_or(1, |end| end.frame + 1);
        let Some(first) = segments.get(&begin.0) else { return Ok((None, newest)) };
        if self.end.is_none() && first.number > 1 {
            // Earlier segments are recycled only after this one's head is durable.
            return Err(first.corrupt(0, "invalid header in the oldest segment"));
        }
        let mut cut = None;
        for segment in segments.range(begin.0..).map(|(_, segment)| segment) {
            let from = if segment.number == begin.0 { begin.1 } else { 0 };
            let mut first_discarded = None;
            for_each_header(segment, from, |offset, header| {
                if !self.belongs_to(segment, &header)
                    || self.end.is_some_and(|end| header.generation < end.generation)
                {
                    return Ok(());
                }
                first_discarded.get_or_insert(offset);
                let proves_loss = header.synced >= expected || self.end.is_none();
                if !proves_loss && header.generation <= newest {
                    return Ok(());
                }
                let verifies = read_verified(segment, offset, &header)?.is_some();
                if verifies {
                    newest = newest.max(header.generation);
                }
                if proves_loss && verifies {
                    let reason =
                        format!("frame {expected} is missing, but later frame {} exists", header.number);
                    return Err(first.corrupt(begin.1, reason));
                }
                Ok(())
            })?;
            cut = cut.or_else(|| first_discarded.map(|offset| Cut { file: segment.path(), offset }));
        }
        Ok((cut, newest))
    }

    /// Rejects a log whose oldest segments are missing.
    pub(crate) fn check_complete(&self, disk: &Arc<dyn Disk>) -> Result<()> {
        let Bounds { first, last, .. } = self.bounds;
        let (Some(first), Some(available)) = (first, self.index.first()) else { return Ok(()) };
        if last.is_some_and(|last| first <= last) && available > first {
            let reason = format!("the segments with entries {first} to {} are missing", available - 1);
            return Err(Error::Corrupt { file: disk.describe(""), offset: 0, reason });
        }
        Ok(())
    }
}

/// The header at `offset`, if there is one and its frame fits in the segment.
fn read_header(segment: &Segment, offset: u64) -> Result<Option<FrameHeader>> {
    if offset + PAGE_BYTES as u64 > segment.size {
        return Ok(None);
    }
    let header = FrameHeader::parse(&segment.read(offset, HEADER_BYTES)?);
    Ok(header.filter(|header| {
        // A real log never reaches the maximum values, which would have no successor.
        let has_next = header.number < u64::MAX && header.generation < u64::MAX;
        has_next && offset + header.padded_bytes() <= segment.size
    }))
}

/// Payload of the frame at `offset`, if it verifies.
fn read_verified(segment: &Segment, offset: u64, header: &FrameHeader) -> Result<Option<Bytes>> {
    let frame = segment.read(offset, header.used_bytes() as usize)?;
    Ok(verifies(&frame).then(|| Bytes::from(frame).slice(HEADER_BYTES..)))
}

/// Calls `visit` for every page, starting at `from`, that begins with a header whose frame fits in the
/// segment.
fn for_each_header(
    segment: &Segment,
    from: u64,
    mut visit: impl FnMut(u64, FrameHeader) -> Result<()>,
) -> Result<()> {
    let mut offset = from;
    while offset + PAGE_BYTES as u64 <= segment.size {
        let chunk = segment.read(offset, (segment.size - offset).min(SCAN_BYTES) as usize)?;
        for page in chunk.chunks_exact(PAGE_BYTES) {
            let header =
                FrameHeader::parse(page).filter(|header| offset + header.padded_bytes() <= segment.size);
            if let Some(header) = header {
                visit(offset, header)?;
            }
            offset += PAGE_BYTES as u64;
        }
    }
    Ok(())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
