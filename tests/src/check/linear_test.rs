//! Histories that violate linearizability in one way each.

use std::time::Duration;

use registry_proto::v1::{self, EventCause, EventKind, RegisterOutcome, ServiceStatus};

use super::example::{Example, TICK, assert_one, deregister, discover, key, register, timeline};
use super::history::{Call, History, Outcome, Response};
use super::linear::check;
use super::violation::Violation;
use crate::api::request_id;

/// Registers two instances, updates one and removes the other, with reads in between.
fn example() -> Example {
    let mut run = Example::default();
    run.call(register("a", "1"));
    run.call(discover());
    run.call(register("b", "1"));
    run.call(register("a", "2"));
    run.call(discover());
    run.call(deregister("b", 0));
    run.call(discover());
    run
}

fn violations_of(history: &History) -> Vec<Violation> {
    check(history, &timeline(history))
}

fn read_response(history: &mut History, at: usize) -> &mut v1::ServiceDiscoveryResponse {
    match &mut history.operations[at].outcome {
        Outcome::Succeeded(Response::Discovered(response)) => response,
        other => panic!("expected a read response, got {other:?}"),
    }
}

fn register_response(history: &mut History, at: usize) -> &mut v1::ServiceRegisterResponse {
    match &mut history.operations[at].outcome {
        Outcome::Succeeded(Response::Registered(response)) => response,
        other => panic!("expected a registration response, got {other:?}"),
    }
}

#[test]
fn accepts_correct_history() {
    assert_eq!(violations_of(&example().history(0)), []);
}

#[test]
fn detects_read_that_misses_an_acknowledged_write() {
    let mut run = Example::default();
    run.call(register("a", "1"));
    let old = run.read();
    run.call(register("b", "1"));
    let read = run.call(discover());
    let mut history = run.history(0);
    *read_response(&mut history, read) = old;
    assert_one(&violations_of(&history), "I2", "but 2 was observed before it started");
}

#[test]
fn detects_read_with_wrong_content() {
    let mut history = example().history(0);
    read_response(&mut history, 4).instances[0].metadata.insert("mark".into(), "1".into());
    assert_one(&violations_of(&history), "I2", "it shows");
}

#[test]
fn detects_read_that_omits_an_instance() {
    let mut history = example().history(0);
    read_response(&mut history, 4).instances.pop();
    assert_one(&violations_of(&history), "I2", "it misses");
}

#[test]
fn detects_read_of_a_removed_instance() {
    let mut history = example().history(0);
    let removed = read_response(&mut history, 4).instances[1].clone();
    read_response(&mut history, 6).instances.push(removed);
    assert_one(&violations_of(&history), "I2", "it shows");
}

#[test]
fn detects_read_with_wrong_service_status() {
    for status in [ServiceStatus::Empty, ServiceStatus::Protected, ServiceStatus::NoneUp] {
        let mut history = example().history(0);
        read_response(&mut history, 4).status = status.into();
        assert_one(&violations_of(&history), "I2", &format!("it says {status:?} of 2 instances"));
    }
}

#[test]
fn detects_read_with_wrong_count() {
    let mut history = example().history(0);
    read_response(&mut history, 4).counts.as_mut().unwrap().total = 3;
    assert_one(&violations_of(&history), "I2", "it counts 3 instances");
}

#[test]
fn detects_read_of_nonexistent_revision() {
    let mut history = example().history(0);
    read_response(&mut history, 6).header.as_mut().unwrap().revision = 9;
    assert_one(&violations_of(&history), "I1", "the last revision is 4");
}

#[test]
fn detects_lost_acknowledged_write() {
    let mut run = example();
    let history = run.history(0);
    run.call(register("c", "1"));
    // The watches end before the write, as if a new leader had lost it.
    let lost = History { watches: history.watches, ..run.history(0) };
    assert_one(&violations_of(&lost), "I1", "Register orders/c");
}

#[test]
fn detects_write_whose_revision_was_overwritten() {
    let mut run = Example::default();
    let lost = run.call(register("a", "1"));
    let mut other = Example::default();
    other.call(register("a", "x"));
    let history = History { watches: other.history(0).watches, ..run.history(0) };
    assert_one(&violations_of(&history), "I2", &history.operations[lost].describe());
}

#[test]
fn detects_two_writes_with_one_revision() {
    let mut run = Example::default();
    run.call(register("a", "1"));
    let other = run.call(register("b", "1"));
    let mut history = run.history(0);
    register_response(&mut history, other).header.as_mut().unwrap().revision = 1;
    let violations = violations_of(&history);
    assert!(
        violations.iter().any(|v| v.detail.contains("two calls created the same revision")),
        "{violations:?}"
    );
}

#[test]
fn detects_write_visible_before_it_started() {
    let mut run = Example::default();
    run.call(register("a", "1"));
    let read = run.call(discover());
    let write = run.call(register("b", "1"));
    let read_after = run.call(discover());
    let mut history = run.history(0);
    // Move the second read before the write started. The read is otherwise correct.
    let (invoked, ended) = (history.operations[read].invoked, history.operations[read].ended);
    history.operations[read_after].invoked = invoked;
    history.operations[read_after].ended = ended;
    let describe = history.operations[write].describe();
    assert_one(&violations_of(&history), "I2", &describe);
}

#[test]
fn detects_change_without_a_call() {
    let mut run = Example::default();
    run.call(register("a", "1"));
    let instance = run.read().instances[0].clone();
    run.change(EventKind::Removed, EventCause::Deregistered, vec![(instance, None)]);
    assert_one(&violations_of(&run.history(0)), "I2", "no call accounts for revision 2");
}

#[test]
fn detects_rejected_call_that_took_effect() {
    let mut run = Example::default();
    let refused = run.call(register("a", "1"));
    let mut history = run.history(0);
    history.operations[refused].outcome = Outcome::Rejected("NO_QUORUM".into());
    assert_one(&violations_of(&history), "I2", "no call accounts for revision 1");
}

#[test]
fn unknown_call_may_apply_late_or_never() {
    let mut run = Example::default();
    let delayed = run.call(register("a", "1"));
    run.call(discover());
    let mut history = run.history(0);
    history.operations[delayed].outcome = Outcome::Unknown("timeout".into());
    history.operations[delayed].ended = Some(Duration::ZERO);
    let mut never = history.operations[delayed].clone();
    never.call = register("b", "1");
    history.operations.push(never);
    assert_eq!(violations_of(&history), []);
}

#[test]
fn detects_unknown_call_applied_twice() {
    let mut run = Example::default();
    let unknown = run.call(deregister("a", 0));
    run.call(register("a", "1"));
    run.apply(&deregister("a", 0));
    run.wait(TICK);
    run.call(register("a", "1"));
    run.apply(&deregister("a", 0));
    let mut history = run.history(0);
    history.operations[unknown].outcome = Outcome::Unknown("timeout".into());
    assert_one(&violations_of(&history), "I2", "no call accounts for revision 4");
}

#[test]
fn detects_unknown_call_applied_before_it_started() {
    let mut run = Example::default();
    run.call(register("a", "1"));
    run.call(discover());
    let unknown = run.call(deregister("a", 0));
    let mut history = run.history(0);
    history.operations[unknown].outcome = Outcome::Unknown("timeout".into());
    assert_eq!(violations_of(&history), []);
    history.operations[unknown].invoked += TICK * 2;
    assert_one(&violations_of(&history), "I2", "no call accounts for revision 2");
}

#[test]
fn fenced_unknown_call_is_matched_first() {
    let mut run = Example::default();
    let calls = [deregister("a", 0), deregister("a", 1)].map(|call| run.call(call));
    run.call(register("a", "1"));
    run.apply(&deregister("a", 0));
    run.wait(TICK);
    run.call(register("a", "1"));
    run.apply(&deregister("a", 0));
    let mut history = run.history(0);
    for call in calls {
        history.operations[call].outcome = Outcome::Unknown("timeout".into());
    }
    assert_eq!(violations_of(&history), []);
}

#[test]
fn detects_response_with_wrong_incarnation() {
    let mut history = example().history(0);
    register_response(&mut history, 3).incarnation = 3;
    assert_one(&violations_of(&history), "I2", "the response has incarnation 3");
}

#[test]
fn detects_response_with_wrong_instance() {
    let mut history = example().history(0);
    register_response(&mut history, 3).instance.as_mut().unwrap().zone = "elsewhere".into();
    assert_one(&violations_of(&history), "I2", "the response has Some");
}

#[test]
fn detects_update_reported_as_creation() {
    let mut history = example().history(0);
    register_response(&mut history, 3).outcome = RegisterOutcome::Created.into();
    assert_one(&violations_of(&history), "I2", "the response has Created");
}

#[test]
fn detects_renewal_of_absent_incarnation() {
    let mut run = Example::default();
    run.call(register("a", "1"));
    let renewed = run.call(register("a", "1"));
    let mut history = run.history(0);
    register_response(&mut history, renewed).incarnation = 7;
    assert_one(&violations_of(&history), "I2", "it renewed 7");
}

/// Two identical registrations, each the first request of the given client ID, if any.
fn owners(first: Option<&str>, second: Option<&str>) -> History {
    let mut run = Example::default();
    let calls = [first, second].map(|client| (run.call(register("a", "1")), client));
    let mut history = run.history(0);
    for (call, client) in calls {
        if let Call::Register(request) = &mut history.operations[call].call {
            request.request_id = client.and_then(|client| request_id(client, 1));
        }
    }
    history
}

#[test]
fn detects_new_owner_mistaken_for_the_previous_one() {
    assert_one(&violations_of(&owners(None, Some("another"))), "I2", "it was mistaken for the owner of 1");
    assert_one(&violations_of(&owners(Some("first"), None)), "I2", "it was mistaken for the owner of 1");
    assert_eq!(violations_of(&owners(None, None)), []);
}

#[test]
fn detects_removal_that_misses_an_existing_instance() {
    let mut run = Example::default();
    run.call(register("a", "1"));
    let call = run.call(deregister("b", 0));
    let mut history = run.history(0);
    history.operations[call].call = deregister("a", 0);
    assert_one(&violations_of(&history), "I2", "it removed nothing");
}

#[test]
fn detects_fenced_removal_of_the_successor() {
    let mut run = Example::default();
    run.call(register("a", "1"));
    let call = run.call(deregister("a", 0));
    let mut history = run.history(0);
    history.operations[call].call = deregister("a", 9);
    assert_one(&violations_of(&history), "I2", "it does not name");
}

/// Applies a batch that registers `a` and `b`. Returns the call and its response.
fn batch(run: &mut Example) -> (Call, Response) {
    let registrations = ["a", "b"].map(|id| match register(id, "1") {
        Call::Register(request) => request,
        other => unreachable!("{other:?}"),
    });
    let calls = registrations.clone();
    let instances = calls.map(|request| match Example::default().apply(&Call::Register(request)) {
        Response::Registered(response) => response.instance.unwrap(),
        other => unreachable!("{other:?}"),
    });
    let result = |id: &str| v1::BatchRegisterResult {
        instance_id: id.into(),
        incarnation: 1,
        outcome: RegisterOutcome::Created.into(),
    };
    let results = vec![result("a"), result("b")];
    let changes = instances.into_iter().map(|instance| (instance, None)).collect();
    run.change(EventKind::Added, EventCause::Registered, changes);
    let header = run.header();
    let call = Call::BatchRegister(v1::BatchRegisterRequest {
        registrations: registrations.into(),
        ..Default::default()
    });
    (call, Response::BatchRegistered(v1::BatchRegisterResponse { header, results, lease_id: 5 }))
}

/// A history of one batch. `corrupt` corrupts the changes of its revision.
fn batch_history(corrupt: impl FnOnce(&mut v1::RevisionChanges)) -> History {
    let mut run = Example::default();
    let index = run.call(discover());
    let (call, response) = batch(&mut run);
    let mut history = run.history(0);
    history.operations[index].call = call;
    history.operations[index].outcome = Outcome::Succeeded(response);
    corrupt(&mut history.watches[0].messages[1].1.changes[0]);
    history
}

#[test]
fn accepts_batch_as_one_revision() {
    assert_eq!(violations_of(&batch_history(|_| {})), []);
}

#[test]
fn detects_partially_applied_batch() {
    let history = batch_history(|changes| drop(changes.events.pop()));
    assert_one(&violations_of(&history), "I2", "all or none");
}

#[test]
fn detects_foreign_change_in_a_batch_revision() {
    let history = batch_history(|changes| {
        let mut foreign = changes.events[0].clone();
        foreign.instance.as_mut().unwrap().instance_id = "foreign".into();
        changes.events.push(foreign);
    });
    assert_one(&violations_of(&history), "I2", &format!("it does not register {}", key("foreign")));
}
