//! Local files. A backup is written to `.NAME.RANDOM.partial`, synced and renamed.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Write};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

use super::{Store, Upload};
use crate::Error;

const PARTIAL_SUFFIX: &str = ".partial";

pub(crate) struct Directory(PathBuf);

impl Directory {
    pub(crate) fn new(path: &str) -> Self {
        Self(if path.is_empty() { "." } else { path }.into())
    }
}

/// The final name of a file that is being written, or that a killed process left behind.
pub(crate) fn partial_file_target(name: &str) -> Option<&str> {
    Some(name.strip_prefix('.')?.strip_suffix(PARTIAL_SUFFIX)?.rsplit_once('.')?.0)
}

impl Store for Directory {
    fn create(&self, name: &str) -> Result<Box<dyn Upload>, Error> {
        let path = self.0.join(name);
        // The rename would replace a device, pipe or link instead of writing to it.
        if path.symlink_metadata().is_ok_and(|existing| !existing.is_file()) {
            let path = path.display();
            return Err(Error::Invalid(format!("{path} is not a regular file; use - for standard output")));
        }
        let prefix = format!(".{name}.");
        let file = fs::create_dir_all(&self.0)
            .and_then(|()| {
                tempfile::Builder::new().prefix(&prefix).suffix(PARTIAL_SUFFIX).tempfile_in(&self.0)
            })
            .map_err(|error| Error::storage("create", path.display(), error))?;
        Ok(Box::new(PartialFile { file, path, directory: self.0.clone() }))
    }

    fn open(&self, name: &str) -> Result<Box<dyn Read>, Error> {
        let path = self.0.join(name);
        Ok(Box::new(File::open(&path).map_err(|error| read_error(&path, &error))?))
    }

    fn list(&self) -> Result<Vec<(String, u64)>, Error> {
        let failed = |error| read_error(&self.0, &error);
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.0).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            if let (Ok(name), Ok(metadata)) = (entry.file_name().into_string(), entry.path().metadata())
                && metadata.is_file()
            {
                files.push((name, metadata.len()));
            }
        }
        Ok(files)
    }

    fn delete(&self, name: &str) -> Result<(), Error> {
        let path = self.0.join(name);
        match fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Error::storage("delete", path.display(), error))
            }
            _ => Ok(()),
        }
    }
}

fn read_error(path: &Path, error: &io::Error) -> Error {
    match error.kind() {
        ErrorKind::NotFound => Error::NotFound(path.display().to_string()),
        _ => Error::storage("read", path.display(), error),
    }
}

struct PartialFile {
    file: NamedTempFile,
    path: PathBuf,
    directory: PathBuf,
}

impl Write for PartialFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Upload for PartialFile {
    fn commit(self: Box<Self>) -> Result<(), Error> {
        let Self { file, path, directory } = *self;
        let commit = || {
            file.as_file().sync_all()?;
            file.persist(&path)?;
            File::open(directory)?.sync_all()
        };
        commit().map_err(|error| Error::storage("write", path.display(), error))
    }
}
