//! Builds the instance sets of services and leases in bulk while a snapshot is loaded.

use std::sync::Arc;

use crate::ids::LeaseId;
use crate::instance::InstanceRecord;
use crate::record_set::RecordSet;
use crate::state::State;

/// Collects the instances of a snapshot, which are contiguous and sorted.
#[derive(Debug, Default)]
pub(super) struct Indexer {
    /// The instances of the current service.
    service: Vec<Arc<InstanceRecord>>,
    /// Every instance, with its lease and its position in the snapshot.
    leases: Vec<(LeaseId, usize, Arc<InstanceRecord>)>,
    finished: bool,
}

impl Indexer {
    /// The most recent instance.
    pub(super) fn last(&self) -> Option<&InstanceRecord> {
        self.service.last().map(Arc::as_ref)
    }

    pub(super) fn push(&mut self, state: &mut State, record: InstanceRecord) -> Result<(), &'static str> {
        if self.finished || self.last().is_some_and(|last| last.compare(record.key()).is_ge()) {
            return Err("instances are duplicated or out of order");
        }
        if self.last().is_some_and(|last| last.service != record.service) {
            state.restore_instances(&mut self.service)?;
        }
        let record = Arc::new(record);
        self.leases.push((record.lease_id, self.leases.len(), record.clone()));
        self.service.push(record);
        Ok(())
    }

    /// Adds the collected instances, if any, to the state.
    pub(super) fn finish(&mut self, state: &mut State) -> Result<(), &'static str> {
        if self.service.is_empty() {
            return Ok(());
        }
        self.finished = true;
        state.restore_instances(&mut self.service)?;
        self.leases.sort_unstable_by_key(|(id, position, _)| (*id, *position));
        let mut rest = std::mem::take(&mut self.leases).into_iter();
        while let Some(&(id, ..)) = rest.as_slice().first() {
            let count = rest.as_slice().iter().take_while(|entry| entry.0 == id).count();
            let lease = state.leases.get_mut(&id).ok_or("an instance has no lease")?;
            lease.instances = count as u32;
            lease.records = RecordSet::from_sorted(rest.by_ref().take(count).map(|entry| entry.2));
        }
        Ok(())
    }
}
