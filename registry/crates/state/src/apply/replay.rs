//! Rebuilds the reply to a retried write from its stored result (P/R3). The outcome, incarnation, lease and
//! revision are the original ones; the instance is the current one.

use std::sync::Arc;

use smol_str::SmolStr;

use super::overrides::OverrideSpec;
use super::report::services_of;
use crate::client::StoredReply;
use crate::command::{BatchRegister, Drain, Operation, OperatorDrain, Register, SetOverride};
use crate::ids::{LeaseId, Revision};
use crate::instance::InstanceRecord;
use crate::reply::{BatchEntry, Reason, RegisterOutcome, Rejection, Reply};
use crate::state::State;

/// The part of a reply that is stored for deduplication. `None` for the cluster's internal commands.
pub(super) fn stored_reply(reply: &Reply) -> Option<StoredReply> {
    Some(match reply {
        Reply::Registered { lease_id, incarnation, outcome, .. } => {
            StoredReply::Registered { outcome: *outcome, incarnation: *incarnation, lease_id: *lease_id }
        }
        Reply::BatchRegistered { results, lease_id } => {
            StoredReply::Batch { lease_id: *lease_id, outcomes: pack(results) }
        }
        Reply::Deregistered { removed } => StoredReply::Deregistered { removed: *removed },
        Reply::StateSet { changed, overridden } => {
            StoredReply::StateSet { changed: *changed, overridden: *overridden }
        }
        Reply::Drained { revision, .. } => StoredReply::Drained { revision: *revision },
        Reply::OverrideSet { operator_override, registered } => {
            StoredReply::OverrideSet { revision: operator_override.revision, registered: *registered }
        }
        Reply::OverrideCleared { cleared } => StoredReply::OverrideCleared { cleared: *cleared },
        Reply::ProtectionEnded { ended } => StoredReply::ProtectionEnded { ended: *ended },
        Reply::Rejected(rejection) => StoredReply::Rejected(Arc::new(rejection.clone())),
        Reply::Initialized { .. }
        | Reply::OverridesTicked { .. }
        | Reply::OverridesEnded { .. }
        | Reply::Protected { .. }
        | Reply::Unprotected { .. }
        | Reply::GuardTicked { .. }
        | Reply::ChecksUpdated { .. }
        | Reply::Expired { .. }
        | Reply::MemberAdded { .. }
        | Reply::MembersRemoved { .. }
        | Reply::FeatureLevelRaised { .. }
        | Reply::AccessChanged { .. }
        | Reply::SettingsUpdated { .. } => return None,
    })
}

impl State {
    /// Rebuilds the reply. A stored result of a different operation means that two request hashes collided.
    pub(super) fn replay(
        &self,
        operation: &Operation,
        revision: Revision,
        outcome: &StoredReply,
        now_unix_ms: u64,
    ) -> Reply {
        match (operation, outcome) {
            (_, StoredReply::Rejected(rejection)) => Reply::Rejected((**rejection).clone()),
            (Operation::Register(register), StoredReply::Registered { outcome, incarnation, lease_id }) => {
                self.replay_register(register, *outcome, *incarnation, *lease_id)
            }
            (Operation::BatchRegister(batch), StoredReply::Batch { lease_id, outcomes }) => {
                self.replay_batch(batch, revision, *lease_id, outcomes).unwrap_or_else(Reply::Rejected)
            }
            (Operation::Deregister(_), StoredReply::Deregistered { removed }) => {
                Reply::Deregistered { removed: *removed }
            }
            (
                Operation::SetState(_)
                | Operation::SetMaintenance(_)
                | Operation::PutCheck(_)
                | Operation::DeleteCheck(_),
                StoredReply::StateSet { changed, overridden },
            ) => Reply::StateSet { changed: *changed, overridden: *overridden },
            (
                Operation::Drain(Drain { target, .. })
                | Operation::OperatorDrain(OperatorDrain { target, .. }),
                StoredReply::Drained { revision },
            ) => {
                let mut records = self.resolve(target.as_ref()).unwrap_or_default();
                // A drained instance may have left the lease since, but the caller must still wait for its
                // watchers.
                records.extend(self.changed_at(*revision));
                Reply::Drained { revision: *revision, services: services_of(&records) }
            }
            (Operation::SetOverride(set), StoredReply::OverrideSet { revision, registered }) => {
                self.replay_override(set, *revision, *registered, now_unix_ms)
            }
            (Operation::ClearOverride(_), StoredReply::OverrideCleared { cleared }) => {
                Reply::OverrideCleared { cleared: *cleared }
            }
            (Operation::EndProtection(_), StoredReply::ProtectionEnded { ended }) => {
                Reply::ProtectionEnded { ended: *ended }
            }
            _ => Reply::Rejected(Reason::RequestIdReused.into()),
        }
    }

    /// The instances that a revision changed, if the revision is still in the history.
    fn changed_at(&self, revision: Revision) -> impl Iterator<Item = Arc<InstanceRecord>> {
        let since = self.history_since(revision.saturating_sub(1)).into_iter().flatten();
        let changes = since.take(1).filter(move |changes| changes.revision == revision);
        changes.flat_map(|changes| changes.events.iter().map(|event| event.instance.clone()))
    }

    fn replay_register(
        &self,
        command: &Register,
        outcome: RegisterOutcome,
        incarnation: u64,
        lease_id: LeaseId,
    ) -> Reply {
        let found = command
            .registration
            .as_ref()
            .and_then(|r| self.instance(&r.namespace, &r.service_name, &r.instance_id))
            .filter(|record| record.incarnation == incarnation);
        match found {
            Some(instance) => {
                Reply::Registered { instance: instance.clone(), lease_id, incarnation, outcome }
            }
            None => Reply::Rejected(Reason::RegistrationGone.into()),
        }
    }

    /// The incarnations of a batch are not stored but inferred: an instance that it created or replaced has
    /// the batch's revision, one that it kept has an older one, and a later owner has a higher one.
    fn replay_batch(
        &self,
        command: &BatchRegister,
        revision: Revision,
        lease_id: LeaseId,
        outcomes: &[u8],
    ) -> Result<Reply, Rejection> {
        let mut results = Vec::with_capacity(command.registrations.len());
        for (at, r) in command.registrations.iter().enumerate() {
            let outcome = unpack(outcomes, at);
            let is_new_owner = matches!(outcome, RegisterOutcome::Created | RegisterOutcome::Replaced);
            let found = self.instance(&r.namespace, &r.service_name, &r.instance_id).filter(|record| {
                if is_new_owner { record.incarnation == revision } else { record.incarnation <= revision }
            });
            let Some(record) = found else {
                return Err(Rejection { reason: Reason::RegistrationGone, index: u32::try_from(at).ok() });
            };
            let (instance_id, incarnation) = (SmolStr::new(&r.instance_id), record.incarnation);
            results.push(BatchEntry { instance_id, incarnation, outcome });
        }
        Ok(Reply::BatchRegistered { results, lease_id })
    }

    /// Returns the stored override, or rebuilds it from the command if it has been cleared or replaced.
    fn replay_override(
        &self,
        command: &SetOverride,
        revision: Revision,
        registered: bool,
        now: u64,
    ) -> Reply {
        let key = self.override_key(command.target.as_ref());
        let current = self.overrides.get(&key).filter(|entry| entry.shared.revision == revision);
        let operator_override = match current {
            Some(entry) => entry.shared.clone(),
            None => Arc::new(OverrideSpec::of(command).build(revision, now)),
        };
        Reply::OverrideSet { operator_override, registered }
    }
}

/// Packs each outcome into two bits.
fn pack(results: &[BatchEntry]) -> Box<[u8]> {
    let bits = |entry: &BatchEntry| (entry.outcome as i32 - 1) as u8 & 0b11;
    results.chunks(4).map(|four| four.iter().rev().fold(0, |byte, entry| byte << 2 | bits(entry))).collect()
}

fn unpack(outcomes: &[u8], at: usize) -> RegisterOutcome {
    let byte = outcomes.get(at / 4).copied().unwrap_or(0);
    match byte >> (2 * (at % 4)) & 0b11 {
        0 => RegisterOutcome::Created,
        1 => RegisterOutcome::Updated,
        2 => RegisterOutcome::Renewed,
        _ => RegisterOutcome::Replaced,
    }
}
