//! Expire: ends overdue leases and removes their instances (P/L4).

use super::effects::Step;
use crate::command::Expire;
use crate::event::EventCause;
use crate::lease::LeaseHold;
use crate::limits::INSTANCES_PER_ENTRY_MAX;
use crate::reply::Reply;
use crate::state::State;

impl State {
    /// Compares versions, never times. A lease that its owner touched after the leader's decision has a newer
    /// version and survives.
    pub(super) fn expire(&mut self, step: &mut Step, command: &Expire) -> Reply {
        let (mut leases, mut instances, mut skipped) = (0, 0, 0);
        for entry in &command.leases {
            // An earlier entry may have protected the lease, and a renewal may have been acknowledged since.
            let due = self.leases.get(&entry.lease_id).filter(|lease| {
                lease.version == entry.version && lease.ttl_ms != 0 && lease.hold != LeaseHold::Held
            });
            let fits = due.is_some_and(|lease| fits(instances, lease.instances));
            if !fits {
                skipped += 1;
                continue;
            }
            for record in self.records_of(entry.lease_id) {
                self.remove(step, record, EventCause::Expired);
                instances += 1;
            }
            leases += 1;
        }
        Reply::Expired { leases, instances, skipped }
    }
}

/// Whether a lease's instances fit into a log entry that has already changed `done` instances.
pub(super) fn fits(done: u32, lease_instances: u32) -> bool {
    done == 0 || done.saturating_add(lease_instances) as usize <= INSTANCES_PER_ENTRY_MAX
}
