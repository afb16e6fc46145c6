//! The operations that callers queue for the writer.

use std::fmt;

use bytes::Bytes;

use crate::record::{Entry, Purged, RECORD_OVERHEAD_BYTES};
use crate::wal::Callback;

#[derive(Debug)]
pub(crate) enum Operation {
    Append(Entry),
    Vote(Bytes),
    Truncate(Option<u64>),
    Purge(Purged),
    Barrier,
    SetReserve(u64),
    ReleaseReserve,
    RetryAllocation,
}

impl Operation {
    /// True if the operation is written to a frame.
    pub(crate) fn is_recorded(&self) -> bool {
        matches!(
            self,
            Operation::Append(_) | Operation::Vote(_) | Operation::Truncate(_) | Operation::Purge(_)
        )
    }

    /// An upper bound on the bytes that the operation adds to a frame.
    pub(crate) fn cost(&self) -> u64 {
        match self {
            Operation::Append(entry) => entry.bytes.len() as u64 + RECORD_OVERHEAD_BYTES,
            Operation::Vote(bytes) => bytes.len() as u64 + RECORD_OVERHEAD_BYTES,
            Operation::Purge(purged) => purged.mark.len() as u64 + RECORD_OVERHEAD_BYTES,
            _ => RECORD_OVERHEAD_BYTES,
        }
    }
}

/// Clamps the commit index to the earliest truncation in `operations`, which are not yet on disk. Up to the
/// result, the entries on disk are the committed ones.
pub(crate) fn committed_before<'a>(
    operations: impl Iterator<Item = &'a Queued>,
    committed: Option<u64>,
) -> Option<u64> {
    operations.fold(committed, |known, queued| match queued.operation {
        Operation::Truncate(after) => known.min(after),
        _ => known,
    })
}

pub(crate) struct Queued {
    pub(crate) operation: Operation,
    pub(crate) done: Option<Callback>,
}

impl fmt::Debug for Queued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.operation.fmt(f)
    }
}
