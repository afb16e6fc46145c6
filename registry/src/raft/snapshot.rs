//! The snapshot file format and directory.
//!
//! ```text
//! magic "REGSNAP\n" · length u32 · header (protobuf) · CRC32C of the header u32
//! frames: length u32 (not 0) · CRC32C u32 · zstd of records, each: length u32 · bytes
//! end: 0 u32 · number of records u64 · BLAKE3 of everything before, 32 bytes
//! ```
//! All numbers are little-endian. A file is written under a temporary name, synced and renamed, and then
//! the directory is synced. A file with its final name is therefore complete, and is corrupt if it fails
//! verification.

mod file;
mod receive;
mod store;

pub(crate) use file::{FrozenState, SnapshotFile, read, read_from, write, write_records, write_to};
pub(crate) use receive::IncomingSnapshot;
pub(crate) use store::{SnapshotStore, file_name, read_newest};

use std::io;
use std::path::{Path, PathBuf};

/// Newest snapshot file format that this binary reads (P/O3).
pub(crate) const FORMAT: u32 = 1;
/// Format written. A newer one may only be written once the feature level allows it, or rollback would fail.
pub(crate) const WRITE_FORMAT: u32 = 1;

/// Why a snapshot cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SnapshotError {
    /// Corrupt, or from another cluster.
    #[error("snapshot {}: {reason}", path.display())]
    Corrupt { path: PathBuf, reason: String },
    /// Written by a newer binary.
    #[error("snapshot {} has unsupported format {found} (this binary supports up to {FORMAT}); upgrade this node", path.display())]
    Newer { path: PathBuf, found: u32 },
    /// Reading or writing failed.
    #[error("snapshot {}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
}

impl SnapshotError {
    fn corrupt(path: &Path, reason: impl Into<String>) -> Self {
        Self::Corrupt { path: path.to_owned(), reason: reason.into() }
    }

    fn io(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { path: path.to_owned(), source }
    }
}

impl From<SnapshotError> for io::Error {
    fn from(error: SnapshotError) -> Self {
        let kind = match &error {
            SnapshotError::Corrupt { .. } | SnapshotError::Newer { .. } => io::ErrorKind::InvalidData,
            SnapshotError::Io { source, .. } => source.kind(),
        };
        Self::new(kind, error)
    }
}

#[cfg(test)]
mod tests;
