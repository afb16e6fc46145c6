//! The published state that reads are served from.

use std::sync::Arc;

use arc_swap::ArcSwap;
use registry_state::{LeaseChange, RevisionEvents, State};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::status::LogPosition;

/// An immutable view of the state after a batch of entries. Readers may hold it indefinitely.
#[derive(Debug, Clone)]
pub struct Published {
    /// The replicated state.
    pub state: State,
    /// The last entry included; `None` if nothing has been applied.
    pub applied: Option<LogPosition>,
    /// State hashes at the most recent multiples of 1,024, in ascending order, for comparison with other
    /// nodes (P/O4). Several are kept because nodes under load are rarely at the same index.
    pub hash_marks: Arc<[HashMark]>,
}

/// The state hash at a log index. A difference between nodes means that one of them has diverged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashMark {
    /// The index, a multiple of 1,024.
    pub index: u64,
    /// Hash of the state with this entry applied.
    pub hash: u64,
}

impl Published {
    /// The most recent hash mark.
    pub fn hash_mark(&self) -> Option<HashMark> {
        self.hash_marks.last().copied()
    }

    /// Index of the last entry included, or 0 if there is none.
    pub fn applied_index(&self) -> u64 {
        self.applied.map_or(0, |position| position.index)
    }
}

/// Notified of every applied batch, in order, after the state is published and before any reply is sent. A
/// client that has a reply can therefore see its state and events.
///
/// Called on the apply task, so it must not block and must take far less than a millisecond.
pub trait Observer: Send + Sync + 'static {
    /// A batch has been applied. `events` and `leases` are in the order of their entries; both may be empty.
    fn applied(&self, published: &Arc<Published>, events: &[Arc<RevisionEvents>], leases: &[LeaseChange]);
    /// The state was replaced by a snapshot. The intermediate events are unknown.
    fn reset(&self, published: &Arc<Published>);
}

/// The deadline passed before the requested state was published.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("timed out waiting for entries to be applied")]
pub struct Elapsed;

/// Holds the latest [`Published`] state. Only the state machine writes it.
#[derive(Debug)]
pub(crate) struct Publisher {
    latest: ArcSwap<Published>,
    applied: watch::Sender<Progress>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    applied_index: u64,
    revision: u64,
}

impl Publisher {
    pub(crate) fn new(state: State) -> Self {
        let published = Arc::new(Published { state, applied: None, hash_marks: Arc::default() });
        Self { latest: ArcSwap::new(published), applied: watch::Sender::new(Progress::default()) }
    }

    pub(crate) fn load(&self) -> Arc<Published> {
        self.latest.load_full()
    }

    pub(crate) fn publish(&self, published: Arc<Published>) {
        let progress =
            Progress { applied_index: published.applied_index(), revision: published.state.revision() };
        self.latest.store(published);
        self.applied.send_replace(progress);
    }

    pub(crate) async fn wait_applied(
        &self,
        index: u64,
        deadline: Instant,
    ) -> Result<Arc<Published>, Elapsed> {
        self.wait(deadline, |progress| progress.applied_index >= index).await
    }

    pub(crate) async fn wait_revision(
        &self,
        revision: u64,
        deadline: Instant,
    ) -> Result<Arc<Published>, Elapsed> {
        self.wait(deadline, |progress| progress.revision >= revision).await
    }

    async fn wait(
        &self,
        deadline: Instant,
        reached: impl Fn(&Progress) -> bool,
    ) -> Result<Arc<Published>, Elapsed> {
        if reached(&self.applied.borrow()) {
            return Ok(self.load());
        }
        let mut progress = self.applied.subscribe();
        match timeout_at(deadline, progress.wait_for(|progress| reached(progress))).await {
            Ok(Ok(_)) => Ok(self.load()),
            // `self` owns the sender, so only the deadline can end the wait.
            Ok(Err(_)) | Err(_) => Err(Elapsed),
        }
    }
}
