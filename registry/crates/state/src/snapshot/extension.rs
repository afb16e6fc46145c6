//! The stored form of an instance's [`Extension`], from feature level 4. The state hash covers this encoding.

use std::sync::Arc;

use prost::Message;

use crate::agent::AgentService;
use crate::check::{Check, CheckDefinition, CheckStatus};
use crate::extension::Extension;
use crate::instance::InstanceRecord;

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct StoredExtension {
    #[prost(message, repeated, tag = "1")]
    checks: Vec<StoredCheck>,
    #[prost(string, optional, tag = "2")]
    maintenance: Option<String>,
    #[prost(message, optional, tag = "3")]
    agent: Option<AgentService>,
}

#[derive(Clone, PartialEq, Eq, Message)]
struct StoredCheck {
    #[prost(message, required, tag = "1")]
    definition: CheckDefinition,
    #[prost(enumeration = "CheckStatus", tag = "2")]
    status: i32,
    #[prost(string, tag = "3")]
    reason: String,
    #[prost(bool, tag = "4")]
    dormant: bool,
    #[prost(uint64, tag = "5")]
    version: u64,
    #[prost(uint64, tag = "6")]
    changed_at_unix_ms: u64,
}

impl StoredExtension {
    pub(crate) fn of(extension: &Extension) -> Self {
        let checks = extension.checks.iter().map(|check| StoredCheck {
            definition: (*check.definition).clone(),
            status: check.status.into(),
            reason: check.reason.as_str().into(),
            dormant: check.dormant,
            version: check.version,
            changed_at_unix_ms: check.changed_at_unix_ms,
        });
        Self {
            checks: checks.collect(),
            maintenance: extension.maintenance.as_deref().map(Into::into),
            agent: extension.agent.as_deref().cloned(),
        }
    }

    /// Builds the extension. It shares equal parts with `similar`.
    pub(super) fn load(&self, similar: Option<&InstanceRecord>) -> Result<Arc<Extension>, &'static str> {
        if self.checks.iter().any(|check| check.status() == CheckStatus::Unspecified) {
            return Err("a check has an unknown status");
        }
        let similar = similar.and_then(|record| record.extension.as_deref());
        let checks = self.checks.iter().enumerate().map(|(index, stored)| Check {
            definition: share(
                &stored.definition,
                similar.and_then(|other| Some(&other.checks.get(index)?.definition)),
            ),
            status: stored.status(),
            reason: stored.reason.as_str().into(),
            dormant: stored.dormant,
            version: stored.version,
            changed_at_unix_ms: stored.changed_at_unix_ms,
        });
        let extension = Extension {
            checks: checks.collect(),
            maintenance: self.maintenance.as_deref().map(Into::into),
            agent: self
                .agent
                .as_ref()
                .map(|agent| share(agent, similar.and_then(|other| other.agent.as_ref()))),
        };
        extension.into_stored().ok_or("an instance has an empty extension")
    }
}

fn share<T: Clone + PartialEq>(value: &T, other: Option<&Arc<T>>) -> Arc<T> {
    other.filter(|other| ***other == *value).cloned().unwrap_or_else(|| Arc::new(value.clone()))
}
