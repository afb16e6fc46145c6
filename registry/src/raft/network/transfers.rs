//! Tracks the progress of outgoing snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

/// Snapshot transfers in progress by receiver, shared by all clones.
#[derive(Debug, Clone, Default)]
pub(crate) struct Transfers {
    percents: Arc<Mutex<BTreeMap<u64, u8>>>,
}

/// One transfer, tracked until it is dropped.
#[derive(Debug)]
pub(super) struct Transfer {
    transfers: Transfers,
    target: u64,
}

impl Transfers {
    pub(super) fn begin(&self, target: u64) -> Transfer {
        self.percents.lock().insert(target, 0);
        Transfer { transfers: self.clone(), target }
    }

    /// The percentage of the snapshot that a member has stored; `None` if no transfer is in progress.
    pub(crate) fn percent(&self, target: u64) -> Option<u8> {
        self.percents.lock().get(&target).copied()
    }
}

impl Transfer {
    /// Records that the receiver has stored `bytes` of `total`.
    pub(super) fn set_progress(&self, bytes: u64, total: u64) {
        let percent = u8::try_from(bytes.saturating_mul(100) / total.max(1)).unwrap_or(100).min(100);
        self.transfers.percents.lock().insert(self.target, percent);
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.transfers.percents.lock().remove(&self.target);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_shown_until_the_transfer_ends() {
        let transfers = Transfers::default();
        let transfer = transfers.begin(2);
        transfer.set_progress(1, 3);
        assert_eq!(transfers.percent(2), Some(33));
        transfer.set_progress(3, 3);
        assert_eq!(transfers.percent(2), Some(100));
        transfer.set_progress(0, 0);
        assert_eq!(transfers.percent(2), Some(0));
        drop(transfer);
        assert_eq!(transfers.percent(2), None);
    }
}
