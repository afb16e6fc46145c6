//! Evaluates a registration before anything changes: its ownership (P/R2), content and quotas.

use std::collections::BTreeMap;
use std::sync::Arc;

use registry_bug::bug;
use smol_str::SmolStr;

use super::effects::Step;
use super::merge::{invalid, merge};
use crate::client::RequestStatus;
use crate::command::{Registration, RequestKey};
use crate::content::ContentFields;
use crate::extension::Extension;
use crate::ids::{LeaseId, ServiceKey};
use crate::instance::{Content, InstanceRecord, InstanceState};
use crate::lease::LeaseHold;
use crate::limits::WEIGHT_DEFAULT;
use crate::reply::{Quota, Reason};
use crate::state::State;

/// A registration that passed all checks and is ready to be stored.
pub(super) struct Entry<'a> {
    pub(super) registration: &'a Registration,
    pub(super) key: Arc<ServiceKey>,
    /// The number of instances in the service, if it is known.
    pub(super) service_size: Option<u32>,
    pub(super) previous: Option<Arc<InstanceRecord>>,
    pub(super) same_owner: bool,
    pub(super) content: Arc<Content>,
    pub(super) extension: Option<Arc<Extension>>,
}

/// The cumulative growth from one command's registrations, so that quotas apply to a batch as a whole.
#[derive(Default)]
pub(super) struct Growth {
    instances: u64,
    new_services: u64,
    per_service: BTreeMap<Arc<ServiceKey>, u64>,
    user_data_bytes: i128,
    /// Instances and bytes, for namespaces that have a quota.
    per_namespace: BTreeMap<SmolStr, (u64, i128)>,
}

impl State {
    /// Evaluates a registration that joins `lease_id` (0 if none). `preceding` is the previous entry of a
    /// batch, and `moved` the instance that the registration takes from another service.
    pub(super) fn prepare_entry<'a>(
        &self,
        registration: &'a Registration,
        lease_id: LeaseId,
        step: &Step,
        preceding: Option<&Entry<'_>>,
        moved: Option<&InstanceRecord>,
        growth: &mut Growth,
    ) -> Result<Entry<'a>, Reason> {
        let name = ServiceKey::new(&registration.namespace, &registration.service_name);
        let (key, service) = match self.services.get_key_value(&name) {
            Some((key, service)) => (key.clone(), Some(service)),
            None => (Arc::new(name), None),
        };
        let previous =
            service.and_then(|service| service.records.get((&key, &registration.instance_id))).cloned();
        let same_owner = match &previous {
            Some(record) if registration.agent.is_some() && record.agent().is_none() => {
                return Err(invalid(
                    "service_id",
                    "belongs to an instance of the native API; choose another ID",
                ));
            }
            Some(record) if self.is_lost_incarnation(record, registration.incarnation) => false,
            Some(record) => is_same_owner(record, registration, lease_id, &step.client)?,
            None => false,
        };
        let content = match &previous {
            Some(record) if has_same_content(&record.content, registration) => record.content.clone(),
            _ => {
                let stored = previous.as_ref().or_else(|| service?.records.first());
                let similar =
                    stored.map(|record| &*record.content).or(preceding.map(|entry| &*entry.content));
                Arc::new(fields_of(registration).build(similar))
            }
        };
        let service_size = service.map(|service| service.counts.total);
        let extension = merge(step, registration, previous.as_deref().filter(|_| same_owner).or(moved));
        if let Some(extension) = &extension {
            self.admit_checks(&key.namespace, registration.port, extension)?;
        }
        let entry = Entry { registration, key, service_size, previous, same_owner, content, extension };
        self.admit(&entry, growth)?;
        Ok(entry)
    }

    /// Checks the quotas, including the growth from earlier entries of the batch.
    fn admit(&self, entry: &Entry<'_>, growth: &mut Growth) -> Result<(), Reason> {
        let quotas = &self.settings.quotas;
        let exceeded = |quota: Quota, limit: u64| Err(Reason::QuotaExceeded { quota, limit });
        if entry.previous.is_none() {
            growth.instances += 1;
            if u64::from(self.totals.total) + growth.instances > quotas.instances {
                return exceeded(Quota::Instances, quotas.instances);
            }
            let size = u64::from(entry.service_size.unwrap_or(0));
            let added = growth.per_service.entry(entry.key.clone()).or_insert(0);
            // An empty service is stored while its removal is in the history, but does not count toward the
            // quota.
            let is_new = size == 0;
            growth.new_services += u64::from(is_new && *added == 0);
            if self.live_services + growth.new_services > quotas.services && is_new {
                return exceeded(Quota::Services, quotas.services);
            }
            *added += 1;
            if size + *added > quotas.instances_per_service {
                return exceeded(Quota::InstancesPerService, quotas.instances_per_service);
            }
        }
        let before = entry.previous.as_ref().map_or(0, |record| record.user_data_bytes());
        let after = entry.content.user_data_bytes(&entry.registration.instance_id)
            + entry.extension.as_deref().map_or(0, Extension::user_data_bytes);
        let added_bytes = i128::from(after) - i128::from(before);
        self.admit_bytes(&entry.key.namespace, entry.previous.is_none(), added_bytes, growth)
    }

    /// Checks the cluster's byte quota and the namespace quota for a new or changed instance. A change that
    /// adds nothing passes even if a quota is exceeded.
    pub(super) fn admit_bytes(
        &self,
        namespace: &SmolStr,
        is_new: bool,
        added_bytes: i128,
        growth: &mut Growth,
    ) -> Result<(), Reason> {
        growth.user_data_bytes += added_bytes;
        let limit = self.settings.quotas.user_data_bytes;
        if added_bytes > 0 && i128::from(self.user_data_bytes) + growth.user_data_bytes > i128::from(limit) {
            return Err(Reason::QuotaExceeded { quota: Quota::UserDataBytes, limit });
        }
        let limits = self.access.quota(namespace);
        if limits.instances.is_none() && limits.bytes.is_none() {
            return Ok(());
        }
        let used = self.namespaces.get(namespace).copied().unwrap_or_default();
        let (instances, bytes) = growth.per_namespace.entry(namespace.clone()).or_default();
        *instances += u64::from(is_new);
        *bytes += added_bytes;
        if let Some(limit) = limits.instances
            && is_new
            && u64::from(used.counts.total) + *instances > limit
        {
            return Err(Reason::QuotaExceeded { quota: Quota::NamespaceInstances, limit });
        }
        if let Some(limit) = limits.bytes
            && added_bytes > 0
            && i128::from(used.user_data_bytes) + *bytes > i128::from(limit)
        {
            return Err(Reason::QuotaExceeded { quota: Quota::NamespaceBytes, limit });
        }
        Ok(())
    }

    /// The lease that a registration would renew without changing anything, in which case the leader need not
    /// log it (P/R2, API/R2).
    ///
    /// The owner and content must be the same, the client ID, if any, must equal the recorded one, the
    /// instance must not be protected, and the request ID must be new and valid. The leader must also
    /// complete a quorum round, and verify that no unapplied proposal affects the lease or the instance.
    pub fn would_renew(&self, registration: &Registration, request: Option<&RequestKey>) -> Option<LeaseId> {
        let r = registration;
        let record = self.instance(&r.namespace, &r.service_name, &r.instance_id)?;
        let client = request.map_or("", |request| request.client.as_str());
        let lease = self.leases.get(&record.lease_id)?;
        let own = is_same_owner(record, r, r.lease_id, client) == Ok(true)
            && (client.is_empty() || record.client == client);
        let unchanged = (own || bug("suppression-keeps-the-incarnation"))
            && (r.lease_id == 0 || r.lease_id == record.lease_id)
            && r.ttl_ms.is_none_or(|ttl| ttl == u64::from(record.ttl_ms))
            && (r.state == InstanceState::Unspecified as i32 || r.state == record.reported_state as i32)
            && lease.hold == LeaseHold::None
            && has_same_content(&record.content, r)
            && merge(&Step::new(self.revision, 0, SmolStr::default()), r, Some(record)) == record.extension
            && request
                .is_none_or(|request| matches!(self.clients.request_status(request), RequestStatus::New(_)));
        unchanged.then_some(record.lease_id)
    }
}

/// Whether a registration comes from the instance's owner. The incarnation, lease and client ID are compared
/// in that order (P/R2). An agent owns exactly the instances that have its name in their ID.
fn is_same_owner(
    record: &InstanceRecord,
    registration: &Registration,
    lease_id: LeaseId,
    client: &str,
) -> Result<bool, Reason> {
    let incarnation = registration.incarnation;
    if incarnation != 0 && incarnation != record.incarnation {
        return Err(Reason::StaleIncarnation { current: record.incarnation });
    }
    Ok(match (record.agent(), &registration.agent) {
        (None, None) => {
            incarnation != 0 || (lease_id != 0 && lease_id == record.lease_id) || record.client == client
        }
        (stored, given) => stored.is_some() && given.is_some(),
    })
}

/// Whether the registration equals the stored content. Ignores the state, TTL and lease.
fn has_same_content(content: &Content, registration: &Registration) -> bool {
    let metadata = content.metadata.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    let ports = content.ports.iter().map(|(name, port)| (name.as_str(), u32::from(*port)));
    content.host == registration.host
        && u32::from(content.port) == registration.port
        && u32::from(content.weight) == registration.weight.unwrap_or(WEIGHT_DEFAULT)
        && content.zone == registration.zone
        && metadata.eq(registration.metadata.iter().map(|pair| (pair.key.as_str(), pair.value.as_str())))
        && content.tags.iter().map(SmolStr::as_str).eq(registration.tags.iter().map(String::as_str))
        && ports.eq(registration.ports.iter().map(|named| (named.name.as_str(), named.port)))
}

fn fields_of(registration: &Registration) -> ContentFields<'_> {
    let Registration { host, zone, metadata, tags, ports, .. } = registration;
    let weight = registration.weight.unwrap_or(WEIGHT_DEFAULT);
    ContentFields { host, port: registration.port, weight, zone, metadata, tags, ports }
}
