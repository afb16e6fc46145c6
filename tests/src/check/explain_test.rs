//! Histories in which a call does not explain the changes of its revision.

use registry_proto::v1::{self, InstanceState};

use super::example::{Example, SERVICE, assert_one, deregister, register, timeline};
use super::history::{Call, History, Outcome, Response};
use super::linear::check;
use super::violation::Violation;

/// Registers `a` and `b`, makes `calls`, corrupts the history and checks it.
fn corrupted(calls: &[Call], corrupt: impl FnOnce(&mut History)) -> Vec<Violation> {
    let mut run = Example::default();
    for call in [register("a", "1"), register("b", "1")].iter().chain(calls) {
        run.call(call.clone());
    }
    let mut history = run.history(0);
    corrupt(&mut history);
    check(&history, &timeline(&history))
}

fn set_state(id: &str, state: InstanceState) -> Call {
    let (service_name, instance_id, state) = (SERVICE.into(), id.into(), state.into());
    Call::SetState(v1::SetInstanceStateRequest { service_name, instance_id, state, ..Default::default() })
}

fn set_override(id: &str, weight: u32) -> Call {
    Call::SetOverride(v1::SetInstanceOverrideRequest {
        service_name: SERVICE.into(),
        instance_id: id.into(),
        operator_override: Some(v1::InstanceOverride { weight: Some(weight), ..Default::default() }),
        ..Default::default()
    })
}

fn clear_override(id: &str) -> Call {
    let (service_name, instance_id) = (SERVICE.into(), id.into());
    Call::ClearOverride(v1::ClearInstanceOverrideRequest { service_name, instance_id, ..Default::default() })
}

#[test]
fn accepts_correct_history() {
    let calls = [set_state("a", InstanceState::Down), set_override("a", 0), clear_override("a")];
    assert_eq!(corrupted(&calls, |_| {}), []);
}

#[test]
fn detects_state_that_differs_from_the_report() {
    let violations = corrupted(&[set_state("a", InstanceState::Down)], |history| {
        history.operations[2].call = set_state("a", InstanceState::Draining);
    });
    assert_one(&violations, "I2", "it reports Draining");
}

#[test]
fn detects_wrong_count_of_changed_instances() {
    for call in [set_state("a", InstanceState::Down), deregister("a", 0)] {
        let violations = corrupted(&[call], |history| match &mut history.operations[2].outcome {
            Outcome::Succeeded(Response::StateSet(response)) => response.changed = 2,
            Outcome::Succeeded(Response::Deregistered(response)) => response.removed = 2,
            other => unreachable!("{other:?}"),
        });
        assert_one(&violations, "I2", "the response counts 2 instances, the revision has 1");
    }
}

#[test]
fn detects_override_that_differs_from_the_request() {
    let violations = corrupted(&[set_override("a", 0)], |history| {
        history.operations[2].call = set_override("a", 50);
    });
    assert_one(&violations, "I2", "it sets the override to");
}

#[test]
fn detects_override_cleared_by_a_registration() {
    let again = register("a", "2");
    assert_eq!(corrupted(&[set_override("a", 0), again.clone()], |_| {}), []);
    let violations = corrupted(&[set_override("a", 0), again], |history| {
        let Outcome::Succeeded(Response::Registered(response)) = &mut history.operations[3].outcome else {
            panic!()
        };
        response.instance.as_mut().unwrap().operator_override = None;
        for watch in &mut history.watches {
            for (_, message) in &mut watch.messages {
                let events = message
                    .changes
                    .iter_mut()
                    .filter(|changes| changes.revision == 4)
                    .flat_map(|changes| &mut changes.events);
                events.for_each(|event| event.instance.as_mut().unwrap().operator_override = None);
            }
        }
    });
    assert_one(&violations, "I2", "it must not change the override");
}

#[test]
fn detects_override_without_an_event() {
    let violations = corrupted(&[set_override("a", 0)], |history| {
        history.watches[0].messages[3].1.changes.clear();
    });
    assert_one(&violations, "I2", "it changes default/orders/a alone");
}

#[test]
fn detects_override_cleared_on_the_wrong_instance() {
    let violations = corrupted(&[set_override("a", 0), clear_override("a")], |history| {
        history.operations[3].call = clear_override("b");
    });
    assert_one(&violations, "I2", "it changes default/orders/b alone");
}

/// Checks a history in which a deregistration of lease 1 removes `a`. `leases` are the leases of `a` and `b`.
fn removed_by_lease(leases: [u64; 2]) -> Vec<Violation> {
    corrupted(&[deregister("a", 0)], |history| {
        for (call, lease) in history.operations.iter_mut().zip(leases) {
            let Outcome::Succeeded(Response::Registered(response)) = &mut call.outcome else {
                unreachable!()
            };
            response.lease_id = lease;
        }
        let by_lease = v1::ServiceDeregisterRequest { lease_id: 1, ..Default::default() };
        history.operations[2].call = Call::Deregister(by_lease);
    })
}

#[test]
fn detects_lease_removal_of_the_wrong_instances() {
    assert_eq!(removed_by_lease([1, 2]), []);
    assert_one(&removed_by_lease([2, 2]), "I2", "it does not name default/orders/a");
    assert_one(&removed_by_lease([1, 1]), "I2", "it names default/orders/b, which the revision omits");
}

#[test]
fn detects_operator_removal_with_the_wrong_cause() {
    let violations = corrupted(&[deregister("a", 0)], |history| {
        let Call::Deregister(request) = &mut history.operations[2].call else { unreachable!() };
        request.by_operator = true;
    });
    assert_one(&violations, "I2", "it removes with cause Operator, not Removed Deregistered");
}

#[test]
fn detects_registration_that_ignores_its_fence() {
    let violations = corrupted(&[register("a", "2")], |history| {
        let Call::Register(request) = &mut history.operations[2].call else { unreachable!() };
        request.incarnation = 2;
    });
    assert_one(&violations, "I2", "it is fenced by incarnation 2");
}
