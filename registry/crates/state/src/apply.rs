//! Validates and deduplicates a command, then dispatches it to the submodule for its operation.
//!
//! Every operation decides (`&self`) before it mutates, so a rejected command changes nothing. Changes to
//! instances, leases and services go through `effects`, which maintains the indexes, counts and hash.

mod checks;
mod cluster;
mod deregister;
mod effects;
mod expire;
mod guard;
mod merge;
mod overrides;
mod register;
mod registration;
mod replay;
mod report;
mod settings;
mod target;

use std::sync::Arc;

use smol_str::SmolStr;

use crate::client::{Record, RequestStatus};
use crate::command::{Command, Operation, RequestKey};
use crate::event::RevisionEvents;
use crate::ids::Revision;
use crate::lease::LeaseChange;
use crate::reply::{Reason, Rejection, Reply};
use crate::state::State;
use effects::Step;

/// The result of applying a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The reply to the caller.
    pub reply: Reply,
    /// The revision for the response header: the one right after the command was first applied.
    pub revision: Revision,
    /// Whether the reply is the stored result of an earlier command with the same request ID.
    pub replayed: bool,
    /// The events, if the command created a revision.
    pub events: Option<Arc<RevisionEvents>>,
    /// The changes to leases, in order.
    pub leases: Vec<LeaseChange>,
}

impl State {
    /// Applies one command. Any input leaves the state consistent, and a rejected command changes nothing
    /// that is visible to readers.
    pub fn apply(&mut self, command: &Command) -> Applied {
        let is_bootstrap =
            matches!(command.operation, Operation::InitCluster(_) | Operation::RaiseFeatureLevel(_));
        if self.identity.is_none() && !is_bootstrap {
            return self.rejected(Reason::NotInitialized);
        }
        // Not recorded for deduplication: the same request may be retried once the level is raised.
        if let Err(violations) = command.operation.check_at(self.feature_level) {
            return self.rejected(Reason::InvalidField(violations));
        }
        let command = &*self.with_stored_ids(command);
        let request = command.request.as_ref().filter(|_| command.operation.is_deduplicated());
        let applied = match request {
            Some(request) => self.apply_once(command, request),
            None => self.execute(command, SmolStr::default()).0,
        };
        self.clients.trim(&mut self.digest);
        applied
    }

    /// Applies a client's write, or replays its result if it is a duplicate (P/R3).
    fn apply_once(&mut self, command: &Command, request: &RequestKey) -> Applied {
        let name = match self.clients.request_status(request) {
            RequestStatus::Rejected(reason) => return self.rejected(reason),
            RequestStatus::Duplicate(record) => {
                let (revision, outcome) = (record.revision, record.outcome.clone());
                let reply = self.replay(&command.operation, revision, &outcome, command.proposed_at_unix_ms);
                return Applied { reply, revision, replayed: true, events: None, leases: Vec::new() };
            }
            RequestStatus::New(name) => name,
        };
        let (applied, owned) = self.execute(command, name.clone());
        if let Some(outcome) = replay::stored_reply(&applied.reply) {
            let (serial, hash, revision) = (request.serial, request.hash, applied.revision);
            let record = Record { serial, hash, revision, outcome };
            self.clients.record(&name, request.done_below, record, owned, &mut self.digest);
        }
        applied
    }

    /// Executes the operation for `client`, which may be empty, and commits its revision, if any. Also
    /// returns the change in the number of instances that the client owns.
    fn execute(&mut self, command: &Command, client: SmolStr) -> (Applied, i64) {
        let mut step = Step::new(self.revision, command.proposed_at_unix_ms, client);
        let reply = self.dispatch(&mut step, &command.operation).unwrap_or_else(Reply::Rejected);
        let owned = step.owned;
        let (events, leases) = self.finish_step(step);
        (Applied { reply, revision: self.revision, replayed: false, events, leases }, owned)
    }

    fn dispatch(&mut self, step: &mut Step, operation: &Operation) -> Result<Reply, Rejection> {
        match operation {
            Operation::InitCluster(init) => self.init_cluster(init),
            Operation::Register(register) => self.register(step, register),
            Operation::BatchRegister(batch) => self.batch_register(step, batch),
            Operation::Deregister(deregister) => self.deregister(step, deregister),
            Operation::SetState(set) => self.set_state(step, set),
            Operation::Drain(drain) => {
                self.drain(step, drain.target.as_ref(), drain.by_operator.then_some(""))
            }
            Operation::OperatorDrain(drain) => self.drain(step, drain.target.as_ref(), Some(&drain.actor)),
            Operation::SetOverride(set) => self.set_override(step, set),
            Operation::ClearOverride(clear) => Ok(self.clear_override(step, clear)),
            Operation::TickOverrides(tick) => Ok(self.tick_overrides(tick)),
            Operation::EndOverrides(end) => Ok(self.end_overrides(step, end)),
            Operation::Protect(protect) => Ok(self.protect(step, protect)),
            Operation::Unprotect(unprotect) => Ok(self.unprotect(step, unprotect)),
            Operation::EndProtection(end) => Ok(self.end_protection(step, end)),
            Operation::GuardTick(tick) => Ok(self.guard_tick(step, tick)),
            Operation::Expire(expire) => Ok(self.expire(step, expire)),
            Operation::ReportCheck(report) => self.report_check(step, report),
            Operation::SetMaintenance(set) => self.set_maintenance(step, set),
            Operation::PutCheck(put) => self.put_check(step, put),
            Operation::DeleteCheck(delete) => self.delete_check(step, delete),
            Operation::UpdateChecks(update) => Ok(self.update_checks(step, update)),
            Operation::AddMember(add) => self.add_member(add),
            Operation::RemoveMembers(remove) => self.remove_members(remove),
            Operation::UpdateSettings(update) => self.update_settings(update),
            Operation::RaiseFeatureLevel(raise) => Ok(self.raise_feature_level(raise)),
            Operation::ChangeAccess(access) => {
                let change = access.change.as_ref().ok_or(Reason::InvalidField(Vec::new()))?;
                Ok(Reply::AccessChanged { changed: Arc::make_mut(&mut self.access).apply(change)? })
            }
        }
    }

    fn rejected(&self, reason: Reason) -> Applied {
        Applied {
            reply: Reply::Rejected(reason.into()),
            revision: self.revision,
            replayed: false,
            events: None,
            leases: Vec::new(),
        }
    }
}
