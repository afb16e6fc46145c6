//! Secondary indexes for health checks, DNS and the Consul API.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use smol_str::{SmolStr, StrExt};

use crate::ids::ServiceKey;
use crate::instance::InstanceRecord;
use crate::query::ServiceView;
use crate::record_set::RecordSet;
use crate::state::State;

/// A namespace, an agent, and a service or check ID.
type AgentKey = [SmolStr; 3];

/// Derived, so neither stored nor hashed. Plain instances and lowercase service names have no entries.
#[derive(Clone, Debug, Default)]
pub(crate) struct Indexes {
    checked: RecordSet,
    check_count: u64,
    agent_services: OrdMap<AgentKey, Arc<InstanceRecord>>,
    agent_checks: OrdMap<AgentKey, Arc<InstanceRecord>>,
    /// The lowercase key and the actual name of each service whose name has uppercase letters.
    mixed_case: OrdSet<(ServiceKey, SmolStr)>,
}

fn agent_key(namespace: &str, agent: &str, id: &str) -> AgentKey {
    [namespace, agent, id].map(SmolStr::new)
}

/// The keys of an instance in `agent_services` and `agent_checks`.
fn agent_keys(record: &InstanceRecord) -> Option<(AgentKey, impl Iterator<Item = AgentKey>)> {
    let agent = record.agent()?;
    let key = move |id: &str| agent_key(&record.service.namespace, &agent.agent, id);
    Some((key(&agent.service_id), record.checks().iter().map(move |check| key(&check.definition.check_id))))
}

fn lowercase_key(namespace: &str, name: &str) -> ServiceKey {
    ServiceKey { namespace: namespace.into(), name: name.to_ascii_lowercase_smolstr() }
}

impl Indexes {
    fn insert(&mut self, record: &Arc<InstanceRecord>) {
        if !record.checks().is_empty() {
            self.checked.insert(record);
            self.check_count += record.checks().len() as u64;
        }
        if let Some((service, checks)) = agent_keys(record) {
            self.agent_services.insert(service, record.clone());
            self.agent_checks.extend(checks.map(|key| (key, record.clone())));
        }
    }

    fn remove(&mut self, record: &InstanceRecord) {
        if !record.checks().is_empty() {
            self.checked.remove(record.key());
            self.check_count -= record.checks().len() as u64;
        }
        if let Some((service, checks)) = agent_keys(record) {
            self.agent_services.remove(&service);
            for key in checks {
                self.agent_checks.remove(&key);
            }
        }
    }
}

impl PartialEq for Indexes {
    fn eq(&self, other: &Self) -> bool {
        self.checked.iter().eq(other.checked.iter())
            && self.check_count == other.check_count
            && self.agent_services == other.agent_services
            && self.agent_checks == other.agent_checks
            && self.mixed_case == other.mixed_case
    }
}

impl State {
    /// Updates the indexes when `new` replaces `old`.
    pub(crate) fn index_instance(&mut self, old: Option<&InstanceRecord>, new: Option<&Arc<InstanceRecord>>) {
        if let Some(old) = old.filter(|old| old.extension.is_some()) {
            Arc::make_mut(&mut self.indexes).remove(old);
        }
        if let Some(new) = new.filter(|new| new.extension.is_some()) {
            Arc::make_mut(&mut self.indexes).insert(new);
        }
    }

    /// Updates the indexes when a service is created or forgotten.
    pub(crate) fn index_service(&mut self, key: &ServiceKey, exists: bool) {
        if !key.name.bytes().any(|byte| byte.is_ascii_uppercase()) {
            return;
        }
        let entry = (lowercase_key(&key.namespace, &key.name), key.name.clone());
        let index = &mut Arc::make_mut(&mut self.indexes).mixed_case;
        if exists {
            index.insert(entry);
        } else {
            index.remove(&entry);
        }
    }

    /// The instances that have checks, sorted by service and ID.
    pub fn checked_instances(&self) -> impl Iterator<Item = &Arc<InstanceRecord>> {
        self.indexes.checked.iter()
    }

    /// The number of checks of all instances.
    pub fn check_count(&self) -> u64 {
        self.indexes.check_count
    }

    /// The instance that an agent registered with this service ID.
    pub fn agent_instance(&self, namespace: &str, agent: &str, id: &str) -> Option<&Arc<InstanceRecord>> {
        self.indexes.agent_services.get(&agent_key(namespace, agent, id))
    }

    /// The agent's instance that has a check with this ID.
    pub fn agent_check(&self, namespace: &str, agent: &str, id: &str) -> Option<&Arc<InstanceRecord>> {
        self.indexes.agent_checks.get(&agent_key(namespace, agent, id))
    }

    /// The instances of an agent, sorted by service ID.
    pub fn agent_instances<'a>(
        &'a self,
        namespace: &str,
        agent: &str,
    ) -> impl Iterator<Item = &'a Arc<InstanceRecord>> + use<'a> {
        let first = agent_key(namespace, agent, "");
        let entries = self.indexes.agent_services.range(first.clone()..);
        entries.take_while(move |(key, _)| key[..2] == first[..2]).map(|(_, record)| record)
    }

    /// The known services of a namespace that have this name in any ASCII case, sorted by name.
    pub fn services_ignoring_case<'a>(
        &'a self,
        namespace: &str,
        name: &str,
    ) -> impl Iterator<Item = ServiceView<'a>> + use<'a> {
        let key = lowercase_key(namespace, name);
        let lowercase = self.service(namespace, &key.name);
        let entries = self.indexes.mixed_case.range((key.clone(), SmolStr::default())..);
        entries
            .take_while(move |entry| entry.0 == key)
            .filter_map(move |(key, name)| self.service(&key.namespace, name))
            .chain(lowercase)
    }
}
