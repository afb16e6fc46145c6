//! Errors of all backup operations.

use std::fmt::Display;
use std::io;

use registry_state::SnapshotError;

/// Why a backup cannot be saved or read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An invalid target or option.
    #[error("{0}")]
    Invalid(String),
    /// There is no backup at this location.
    #[error("no backup found at {0}")]
    NotFound(String),
    /// The data is truncated, corrupt or not a backup.
    #[error("invalid backup: {0}")]
    Damaged(String),
    /// The backup needs a newer binary.
    #[error("the backup was written by a newer release: {0}")]
    TooNew(String),
    /// The decryption key is missing or wrong.
    #[error("cannot decrypt the backup: {0}")]
    Key(String),
    /// The stream from the node failed.
    #[error("the backup was interrupted: {0}")]
    Interrupted(String),
    /// The file system or object store failed.
    #[error("{0}")]
    Storage(String),
}

impl Error {
    pub(crate) fn storage(action: &str, location: impl Display, cause: impl Display) -> Self {
        Self::Storage(format!("cannot {action} {location}: {cause}"))
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => Self::Damaged("the file is truncated".into()),
            io::ErrorKind::InvalidData => Self::Damaged(format!("the file is damaged ({error})")),
            _ => Self::Storage(format!("backup I/O failed: {error}")),
        })
    }
}

/// Carries the error through `Read` and `Write` adapters.
impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        Self::other(error)
    }
}

impl From<SnapshotError> for Error {
    fn from(error: SnapshotError) -> Self {
        match error {
            SnapshotError::Malformed { .. } => Self::Damaged(error.to_string()),
            _ => Self::TooNew(error.to_string()),
        }
    }
}
