//! Random agent operations, compared with a model that has no indexes.

use std::collections::BTreeMap;

use super::agents::from_agent;
use super::*;

const AGENTS: [&str; 2] = ["", "x"];
const SERVICES: [&str; 4] = ["WEB", "Web", "web", "Webs"];

/// An agent and a service ID.
type Key = (&'static str, String);

#[derive(Clone, Debug, Default, PartialEq)]
struct Entry {
    service: String,
    checks: BTreeMap<String, CheckStatus>,
    in_maintenance: bool,
}

#[derive(Clone, Debug)]
enum Action {
    Register { service: &'static str, replace: bool },
    PutCheck,
    DeleteCheck,
    Report(CheckStatus),
    Maintenance(bool),
    RemoveIfCritical,
}

fn action() -> impl Strategy<Value = Action> {
    prop_oneof![
        (0..SERVICES.len(), any::<bool>())
            .prop_map(|(index, replace)| Action::Register { service: SERVICES[index], replace }),
        prop::sample::select(vec![Action::PutCheck, Action::DeleteCheck, Action::RemoveIfCritical]),
        prop::sample::select(vec![Passing, Warning, Critical]).prop_map(Action::Report),
        any::<bool>().prop_map(Action::Maintenance),
    ]
}

fn predict(model: &mut BTreeMap<Key, Entry>, key: Key, check: String, action: &Action) {
    let is_taken = model
        .iter()
        .any(|(other, entry)| other.0 == key.0 && *other != key && entry.checks.contains_key(&check));
    if matches!(action, Action::Register { .. }) && !is_taken {
        model.entry(key.clone()).or_default();
    }
    let Some(entry) = model.get_mut(&key) else { return };
    match *action {
        Action::Register { service, replace } if !is_taken => {
            entry.service = service.into();
            entry.in_maintenance &= !replace;
            entry.checks.retain(|id, _| !replace || *id == check);
            entry.checks.entry(check).or_insert(Critical);
        }
        Action::PutCheck if !is_taken => _ = entry.checks.entry(check).or_insert(Critical),
        Action::DeleteCheck => _ = entry.checks.remove(&check),
        Action::Report(status) => _ = entry.checks.entry(check).and_modify(|current| *current = status),
        Action::Maintenance(enabled) => entry.in_maintenance = enabled,
        Action::RemoveIfCritical if entry.checks.get(&check) == Some(&Critical) => _ = model.remove(&key),
        _ => {}
    }
}

fn operation(state: &State, (agent, id): &Key, check_id: String, action: &Action) -> Option<Operation> {
    let found = state.agent_instance("default", agent, id);
    let service_name = found.map(|record| record.service.name.to_string()).unwrap_or_default();
    let target = Some(Target {
        service_name: service_name.clone(),
        instance_id: agent_instance_id(agent, id),
        ..target("a")?
    });
    Some(match *action {
        Action::Register { service, replace } => {
            let mut registration = from_agent(agent, id, service);
            let options = registration.agent.as_mut()?;
            (options.moved_from, options.replace_checks) = (service_name, replace);
            register(Registration { checks: vec![ttl(&check_id)], ..registration })
        }
        Action::PutCheck => Operation::PutCheck(PutCheck { target, check: Some(ttl(&check_id)) }),
        Action::DeleteCheck => Operation::DeleteCheck(DeleteCheck { target, check_id }),
        Action::Report(status) => {
            let reason = format!("at revision {}", state.revision());
            Operation::ReportCheck(ReportCheck { target, check_id, status: status.into(), reason })
        }
        Action::Maintenance(enabled) => {
            Operation::SetMaintenance(SetMaintenance { target, reason: enabled.then(String::new) })
        }
        Action::RemoveIfCritical => {
            let removal = CheckUpdate { remove: true, ..update(found?, &check_id, Critical) };
            Operation::UpdateChecks(UpdateChecks { updates: vec![removal] })
        }
    })
}

fn observe(state: &State) -> BTreeMap<Key, Entry> {
    let mut observed = BTreeMap::new();
    for agent in AGENTS {
        for record in state.agent_instances("default", agent) {
            let entry = Entry {
                service: record.service.name.to_string(),
                checks: record.checks().iter().map(|c| (c.definition.check_id.clone(), c.status)).collect(),
                in_maintenance: record.maintenance().is_some(),
            };
            observed.insert((agent, record.agent().unwrap().service_id.clone()), entry);
        }
    }
    observed
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn agents_behave_like_the_model(
        steps in prop::collection::vec((0..AGENTS.len(), "[ab]", "[tuv]", action()), 1..80),
    ) {
        let (mut state, mut model) = (cluster_at(4), BTreeMap::new());
        // With a short history, empty services are forgotten.
        let history = HistorySettings { max_events: 3, ..ClusterSettings::DEFAULT.history };
        let settings = Some(ClusterSettings { history, ..ClusterSettings::DEFAULT });
        apply(&mut state, Operation::UpdateSettings(UpdateSettings { expected_version: 1, settings }));
        for (agent, id, check, action) in steps {
            let (key, before, revision) = ((AGENTS[agent], id), model.clone(), state.revision());
            let Some(operation) = operation(&state, &key, check.clone(), &action) else { continue };
            apply(&mut state, operation);
            predict(&mut model, key, check, &action);

            prop_assert_eq!(&observe(&state), &model);
            prop_assert_eq!(state.revision(), revision + u64::from(model != before));
            let checks = model.values().map(|entry| entry.checks.len() as u64);
            prop_assert_eq!(state.check_count(), checks.clone().sum::<u64>());
            prop_assert_eq!(state.checked_instances().count(), checks.filter(|count| *count > 0).count());
            let known = SERVICES[..3].iter().copied().filter(|name| state.service("default", name).is_some());
            let found = state.services_ignoring_case("default", "wEb");
            prop_assert!(found.map(|service| service.key().name.as_str()).eq(known));
        }
    }
}
