//! The records in a frame. A frame's payload is a sequence of length-delimited records, in queue order.

use bytes::Bytes;
use prost::Message;
use prost::encoding::encode_varint;

use crate::options::Identity;

/// A log entry: an index and opaque bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Position in the log. Indexes are consecutive.
    pub index: u64,
    /// The encoded entry, with its term and leader.
    pub bytes: Bytes,
}

/// The purge position. Entries up to and including `index` have been removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Purged {
    /// Last purged index.
    pub index: u64,
    /// Opaque data stored with the position. Raft uses it for the encoded log ID.
    pub mark: Bytes,
}

/// One change to the log.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Record {
    #[prost(oneof = "Kind", tags = "1, 2, 3, 4, 5")]
    pub(crate) kind: Option<Kind>,
}

/// The record types. An unknown type was written by a newer version, and stops the node.
#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum Kind {
    /// A checkpoint of the log's identity and metadata. It starts every segment and every generation (P/W3,
    /// P/W4).
    #[prost(message, tag = "1")]
    Head(HeadRecord),
    #[prost(message, tag = "2")]
    Entry(EntryRecord),
    #[prost(bytes = "bytes", tag = "3")]
    Vote(Bytes),
    #[prost(message, tag = "4")]
    Truncate(TruncateRecord),
    #[prost(message, tag = "5")]
    Purge(PurgeRecord),
}

impl Kind {
    /// The highest index that the record refers to.
    fn index(&self) -> Option<u64> {
        match self {
            Kind::Head(head) => head.last.max(head.purged.as_ref().map(|purged| purged.index)),
            Kind::Entry(entry) => Some(entry.index),
            Kind::Vote(_) => None,
            Kind::Truncate(truncate) => truncate.after,
            Kind::Purge(purge) => Some(purge.index),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct HeadRecord {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) cluster_id: Bytes,
    #[prost(uint64, tag = "2")]
    pub(crate) raft_id: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) disk_id: Bytes,
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub(crate) vote: Option<Bytes>,
    #[prost(message, optional, tag = "5")]
    pub(crate) purged: Option<PurgeRecord>,
    /// The last index of the log, or the purged index if no entry follows it.
    #[prost(uint64, optional, tag = "6")]
    pub(crate) last: Option<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct EntryRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    /// CRC32C of the index and data. Readers fetch single entries, so they cannot verify the frame's checksum
    /// (P/W4).
    #[prost(fixed32, tag = "2")]
    pub(crate) checksum: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) data: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TruncateRecord {
    /// The last index to keep. If absent, all entries are removed.
    #[prost(uint64, optional, tag = "1")]
    pub(crate) after: Option<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct PurgeRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) index: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) mark: Bytes,
}

/// An upper bound on a record's encoding overhead: tags, lengths, index and checksum.
pub(crate) const RECORD_OVERHEAD_BYTES: u64 = 48;

impl Record {
    pub(crate) fn entry(entry: &Entry) -> Record {
        let checksum = entry_checksum(entry.index, &entry.bytes);
        let record = EntryRecord { index: entry.index, checksum, data: entry.bytes.clone() };
        Record { kind: Some(Kind::Entry(record)) }
    }

    pub(crate) fn vote(vote: Bytes) -> Record {
        Record { kind: Some(Kind::Vote(vote)) }
    }

    pub(crate) fn truncate(after: Option<u64>) -> Record {
        Record { kind: Some(Kind::Truncate(TruncateRecord { after })) }
    }

    pub(crate) fn purge(purged: &Purged) -> Record {
        Record { kind: Some(Kind::Purge(purged.into())) }
    }

    pub(crate) fn head(
        identity: &Identity,
        vote: Option<Bytes>,
        purged: Option<&Purged>,
        last: Option<u64>,
    ) -> Record {
        let head = HeadRecord {
            cluster_id: Bytes::copy_from_slice(&identity.cluster_id),
            raft_id: identity.raft_id,
            disk_id: Bytes::copy_from_slice(&identity.disk_id),
            vote,
            purged: purged.map(PurgeRecord::from),
            last,
        };
        Record { kind: Some(Kind::Head(head)) }
    }

    /// Appends the length prefix and the record. Returns the offset and length of the record itself.
    pub(crate) fn append_to(&self, buffer: &mut Vec<u8>) -> (usize, usize) {
        let length = self.encoded_len();
        encode_varint(length as u64, buffer);
        let begin = buffer.len();
        self.encode_raw(buffer);
        (begin, length)
    }
}

impl From<&Purged> for PurgeRecord {
    fn from(purged: &Purged) -> PurgeRecord {
        PurgeRecord { index: purged.index, mark: purged.mark.clone() }
    }
}

impl From<PurgeRecord> for Purged {
    fn from(record: PurgeRecord) -> Purged {
        Purged { index: record.index, mark: record.mark }
    }
}

/// A decoded record and its position in the payload.
#[derive(Debug)]
pub(crate) struct DecodedRecord {
    /// Offset of the record in the payload, after its length prefix.
    pub(crate) offset: u32,
    pub(crate) length: u32,
    pub(crate) kind: Kind,
}

/// Splits a payload into records. The frame has already been verified, so an error indicates a bug or a newer
/// version.
pub(crate) fn split(payload: &[u8]) -> Result<Vec<DecodedRecord>, String> {
    let mut records = Vec::new();
    let mut rest = payload;
    while !rest.is_empty() {
        let length = prost::decode_length_delimiter(&mut rest).map_err(|error| error.to_string())?;
        let offset = payload.len() - rest.len();
        let record = rest.get(..length).ok_or("record extends beyond its frame")?;
        let record = Record::decode(record).map_err(|error| error.to_string())?;
        let kind = record.kind.ok_or("unknown record type, possibly written by a newer version")?;
        // Range ends and the commit index are stored as index + 1.
        if kind.index() >= Some(u64::MAX - 1) {
            return Err("index out of range".to_owned());
        }
        records.push(DecodedRecord { offset: offset as u32, length: length as u32, kind });
        rest = &rest[length..];
    }
    Ok(records)
}

/// Decodes and verifies the single record of entry `index`.
pub(crate) fn decode_entry(bytes: Bytes, index: u64) -> Result<Entry, String> {
    let record = Record::decode(bytes).map_err(|error| error.to_string())?;
    let Some(Kind::Entry(entry)) = record.kind else {
        return Err(format!("expected entry {index}, found a different record type"));
    };
    if entry.index != index {
        return Err(format!("found entry {}, expected {index}", entry.index));
    }
    if entry.checksum != entry_checksum(index, &entry.data) {
        return Err(format!("checksum mismatch in entry {index}"));
    }
    Ok(Entry { index, bytes: entry.data })
}

fn entry_checksum(index: u64, data: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&index.to_le_bytes()), data)
}
