//! Stores an incoming snapshot.

use std::fs::{self, File};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use super::{SnapshotError, SnapshotFile, read};

/// Suffix of a partial file, from which a transfer can resume. Such files are removed at startup.
const PARTIAL_SUFFIX: &str = ".part.tmp";

/// Receives the chunks of one snapshot in order. Its methods block.
#[derive(Debug)]
pub(crate) struct IncomingSnapshot {
    path: PathBuf,
    cluster_id: String,
    pub(super) file: File,
    digest: [u8; 32],
    size_bytes: u64,
    stored_bytes: u64,
}

impl IncomingSnapshot {
    /// Resumes an interrupted transfer with the same digest, or starts a new one. Other partial files are
    /// removed.
    pub(super) fn open(
        directory: &Path,
        cluster_id: &str,
        digest: [u8; 32],
        size_bytes: u64,
    ) -> Result<Self, SnapshotError> {
        let path = directory.join(format!("{}{PARTIAL_SUFFIX}", blake3::Hash::from_bytes(digest).to_hex()));
        remove_others(directory, &path)?;
        let file = File::options().write(true).create(true).truncate(false).open(&path);
        let mut file = file.map_err(SnapshotError::io(&path))?;
        let mut stored_bytes = file.seek(SeekFrom::End(0)).map_err(SnapshotError::io(&path))?;
        if stored_bytes > size_bytes {
            file.set_len(0).and_then(|()| file.rewind()).map_err(SnapshotError::io(&path))?;
            stored_bytes = 0;
        }
        Ok(Self { path, cluster_id: cluster_id.to_owned(), file, digest, size_bytes, stored_bytes })
    }

    /// The offset from which the sender should continue.
    pub(crate) fn next_offset(&self) -> u64 {
        self.stored_bytes
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.stored_bytes == self.size_bytes
    }

    /// Validates and stores the next chunk.
    pub(crate) fn push(&mut self, offset: u64, data: &[u8], crc: u32) -> Result<(), SnapshotError> {
        let corrupt = |reason: &str| Err(SnapshotError::corrupt(&self.path, reason));
        if offset != self.stored_bytes {
            return corrupt("chunk out of order");
        }
        if data.is_empty() || data.len() as u64 > self.size_bytes - self.stored_bytes {
            return corrupt("chunk is empty or exceeds the snapshot size");
        }
        if crc32c::crc32c(data) != crc {
            return corrupt("chunk checksum mismatch");
        }
        self.file.write_all(data).map_err(SnapshotError::io(&self.path))?;
        self.stored_bytes += data.len() as u64;
        Ok(())
    }

    /// Syncs and verifies the whole file (P/W6). A file that fails is removed, so that the next transfer
    /// starts over. Resuming cannot repair corruption, and after a failed sync the next one would succeed
    /// without writing anything.
    pub(crate) fn finish(self) -> Result<SnapshotFile, SnapshotError> {
        if !self.is_complete() {
            return Err(SnapshotError::Io {
                path: self.path.clone(),
                source: io::Error::new(io::ErrorKind::UnexpectedEof, "incomplete transfer"),
            });
        }
        let verified = self.sync_and_verify();
        if verified.is_err() {
            fs::remove_file(&self.path).map_err(SnapshotError::io(&self.path))?;
        }
        verified
    }

    fn sync_and_verify(&self) -> Result<SnapshotFile, SnapshotError> {
        self.file.sync_all().map_err(SnapshotError::io(&self.path))?;
        let file = read(&self.path, &self.cluster_id)?;
        if file.digest != self.digest {
            return Err(SnapshotError::corrupt(&self.path, "contents do not match the announced snapshot"));
        }
        Ok(file)
    }
}

fn remove_others(directory: &Path, keep: &Path) -> Result<(), SnapshotError> {
    for entry in fs::read_dir(directory).map_err(SnapshotError::io(directory))? {
        let path = entry.map_err(SnapshotError::io(directory))?.path();
        if path != keep && path.to_string_lossy().ends_with(PARTIAL_SUFFIX) {
            fs::remove_file(&path).map_err(SnapshotError::io(&path))?;
        }
    }
    Ok(())
}
