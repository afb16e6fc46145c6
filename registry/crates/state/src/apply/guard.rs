//! The mass-expiry guard (P/L6). The leader decides when a guard activates and ends; this module applies
//! those decisions on every node.
//!
//! Invariant: every service of a held lease has a holding guard. When the guard of a service ends, all leases
//! with an instance in that service are released, so no lease is held forever.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::effects::Step;
use super::expire::fits;
use crate::command::{EndProtection, GuardAction, GuardDecision, GuardTick, Protect, Unprotect};
use crate::event::EventCause;
use crate::ids::{LeaseId, ServiceKey};
use crate::instance::{InstanceRecord, Protection};
use crate::lease::{LeaseChange, LeaseHold};
use crate::reply::Reply;
use crate::service::GuardState;
use crate::state::State;

impl State {
    pub(super) fn protect(&mut self, step: &mut Step, command: &Protect) -> Reply {
        let (mut leases, mut instances) = (0, 0);
        for entry in &command.leases {
            let overdue = self.leases.get(&entry.lease_id).filter(|lease| {
                lease.version == entry.version && lease.ttl_ms != 0 && lease.hold == LeaseHold::None
            });
            if !overdue.is_some_and(|lease| fits(instances, lease.instances)) {
                continue;
            }
            let records = self.records_of(entry.lease_id);
            // The guards may have been ended while this command was in flight. Do not reactivate them.
            if records.iter().all(|record| self.has_ended_guard(&record.service)) {
                continue;
            }
            self.change_lease(entry.lease_id, |lease| lease.hold = LeaseHold::Held);
            step.lease(LeaseChange::Held { id: entry.lease_id, version: entry.version });
            let protection =
                Arc::new(Protection { silent_for_ms: entry.silent_for_ms, since_unix_ms: step.now_unix_ms });
            for record in records {
                self.hold_service(&record.service, command.hold_ms);
                let protected = InstanceRecord { protection: Some(protection.clone()), ..(*record).clone() };
                self.revise(step, record, protected, EventCause::Protected);
                instances += 1;
            }
            leases += 1;
        }
        Reply::Protected { leases, instances }
    }

    fn has_ended_guard(&self, key: &ServiceKey) -> bool {
        self.services.get(key).is_some_and(|service| service.guard == GuardState::Disarmed)
    }

    fn hold_service(&mut self, key: &ServiceKey, hold_ms: u64) {
        let guard = self.services.get(key).map(|service| service.guard);
        if !matches!(guard, Some(GuardState::Holding { .. })) {
            self.set_guard(key, GuardState::Holding { remaining_ms: hold_ms });
        }
    }

    pub(super) fn unprotect(&mut self, step: &mut Step, command: &Unprotect) -> Reply {
        let (mut leases, mut instances) = (0, 0);
        for entry in &command.leases {
            let protected = self
                .leases
                .get(&entry.lease_id)
                .filter(|lease| lease.version == entry.version && lease.hold != LeaseHold::None)
                .filter(|lease| fits(instances, lease.instances))
                .map(|lease| lease.view(entry.lease_id));
            if let Some(lease) = protected {
                self.touch_lease(step, entry.lease_id);
                leases += 1;
                instances += lease.instances;
            }
        }
        Reply::Unprotected { leases, instances }
    }

    /// Ends the guard of a service, a namespace or all namespaces at an administrator's request.
    pub(super) fn end_protection(&mut self, step: &mut Step, command: &EndProtection) -> Reply {
        let namespace = command.namespace.as_str();
        let services: Vec<Arc<ServiceKey>> = if command.all_namespaces {
            self.services_from(None).map(|view| view.key().clone()).collect()
        } else if command.service_name.is_empty() {
            self.services_in(namespace, "", "").map(|view| view.key().clone()).collect()
        } else {
            self.service(namespace, &command.service_name)
                .map(|view| view.key().clone())
                .into_iter()
                .collect()
        };
        let ended = services.iter().map(|key| self.end_guard(step, key)).sum();
        Reply::ProtectionEnded { ended }
    }

    pub(super) fn guard_tick(&mut self, step: &mut Step, command: &GuardTick) -> Reply {
        let ended = command.services.iter().map(|decision| self.apply_decision(step, decision)).sum();
        Reply::GuardTicked { ended }
    }

    /// Applies the leader's decision about one service, and returns the number of released instances.
    fn apply_decision(&mut self, step: &mut Step, decision: &GuardDecision) -> u32 {
        let (Some(name), Some(action)) = (&decision.service, decision.action) else { return 0 };
        let key = ServiceKey::new(&name.namespace, &name.service_name);
        let Some(service) = self.services.get(&key) else { return 0 };
        match (action, service.guard) {
            (GuardAction::Hold(left), GuardState::Holding { remaining_ms }) => {
                self.set_guard(&key, GuardState::Holding { remaining_ms: left.min(remaining_ms) });
                0
            }
            (GuardAction::Arm(_), GuardState::Disarmed) => {
                self.set_guard(&key, GuardState::Armed);
                0
            }
            (GuardAction::End(_), _) => self.end_guard(step, &key),
            (GuardAction::Hold(_) | GuardAction::Arm(_), _) => 0,
        }
    }

    /// Disarms the guard of a service if it is holding, which makes its leases due. Their instances stay
    /// marked as protected until they expire or are renewed. Returns the number of released instances.
    fn end_guard(&mut self, step: &mut Step, key: &ServiceKey) -> u32 {
        let Some(service) = self.services.get(key).cloned() else { return 0 };
        if !matches!(service.guard, GuardState::Holding { .. }) {
            return 0;
        }
        self.set_guard(key, GuardState::Disarmed);
        let protected: BTreeSet<LeaseId> = service
            .records
            .iter()
            .filter(|record| record.is_protected())
            .map(|record| record.lease_id)
            .collect();
        protected.into_iter().map(|id| self.release(step, id)).sum()
    }

    fn release(&mut self, step: &mut Step, id: LeaseId) -> u32 {
        if self.leases.get(&id).is_none_or(|lease| lease.hold != LeaseHold::Held) {
            return 0;
        }
        let released = self.change_lease(id, |lease| lease.hold = LeaseHold::Released);
        released.map_or(0, |lease| {
            step.lease(LeaseChange::Released { id, version: lease.version });
            lease.instances
        })
    }
}
