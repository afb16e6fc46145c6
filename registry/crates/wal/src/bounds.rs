//! The log's metadata, and the ordering rules for changes to it. There are three copies: the callers' view,
//! the state on disk, and the state during replay.

use bytes::Bytes;

use crate::error::{Error, Result};
use crate::record::Purged;

/// The vote, the purge position and the index range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Bounds {
    pub(crate) vote: Option<Bytes>,
    pub(crate) purged: Option<Purged>,
    /// The last index, or the purged index if no entry follows it.
    pub(crate) last: Option<u64>,
    /// Index of the first entry, or of the next one if the log is empty. `None` if the log may start at any
    /// index.
    pub(crate) first: Option<u64>,
}

impl Bounds {
    pub(crate) fn purged_index(&self) -> Option<u64> {
        self.purged.as_ref().map(|purged| purged.index)
    }

    /// The index at which the next append must start; `None` allows any.
    fn next(&self) -> Option<u64> {
        self.last.map(|last| last.saturating_add(1))
    }

    pub(crate) fn append(&mut self, index: u64) -> Result<()> {
        if let Some(next) = self.next().filter(|next| *next != index) {
            let reason = format!("the next index is {next}");
            return Err(Error::OutOfOrder { action: "append", index, reason });
        }
        // Range ends and the commit index are stored as index + 1.
        if index >= u64::MAX - 1 {
            return Err(Error::OutOfOrder {
                action: "append",
                index,
                reason: "the index would overflow".to_owned(),
            });
        }
        self.first = self.first.or(Some(index));
        self.last = Some(index);
        Ok(())
    }

    pub(crate) fn truncate_after(&mut self, after: Option<u64>) -> Result<()> {
        if after < self.purged_index() {
            let reason = format!("entries up to {:?} are purged", self.purged_index());
            return Err(Error::OutOfOrder { action: "truncate", index: after.unwrap_or(0), reason });
        }
        self.last = self.last.min(after);
        self.first = self.first.zip(after).map(|(first, after)| first.min(after.saturating_add(1)));
        Ok(())
    }

    pub(crate) fn purge(&mut self, purged: Purged) {
        self.last = self.last.max(Some(purged.index));
        self.first = self.first.max(Some(purged.index.saturating_add(1)));
        self.purged = Some(purged);
    }
}
