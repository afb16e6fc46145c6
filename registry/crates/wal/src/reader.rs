//! Reads uncached entries from segment files. A read is planned under the lock and performed outside it.

use std::sync::Arc;

use bytes::Bytes;

use crate::error::Result;
use crate::index::Location;
use crate::record::{Entry, decode_entry};
use crate::segment::Segment;

/// Maximum size of one read. Adjacent entries are read together, and a lagging follower requests about this
/// much.
const READ_BYTES_MAX: u64 = 1024 * 1024;

/// An entry to be read. Holding the segment keeps its file from being recycled.
#[derive(Debug)]
pub(crate) struct PlannedRead {
    pub(crate) index: u64,
    pub(crate) location: Location,
    pub(crate) segment: Arc<Segment>,
}

impl PlannedRead {
    fn end(&self) -> u64 {
        u64::from(self.location.offset) + u64::from(self.location.length)
    }
}

/// Reads the planned entries in order, verifying the index and checksum of each.
pub(crate) fn read_entries(plan: &[PlannedRead]) -> Result<Vec<Entry>> {
    let mut entries = Vec::with_capacity(plan.len());
    let mut rest = plan;
    while let Some(first) = rest.first() {
        let begin = u64::from(first.location.offset);
        let fits_in_read = |next: &&PlannedRead| {
            next.segment.number == first.segment.number && next.end() - begin <= READ_BYTES_MAX
        };
        // The first entry is read regardless of its size.
        let count = 1 + rest[1..].iter().take_while(fits_in_read).count();
        let (group, others) = rest.split_at(count);
        let end = group.last().map_or(begin, PlannedRead::end);
        let bytes = Bytes::from(first.segment.read(begin, (end - begin) as usize)?);
        for planned in group {
            let from = (u64::from(planned.location.offset) - begin) as usize;
            let record = bytes.slice(from..from + planned.location.length as usize);
            let entry = decode_entry(record, planned.index)
                .map_err(|reason| planned.segment.corrupt(u64::from(planned.location.offset), reason))?;
            entries.push(entry);
        }
        rest = others;
    }
    Ok(entries)
}
