//! The backup file format; see docs/internals/backup.md.
//!
//! ```text
//! "REGBKUP\n" · format u32
//! frames: length u32 (not 0) · zstd frame with checksum; first the manifest, then one snapshot record each
//! 0 u32 · BLAKE3 of all preceding bytes
//! ```

use std::io::{self, Read};

use bytes::Bytes;
use prost::Message;
use registry_state::snapshot::RecordScanner;
use registry_state::{FEATURE_LEVEL, State};
use zstd::bulk::{Compressor, Decompressor};

use crate::Error;

/// The format that this binary writes, and the newest that it reads.
pub const FORMAT: u32 = 1;
const MAGIC: &[u8; 8] = b"REGBKUP\n";
/// The limit for a frame, compressed or not.
const MAX_FRAME_BYTES: usize = 512 << 10;
/// The fastest regular level, because compression runs on a serving node.
const ZSTD_LEVEL: i32 = 1;

/// The origin and contents of a backup.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Manifest {
    /// UUID of the cluster.
    #[prost(string, tag = "1")]
    pub cluster_id: String,
    /// Epoch of the cluster.
    #[prost(fixed64, tag = "2")]
    pub epoch: u64,
    /// The last revision that the backup contains.
    #[prost(uint64, tag = "3")]
    pub revision: u64,
    /// Feature level of the cluster.
    #[prost(uint32, tag = "4")]
    pub feature_level: u32,
    /// Start of the backup, by the node's clock.
    #[prost(uint64, tag = "5")]
    pub created_at_unix_ms: u64,
    /// The node that produced the backup.
    #[prost(string, tag = "6")]
    pub node_id: String,
    /// Version of that node.
    #[prost(string, tag = "7")]
    pub version: String,
    /// Number of services.
    #[prost(uint64, tag = "8")]
    pub services: u64,
    /// Number of instances.
    #[prost(uint64, tag = "9")]
    pub instances: u64,
    /// Number of leases.
    #[prost(uint64, tag = "10")]
    pub leases: u64,
    /// Number of overrides.
    #[prost(uint64, tag = "11")]
    pub overrides: u64,
    /// Number of access policies.
    #[prost(uint64, tag = "12")]
    pub policies: u64,
    /// Number of access tokens.
    #[prost(uint64, tag = "13")]
    pub tokens: u64,
}

impl Manifest {
    /// Describes `state`.
    pub fn new(state: &State, node_id: &str, created_at_unix_ms: u64) -> Self {
        Self {
            cluster_id: state.cluster_id().unwrap_or_default().to_owned(),
            epoch: state.epoch(),
            revision: state.revision(),
            feature_level: state.feature_level(),
            created_at_unix_ms,
            node_id: node_id.to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            services: state.live_service_count(),
            instances: state.counts().total.into(),
            leases: state.lease_count() as u64,
            overrides: state.override_count() as u64,
            policies: state.access().policies().count() as u64,
            tokens: state.access().tokens().count() as u64,
        }
    }

    /// The start of the backup; 1970 if the stored time is out of range.
    pub fn created_at(&self) -> jiff::Timestamp {
        jiff::Timestamp::from_millisecond(self.created_at_unix_ms.cast_signed().max(0)).unwrap_or_default()
    }
}

/// How much of a backup has been read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    /// Instances so far.
    pub instances: u64,
    /// Instances in the backup.
    pub total_instances: u64,
    /// Compressed bytes so far.
    pub bytes: u64,
}

/// Produces a backup file lazily, one frame at a time.
pub struct Encoder {
    /// `None` after the trailer.
    payloads: Option<Box<dyn Iterator<Item = Vec<u8>> + Send>>,
    compressor: Compressor<'static>,
    hash: blake3::Hasher,
}

impl Encoder {
    /// Encodes `records`, which come from [`State::for_backup`].
    pub fn new(
        manifest: &Manifest,
        records: impl Iterator<Item = Vec<u8>> + Send + 'static,
    ) -> io::Result<Self> {
        let mut compressor = Compressor::new(ZSTD_LEVEL)?;
        compressor.include_checksum(true)?;
        let payloads = Box::new(std::iter::once(manifest.encode_to_vec()).chain(records));
        Ok(Self { payloads: Some(payloads), compressor, hash: blake3::Hasher::new() })
    }

    fn frame(&mut self, payload: &[u8]) -> io::Result<Bytes> {
        let mut chunk = Vec::new();
        if self.hash.count() == 0 {
            chunk.extend_from_slice(MAGIC);
            chunk.extend_from_slice(&FORMAT.to_le_bytes());
        }
        let packed = self.compressor.compress(payload)?;
        chunk.extend_from_slice(&u32::try_from(packed.len()).map_err(io::Error::other)?.to_le_bytes());
        chunk.extend_from_slice(&packed);
        self.hash.update(&chunk);
        Ok(chunk.into())
    }
}

impl Iterator for Encoder {
    type Item = io::Result<Bytes>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(payload) = self.payloads.as_mut()?.next() {
            return Some(self.frame(&payload));
        }
        self.payloads = None;
        let end = 0_u32.to_le_bytes();
        Some(Ok([&end[..], self.hash.update(&end).finalize().as_bytes()].concat().into()))
    }
}

/// Reads and checks an unencrypted backup file.
pub struct Reader<R> {
    input: R,
    manifest: Manifest,
    decompressor: Decompressor<'static>,
    payload: Vec<u8>,
    scanner: RecordScanner,
    hash: blake3::Hasher,
}

impl<R: Read> Reader<R> {
    /// Reads the manifest.
    pub fn new(input: R) -> Result<Self, Error> {
        let mut reader = Self {
            input,
            manifest: Manifest::default(),
            decompressor: Decompressor::new()?,
            payload: Vec::with_capacity(MAX_FRAME_BYTES),
            scanner: RecordScanner::default(),
            hash: blake3::Hasher::new(),
        };
        let magic = reader.array()?;
        let format = u32::from_le_bytes(reader.array()?);
        if magic != *MAGIC || format == 0 {
            return Err(Error::Damaged("not a registry backup file".into()));
        }
        check_version("format", format, FORMAT)?;
        reader.frame()?;
        reader.manifest = Manifest::decode(&reader.payload[..]).map_err(|error| reader.damaged(error))?;
        check_version("feature level", reader.manifest.feature_level, FEATURE_LEVEL)?;
        // The ID becomes part of file names.
        uuid::Uuid::try_parse(&reader.manifest.cluster_id)
            .map_err(|_| reader.damaged("invalid cluster ID"))?;
        Ok(reader)
    }

    /// The manifest.
    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The next snapshot record. The file is known to be intact only once this returns `None`.
    pub fn next_record(&mut self) -> Result<Option<&[u8]>, Error> {
        if self.frame()? {
            self.scanner.check(&self.payload)?;
            return Ok(Some(&self.payload));
        }
        let mut checksum = [0; blake3::OUT_LEN];
        self.input.read_exact(&mut checksum)?;
        if self.hash.finalize() != checksum {
            return Err(self.damaged("checksum mismatch"));
        }
        if !self.scanner.is_complete() || self.scanner.instances() != self.manifest.instances {
            return Err(self.damaged("records are missing"));
        }
        if self.input.read(&mut [0])? != 0 {
            return Err(self.damaged("unexpected data after the checksum"));
        }
        Ok(None)
    }

    /// How much has been read.
    pub fn progress(&self) -> Progress {
        Progress {
            instances: self.scanner.instances(),
            total_instances: self.manifest.instances,
            bytes: self.hash.count(),
        }
    }

    /// The checksum in hexadecimal, after the last record.
    pub(crate) fn checksum(&self) -> String {
        self.hash.finalize().to_string()
    }

    pub(crate) fn input(&mut self) -> &mut R {
        &mut self.input
    }

    /// Decompresses the next frame into `payload`. Returns false at the end marker.
    fn frame(&mut self) -> Result<bool, Error> {
        let length = u32::from_le_bytes(self.array()?) as usize;
        if length == 0 {
            return Ok(false);
        }
        if length > MAX_FRAME_BYTES {
            return Err(self.damaged("invalid frame length"));
        }
        let mut packed = vec![0; length];
        self.input.read_exact(&mut packed)?;
        self.hash.update(&packed);
        self.payload.clear();
        let unpacked = self.decompressor.decompress_to_buffer(&packed, &mut self.payload);
        unpacked.map(|_| true).map_err(|error| self.damaged(error))
    }

    fn array<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.input.read_exact(&mut bytes)?;
        self.hash.update(&bytes);
        Ok(bytes)
    }

    fn damaged(&self, cause: impl std::fmt::Display) -> Error {
        Error::Damaged(format!("the file is damaged near byte {} ({cause})", self.hash.count()))
    }
}

fn check_version(name: &str, found: u32, supported: u32) -> Result<(), Error> {
    if found > supported {
        return Err(Error::TooNew(format!(
            "it has {name} {found}, but this binary supports up to {supported}"
        )));
    }
    Ok(())
}
