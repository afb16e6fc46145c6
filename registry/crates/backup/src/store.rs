//! Blocking access to a directory of backups.

#[cfg(feature = "cloud")]
mod bucket;
mod directory;
mod stdio;

use std::io::{self, Read, Write};

use bytes::{Buf, Bytes};

#[cfg(feature = "cloud")]
pub(crate) use self::bucket::Bucket;
pub(crate) use self::directory::{Directory, partial_file_target};
pub(crate) use self::stdio::Stdio;
use crate::Error;

/// A flat set of named files.
pub(crate) trait Store {
    fn create(&self, name: &str) -> Result<Box<dyn Upload>, Error>;
    fn open(&self, name: &str) -> Result<Box<dyn Read>, Error>;
    /// Names and sizes.
    fn list(&self) -> Result<Vec<(String, u64)>, Error>;
    /// Succeeds if the file does not exist.
    fn delete(&self, name: &str) -> Result<(), Error>;
}

/// A file that gets its name on commit. Dropping it discards the data.
pub(crate) trait Upload: Write {
    fn commit(self: Box<Self>) -> Result<(), Error>;
}

/// Adapts an iterator of chunks to [`Read`].
pub(crate) struct ChunkReader<I> {
    chunks: I,
    current: Bytes,
}

impl<I> ChunkReader<I> {
    pub(crate) fn new(chunks: I) -> Self {
        Self { chunks, current: Bytes::new() }
    }
}

impl<I: Iterator<Item = Result<Bytes, Error>>> Read for ChunkReader<I> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.current.is_empty() {
            let Some(chunk) = self.chunks.next() else { return Ok(0) };
            self.current = chunk?;
        }
        (&mut self.current).reader().read(buffer)
    }
}
