//! Stores the backup stream of a node.

use std::fmt::Display;
use std::io::{self, Read, Write};
use std::num::NonZeroUsize;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::catalog::{self, Name};
use crate::format::Reader;
use crate::store::{ChunkReader, Store, Upload};
use crate::{Backup, Error, Progress, Recipient, Target, encryption};

const QUEUED_CHUNKS: usize = 8;
/// The longest wait for the next chunk.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Options of [`save`].
#[derive(Debug, Clone, Default)]
pub struct SaveOptions {
    /// Encrypts the backup to these keys, if there are any.
    pub recipients: Vec<Recipient>,
    /// Reads the stored backup back, then deletes all but this many of the cluster's backups in the directory.
    pub keep: Option<NonZeroUsize>,
}

/// The result of [`save`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Saved {
    /// The new backup.
    pub backup: Backup,
    /// The locations that retention deleted.
    pub pruned: Vec<String>,
}

/// Checks and stores the chunks of a backup. The target changes only once the backup is complete. To cancel and
/// clean up, make `chunks` yield an error.
pub async fn save<E: Display>(
    chunks: impl Stream<Item = Result<Bytes, E>>,
    target: &Target,
    options: &SaveOptions,
    progress: impl FnMut(Progress) + Send + 'static,
) -> Result<Saved, Error> {
    if options.keep.is_some() && target.name().is_some() {
        return Err(Error::Invalid(format!("--keep requires a directory, but {target} does not end in /")));
    }
    let (target, options) = (target.clone(), options.clone());
    let (sender, mut receiver) = mpsc::channel(QUEUED_CHUNKS);
    let mut stored = pin!(crate::blocking(move || {
        let input = ChunkReader::new(std::iter::from_fn(|| receiver.blocking_recv()));
        write(input, &*target.store()?, &target, &options, progress)
    }));
    tokio::select! {
        result = &mut stored => result,
        () = forward(chunks, sender) => stored.await,
    }
}

async fn forward<E: Display>(
    chunks: impl Stream<Item = Result<Bytes, E>>,
    sender: mpsc::Sender<Result<Bytes, Error>>,
) {
    let mut chunks = pin!(chunks.map(|chunk| chunk.map_err(|error| Error::Interrupted(error.to_string()))));
    let stalled = |_| Some(Err(Error::Interrupted(format!("the node sent nothing for {STALL_TIMEOUT:?}"))));
    while let Some(chunk) = timeout(STALL_TIMEOUT, chunks.next()).await.unwrap_or_else(stalled) {
        let failed = chunk.is_err();
        if sender.send(chunk).await.is_err() || failed {
            return;
        }
    }
}

pub(crate) fn write(
    input: impl Read,
    store: &dyn Store,
    target: &Target,
    options: &SaveOptions,
    mut progress: impl FnMut(Progress),
) -> Result<Saved, Error> {
    let mut reader = Reader::new(Recorded { input, bytes: Vec::new() })?;
    let encrypted = !options.recipients.is_empty();
    let generated = Name::new(reader.manifest(), encrypted);
    let name = target.name().map_or_else(|| generated.to_string(), str::to_owned);
    let mut output = Hashed { upload: store.create(&name)?, hash: blake3::Hasher::new() };
    let mut copy = |output: &mut dyn Write| -> Result<(), Error> {
        while reader.next_record()?.is_some() {
            output.write_all(&std::mem::take(&mut reader.input().bytes))?;
            progress(reader.progress());
        }
        Ok(output.write_all(&reader.input().bytes)?)
    };
    if encrypted {
        encryption::encrypt(&options.recipients, &mut output, copy)?;
    } else {
        copy(&mut output)?;
    }
    output.upload.commit()?;
    let backup = Backup::new(&reader, target.location(&name), encrypted, output.hash.count());
    let Some(keep) = options.keep else { return Ok(Saved { backup, pruned: Vec::new() }) };

    // The plaintext was checked on its way to the store, so equal bytes verify the backup without a private key.
    let incomplete =
        |error: Error| Error::Storage(format!("saved {}, but retention failed: {error}", backup.location));
    if hash_of(store, &name).map_err(incomplete)? != output.hash.finalize() {
        store.delete(&name)?;
        return Err(Error::storage("verify", &backup.location, "the stored data differs from the data sent"));
    }
    let pruned = catalog::prune(store, &generated, keep).map_err(incomplete)?;
    Ok(Saved { backup, pruned: pruned.iter().map(|name| target.location(name)).collect() })
}

fn hash_of(store: &dyn Store, name: &str) -> Result<blake3::Hash, Error> {
    Ok(blake3::Hasher::new().update_reader(store.open(name)?)?.finalize())
}

/// Holds the bytes that were read until they have been checked.
struct Recorded<R> {
    input: R,
    bytes: Vec<u8>,
}

impl<R: Read> Read for Recorded<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.input.read(buffer).inspect(|count| self.bytes.extend_from_slice(&buffer[..*count]))
    }
}

struct Hashed {
    upload: Box<dyn Upload>,
    hash: blake3::Hasher,
}

impl Write for Hashed {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.upload.write(bytes)?;
        self.hash.update(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.upload.flush()
    }
}
