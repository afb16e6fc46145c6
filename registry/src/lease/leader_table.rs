//! Access to the deadline table for the leader's passes. Every method does nothing unless the table belongs
//! to the given leadership.

use tokio::time::Instant;

use super::guard::Vitals;
use super::guard::activity::Activity;
use super::table::{Outcome, Overdue, Table};
use super::{LeaderState, LeaseTime, Leases};
use crate::raft::Leadership;

impl Leases {
    /// Takes the leases for the next `Expire`, if any. See [`Table::take_overdue`].
    pub(crate) fn take_overdue(
        &self,
        leadership: Leadership,
        instances: impl Fn(u64) -> usize,
    ) -> Vec<Overdue> {
        self.with_table(leadership, |table| table.take_overdue(instances)).unwrap_or_default()
    }

    /// Reports the outcome of an `Expire` and wakes the renewals that wait for it.
    pub(crate) fn settle(&self, leadership: Leadership, leases: &[Overdue], outcome: Outcome) {
        self.with_table(leadership, |table| table.settled(leases, outcome));
        self.shared.settled.notify_waiters();
    }

    /// Returns due leases to the table because the guard will protect them. Their waiting renewals proceed.
    pub(crate) fn spare(&self, leadership: Leadership, leases: &[Overdue]) {
        if !leases.is_empty() {
            self.settle(leadership, leases, Outcome::Certain);
        }
    }

    /// Takes leases for the next `Unprotect`. See [`Table::take_recovered`].
    pub(crate) fn take_recovered(
        &self,
        leadership: Leadership,
        instances: impl Fn(u64) -> usize,
    ) -> Vec<(u64, u64)> {
        self.with_table(leadership, |table| table.take_recovered(instances)).unwrap_or_default()
    }

    /// Reports that an `Unprotect` proposal has completed.
    pub(crate) fn unprotected(&self, leadership: Leadership, leases: &[(u64, u64)]) {
        self.with_table(leadership, |table| table.unprotected(leases));
    }

    /// Sets whether the end of a guard is being proposed. See [`Table::set_releasing`].
    pub(crate) fn set_releasing(&self, leadership: Leadership, releasing: bool) {
        self.with_table(leadership, |table| table.set_releasing(releasing));
        self.shared.settled.notify_waiters();
    }

    /// The vitals and activity of each lease, in the order of `ids`.
    pub(crate) fn vitals(&self, leadership: Leadership, ids: &[u64]) -> Vec<Option<(Vitals, Activity)>> {
        self.with_table(leadership, |table| {
            ids.iter().map(|id| table.vitals(*id).zip(table.activity(*id))).collect()
        })
        .unwrap_or_default()
    }

    /// Reads the lease clock.
    pub(crate) fn time(&self, leadership: Leadership) -> Option<LeaseTime> {
        let at = self.monotonic(Instant::now());
        self.with_table(leadership, |table| LeaseTime {
            now: table.clock().now(),
            latest: table.clock().at(at),
        })
    }

    fn with_table<T>(&self, leadership: Leadership, action: impl FnOnce(&mut Table) -> T) -> Option<T> {
        match &mut *self.shared.leader_state.lock() {
            LeaderState::Table { leadership: current, table, .. } if *current == leadership => {
                Some(action(table))
            }
            _ => None,
        }
    }
}
