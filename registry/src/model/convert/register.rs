//! Validates registration requests.

use std::collections::BTreeSet;
use std::net::IpAddr;

use registry_proto::internal::AgentRegisterRequest;
use registry_proto::v1;
use registry_state::command::{
    AgentRegistration, BatchRegister, NamedPort, Operation, Pair, Register, Registration, instance_id_of,
};
use registry_state::validate::Violations;
use registry_state::{AgentService, FEATURE_LEVEL, TaggedAddress, agent_instance_id, limits as bounds};

use super::check::{Checker, path_key};
use super::health::definition;
use super::target::{Checked, instance_state, request_id};
use crate::error::Error;

/// Validates Register.
///
/// # Errors
/// INVALID_FIELD with every bad field.
pub fn register(request: v1::ServiceRegisterRequest) -> Result<Checked, Error> {
    let mut check = Checker::default();
    let id = request.request_id.clone();
    request_id(&mut check, id.as_ref());
    let registration = registration(&mut check, request, None);
    check.finish(())?;
    let operation = Operation::Register(Register { registration: Some(registration), new_lease_id: 0 });
    Ok(Checked::new(id.as_ref(), operation))
}

/// Validates BatchRegister.
///
/// # Errors
/// INVALID_FIELD with every bad field of every entry.
pub fn batch_register(request: v1::BatchRegisterRequest) -> Result<Checked, Error> {
    let mut check = Checker::default();
    request_id(&mut check, request.request_id.as_ref());
    let ttl_ms = ttl(&mut check, request.ttl);
    let count = request.registrations.len();
    check.require(
        (1..=bounds::BATCH_MAX).contains(&count),
        "registrations",
        format!("must be 1 to {}, not {count}", bounds::BATCH_MAX),
    );
    let mut seen = BTreeSet::new();
    let mut registrations = Vec::with_capacity(count.min(bounds::BATCH_MAX));
    for (index, entry) in request.registrations.into_iter().take(bounds::BATCH_MAX).enumerate() {
        let registration = check.within(format!("registrations[{index}]."), |check| {
            const RULE: &str = "must be set on the batch, not on an entry";
            check.require(entry.lease_id == 0, "lease_id", RULE);
            check.require(entry.request_id.is_none(), "request_id", RULE);
            check.require(entry.ttl.is_none(), "ttl", RULE);
            let registration = registration(check, entry, None);
            let name = (
                registration.namespace.clone(),
                registration.service_name.clone(),
                registration.instance_id.clone(),
            );
            check.require(seen.insert(name), "instance_id", "duplicates an earlier entry");
            registration
        });
        registrations.push(registration);
    }
    check.finish(())?;
    let operation = Operation::BatchRegister(BatchRegister {
        registrations,
        lease_id: request.lease_id,
        ttl_ms,
        new_lease_id: 0,
    });
    Ok(Checked::new(request.request_id.as_ref(), operation))
}

/// Validates a registration from the Consul API.
///
/// # Errors
/// INVALID_FIELD with every bad field.
pub fn agent_register(request: AgentRegisterRequest) -> Result<Checked, Error> {
    let mut native = v1::ServiceRegisterRequest {
        instance_id: agent_instance_id(&request.agent, &request.service_id),
        incarnation: 0,
        lease_id: 0,
        ttl: Some(prost_types::Duration::default()),
        ..request.registration.unwrap_or_default()
    };
    let tagged = request.tagged_addresses.into_iter();
    let mut service = AgentService {
        agent: request.agent,
        service_id: request.service_id,
        tags: native.tags.clone(),
        tagged_addresses: tagged
            .map(|t| TaggedAddress { name: t.name, address: t.address, port: t.port })
            .collect(),
        warning_weight: request.warning_weight,
        uses_agent_address: request.uses_agent_address,
        enable_tag_override: request.enable_tag_override,
    };
    service.tagged_addresses.sort_by(|a, b| a.name.cmp(&b.name));
    native.tags.retain(|tag| !tag.is_empty());
    let agent =
        AgentRegistration { service, replace_checks: request.replace_checks, moved_from: request.moved_from };
    let mut check = Checker::default();
    let registration = Some(registration(&mut check, native, Some(Box::new(agent))));
    check.finish(Checked::new(None, Operation::Register(Register { registration, new_lease_id: 0 })))
}

fn registration(
    check: &mut Checker,
    request: v1::ServiceRegisterRequest,
    agent: Option<Box<AgentRegistration>>,
) -> Registration {
    check.service_name(&request.service_name);
    let host = check.host(&request.host);
    // Only registration rejects a wildcard, so that a stored one can still be renewed and removed.
    if host.parse::<IpAddr>().is_ok_and(|address| address.to_canonical().is_unspecified()) {
        check
            .reject("host", "is a wildcard address: use one that clients can connect to, such as the pod IP");
    }
    if request.port != 0 || agent.is_none() {
        check.port("port", request.port);
    }
    let namespace = check.namespace(&request.namespace);
    check.instance_id("instance_id", &request.instance_id);
    instance_state(check, "state", request.state);
    if let Some(weight) = request.weight {
        let max = bounds::WEIGHT_MAX;
        check.require(weight <= max, "weight", format!("must be 0 to {max}, not {weight}"));
    }
    check.optional_name("zone", &request.zone);
    let bytes_max =
        if agent.is_some() { bounds::AGENT_METADATA_BYTES_MAX } else { bounds::METADATA_BYTES_MAX };
    metadata(check, &request.metadata, bytes_max);
    tags(check, &request.tags);
    ports(check, &request.ports);
    at_most(check, "checks", request.checks.len(), bounds::CHECKS_MAX);
    let instance_id =
        if request.instance_id.is_empty() { instance_id_of(host, request.port) } else { request.instance_id };
    let mut registration = Registration {
        namespace,
        service_name: request.service_name,
        instance_id,
        host: host.to_owned(),
        port: request.port,
        incarnation: request.incarnation,
        lease_id: request.lease_id,
        ttl_ms: ttl(check, request.ttl),
        state: request.state,
        weight: Some(request.weight.unwrap_or(bounds::WEIGHT_DEFAULT)),
        zone: request.zone,
        metadata: request.metadata.into_iter().map(|(key, value)| Pair { key, value }).collect(),
        tags: request.tags,
        ports: request.ports.into_iter().map(|(name, port)| NamedPort { name, port: port.port }).collect(),
        checks: request.checks.into_iter().take(bounds::CHECKS_MAX).map(definition).collect(),
        agent,
    };
    registration.canonicalize();
    let mut found = Violations::new();
    registration.check_extension(&mut found, FEATURE_LEVEL);
    check.merge(found.into_result());
    registration
}

/// Validates a TTL and returns it in milliseconds. Zero means permanent.
fn ttl(check: &mut Checker, ttl: Option<prost_types::Duration>) -> Option<u64> {
    let ttl = ttl?;
    if ttl == prost_types::Duration::default() {
        return Some(0);
    }
    Some(check.duration_ms("ttl", ttl, bounds::TTL_MS_MIN, bounds::TTL_MS_MAX))
}

fn metadata(check: &mut Checker, pairs: &std::collections::BTreeMap<String, String>, bytes_max: usize) {
    at_most(check, "metadata", pairs.len(), bounds::METADATA_PAIRS_MAX);
    let bytes: usize = pairs.iter().map(|(key, value)| key.len() + value.len()).sum();
    check.require(
        bytes <= bytes_max,
        "metadata",
        format!("must be at most {bytes_max} bytes in total, not {bytes}"),
    );
    for (key, value) in pairs {
        let path = format!("metadata[{}]", path_key(key));
        check.key(&path, key, bounds::METADATA_KEY_BYTES_MAX);
        check.metadata_value(&path, value);
    }
}

fn tags(check: &mut Checker, tags: &[String]) {
    let distinct: BTreeSet<_> = tags.iter().collect();
    at_most(check, "tags", distinct.len(), bounds::TAGS_MAX);
    let (bytes, max) = (distinct.iter().map(|tag| tag.len()).sum::<usize>(), bounds::TAGS_TOTAL_BYTES_MAX);
    if bytes > max {
        return check.reject("tags", format!("must be at most {max} bytes in total, not {bytes}"));
    }
    for (index, tag) in tags.iter().enumerate() {
        check.tag(format_args!("tags[{index}]"), tag);
    }
}

fn ports(check: &mut Checker, ports: &std::collections::BTreeMap<String, v1::Port>) {
    at_most(check, "ports", ports.len(), bounds::PORTS_MAX);
    for (name, port) in ports {
        let path = format!("ports[{}]", path_key(name));
        check.name(&path, name);
        check.port(format_args!("{path}.port"), port.port);
    }
}

fn at_most(check: &mut Checker, path: &str, count: usize, max: usize) {
    if count > max {
        check.reject(path, format!("must be at most {max}, not {count}"));
    }
}

#[cfg(test)]
#[path = "register_test.rs"]
mod tests;
