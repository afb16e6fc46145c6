//! Opens and verifies a stored backup.

use std::cell::Cell;
use std::io::{self, Cursor, Read};
use std::path::Path;
use std::rc::Rc;

use crate::format::{FORMAT, Reader};
use crate::{Error, Manifest, Progress, Target, catalog, encryption};

const AGE_MAGIC: &[u8; 8] = b"age-encr";

/// A backup that has been checked completely.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backup {
    /// Path or URL.
    pub location: String,
    /// Version of the file format.
    pub format: u32,
    /// Origin and contents.
    pub manifest: Manifest,
    /// Whether the file is encrypted.
    pub encrypted: bool,
    /// Size of the stored file.
    pub size_bytes: u64,
    /// The BLAKE3 checksum at the end of the unencrypted file, in hexadecimal.
    pub checksum: String,
}

impl Backup {
    pub(crate) fn new(
        reader: &Reader<impl Read>,
        location: String,
        encrypted: bool,
        size_bytes: u64,
    ) -> Self {
        let (manifest, checksum) = (reader.manifest().clone(), reader.checksum());
        Self { location, format: FORMAT, manifest, encrypted, size_bytes, checksum }
    }
}

/// An open backup. Must be used on a blocking thread of a Tokio runtime.
pub struct Source {
    /// Path or URL.
    pub location: String,
    /// The decrypted contents.
    pub reader: Reader<Box<dyn Read>>,
    encrypted: bool,
    bytes_read: Rc<Cell<u64>>,
}

impl Source {
    /// Opens a backup, or the newest one in a directory. `identity_file` holds age private keys.
    pub fn open(target: &Target, identity_file: Option<&Path>) -> Result<Self, Error> {
        let store = target.store()?;
        let name = match target.name() {
            Some(name) => name.to_owned(),
            None => {
                let newest = catalog::sorted(&*store)?.pop();
                newest.ok_or_else(|| Error::NotFound(target.to_string()))?.0.to_string()
            }
        };
        let bytes_read = Rc::new(Cell::new(0));
        let mut input = Counted { input: store.open(&name)?, bytes: bytes_read.clone() };
        let mut magic = [0; AGE_MAGIC.len()];
        input.read_exact(&mut magic)?;
        let encrypted = magic == *AGE_MAGIC;
        let input = Cursor::new(magic).chain(input);
        let input = if encrypted { encryption::decrypt(input, identity_file)? } else { Box::new(input) };
        Ok(Self { location: target.location(&name), reader: Reader::new(input)?, encrypted, bytes_read })
    }
}

/// Reads a whole backup and checks its version, checksums and record structure.
pub async fn verify(
    target: &Target,
    identity_file: Option<&Path>,
    mut progress: impl FnMut(Progress) + Send + 'static,
) -> Result<Backup, Error> {
    let (target, identity_file) = (target.clone(), identity_file.map(Path::to_owned));
    crate::blocking(move || {
        let mut source = Source::open(&target, identity_file.as_deref())?;
        while source.reader.next_record()?.is_some() {
            progress(source.reader.progress());
        }
        Ok(Backup::new(&source.reader, source.location, source.encrypted, source.bytes_read.get()))
    })
    .await
}

struct Counted {
    input: Box<dyn Read>,
    bytes: Rc<Cell<u64>>,
}

impl Read for Counted {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.input.read(buffer).inspect(|count| self.bytes.update(|bytes| bytes + *count as u64))
    }
}
