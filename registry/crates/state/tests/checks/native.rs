//! Feature level 4: checks and maintenance.

mod agents;
mod model;

use registry_state::CheckStatus::{Critical, Passing, Warning};
use registry_state::limits::*;

use super::*;

fn ttl(check_id: &str) -> CheckDefinition {
    CheckDefinition {
        check_id: check_id.into(),
        kind: CheckKind::Ttl.into(),
        ttl_ms: 5_000,
        initial_status: Critical.into(),
        ..CheckDefinition::default()
    }
}

fn tcp(check_id: &str) -> CheckDefinition {
    CheckDefinition {
        kind: CheckKind::Tcp.into(),
        ttl_ms: 0,
        interval_ms: 1_000,
        timeout_ms: 1_000,
        success_threshold: 1,
        failure_threshold: 1,
        ..ttl(check_id)
    }
}

fn with_checks(checks: &[CheckDefinition]) -> Registration {
    Registration { checks: checks.to_vec(), ..at("a") }
}

/// A cluster with the instance `a:80`.
fn checked(checks: &[CheckDefinition]) -> State {
    let mut state = cluster_at(4);
    assert_eq!(outcome_of(&mut state, with_checks(checks)), RegisterOutcome::Created);
    state
}

fn outcome_of(state: &mut State, registration: Registration) -> RegisterOutcome {
    match apply(state, register(registration)) {
        Reply::Registered { outcome, .. } => outcome,
        other => panic!("{other:?}"),
    }
}

fn record(state: &State) -> &InstanceRecord {
    state.instance("default", "cart", "a:80").unwrap()
}

fn report(check_id: &str, status: CheckStatus) -> Operation {
    Operation::ReportCheck(ReportCheck {
        target: target("a"),
        check_id: check_id.into(),
        status: status.into(),
        reason: String::new(),
    })
}

fn maintenance(reason: Option<&str>) -> Operation {
    Operation::SetMaintenance(SetMaintenance { target: target("a"), reason: reason.map(Into::into) })
}

fn put(check: CheckDefinition) -> Operation {
    Operation::PutCheck(PutCheck { target: target("a"), check: Some(check) })
}

fn delete(check_id: &str) -> Operation {
    Operation::DeleteCheck(DeleteCheck { target: target("a"), check_id: check_id.into() })
}

fn update(record: &InstanceRecord, check_id: &str, status: CheckStatus) -> CheckUpdate {
    CheckUpdate {
        namespace: record.service.namespace.to_string(),
        service_name: record.service.name.to_string(),
        instance_id: record.instance_id.to_string(),
        check_id: check_id.into(),
        version: record.check(check_id).map_or(0, |check| check.version),
        status: status.into(),
        ..CheckUpdate::default()
    }
}

/// Returns the numbers of updated checks and removed instances.
fn apply_updates(state: &mut State, updates: Vec<CheckUpdate>) -> (u32, u32) {
    match apply(state, Operation::UpdateChecks(UpdateChecks { updates })) {
        Reply::ChecksUpdated { updated, removed } => (updated, removed),
        other => panic!("{other:?}"),
    }
}

/// Verifies that the operation is rejected and changes nothing, and returns the message.
fn rejection(state: &mut State, operation: Operation) -> String {
    let before = state.state_hash();
    let Reply::Rejected(rejection) = apply(state, operation) else { panic!("not rejected") };
    assert_eq!(state.state_hash(), before);
    rejection.reason.to_string()
}

fn last_causes(state: &State) -> Vec<EventCause> {
    let last = state.history_since(state.revision() - 1).unwrap();
    last.flat_map(|revision| &revision.events).map(|event| event.cause).collect()
}

#[test]
fn every_new_operation_needs_level_4() {
    for operation in [
        register(with_checks(&[ttl("t")])),
        batch(vec![with_checks(&[ttl("t")])]),
        register(agents::from_agent("x", "id", "cart")),
        report("t", Passing),
        maintenance(None),
        put(ttl("t")),
        delete("t"),
        Operation::UpdateChecks(UpdateChecks::default()),
    ] {
        assert_eq!(operation.required_level(), 4);
        assert!(rejection(&mut cluster_at(3), operation).contains("requires feature level 4"));
    }
}

#[test]
fn override_precedes_maintenance_which_precedes_checks() {
    use InstanceState::{Down, Draining, Starting, Up};
    let mut state = checked(&[ttl("t")]);
    let force_up = SetOverride { target: target("a"), state: Up.into(), ..SetOverride::default() };
    assert_eq!(record(&state).state(), Down);
    for (operation, expected) in [
        (report("t", Warning), Up),
        (report("", Critical), Down),
        (maintenance(Some("")), Draining),
        (Operation::SetOverride(force_up), Up),
        (Operation::ClearOverride(ClearOverride { target: target("a") }), Draining),
        (maintenance(None), Down),
        (Operation::SetState(SetState { target: target("a"), state: Starting.into() }), Starting),
    ] {
        apply(&mut state, operation);
        assert_eq!(record(&state).state(), expected);
    }
    apply(&mut state, delete("t"));
    assert_eq!(record(&state).extension, None);
}

#[test]
fn only_the_same_owner_keeps_status_and_maintenance() {
    let mut state = checked(&[ttl("t"), ttl("u"), ttl("v")]);
    for operation in [report("t", Passing), report("u", Passing), maintenance(Some("disk"))] {
        apply(&mut state, operation);
    }
    let changed = with_checks(&[CheckDefinition { ttl_ms: 1, ..ttl("t") }, tcp("u")]);
    assert_eq!(state.would_renew(&changed, None), None);
    assert_eq!(outcome_of(&mut state, changed.clone()), RegisterOutcome::Updated);
    assert!(record(&state).checks().iter().map(|check| check.status).eq([Passing, Critical]));
    assert_eq!(record(&state).maintenance(), Some("disk"));
    assert!(state.would_renew(&changed, None).is_some());
    assert_eq!(outcome_of(&mut state, changed.clone()), RegisterOutcome::Renewed);

    let request = Some(RequestKey { client: "successor".into(), serial: 1, done_below: 1, hash: 1 });
    state.apply(&Command { request, ..command(register(changed)) });
    assert_eq!((record(&state).checks()[0].status, record(&state).maintenance()), (Critical, None));
}

#[test]
fn stale_updates_and_removals_are_skipped() {
    let registration = with_checks(&[ttl("t")]);
    for operations in [
        vec![report("t", Passing), report("t", Critical)],
        vec![put(CheckDefinition { ttl_ms: 1, ..ttl("t") })],
        vec![register(Registration { port: 81, ..registration.clone() })],
        vec![deregister("a"), register(registration)],
    ] {
        let mut state = checked(&[ttl("t")]);
        let stale = update(record(&state), "t", Passing);
        for operation in operations {
            apply(&mut state, operation);
        }
        let removal = CheckUpdate { remove: true, ..stale.clone() };
        assert_eq!(apply_updates(&mut state, vec![removal, stale]), (0, 0));
    }
}

#[test]
fn updates_share_one_event_and_removal_needs_critical() {
    let mut state = checked(&[tcp("t"), tcp("u")]);
    let updates = [("t", Passing), ("u", Critical)].map(|(id, status)| CheckUpdate {
        dormant: true,
        reason: "\né".repeat(200),
        ..update(record(&state), id, status)
    });
    assert_eq!(apply_updates(&mut state, updates.into()), (2, 0));
    assert_eq!(last_causes(&state), [EventCause::CheckChanged]);
    assert!(record(&state).checks().iter().map(|check| check.dormant).eq([false, true]));
    assert_eq!(record(&state).checks()[0].reason, " é".repeat(85) + " ");
    for (id, removed) in [("t", 0), ("u", 1)] {
        let removal = CheckUpdate { remove: true, ..update(record(&state), id, Critical) };
        assert_eq!(apply_updates(&mut state, vec![removal]), (0, removed));
    }
    assert_eq!((last_causes(&state), state.lease_count()), (vec![EventCause::CheckFailed], 0));
}

#[test]
fn invalid_requests_name_the_problem() {
    let mut state = checked(&[ttl("t"), ttl("u"), tcp("probe")]);
    for (operation, message) in [
        (report("", Passing), "several TTL checks"),
        (report("probe", Passing), "not a TTL check"),
        (report("other", Passing), "not found"),
        (report("t", CheckStatus::Unspecified), "status: must be"),
        (put(CheckDefinition { kind: 9, ..ttl("t") }), "check.kind"),
        (put(CheckDefinition { ttl_ms: 0, ..ttl("t") }), "check.ttl"),
        (put(CheckDefinition { port: 80, ..ttl("t") }), "check.port: does not apply"),
        (put(CheckDefinition { port: 65_536, ..tcp("t") }), "check.port: must be"),
        (put(CheckDefinition { interval_ms: 999, ..tcp("t") }), "check.interval"),
        (put(CheckDefinition { notes: "n".repeat(CHECKS_TOTAL_BYTES_MAX), ..tcp("t") }), "exceed"),
        (register(with_checks(&[ttl("t"), tcp("t")])), "checks[1].check_id"),
    ] {
        let found = rejection(&mut state, operation);
        assert!(found.contains(message), "{found}");
    }
    let full: Vec<_> = (0..CHECKS_MAX).map(|id| ttl(&id.to_string())).collect();
    assert!(rejection(&mut checked(&full), put(ttl("t"))).contains("exceed"));
}

fn fill_quotas(state: &mut State) {
    let quotas = QuotaSettings {
        instances: state.counts().total.into(),
        services: state.live_service_count(),
        user_data_bytes: state.user_data_bytes(),
        ..state.settings().quotas
    };
    let settings = Some(ClusterSettings { quotas, ..ClusterSettings::DEFAULT });
    apply(state, Operation::UpdateSettings(UpdateSettings { expected_version: 1, settings }));
}

#[test]
fn full_quota_blocks_new_checks_but_not_status_changes() {
    let mut state = checked(&[ttl("t")]);
    fill_quotas(&mut state);
    for operation in [put(ttl("u")), register(with_checks(&[ttl("t"), ttl("u")]))] {
        assert!(rejection(&mut state, operation).contains("user_data_bytes"));
    }
    for operation in [report("t", Passing), maintenance(Some("disk")), delete("t")] {
        assert_eq!(apply(&mut state, operation), Reply::StateSet { changed: 1, overridden: 0 });
    }
}

#[test]
fn retry_does_not_undo_a_later_write() {
    for (first, later) in [
        (maintenance(Some("")), maintenance(None)),
        (put(ttl("u")), delete("u")),
        (delete("t"), put(ttl("t"))),
    ] {
        let mut state = checked(&[ttl("t")]);
        let request = Some(RequestKey { client: "c".into(), serial: 1, done_below: 1, hash: 1 });
        let first = Command { request, ..command(first) };
        let reply = state.apply(&first).reply;
        apply(&mut state, later);
        let retried = state.apply(&first);
        assert_eq!((retried.reply, retried.events), (reply, None));
    }
}

#[test]
fn history_has_times_from_level_4() {
    for (level, expected) in [(3, 0), (4, 1_234)] {
        let mut state = cluster_at(level);
        state.apply(&Command { proposed_at_unix_ms: 1_234, ..command(register(at("a"))) });
        let mut decoder = StateDecoder::new();
        state.records().for_each(|record| decoder.push(&record).unwrap());
        assert_eq!(decoder.finish().unwrap().history_since(0).unwrap().next().unwrap().unix_ms, expected);
    }
}
