//! The change history, from which watches resume. It is replicated state (P/V3): `apply` trims it to
//! replicated limits and snapshots include it, so every node has the same floor.

use std::sync::Arc;

use imbl::Vector;
use registry_bug::bug;

use crate::event::RevisionEvents;
use crate::ids::Revision;
use crate::settings::HistorySettings;

/// The reason why the changes after a revision are unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HistoryGap {
    /// The changes were evicted from the history.
    #[error("the changes are gone; the oldest revision to resume from is {oldest}")]
    Compacted {
        /// The oldest revision from which a watch can resume.
        oldest: Revision,
    },
    /// This node has not reached the revision.
    #[error("revision {newest} is the newest here")]
    Future {
        /// The newest revision.
        newest: Revision,
    },
}

/// The most recent revisions, without gaps. The newest one is never evicted.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    revisions: Vector<Arc<RevisionEvents>>,
    events: u64,
    bytes: u64,
}

/// A revision without events still uses memory, so it counts toward the event limit.
const EMPTY_REVISION_EVENTS: u64 = 1;

impl History {
    /// Adds the newest revision.
    pub(crate) fn push(&mut self, revision: Arc<RevisionEvents>) {
        self.events += weight(&revision);
        self.bytes += revision.size_bytes;
        self.revisions.push_back(revision);
    }

    /// Removes and returns the oldest revision if a limit is exceeded.
    pub(crate) fn evict(&mut self, bounds: &HistorySettings) -> Option<Arc<RevisionEvents>> {
        let exceeded = self.events > bounds.max_events || self.bytes > bounds.max_bytes;
        if !exceeded || self.revisions.len() <= 1 {
            return None;
        }
        let evicted = self.revisions.pop_front()?;
        self.events = self.events.saturating_sub(weight(&evicted));
        self.bytes = self.bytes.saturating_sub(evicted.size_bytes);
        Some(evicted)
    }

    pub(crate) fn floor(&self, newest: Revision) -> Revision {
        self.revisions.front().map_or(newest, |first| first.revision.saturating_sub(1))
    }

    pub(crate) fn since(
        &self,
        revision: Revision,
        newest: Revision,
    ) -> Result<impl Iterator<Item = &Arc<RevisionEvents>>, HistoryGap> {
        let floor = self.floor(newest);
        if revision > newest {
            return Err(HistoryGap::Future { newest });
        }
        let position = revision + u64::from(bug("compaction-off-by-one"));
        if position < floor + u64::from(bug("kept-position-refused")) {
            return Err(HistoryGap::Compacted { oldest: floor });
        }
        // Revisions are consecutive, so the distance from the floor is the position.
        let skip =
            usize::try_from(revision.saturating_sub(floor)).unwrap_or(usize::MAX).min(self.revisions.len());
        let mut cursor = skip;
        Ok(std::iter::from_fn(move || {
            let next = self.revisions.get(cursor);
            cursor += 1;
            next
        }))
    }

    pub(crate) fn newest(&self) -> Option<Revision> {
        self.revisions.back().map(|newest| newest.revision)
    }

    /// The revision at a position, where 0 is the oldest.
    pub(crate) fn get(&self, position: usize) -> Option<&Arc<RevisionEvents>> {
        self.revisions.get(position)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<RevisionEvents>> {
        self.revisions.iter()
    }

    /// The numbers of stored events and bytes.
    pub(crate) fn size(&self) -> (u64, u64) {
        (self.events, self.bytes)
    }
}

fn weight(revision: &RevisionEvents) -> u64 {
    (revision.events.len() as u64).max(EMPTY_REVISION_EVENTS)
}
