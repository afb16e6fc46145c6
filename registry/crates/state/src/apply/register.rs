//! Register and BatchRegister: create, update, renew or replace instances (API/R1 to API/R9, API/B1 to
//! API/B3).

use std::sync::Arc;

use registry_bug::bug;
use smol_str::SmolStr;

use super::effects::Step;
use super::registration::{Entry, Growth};
use crate::command::{BatchRegister, Register};
use crate::event::EventCause;
use crate::ids::{InstanceKey, LeaseId};
use crate::instance::{InstanceRecord, InstanceState};
use crate::lease::Lease;
use crate::limits::LEASE_INSTANCES_MAX;
use crate::reply::{BatchEntry, Quota, Reason, RegisterOutcome, Rejection, Reply};
use crate::state::State;
use crate::validate::Violation;

/// The lease that a registration uses, with its TTL in milliseconds.
enum LeaseChoice {
    /// An existing lease.
    Join(LeaseId, u32),
    /// The instance's current lease, which has no other instances and gets a new TTL.
    ChangeTtl(LeaseId, u32),
    /// A new lease.
    Open(u32),
}

impl State {
    pub(super) fn register(&mut self, step: &mut Step, command: &Register) -> Result<Reply, Rejection> {
        let Some(registration) = &command.registration else {
            return Err(Reason::InvalidField(Vec::new()).into());
        };
        let moved = self.moved_instance(registration)?;
        // Quotas apply to the state after a move. A copy keeps the instance in place if they reject it.
        let vacated = moved.clone().map(|record| {
            let mut copy = self.clone();
            copy.remove(&mut Step::new(self.revision, 0, SmolStr::default()), record, EventCause::Moved);
            Box::new(copy)
        });
        let (state, growth) = (vacated.as_deref().unwrap_or(self), &mut Growth::default());
        let entry =
            state.prepare_entry(registration, registration.lease_id, step, None, moved.as_deref(), growth)?;
        let choice = self.choose_lease(&entry)?;
        if let Some(record) = moved {
            self.remove(step, record, EventCause::Moved);
        }
        let (lease_id, ttl_ms) = self.acquire_lease(step, choice, command.new_lease_id);
        let (instance, outcome) = self.store_entry(step, &entry, lease_id, ttl_ms);
        let incarnation = instance.incarnation;
        Ok(Reply::Registered { instance, lease_id, incarnation, outcome })
    }

    pub(super) fn batch_register(
        &mut self,
        step: &mut Step,
        command: &BatchRegister,
    ) -> Result<Reply, Rejection> {
        let ttl_ms = ttl_as_u32(command.ttl_ms);
        let choice = match command.lease_id {
            0 => LeaseChoice::Open(self.ttl_or_default(ttl_ms)),
            id => LeaseChoice::Join(id, self.lease_with_ttl(id, ttl_ms)?.ttl_ms),
        };
        let mut growth = Growth::default();
        let mut entries = Vec::with_capacity(command.registrations.len());
        for (registration, index) in command.registrations.iter().zip(0..) {
            let entry =
                self.prepare_entry(registration, command.lease_id, step, entries.last(), None, &mut growth);
            entries.push(entry.map_err(|reason| Rejection { reason, index: Some(index) })?);
        }
        let joining = entries.iter().filter(|entry| !entry.is_in(command.lease_id)).count() as u32;
        self.check_lease_capacity(command.lease_id, joining)?;

        let (lease_id, ttl_ms) = self.acquire_lease(step, choice, command.new_lease_id);
        let mut results = Vec::with_capacity(entries.len());
        for entry in &entries {
            let (instance, outcome) = self.store_entry(step, entry, lease_id, ttl_ms);
            let (instance_id, incarnation) = (instance.instance_id.clone(), instance.incarnation);
            results.push(BatchEntry { instance_id, incarnation, outcome });
        }
        Ok(Reply::BatchRegistered { results, lease_id })
    }

    fn choose_lease(&self, entry: &Entry<'_>) -> Result<LeaseChoice, Reason> {
        let requested = entry.registration.lease_id;
        let ttl_ms = ttl_as_u32(entry.registration.ttl_ms);
        if requested != 0 {
            let lease = self.lease_with_ttl(requested, ttl_ms)?;
            self.check_lease_capacity(requested, u32::from(!entry.is_in(requested)))?;
            return Ok(LeaseChoice::Join(requested, lease.ttl_ms));
        }
        let own = entry.previous.as_ref().filter(|_| entry.same_owner).map(|record| record.lease_id);
        let Some((id, lease)) = own.and_then(|id| Some((id, self.leases.get(&id)?))) else {
            return Ok(LeaseChoice::Open(self.ttl_or_default(ttl_ms)));
        };
        match ttl_ms {
            Some(ttl_ms) if ttl_ms != lease.ttl_ms && lease.instances == 1 => {
                Ok(LeaseChoice::ChangeTtl(id, ttl_ms))
            }
            // The lease's other instances keep their TTL, so this one moves to a new lease.
            Some(ttl_ms) if ttl_ms != lease.ttl_ms => Ok(LeaseChoice::Open(ttl_ms)),
            _ => Ok(LeaseChoice::Join(id, lease.ttl_ms)),
        }
    }

    /// Looks up an open lease. If a TTL is given, it must equal the lease's.
    fn lease_with_ttl(&self, id: LeaseId, ttl_ms: Option<u32>) -> Result<&Lease, Reason> {
        let lease = self.leases.get(&id).ok_or(Reason::LeaseExpired)?;
        if ttl_ms.is_none_or(|ttl_ms| ttl_ms == lease.ttl_ms) {
            return Ok(lease);
        }
        // This text is replicated: it is stored with the outcome of the request.
        let description = format!("the lease has {} ms; leave it unset or give the same", lease.ttl_ms);
        Err(Reason::InvalidField(vec![Violation { field: "ttl".into(), description }]))
    }

    fn check_lease_capacity(&self, id: LeaseId, joining: u32) -> Result<(), Reason> {
        let current = self.leases.get(&id).map_or(0, |lease| lease.instances);
        if joining == 0 || current.saturating_add(joining) <= LEASE_INSTANCES_MAX {
            return Ok(());
        }
        Err(Reason::QuotaExceeded { quota: Quota::InstancesPerLease, limit: LEASE_INSTANCES_MAX.into() })
    }

    fn ttl_or_default(&self, ttl_ms: Option<u32>) -> u32 {
        ttl_ms.unwrap_or_else(|| u32::try_from(self.settings.default_ttl_ms).unwrap_or(u32::MAX))
    }

    fn acquire_lease(
        &mut self,
        step: &mut Step,
        choice: LeaseChoice,
        proposed_id: LeaseId,
    ) -> (LeaseId, u32) {
        match choice {
            LeaseChoice::Open(ttl_ms) => (self.open_lease(step, proposed_id, ttl_ms), ttl_ms),
            LeaseChoice::Join(id, ttl_ms) => {
                self.touch_lease(step, id);
                (id, ttl_ms)
            }
            LeaseChoice::ChangeTtl(id, ttl_ms) => {
                self.change_lease(id, |lease| lease.ttl_ms = ttl_ms);
                self.touch_lease(step, id);
                (id, ttl_ms)
            }
        }
    }

    /// Stores an instance under a lease that was opened or touched in this step.
    fn store_entry(
        &mut self,
        step: &mut Step,
        entry: &Entry<'_>,
        lease_id: LeaseId,
        ttl_ms: u32,
    ) -> (Arc<InstanceRecord>, RegisterOutcome) {
        let id = &entry.registration.instance_id;
        // An earlier entry of the batch may have created the service.
        let service =
            if entry.service_size.is_some() { entry.key.clone() } else { self.ensure_service(&entry.key) };
        // Touching the lease may have changed the record since the entry was prepared.
        let previous = match step.may_repeat() {
            true => self.instance(&service.namespace, &service.name, id).cloned(),
            false => entry.previous.clone(),
        };
        let owner = previous.as_deref().filter(|_| entry.same_owner);
        let requested_state =
            InstanceState::try_from(entry.registration.state).unwrap_or(InstanceState::Unspecified);
        let reported_state = match requested_state {
            InstanceState::Unspecified => owner.map_or(InstanceState::Up, |owner| owner.reported_state),
            given => given,
        };
        let record = InstanceRecord {
            operator_override: match &previous {
                Some(previous) => previous.operator_override.clone(),
                None => self.override_for(&service, id),
            },
            service,
            instance_id: previous.as_ref().map_or_else(|| SmolStr::new(id), |p| p.instance_id.clone()),
            content: entry.content.clone(),
            reported_state,
            ttl_ms,
            revision: step.revision,
            incarnation: match owner {
                Some(owner) => owner.incarnation,
                None if bug("incarnation-begins-anew") => 1,
                None => step.revision,
            },
            lease_id,
            registered_at_unix_s: owner.map_or(step.now_unix_ms / 1_000, |owner| owner.registered_at_unix_s),
            client: match owner {
                Some(owner) if step.client.is_empty() => owner.client.clone(),
                _ => step.client.clone(),
            },
            protection: None,
            extension: entry.extension.clone(),
        };
        let (outcome, cause) = classify(previous.as_deref(), owner, &record);
        (self.put(step, previous, record, cause), outcome)
    }

    fn override_for(&self, service: &Arc<crate::ServiceKey>, id: &str) -> Option<Arc<crate::Override>> {
        if self.overrides.is_empty() {
            return None;
        }
        let key = InstanceKey { service: service.clone(), instance_id: SmolStr::new(id) };
        self.overrides.get(&key).map(|entry| entry.shared.clone())
    }
}

impl Entry<'_> {
    fn is_in(&self, lease_id: LeaseId) -> bool {
        self.previous.as_ref().is_some_and(|record| record.lease_id == lease_id)
    }
}

/// The outcome for the caller, and the cause of the event if there is one. A registration that only ends
/// protection is a renewal for the owner and a recovery for watchers (API/P2).
fn classify(
    previous: Option<&InstanceRecord>,
    owner: Option<&InstanceRecord>,
    record: &InstanceRecord,
) -> (RegisterOutcome, EventCause) {
    match (previous, owner) {
        (None, _) => (RegisterOutcome::Created, EventCause::Registered),
        (Some(_), None) => (RegisterOutcome::Replaced, EventCause::Replaced),
        (Some(_), Some(owner)) => {
            let same = owner.content == record.content
                && owner.extension == record.extension
                && owner.reported_state == record.reported_state
                && owner.ttl_ms == record.ttl_ms;
            if same {
                (RegisterOutcome::Renewed, EventCause::Recovered)
            } else {
                (RegisterOutcome::Updated, EventCause::Registered)
            }
        }
    }
}

/// A validated TTL fits in 32 bits.
fn ttl_as_u32(ttl_ms: Option<u64>) -> Option<u32> {
    ttl_ms.map(|ttl| u32::try_from(ttl).unwrap_or(u32::MAX))
}
