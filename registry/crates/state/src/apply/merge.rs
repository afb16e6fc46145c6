//! Merges a registration with the checks, maintenance and agent identity that its owner already has.
//!
//! The rejection texts in this file are stored for deduplication, so they are replicated data.

use std::sync::Arc;

use smol_str::SmolStr;

use super::effects::Step;
use crate::check::{Check, CheckDefinition, CheckKind};
use crate::command::Registration;
use crate::extension::Extension;
use crate::instance::InstanceRecord;
use crate::limits::{CHECKS_MAX, CHECKS_TOTAL_BYTES_MAX};
use crate::reply::Reason;
use crate::state::State;
use crate::validate::{Violation, fields};

/// The extension after a registration. `owned` is the same owner's existing instance.
pub(super) fn merge(
    step: &Step,
    registration: &Registration,
    owned: Option<&InstanceRecord>,
) -> Option<Arc<Extension>> {
    let existing = owned.and_then(|record| record.extension.as_ref());
    if existing.is_none() && registration.checks.is_empty() && registration.agent.is_none() {
        return None;
    }
    let mut merged = owned.map(InstanceRecord::copy_extension).unwrap_or_default();
    match &registration.agent {
        None => merged.checks.clear(),
        Some(agent) if agent.replace_checks => merged = Extension::default(),
        Some(_) => {}
    }
    merged.agent = registration.agent.as_ref().map(|agent| Arc::new(agent.service.clone()));
    for definition in &registration.checks {
        merged.put(define(step, definition, owned));
    }
    let is_same_address = owned.is_none_or(|record| {
        record.service.name == registration.service_name
            && record.content.host == registration.host
            && u32::from(record.content.port) == registration.port
    });
    if !is_same_address {
        // Fences the results of probes that are in flight to the previous address.
        merged.checks.iter_mut().for_each(|check| check.version = step.revision);
    }
    existing.filter(|existing| ***existing == merged).cloned().or_else(|| merged.into_stored())
}

/// The check for a definition. It keeps the status of an existing check with the same ID and kind.
pub(super) fn define(step: &Step, definition: &CheckDefinition, owned: Option<&InstanceRecord>) -> Check {
    match owned.and_then(|record| record.check(&definition.check_id)) {
        Some(check) if *check.definition == *definition => check.clone(),
        Some(check) if check.definition.kind == definition.kind => {
            Check { definition: Arc::new(definition.clone()), version: step.revision, ..check.clone() }
        }
        _ => Check {
            definition: Arc::new(definition.clone()),
            status: definition.initial_status(),
            reason: SmolStr::default(),
            dormant: false,
            version: step.revision,
            changed_at_unix_ms: step.now_unix_ms,
        },
    }
}

impl Extension {
    pub(super) fn put(&mut self, check: Check) {
        match self.check_mut(&check.definition.check_id) {
            Some(existing) => *existing = check,
            None => self.checks.push(check),
        }
    }
}

impl State {
    /// The instance that has the registration's agent and service ID in another service.
    pub(super) fn moved_instance(
        &self,
        registration: &Registration,
    ) -> Result<Option<Arc<InstanceRecord>>, Reason> {
        let Some(agent) = &registration.agent else { return Ok(None) };
        let found =
            self.agent_instance(&registration.namespace, &agent.service.agent, &agent.service.service_id);
        match found.filter(|record| record.service.name != registration.service_name) {
            // The caller was not authorized for this service.
            Some(record) if record.service.name != agent.moved_from => {
                Err(Reason::StaleIncarnation { current: record.incarnation })
            }
            found => Ok(found.cloned()),
        }
    }

    /// Validates the merged checks of an instance whose primary port is `port`.
    pub(super) fn admit_checks(&self, namespace: &str, port: u32, merged: &Extension) -> Result<(), Reason> {
        if merged.checks.len() > CHECKS_MAX || merged.definition_bytes() > CHECKS_TOTAL_BYTES_MAX {
            let limits = format!("{CHECKS_MAX} checks or {CHECKS_TOTAL_BYTES_MAX} bytes");
            return Err(invalid("checks", format!("exceed {limits}, including the existing checks")));
        }
        let Some(agent) = &merged.agent else { return Ok(()) };
        for Check { definition, .. } in &merged.checks {
            let field = || format!("checks[{}]", fields::shown_ascii(&definition.check_id));
            if port == 0 && definition.port == 0 && definition.kind() != CheckKind::Ttl {
                return Err(invalid(field(), "needs a port, because the instance has none"));
            }
            let holder = self.agent_check(namespace, &agent.agent, &definition.check_id);
            if holder
                .and_then(|record| record.agent())
                .is_some_and(|other| other.service_id != agent.service_id)
            {
                return Err(invalid(field(), "has the ID of another service's check"));
            }
        }
        Ok(())
    }
}

pub(super) fn invalid(field: impl Into<String>, description: impl Into<String>) -> Reason {
    Reason::InvalidField(vec![Violation { field: field.into(), description: description.into() }])
}
