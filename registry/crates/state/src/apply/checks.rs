//! Changes the checks and the maintenance mode of registered instances.

use std::collections::BTreeMap;
use std::sync::Arc;

use smol_str::SmolStr;

use super::effects::Step;
use super::merge::{define, invalid};
use super::registration::Growth;
use crate::check::{Check, CheckKind, CheckStatus, check_reason};
use crate::command::{CheckUpdate, DeleteCheck, PutCheck, ReportCheck, SetMaintenance, Target, UpdateChecks};
use crate::event::EventCause;
use crate::extension::Extension;
use crate::instance::InstanceRecord;
use crate::reply::{Reason, Rejection, Reply};
use crate::state::State;

impl State {
    /// The TTL check that a report refers to, and its instance.
    pub fn resolve_report(&self, report: &ReportCheck) -> Result<(&Arc<InstanceRecord>, &Check), Reason> {
        let record = self.resolve_one(report.target.as_ref())?;
        let is_ttl = |check: &&Check| check.definition.kind() == CheckKind::Ttl;
        if report.check_id.is_empty() {
            let mut checks = record.checks().iter().filter(is_ttl);
            return match (checks.next(), checks.next()) {
                (Some(check), None) => Ok((record, check)),
                (None, _) => Err(Reason::InstanceNotFound),
                _ => Err(invalid("check_id", "is required: the instance has several TTL checks")),
            };
        }
        let check = record.check(&report.check_id).ok_or(Reason::InstanceNotFound)?;
        if is_ttl(&check) { Ok((record, check)) } else { Err(invalid("check_id", "is not a TTL check")) }
    }

    fn resolve_one(&self, target: Option<&Target>) -> Result<&Arc<InstanceRecord>, Reason> {
        let target = target.ok_or(Reason::InstanceNotFound)?;
        let found = self.find_instance(&target.namespace, &target.service_name, &target.instance_id);
        self.fence(found, target.incarnation)?.ok_or(Reason::InstanceNotFound)
    }

    pub(super) fn report_check(
        &mut self,
        step: &mut Step,
        command: &ReportCheck,
    ) -> Result<Reply, Rejection> {
        let (record, check) = self.resolve_report(command)?;
        let mut extension = record.copy_extension();
        if let Some(check) = extension.check_mut(&check.definition.check_id)
            && check.status != command.status()
        {
            check.set_status(step, command.status(), &command.reason, false);
        }
        Ok(self.set_extension(step, record.clone(), extension, EventCause::CheckChanged))
    }

    pub(super) fn set_maintenance(
        &mut self,
        step: &mut Step,
        command: &SetMaintenance,
    ) -> Result<Reply, Rejection> {
        let record = self.resolve_one(command.target.as_ref())?.clone();
        let maintenance = command.reason.as_deref().map(SmolStr::new);
        let extension = Extension { maintenance, ..record.copy_extension() };
        Ok(self.set_extension(step, record, extension, EventCause::MaintenanceChanged))
    }

    pub(super) fn put_check(&mut self, step: &mut Step, command: &PutCheck) -> Result<Reply, Rejection> {
        let record = self.resolve_one(command.target.as_ref())?.clone();
        let definition = command.check.as_ref().ok_or_else(|| invalid("check", "is required"))?;
        let mut extension = record.copy_extension();
        let before = extension.user_data_bytes();
        extension.put(define(step, definition, Some(&record)));
        self.admit_checks(&record.service.namespace, record.content.port.into(), &extension)?;
        let added = i128::from(extension.user_data_bytes()) - i128::from(before);
        self.admit_bytes(&record.service.namespace, false, added, &mut Growth::default())?;
        Ok(self.set_extension(step, record, extension, EventCause::CheckChanged))
    }

    pub(super) fn delete_check(
        &mut self,
        step: &mut Step,
        command: &DeleteCheck,
    ) -> Result<Reply, Rejection> {
        let record = self.resolve_one(command.target.as_ref())?.clone();
        let mut extension = record.copy_extension();
        extension.checks.retain(|check| check.definition.check_id != command.check_id);
        Ok(self.set_extension(step, record, extension, EventCause::CheckChanged))
    }

    pub(super) fn update_checks(&mut self, step: &mut Step, command: &UpdateChecks) -> Reply {
        // A revision has at most one event per instance.
        let mut by_instance: BTreeMap<_, Vec<&CheckUpdate>> = BTreeMap::new();
        for update in &command.updates {
            let key = (&update.namespace, &update.service_name, &update.instance_id);
            by_instance.entry(key).or_default().push(update);
        }
        let (mut updated, mut removed) = (0, 0);
        for ((namespace, service, id), updates) in by_instance {
            let Some(record) = self.instance(namespace, service, id).cloned() else { continue };
            let mut extension = record.copy_extension();
            let (mut changed, mut remove) = (0, false);
            for update in updates {
                let check = extension.check_mut(&update.check_id);
                let Some(check) = check.filter(|check| check.version == update.version) else { continue };
                if update.remove {
                    remove |= check.status == CheckStatus::Critical;
                } else {
                    changed +=
                        u32::from(check.set_status(step, update.status(), &update.reason, update.dormant));
                }
            }
            if remove {
                self.remove(step, record, EventCause::CheckFailed);
                removed += 1;
            } else {
                self.set_extension(step, record, extension, EventCause::CheckChanged);
                updated += changed;
            }
        }
        Reply::ChecksUpdated { updated, removed }
    }

    fn set_extension(
        &mut self,
        step: &mut Step,
        record: Arc<InstanceRecord>,
        extension: Extension,
        cause: EventCause,
    ) -> Reply {
        let extension = extension.into_stored();
        let changed = extension != record.extension;
        if changed {
            let revised = InstanceRecord { extension, ..(*record).clone() };
            self.revise(step, record, revised, cause);
        }
        Reply::StateSet { changed: changed.into(), overridden: 0 }
    }
}

impl Check {
    /// Returns whether the check changed.
    fn set_status(&mut self, step: &Step, status: CheckStatus, reason: &str, dormant: bool) -> bool {
        let (reason, dormant) = (check_reason(reason), dormant && status == CheckStatus::Critical);
        if self.status != status {
            self.changed_at_unix_ms = step.now_unix_ms;
        } else if self.reason == reason && self.dormant == dormant {
            return false;
        }
        (self.status, self.reason, self.dormant, self.version) =
            (status, reason.into(), dormant, step.revision);
        true
    }
}
