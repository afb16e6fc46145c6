//! Reading a log back after a stop of any kind (P/W2, P/W3, P/W4).
//!
//! Frames are followed from the head of the oldest segment: each must verify, carry the log's uuid and the number of
//! its segment, and have the next frame number and no older generation. Where that ends, a frame is expected at F.
//! If a later frame knows F as synced, F was acknowledged and is damaged: refuse. Otherwise F never was acknowledged:
//! the log ends before it, and a frame of a new generation is written and synced there, which makes everything
//! behind it free space. That is done at every start, as the free space behind a clean end looks the same.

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
use crate::record::{Found, HeadRecord, Kind, PurgeRecord, split};
use crate::segment::Segment;

/// Stretch of a file looked through at once for frames behind the end.
const SCAN_BYTES: u64 = 1024 * 1024;

/// Where the log was cut: what follows was never acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cut {
    /// Full name of the file.
    pub file: String,
    /// Offset of the first frame cut off.
    pub offset: u64,
}

/// The last frame that counts, and where the next is expected.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct End {
    pub(crate) segment: u64,
    pub(crate) offset: u64,
    pub(crate) frame: u64,
    pub(crate) generation: u64,
    /// Offset of the last write: of the first frame that no later one knows as synced.
    pub(crate) last_write: u64,
}

/// What following the frames has brought together.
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

    /// Follows the frames through the segments.
    pub(crate) fn follow(&mut self, segments: &Segments) -> Result<()> {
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
                self.take(segment, offset, &header, &payload)?;
                // The head of a segment and the frame behind it are one write.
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
            // The head of the next segment goes on where this one ends, or nothing does.
            if offset == 0 {
                break;
            }
        }
        Ok(())
    }

    /// The frame at `offset`, if it is the one that comes next.
    fn next_frame(&self, segment: &Segment, offset: u64) -> Result<Option<(FrameHeader, Bytes)>> {
        let Some(header) = read_header(segment, offset)? else { return Ok(None) };
        let follows = match self.end {
            Some(end) => header.number == end.frame + 1 && header.generation >= end.generation,
            None => true,
        };
        if !follows || !self.is_ours(segment, &header) {
            return Ok(None);
        }
        Ok(read_verified(segment, offset, &header)?.map(|payload| (header, payload)))
    }

    fn is_ours(&self, segment: &Segment, header: &FrameHeader) -> bool {
        header.segment == segment.number && self.log.is_none_or(|log| log == header.log)
    }

    /// Carries out the records of a frame.
    fn take(&mut self, segment: &Segment, offset: u64, header: &FrameHeader, payload: &Bytes) -> Result<()> {
        let wrong = |reason: String| segment.corrupt(offset, format!("frame {}: {reason}", header.number));
        let records = split(payload).map_err(wrong)?;
        if offset == 0 && !matches!(records.first(), Some(Found { kind: Kind::Head(_), .. })) {
            return Err(wrong("the segment does not start with a header frame".to_owned()));
        }
        for record in records {
            let place = Location {
                segment: segment.number,
                offset: (offset as u32).saturating_add(HEADER_BYTES as u32 + record.offset),
                length: record.length,
            };
            self.take_record(segment, record.kind, place).map_err(|error| match error {
                Error::OutOfOrder { .. } => wrong(error.to_string()),
                other => other,
            })?;
        }
        Ok(())
    }

    fn take_record(&mut self, segment: &Segment, kind: Kind, place: Location) -> Result<()> {
        match kind {
            Kind::Head(head) => {
                self.check_identity(segment, &head)?;
                match self.end {
                    None => self.begin(head),
                    Some(_) => self.check_head(segment, &head, place)?,
                }
            }
            Kind::Entry(entry) => {
                self.bounds.append(entry.index)?;
                self.index.push(entry.index, place);
                // A copy of its own: a slice would keep the whole frame in memory.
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

    /// Starts from the head of the oldest segment. Entries before it are gone with their segments; whether they were
    /// all purged is known at the end.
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

    /// A later head repeats what the frames before it come to: once their segments are recycled, it is all that is known.
    fn check_head(&self, segment: &Segment, head: &HeadRecord, place: Location) -> Result<()> {
        let Bounds { vote, purged, last, .. } = &self.bounds;
        if (&head.vote, head.last) == (vote, *last) && head.purged == purged.as_ref().map(PurgeRecord::from) {
            return Ok(());
        }
        let reason =
            format!("segment header {head:?} does not match the preceding frames ({:?})", self.bounds);
        Err(segment.corrupt(place.offset.into(), reason))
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

    /// Looks through everything behind the end (P/W3): an error if a frame there knows the expected one as synced,
    /// else the cut, if there is a trace of frames that do not count, and the newest generation of any frame: the next
    /// one has to be newer, or they would count behind its first frame.
    pub(crate) fn check_rest(&self, segments: &Segments) -> Result<(Option<Cut>, u64)> {
        let mut newest = self.end.map_or(0, |end| end.generation);
        let begin = self
            .end
            .map_or((segments.keys().next().copied().unwrap_or(0), 0), |end| (end.segment, end.offset));
        let expected = self.end.map_or(1, |end| end.frame + 1);
        let Some(first) = segments.get(&begin.0) else { return Ok((None, newest)) };
        if self.end.is_none() && first.number > 1 {
            // The segments before it were recycled only after its head was durable.
            return Err(first.corrupt(0, "invalid header in the oldest segment"));
        }
        let mut cut = None;
        for segment in segments.range(begin.0..).map(|(_, segment)| segment) {
            let from = if segment.number == begin.0 { begin.1 } else { 0 };
            let mut trace = None;
            for_each_header(segment, from, |offset, header| {
                if !self.is_ours(segment, &header)
                    || self.end.is_some_and(|end| header.generation < end.generation)
                {
                    return Ok(());
                }
                trace.get_or_insert(offset);
                let counts = header.synced >= expected || self.end.is_none();
                if !counts && header.generation <= newest {
                    return Ok(());
                }
                let verifies = read_verified(segment, offset, &header)?.is_some();
                if verifies {
                    newest = newest.max(header.generation);
                }
                if counts && verifies {
                    let reason =
                        format!("frame {expected} is missing, but later frame {} exists", header.number);
                    return Err(first.corrupt(begin.1, reason));
                }
                Ok(())
            })?;
            cut = cut.or_else(|| trace.map(|offset| Cut { file: segment.path(), offset }));
        }
        Ok((cut, newest))
    }

    /// Refuses a log whose oldest segments were taken away.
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

/// Header at `offset`, if one begins there and its frame fits into the segment.
fn read_header(segment: &Segment, offset: u64) -> Result<Option<FrameHeader>> {
    if offset + PAGE_BYTES as u64 > segment.size {
        return Ok(None);
    }
    let header = FrameHeader::parse(&segment.read(offset, HEADER_BYTES)?);
    Ok(header.filter(|header| {
        // The highest numbers are never reached: nothing could follow them.
        let has_next = header.number < u64::MAX && header.generation < u64::MAX;
        has_next && offset + header.padded_bytes() <= segment.size
    }))
}

/// Payload of the frame at `offset`, if it verifies.
fn read_verified(segment: &Segment, offset: u64, header: &FrameHeader) -> Result<Option<Bytes>> {
    let frame = segment.read(offset, header.used_bytes() as usize)?;
    Ok(verifies(&frame).then(|| Bytes::from(frame).slice(HEADER_BYTES..)))
}

/// Calls `found` for every page from `from` on that begins with a header whose frame fits into the segment.
fn for_each_header(
    segment: &Segment,
    from: u64,
    mut found: impl FnMut(u64, FrameHeader) -> Result<()>,
) -> Result<()> {
    let mut offset = from;
    while offset + PAGE_BYTES as u64 <= segment.size {
        let stretch = segment.read(offset, (segment.size - offset).min(SCAN_BYTES) as usize)?;
        for page in stretch.chunks_exact(PAGE_BYTES) {
            let header =
                FrameHeader::parse(page).filter(|header| offset + header.padded_bytes() <= segment.size);
            if let Some(header) = header {
                found(offset, header)?;
            }
            offset += PAGE_BYTES as u64;
        }
    }
    Ok(())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
