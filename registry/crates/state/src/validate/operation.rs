//! Validates whole operations and reports all their invalid fields together.

use super::fields;
use super::{Violation, Violations};
use crate::address::canonical_instance_id;
use crate::command::*;
use crate::feature::{FEATURE_LEVEL, Feature};
use crate::instance::InstanceState;
use crate::limits::*;

impl Operation {
    /// Validates the operation at the highest feature level that this binary supports.
    pub fn check(&self) -> Result<(), Vec<Violation>> {
        self.check_at(FEATURE_LEVEL)
    }

    /// Validates the operation at a feature level and reports all invalid fields. The set of operations that
    /// a released level accepts must never change.
    pub fn check_at(&self, level: u32) -> Result<(), Vec<Violation>> {
        let mut found = Violations::new();
        match self {
            Operation::InitCluster(init) => init.check(&mut found),
            Operation::Register(register) => match &register.registration {
                Some(registration) => registration.check_at(&mut found, level),
                None => missing(&mut found, "registration"),
            },
            Operation::BatchRegister(batch) => batch.check(&mut found, level),
            Operation::Deregister(_) => check_target(&mut found, self.target(), true, level),
            Operation::SetState(set) => {
                check_target(&mut found, set.target.as_ref(), true, level);
                fields::state(&mut found, "state", set.state);
            }
            Operation::Drain(drain) => check_target(&mut found, self.target(), !drain.by_operator, level),
            Operation::SetOverride(set) => set.check(&mut found, level),
            Operation::ClearOverride(clear) => {
                check_override_target(&mut found, clear.target.as_ref(), level)
            }
            Operation::TickOverrides(tick) => {
                fields::count(&mut found, "overrides", tick.overrides.len(), TICKS_PER_ENTRY_MAX);
            }
            Operation::EndOverrides(end) => {
                fields::count(&mut found, "overrides", end.overrides.len(), TICKS_PER_ENTRY_MAX);
            }
            Operation::Protect(protect) => {
                fields::count(&mut found, "leases", protect.leases.len(), LEASES_PER_ENTRY_MAX);
            }
            Operation::Unprotect(unprotect) => {
                fields::count(&mut found, "leases", unprotect.leases.len(), LEASES_PER_ENTRY_MAX);
            }
            Operation::EndProtection(end) => end.check(&mut found, level),
            Operation::GuardTick(tick) => {
                fields::count(&mut found, "services", tick.services.len(), TICKS_PER_ENTRY_MAX);
            }
            Operation::Expire(expire) => {
                fields::count(&mut found, "leases", expire.leases.len(), LEASES_PER_ENTRY_MAX);
            }
            Operation::AddMember(add) => match &add.member {
                Some(member) => member.check(&mut found),
                None => missing(&mut found, "member"),
            },
            Operation::RemoveMembers(remove) => {
                fields::count(&mut found, "raft_ids", remove.raft_ids.len(), MEMBERS_MAX);
            }
            Operation::UpdateSettings(update) => match &update.settings {
                Some(settings) => settings.check(&mut found),
                None => missing(&mut found, "settings"),
            },
            Operation::ChangeAccess(access) => access.check(&mut found, level),
            Operation::OperatorDrain(drain) => drain.check(&mut found, level),
            Operation::ReportCheck(_)
            | Operation::SetMaintenance(_)
            | Operation::PutCheck(_)
            | Operation::DeleteCheck(_)
            | Operation::UpdateChecks(_) => self.check_health_operation(&mut found, level),
            // Never fails for a log entry: `Command::decode` rejects an unsupported level first.
            Operation::RaiseFeatureLevel(raise) => {
                found.require(raise.level <= FEATURE_LEVEL, "level", || "is not supported".into());
            }
        }
        found.into_result()
    }
}

impl Registration {
    /// Checks the registration; paths are those of `ServiceRegisterRequest`.
    pub fn check(&self, found: &mut Violations) {
        self.check_at(found, FEATURE_LEVEL);
    }

    fn check_at(&self, found: &mut Violations, level: u32) {
        fields::name(found, "namespace", &self.namespace);
        fields::service_name(found, "service_name", &self.service_name, level);
        fields::instance_id(found, "instance_id", &self.instance_id);
        fields::host(found, "host", &self.host);
        if self.port != 0 || self.agent.is_none() {
            fields::port(found, "port", self.port);
        }
        fields::lease_ttl(found, "ttl", self.ttl_ms);
        fields::state_or_unspecified(found, "state", self.state);
        fields::weight(found, "weight", self.weight);
        fields::name_or_empty(found, "zone", &self.zone);
        self.check_metadata(found, level);
        self.check_tags(found, level);
        self.check_ports(found);
        self.check_extension(found, level);
    }

    fn check_metadata(&self, found: &mut Violations, level: u32) {
        fields::count(found, "metadata", self.metadata.len(), METADATA_PAIRS_MAX);
        let bytes: usize = self.metadata.iter().map(|pair| pair.key.len() + pair.value.len()).sum();
        let bytes_max = if self.agent.is_some() { AGENT_METADATA_BYTES_MAX } else { METADATA_BYTES_MAX };
        found.require(bytes <= bytes_max, "metadata", || {
            format!("keys and values have {bytes} bytes, at most {bytes_max} are allowed")
        });
        let sorted = self.metadata.is_sorted_by(|a, b| a.key < b.key);
        found.require(sorted, "metadata", || "is not sorted by key".into());
        for pair in &self.metadata {
            // Field paths are built only for invalid pairs, because this runs for every registration.
            let mut invalid = Violations::new();
            fields::metadata_key(&mut invalid, "", &pair.key);
            fields::metadata_value(&mut invalid, "", &pair.value, level);
            found.adopt(invalid, || format!("metadata[{}]", fields::shown(&pair.key)));
        }
    }

    fn check_tags(&self, found: &mut Violations, level: u32) {
        fields::count(found, "tags", self.tags.len(), TAGS_MAX);
        let bytes: usize = self.tags.iter().map(String::len).sum();
        found.require(bytes <= TAGS_TOTAL_BYTES_MAX, "tags", || {
            format!("must be at most {TAGS_TOTAL_BYTES_MAX} bytes in total, got {bytes}")
        });
        found.require(self.tags.is_sorted_by(|a, b| a < b), "tags", || "are not sorted or not unique".into());
        for (index, tag) in self.tags.iter().enumerate() {
            let mut invalid = Violations::new();
            fields::tag(&mut invalid, "", tag, level);
            found.adopt(invalid, || format!("tags[{index}]"));
        }
    }

    fn check_ports(&self, found: &mut Violations) {
        fields::count(found, "ports", self.ports.len(), PORTS_MAX);
        found.require(self.ports.is_sorted_by(|a, b| a.name < b.name), "ports", || {
            "are not sorted by name".into()
        });
        for named in &self.ports {
            let mut invalid = Violations::new();
            fields::name(&mut invalid, "", &named.name);
            fields::port(&mut invalid, ".port", named.port);
            found.adopt(invalid, || format!("ports[{}]", fields::shown(&named.name)));
        }
    }
}

impl BatchRegister {
    fn check(&self, found: &mut Violations, level: u32) {
        let count = self.registrations.len();
        found.require((1..=BATCH_MAX).contains(&count), "registrations", || {
            format!("has {count} elements, 1 to {BATCH_MAX} are allowed")
        });
        fields::lease_ttl(found, "ttl", self.ttl_ms);
        for (index, registration) in self.registrations.iter().take(BATCH_MAX).enumerate() {
            let mut invalid = Violations::new();
            registration.check_at(&mut invalid, level);
            invalid.require(registration.lease_id == 0, "lease_id", || {
                "must be set on the batch instead".into()
            });
            invalid
                .require(registration.ttl_ms.is_none(), "ttl", || "must be set on the batch instead".into());
            found.adopt(invalid, || format!("registrations[{index}]."));
        }
        self.check_distinct(found, level);
    }

    /// Each instance may appear only once (API/B3), in any spelling.
    fn check_distinct(&self, found: &mut Violations, level: u32) {
        let equivalent_hosts = Feature::EquivalentHosts.is_enabled_at(level);
        let entries = self.registrations.iter().take(BATCH_MAX).enumerate();
        let mut entries: Vec<_> = entries
            .map(|(index, r)| {
                ((&r.namespace, &r.service_name, canonical_instance_id(&r.instance_id)), r, index)
            })
            .collect();
        entries.sort_by(|(key, r, _), (other_key, other, _)| {
            (key, &r.instance_id).cmp(&(other_key, &other.instance_id))
        });
        for pair in entries.windows(2) {
            if let [(key, a, i), (other_key, b, j)] = pair
                && key == other_key
                && (a.instance_id == b.instance_id
                    || (equivalent_hosts && (a.has_address_id() || b.has_address_id())))
            {
                let field = format!("registrations[{}].instance_id", i.max(j));
                found.require(false, &field, || {
                    format!("is the same instance as registrations[{}]", i.min(j))
                });
            }
        }
    }
}

impl SetOverride {
    fn check(&self, found: &mut Violations, level: u32) {
        check_override_target(found, self.target.as_ref(), level);
        let state = fields::state_or_unspecified(found, "operator_override.state", self.state);
        fields::weight(found, "operator_override.weight", self.weight);
        let has_effect = state != InstanceState::Unspecified || self.weight.is_some() || self.state != 0;
        found.require(has_effect, "operator_override", || "must have a state or a weight".into());
        fields::text(found, "operator_override.comment", &self.comment, COMMENT_BYTES_MAX);
        fields::text(found, "operator_override.actor", &self.actor, ACTOR_BYTES_MAX);
        fields::override_ttl(found, "ttl", self.ttl_ms);
    }
}

impl ChangeAccess {
    fn check(&self, found: &mut Violations, level: u32) {
        require_feature(found, "change", Feature::AccessControl, level);
        match &self.change {
            Some(change) => change.check(found),
            None => missing(found, "change"),
        }
    }
}

impl OperatorDrain {
    fn check(&self, found: &mut Violations, level: u32) {
        require_feature(found, "actor", Feature::AccessControl, level);
        check_target(found, self.target.as_ref(), false, level);
        fields::text(found, "actor", &self.actor, ACTOR_BYTES_MAX);
    }
}

impl EndProtection {
    fn check(&self, found: &mut Violations, level: u32) {
        if self.all_namespaces {
            let must_be_empty = "must be empty with all_namespaces";
            found.require(self.namespace.is_empty(), "namespace", || must_be_empty.into());
            found.require(self.service_name.is_empty(), "service_name", || must_be_empty.into());
        } else {
            fields::name(found, "namespace", &self.namespace);
            if !self.service_name.is_empty() {
                fields::service_name(found, "service_name", &self.service_name, level);
            }
        }
    }
}

impl InitCluster {
    fn check(&self, found: &mut Violations) {
        let is_uuid = self.cluster_id.len() == CLUSTER_ID_BYTES
            && self.cluster_id.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-');
        found.require(is_uuid, "cluster_id", || "must be a UUID".into());
        found.require(self.epoch != 0, "epoch", || "must not be 0".into());
        if let Some(settings) = &self.settings {
            settings.check(found);
        }
        fields::count(found, "members", self.members.len(), MEMBERS_MAX);
        for (index, member) in self.members.iter().take(MEMBERS_MAX).enumerate() {
            let mut invalid = Violations::new();
            member.check(&mut invalid);
            let is_assigned = (1..self.next_raft_id).contains(&member.raft_id);
            invalid.require(is_assigned, "raft_id", || {
                format!("must be in 1..{} (next_raft_id)", self.next_raft_id)
            });
            let earlier = self.members.iter().take(index);
            let distinct = earlier.clone().all(|other| other.raft_id != member.raft_id);
            invalid.require(distinct, "raft_id", || "is a duplicate".into());
            let distinct = earlier.clone().all(|other| other.disk_id != member.disk_id);
            invalid.require(distinct, "disk_id", || "is a duplicate".into());
            found.adopt(invalid, || format!("members[{index}]."));
        }
        found.require((1..=FIRST_RAFT_ID_MAX).contains(&self.next_raft_id), "next_raft_id", || {
            format!("{} is not in 1..={FIRST_RAFT_ID_MAX}", self.next_raft_id)
        });
    }
}

impl MemberSpec {
    fn check(&self, found: &mut Violations) {
        let mut bounded = |field: &str, value: &str, max: usize| {
            found.require(!value.is_empty(), field, || "is required".into());
            fields::text(found, field, value, max);
        };
        bounded("node_id", &self.node_id, MEMBER_NAME_BYTES_MAX);
        bounded("disk_id", &self.disk_id, MEMBER_NAME_BYTES_MAX);
        bounded("peer_endpoint", &self.peer_endpoint, ENDPOINT_BYTES_MAX);
        bounded("client_endpoint", &self.client_endpoint, ENDPOINT_BYTES_MAX);
    }
}

pub(super) fn require_feature(found: &mut Violations, field: &str, feature: Feature, level: u32) {
    found.require(feature.is_enabled_at(level), field, || {
        format!("requires feature level {}", feature.level())
    });
}

pub(super) fn missing(found: &mut Violations, field: &str) {
    found.require(false, field, || "is required".into());
}

/// Validates a target: either an instance or, if `lease_allowed`, only a lease.
pub(super) fn check_target(found: &mut Violations, target: Option<&Target>, lease_allowed: bool, level: u32) {
    let Some(target) = target else { return missing(found, "service_name") };
    if target.lease_id == 0 {
        fields::name(found, "namespace", &target.namespace);
        fields::service_name(found, "service_name", &target.service_name, level);
        fields::instance_id(found, "instance_id", &target.instance_id);
        return;
    }
    found.require(lease_allowed, "lease_id", || "is not allowed here; specify an instance".into());
    let must_be_empty = || "must be empty with lease_id".to_string();
    found.require(target.namespace.is_empty(), "namespace", must_be_empty);
    found.require(target.service_name.is_empty(), "service_name", must_be_empty);
    found.require(target.instance_id.is_empty(), "instance_id", must_be_empty);
    found.require(target.incarnation == 0, "incarnation", must_be_empty);
}

fn check_override_target(found: &mut Violations, target: Option<&Target>, level: u32) {
    check_target(found, target, false, level);
    let incarnation = target.map_or(0, |target| target.incarnation);
    found.require(incarnation == 0, "incarnation", || "must be unset for an override".into());
}
