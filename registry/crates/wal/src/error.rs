//! Errors of the log. Messages name the affected file and the remedy.

use std::io;
use std::sync::Arc;

/// Result of a call to the log.
pub type Result<T> = std::result::Result<T, Error>;

/// An error of the log. It is cloneable because a failure is permanent, and every later call returns it
/// again.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// An I/O error. A failed write or sync closes the log permanently, because the disk's contents are then
    /// unknown and a repeated fsync could falsely succeed (P/W5).
    #[error("cannot {action} {file}: {source}")]
    Io {
        /// The failed operation, such as `write`, `sync` or `rename`.
        action: &'static str,
        /// Path of the file or directory.
        file: String,
        /// The underlying error.
        source: Arc<io::Error>,
    },
    /// Durable data is corrupt: a frame fails verification, and later frames prove that it had been synced
    /// (P/W3). The node must not take part in consensus with this log.
    #[error(
        "log file {file} is damaged at offset {offset}: {reason}; replace this member's disk, do not edit the log"
    )]
    Corrupt {
        /// Path of the corrupt file.
        file: String,
        /// Offset of the first bad byte range, in bytes.
        offset: u64,
        /// A description of the corruption.
        reason: String,
    },
    /// The directory contains no log, and creating one was not allowed.
    #[error("no log found in {folder}; the disk was lost or the wrong directory is mounted")]
    Missing {
        /// The directory that was searched.
        folder: String,
    },
    /// The log belongs to another cluster, member or data directory (P/W4).
    #[error("log file {file} belongs to {field} {found}, expected {expected}; mount the right disk")]
    Foreign {
        /// Path of the file.
        file: String,
        /// `cluster id`, `raft id` or `disk id`.
        field: &'static str,
        /// Value in the file.
        found: String,
        /// Value of this node.
        expected: String,
    },
    /// The log was written in a format that this binary does not support.
    #[error(
        "log file {file} has unsupported format {found} (this binary supports up to {supported}); upgrade this node"
    )]
    Format {
        /// Path of the file.
        file: String,
        /// Format number in the file.
        found: u32,
        /// The newest format that this binary supports.
        supported: u32,
    },
    /// A value is too large. Nothing was queued, and the log remains usable.
    #[error("{what} of {bytes} bytes is larger than the limit of {limit_bytes} bytes")]
    TooLarge {
        /// `entry`, `vote` or `purge mark`.
        what: &'static str,
        /// Its size.
        bytes: u64,
        /// The limit.
        limit_bytes: u64,
    },
    /// An index is out of order. Nothing was queued, and the log remains usable.
    #[error("{action} at index {index} is out of order: {reason}")]
    OutOfOrder {
        /// `append`, `truncate` or `purge`.
        action: &'static str,
        /// The rejected index.
        index: u64,
        /// The violated constraint.
        reason: String,
    },
    /// An option is out of its range.
    #[error("log option {name} is {value}: {requirement}")]
    Option {
        /// Name of the option.
        name: &'static str,
        /// The rejected value.
        value: u64,
        /// The allowed values.
        requirement: &'static str,
    },
    /// The disk is full, and the spare segments and the reserve are exhausted (P/W5).
    #[error(
        "no space for a new log segment in {folder} and the reserve is exhausted; free disk space or expand the volume"
    )]
    Full {
        /// The log directory.
        folder: String,
    },
    /// [`Wal::close`](crate::Wal::close) was called.
    #[error("the log is closed")]
    Closed,
}

impl Error {
    pub(crate) fn io(action: &'static str, file: String, source: io::Error) -> Error {
        Error::Io { action, file, source: Arc::new(source) }
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> io::Error {
        let kind = match &error {
            Error::Io { source, .. } => source.kind(),
            Error::Corrupt { .. } | Error::Foreign { .. } | Error::Format { .. } => {
                io::ErrorKind::InvalidData
            }
            Error::Missing { .. } => io::ErrorKind::NotFound,
            Error::TooLarge { .. } | Error::OutOfOrder { .. } | Error::Option { .. } => {
                io::ErrorKind::InvalidInput
            }
            Error::Full { .. } => io::ErrorKind::StorageFull,
            Error::Closed => io::ErrorKind::BrokenPipe,
        };
        io::Error::new(kind, error)
    }
}
