//! Writes and reads one snapshot file.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use registry_proto::internal as pb;
use registry_state::{State, StateDecoder};

use super::super::codec;
use super::super::types::{LogId, SnapshotMeta, StoredMembership};
use super::{FORMAT, SnapshotError, WRITE_FORMAT};

const MAGIC: &[u8; 8] = b"REGSNAP\n";
const DIGEST_BYTES: usize = 32;
/// Maximum header size, enough for a few hundred members.
const MAX_HEADER_BYTES: usize = 1 << 20;
/// Records are buffered up to this size before compression, which is large enough to compress well.
const FRAME_BYTES: usize = 256 << 10;
/// Maximum frame size, compressed or not. A record is at most 64 KiB, so real frames are far smaller.
const MAX_FRAME_BYTES: usize = 1 << 20;
/// A fast level, because a snapshot competes with the log for disk and CPU.
const ZSTD_LEVEL: i32 = 1;

/// An immutable copy of the state at one log position, taken in constant time.
#[derive(Debug, Clone)]
pub(crate) struct FrozenState {
    pub(crate) state: State,
    pub(crate) last_log_id: Option<LogId>,
    pub(crate) membership: StoredMembership,
}

impl FrozenState {
    pub(crate) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.last_log_id, last_membership: self.membership.clone() }
    }
}

/// A complete snapshot file. Clones share the open file, which stays readable after it is unlinked.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotFile {
    pub(crate) path: PathBuf,
    pub(crate) file: Arc<File>,
    pub(crate) meta: SnapshotMeta,
    pub(crate) size_bytes: u64,
    pub(crate) digest: [u8; DIGEST_BYTES],
    /// The state, if it was decoded during verification.
    pub(crate) decoded: Option<State>,
}

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(uint32, tag = "1")]
    format: u32,
    #[prost(string, tag = "2")]
    cluster_id: String,
    #[prost(message, optional, tag = "3")]
    last_log_id: Option<pb::LogId>,
    #[prost(message, optional, tag = "4")]
    membership: Option<pb::Membership>,
    #[prost(message, optional, tag = "5")]
    membership_log_id: Option<pb::LogId>,
}

impl Header {
    fn new(cluster_id: &str, meta: &SnapshotMeta) -> Self {
        Self {
            format: WRITE_FORMAT,
            cluster_id: cluster_id.to_owned(),
            last_log_id: meta.last_log_id.as_ref().map(codec::log_id_to_proto),
            membership: Some(codec::membership_to_proto(meta.last_membership.membership())),
            membership_log_id: meta.last_membership.log_id().as_ref().map(codec::log_id_to_proto),
        }
    }

    fn meta(self) -> Result<SnapshotMeta, codec::CodecError> {
        let membership = codec::membership_from_proto(self.membership.unwrap_or_default())?;
        let membership_log_id = self.membership_log_id.map(codec::log_id_from_proto);
        Ok(SnapshotMeta {
            last_log_id: self.last_log_id.map(codec::log_id_from_proto),
            last_membership: StoredMembership::new(membership_log_id, membership),
        })
    }
}

/// Writes the state to `path` and syncs the file, but not its directory.
pub(crate) fn write(
    path: &Path,
    cluster_id: &str,
    frozen: &FrozenState,
) -> Result<SnapshotFile, SnapshotError> {
    let file = File::options().read(true).write(true).create(true).truncate(true).open(path);
    let file = file.map_err(SnapshotError::io(path))?;
    let meta = frozen.meta();
    let out = BufWriter::with_capacity(MAX_FRAME_BYTES, &file);
    let written = write_to(out, cluster_id, &meta, &frozen.state);
    let synced = written.and_then(|written| file.sync_all().map(|()| written));
    let (size_bytes, digest) = synced.map_err(SnapshotError::io(path))?;
    Ok(SnapshotFile { path: path.to_owned(), file: Arc::new(file), meta, size_bytes, digest, decoded: None })
}

/// Encodes a snapshot to `out`. Returns its size and digest.
pub(crate) fn write_to(
    out: impl Write,
    cluster_id: &str,
    meta: &SnapshotMeta,
    state: &State,
) -> io::Result<(u64, [u8; DIGEST_BYTES])> {
    write_records(out, cluster_id, meta, state.records().map(Ok))
}

/// Like [`write_to`], for a state that is not in memory.
pub(crate) fn write_records(
    out: impl Write,
    cluster_id: &str,
    meta: &SnapshotMeta,
    source: impl Iterator<Item = io::Result<Vec<u8>>>,
) -> io::Result<(u64, [u8; DIGEST_BYTES])> {
    let mut out = HashingWriter::new(out);
    let header = Header::new(cluster_id, meta).encode_to_vec();
    out.put(MAGIC)?;
    out.put(&length(header.len())?)?;
    out.put(&header)?;
    out.put(&crc32c::crc32c(&header).to_le_bytes())?;
    let mut records = 0_u64;
    let mut frame = Vec::with_capacity(FRAME_BYTES + (64 << 10));
    for record in source {
        let record = record?;
        frame.extend_from_slice(&length(record.len())?);
        frame.extend_from_slice(&record);
        records += 1;
        if frame.len() >= FRAME_BYTES {
            out.frame(&frame)?;
            frame.clear();
        }
    }
    if !frame.is_empty() {
        out.frame(&frame)?;
    }
    out.put(&0_u32.to_le_bytes())?;
    out.put(&records.to_le_bytes())?;
    let digest = *out.hash.finalize().as_bytes();
    out.put(&digest)?;
    out.inner.flush()?;
    Ok((out.bytes, digest))
}

fn length(bytes: usize) -> io::Result<[u8; 4]> {
    u32::try_from(bytes).map(u32::to_le_bytes).map_err(io::Error::other)
}

/// A writer that hashes and counts the bytes written.
struct HashingWriter<W> {
    inner: W,
    hash: blake3::Hasher,
    bytes: u64,
}

impl<W: Write> HashingWriter<W> {
    fn new(inner: W) -> Self {
        Self { inner, hash: blake3::Hasher::new(), bytes: 0 }
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.hash.update(bytes);
        self.bytes += bytes.len() as u64;
        self.inner.write_all(bytes)
    }

    fn frame(&mut self, records: &[u8]) -> io::Result<()> {
        let compressed = zstd::bulk::compress(records, ZSTD_LEVEL)?;
        self.put(&length(compressed.len())?)?;
        self.put(&crc32c::crc32c(&compressed).to_le_bytes())?;
        self.put(&compressed)
    }
}

/// Reads and verifies the whole file: every checksum, the record count, the digest and the cluster ID.
pub(crate) fn read(path: &Path, cluster_id: &str) -> Result<SnapshotFile, SnapshotError> {
    let file = File::open(path).map_err(SnapshotError::io(path))?;
    let content = read_from(path, BufReader::with_capacity(MAX_FRAME_BYTES, &file), cluster_id)?;
    Ok(SnapshotFile {
        path: path.to_owned(),
        file: Arc::new(file),
        meta: content.meta,
        size_bytes: content.size_bytes,
        digest: content.digest,
        decoded: Some(content.state),
    })
}

/// A decoded snapshot.
pub(crate) struct Content {
    pub(crate) meta: SnapshotMeta,
    pub(crate) state: State,
    size_bytes: u64,
    digest: [u8; DIGEST_BYTES],
}

/// Decodes and verifies a snapshot. `path` is used only in error messages.
pub(crate) fn read_from(path: &Path, file: impl Read, cluster_id: &str) -> Result<Content, SnapshotError> {
    let mut reader = Reader { path, inner: file, hash: blake3::Hasher::new(), bytes: 0 };
    let meta = reader.header(cluster_id)?;
    let state = reader.state()?;
    let (size_bytes, digest) = reader.end()?;
    Ok(Content { meta, state, size_bytes, digest })
}

struct Reader<'a, R> {
    path: &'a Path,
    inner: R,
    hash: blake3::Hasher,
    bytes: u64,
}

impl<R: Read> Reader<'_, R> {
    fn corrupt(&self, reason: impl Into<String>) -> SnapshotError {
        SnapshotError::corrupt(self.path, format!("{} (before byte {})", reason.into(), self.bytes))
    }

    fn take(&mut self, bytes: &mut [u8]) -> Result<(), SnapshotError> {
        self.inner.read_exact(bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => self.corrupt("unexpected end of file"),
            _ => SnapshotError::Io { path: self.path.to_owned(), source: error },
        })?;
        self.hash.update(bytes);
        self.bytes += bytes.len() as u64;
        Ok(())
    }

    fn take_u32(&mut self) -> Result<u32, SnapshotError> {
        let mut bytes = [0; 4];
        self.take(&mut bytes)?;
        Ok(u32::from_le_bytes(bytes))
    }

    fn take_vec(&mut self, length: u32, limit: usize) -> Result<Vec<u8>, SnapshotError> {
        let length = length as usize;
        if length > limit {
            return Err(self.corrupt(format!("section length {length} exceeds the limit of {limit} bytes")));
        }
        let mut bytes = vec![0; length];
        self.take(&mut bytes)?;
        Ok(bytes)
    }

    fn header(&mut self, cluster_id: &str) -> Result<SnapshotMeta, SnapshotError> {
        let mut magic = [0; MAGIC.len()];
        self.take(&mut magic)?;
        if &magic != MAGIC {
            return Err(self.corrupt("not a snapshot file"));
        }
        let length = self.take_u32()?;
        let bytes = self.take_vec(length, MAX_HEADER_BYTES)?;
        if self.take_u32()? != crc32c::crc32c(&bytes) {
            return Err(self.corrupt("header checksum mismatch"));
        }
        let header = Header::decode(Bytes::from(bytes)).map_err(|error| self.corrupt(error.to_string()))?;
        if !(1..=FORMAT).contains(&header.format) {
            return Err(SnapshotError::Newer { path: self.path.to_owned(), found: header.format });
        }
        if header.cluster_id != cluster_id {
            let reason =
                format!("belongs to cluster {}, but this node belongs to {cluster_id}", header.cluster_id);
            return Err(self.corrupt(reason));
        }
        header.meta().map_err(|error| self.corrupt(error.to_string()))
    }

    fn state(&mut self) -> Result<State, SnapshotError> {
        let mut decoder = StateDecoder::new();
        let mut records = 0_u64;
        loop {
            let length = self.take_u32()?;
            if length == 0 {
                break;
            }
            let crc = self.take_u32()?;
            let compressed = self.take_vec(length, MAX_FRAME_BYTES)?;
            if crc != crc32c::crc32c(&compressed) {
                return Err(self.corrupt("frame checksum mismatch"));
            }
            let frame = zstd::bulk::decompress(&compressed, MAX_FRAME_BYTES)
                .map_err(|error| self.corrupt(format!("cannot decompress frame: {error}")))?;
            let mut rest = frame.as_slice();
            while !rest.is_empty() {
                let record = split_record(&mut rest).ok_or_else(|| self.corrupt("truncated record"))?;
                decoder.push(record).map_err(|error| self.corrupt(error.to_string()))?;
                records += 1;
            }
        }
        let mut count = [0; 8];
        self.take(&mut count)?;
        if u64::from_le_bytes(count) != records {
            return Err(self.corrupt(format!("{records} records instead of {}", u64::from_le_bytes(count))));
        }
        decoder.finish().map_err(|error| self.corrupt(error.to_string()))
    }

    fn end(mut self) -> Result<(u64, [u8; DIGEST_BYTES]), SnapshotError> {
        let computed = *self.hash.finalize().as_bytes();
        let mut digest = [0; DIGEST_BYTES];
        self.take(&mut digest)?;
        if digest != computed {
            return Err(self.corrupt("digest mismatch"));
        }
        if self.inner.read(&mut [0]).map_err(SnapshotError::io(self.path))? != 0 {
            return Err(self.corrupt("unexpected data after the trailer"));
        }
        Ok((self.bytes, digest))
    }
}

fn split_record<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, after) = rest.split_first_chunk::<4>()?;
    let (record, after) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    *rest = after;
    Some(record)
}
