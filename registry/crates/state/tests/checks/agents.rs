//! Instances that were registered through the Consul API.

use super::*;

pub(super) fn from_agent(agent: &str, service_id: &str, service: &str) -> Registration {
    let data = AgentService { agent: agent.into(), service_id: service_id.into(), ..AgentService::default() };
    Registration {
        service_name: service.into(),
        instance_id: agent_instance_id(agent, service_id),
        ttl_ms: Some(0),
        agent: Some(Box::new(AgentRegistration { service: data, ..AgentRegistration::default() })),
        ..at("a")
    }
}

/// Replicas must agree on these results.
#[test]
fn instance_ids_are_stable_distinct_and_valid() {
    assert_eq!(agent_instance_id("10.0.0.1", "web-80"), "web-80@10.0.0.1");
    assert_eq!(agent_instance_id("", "é /%@x"), "%C3%A9%20%2F%25%40x");
    let mut state = cluster_at(4);
    for last in ["a", "b"] {
        let id = " ".repeat(AGENT_SERVICE_ID_BYTES_MAX - 1) + last;
        assert_eq!(outcome_of(&mut state, from_agent("::1", &id, "cart")), RegisterOutcome::Created);
    }
}

#[test]
fn move_is_atomic_fenced_and_fits_a_full_quota() {
    let mut state = cluster_at(4);
    outcome_of(&mut state, from_agent("x", "id", "old"));
    fill_quotas(&mut state);
    let mut moving = from_agent("x", "id", "new");
    assert!(rejection(&mut state, register(moving.clone())).contains("incarnation"));
    moving.agent.as_mut().unwrap().moved_from = "old".into();
    let larger = Registration { zone: "z".into(), ..moving.clone() };
    assert!(rejection(&mut state, register(larger)).contains("user_data_bytes"));
    outcome_of(&mut state, moving.clone());
    assert_eq!(last_causes(&state), [EventCause::Moved, EventCause::Registered]);
    assert_eq!(outcome_of(&mut state, moving), RegisterOutcome::Renewed);
}

#[test]
fn agent_never_modifies_a_native_instance() {
    let mut state = cluster_at(4);
    outcome_of(&mut state, from_agent("", "a:80", "cart"));
    let resolved = Target { incarnation: record(&state).incarnation, ..target("a").unwrap() };
    let native = Registration { ttl_ms: Some(0), ..at("a") };
    assert_eq!(state.would_renew(&native, None), None);
    assert_eq!(outcome_of(&mut state, native), RegisterOutcome::Replaced);

    assert_eq!(state.agent_instance("default", "", "a:80"), None);
    assert_eq!(state.would_renew(&from_agent("", "a:80", "cart"), None), None);
    assert!(rejection(&mut state, register(from_agent("", "a:80", "cart"))).contains("native"));
    let late = SetMaintenance { target: Some(resolved), reason: Some(String::new()) };
    assert!(rejection(&mut state, Operation::SetMaintenance(late)).contains("incarnation"));
    assert_eq!(outcome_of(&mut state, from_agent("", "A:80", "cart")), RegisterOutcome::Created);
}

#[test]
fn probe_needs_a_port_if_its_instance_has_none() {
    let mut state = cluster_at(4);
    outcome_of(&mut state, Registration { port: 0, ..from_agent("", "a:80", "cart") });
    assert!(rejection(&mut state, put(tcp("t"))).contains("needs a port"));
    apply(&mut state, put(CheckDefinition { port: 81, ..tcp("t") }));
    assert_eq!(record(&state).checks()[0].definition.target(&record(&state).content), ("a", 81));
}

#[test]
fn largest_event_fits_a_snapshot_item() {
    let text = |len: usize, index: usize| format!("{index:0len$}");
    let name = text(NAME_BYTES_MAX, 0);
    let check = |index| ttl(&text(CHECKS_TOTAL_BYTES_MAX / CHECKS_MAX - 12, index));
    let mut largest = Registration {
        namespace: name.clone(),
        host: name.clone(),
        zone: name.clone(),
        metadata: (0..METADATA_PAIRS_MAX).map(|i| Pair { key: text(128, i), value: text(512, i) }).collect(),
        tags: (0..TAGS_MAX).map(|i| text(TAG_BYTES_MAX, i)).collect(),
        ports: (0..PORTS_MAX).map(|i| NamedPort { name: text(NAME_BYTES_MAX, i), port: PORT_MAX }).collect(),
        checks: (0..CHECKS_MAX).map(check).collect(),
        ..from_agent("x", &text(AGENT_SERVICE_ID_BYTES_MAX, 0), &name)
    };
    let tagged =
        |i| TaggedAddress { name: text(128, i), address: text(TAGGED_ADDRESS_BYTES_MAX, i), port: 1 };
    let service = &mut largest.agent.as_mut().unwrap().service;
    service.tags.clone_from(&largest.tags);
    service.tagged_addresses = (0..TAGGED_ADDRESSES_MAX).map(tagged).collect();
    let mut state = cluster_at(4);
    outcome_of(&mut state, largest);
    for status in [Passing, Critical] {
        let record = state.checked_instances().next().unwrap();
        let with_reason =
            |i| CheckUpdate { reason: text(999, i), ..update(record, &check(i).check_id, status) };
        let updates = (0..CHECKS_MAX).map(with_reason).collect();
        assert_eq!(apply_updates(&mut state, updates), (CHECKS_MAX as u32, 0));
    }
    let longest = state.records().map(|record| record.len()).max().unwrap();
    assert!((SNAPSHOT_RECORD_BYTES..=SNAPSHOT_ITEM_BYTES_MAX).contains(&longest), "{longest}");
}
