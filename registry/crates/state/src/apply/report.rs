//! SetState and Drain. An owner changes the reported state; an administrator drains with an override.

use std::sync::Arc;

use super::effects::Step;
use super::overrides::OverrideSpec;
use crate::command::{SetState, Target};
use crate::event::EventCause;
use crate::ids::InstanceKey;
use crate::instance::{InstanceRecord, InstanceState};
use crate::reply::{Reason, Rejection, Reply};
use crate::state::State;

impl State {
    pub(super) fn set_state(&mut self, step: &mut Step, command: &SetState) -> Result<Reply, Rejection> {
        let state = InstanceState::try_from(command.state).map_err(|_| Reason::InstanceNotFound)?;
        let records = self.resolve_some(command.target.as_ref())?;
        let is_overridden = |record: &Arc<InstanceRecord>| {
            record.operator_override.as_ref().is_some_and(|o| o.state.is_some())
        };
        let overridden = records.iter().filter(|record| is_overridden(record)).count() as u32;
        let changed = self.report(step, records, state);
        Ok(Reply::StateSet { changed, overridden })
    }

    /// Sets DRAINING. With an `actor`, which may be empty, it sets an override instead of the reported state.
    ///
    /// A retry without a request ID changes nothing and returns the revision of the instances' last change,
    /// which is at least that of the original drain (API/N4).
    pub(super) fn drain(
        &mut self,
        step: &mut Step,
        target: Option<&Target>,
        actor: Option<&str>,
    ) -> Result<Reply, Rejection> {
        let records = self.resolve_some(target)?;
        let services = services_of(&records);
        let before = records.iter().map(|record| record.revision).max().unwrap_or(self.revision);
        let changed = if let Some(actor) = actor {
            self.drain_by_override(step, records, actor)?
        } else {
            self.report(step, records, InstanceState::Draining) > 0
        };
        let revision = if changed { step.revision } else { before };
        Ok(Reply::Drained { revision, services })
    }

    /// Sets the reported state and returns the number of changed instances.
    fn report(&mut self, step: &mut Step, records: Vec<Arc<InstanceRecord>>, state: InstanceState) -> u32 {
        let mut changed = 0;
        for record in records.into_iter().filter(|record| record.reported_state != state) {
            let reported = InstanceRecord { reported_state: state, ..(*record).clone() };
            self.revise(step, record, reported, EventCause::StateReported);
            changed += 1;
        }
        changed
    }

    /// Overrides the state with DRAINING until it is cleared. Keeps the weight of a permanent override.
    fn drain_by_override(
        &mut self,
        step: &mut Step,
        records: Vec<Arc<InstanceRecord>>,
        actor: &str,
    ) -> Result<bool, Rejection> {
        let mut changed = false;
        for record in records {
            let key =
                InstanceKey { service: record.service.clone(), instance_id: record.instance_id.clone() };
            let current = record.operator_override.as_deref();
            // A temporary weight must not become permanent, and the comment and actor of a different kind of
            // override must not be attributed to this drain.
            let permanent = current.filter(|o| o.expires_at_unix_ms.is_none());
            let drain = current.filter(|o| o.state == Some(InstanceState::Draining));
            let spec = OverrideSpec {
                state: Some(InstanceState::Draining),
                weight: permanent.and_then(|o| o.weight),
                comment: drain.map_or("", |o| &o.comment),
                actor: drain.filter(|_| actor.is_empty()).map_or(actor, |o| &o.actor),
                ttl_ms: None,
            };
            changed |= self.put_override(step, key, &spec)?.1;
        }
        Ok(changed)
    }
}

/// The distinct services of the instances, sorted.
pub(super) fn services_of(records: &[Arc<InstanceRecord>]) -> Vec<Arc<crate::ids::ServiceKey>> {
    let mut services: Vec<_> = records.iter().map(|record| record.service.clone()).collect();
    services.sort();
    services.dedup();
    services
}
