//! Histories that violate one invariant each: stale reads, leases, state hashes and revisions.

use std::time::Duration;

use registry_proto::v1::EventCause;

use super::example::{Example, TICK, TTL, assert_one, discover, register, timeline};
use super::history::{Call, History, Outcome, Response, StateHash};
use super::{hashes, leases, revisions, stale, violations};

const SLACK: Duration = Duration::from_millis(500);
const SECOND: Duration = Duration::from_secs(1);

/// A run with a stale read of revision 1, one second after revision 2, that reports staleness `age`.
fn stale_read(age: Duration) -> (Example, usize) {
    let mut run = Example::default();
    run.call(register("a", "1"));
    let old = run.read();
    run.call(register("a", "2"));
    run.wait(SECOND);
    let at = run.stale(old, age);
    (run, at)
}

#[test]
fn i3_accepts_stale_read_with_correct_staleness() {
    let history = stale_read(SECOND * 2).0.history(0);
    assert_eq!(stale::check(&history, &timeline(&history)), []);
}

#[test]
fn i3_detects_understated_staleness() {
    let history = stale_read(TICK).0.history(0);
    assert_one(&stale::check(&history, &timeline(&history)), "I3", "2 was known at");
}

#[test]
fn i3_detects_stale_read_with_wrong_content() {
    let (run, at) = stale_read(SECOND * 2);
    let mut history = run.history(0);
    if let Outcome::Succeeded(Response::Discovered(response)) = &mut history.operations[at].outcome {
        response.instances[0].port = 81;
    }
    assert_one(&stale::check(&history, &timeline(&history)), "I3", "it shows");
}

#[test]
fn i3_detects_stale_read_of_nonexistent_revision() {
    let (run, at) = stale_read(SECOND * 2);
    let mut history = run.history(0);
    if let Outcome::Succeeded(Response::Discovered(response)) = &mut history.operations[at].outcome {
        response.header.as_mut().unwrap().revision = 9;
    }
    assert_one(&stale::check(&history, &timeline(&history)), "I3", "the last revision is 2");
}

#[test]
fn i3_detects_missing_staleness() {
    let (run, at) = stale_read(SECOND * 2);
    let mut history = run.history(0);
    if let Outcome::Succeeded(Response::Discovered(response)) = &mut history.operations[at].outcome {
        response.header.as_mut().unwrap().staleness = None;
    }
    assert_one(&stale::check(&history, &timeline(&history)), "I3", "reports no staleness");
}

#[test]
fn i3_detects_stale_linearizable_read() {
    let (run, at) = stale_read(SECOND * 2);
    let mut history = run.history(0);
    history.operations[at].call = discover();
    assert_one(&stale::check(&history, &timeline(&history)), "I3", "it must be linearizable");
}

#[test]
fn i3_detects_read_above_max_staleness() {
    let (run, at) = stale_read(SECOND * 2);
    let mut history = run.history(0);
    if let Call::Discover(request) = &mut history.operations[at].call {
        request.max_staleness = SECOND.try_into().ok();
    }
    assert_one(&stale::check(&history, &timeline(&history)), "I3", "is the requested maximum");
}

#[test]
fn i3_detects_session_going_backwards() {
    let mut history = stale_read(SECOND * 2).0.history(0);
    history.operations.iter_mut().for_each(|call| call.session = Some(1));
    assert_one(&stale::check(&history, &timeline(&history)), "I3", "its session had seen 2");
}

#[test]
fn i3_detects_read_below_min_revision() {
    let (run, at) = stale_read(SECOND * 2);
    let mut history = run.history(0);
    if let Call::Discover(request) = &mut history.operations[at].call {
        request.min_revision = 2;
    }
    assert_one(&stale::check(&history, &timeline(&history)), "I3", "it asked for revision 2");
}

/// A run in which an instance is renewed once and expires `silence` after the renewal started.
fn lease(silence: Duration) -> Example {
    let mut run = Example::default();
    run.call(register("a", "1"));
    run.wait(SECOND);
    let renewed = run.now;
    run.renew("a");
    run.wait(renewed + silence - run.now);
    run.expire("a");
    run
}

fn check_leases(history: &History) -> Vec<super::Violation> {
    leases::check(history, &timeline(history), SLACK)
}

#[test]
fn i10_accepts_expiry_after_full_ttl() {
    assert_eq!(check_leases(&lease(TTL).history(0)), []);
}

#[test]
fn i10_detects_early_expiry() {
    let history = lease(TTL - SECOND / 2).history(0);
    assert_one(&check_leases(&history), "I10", "after Renew");
}

#[test]
fn i10_cluster_freeze_counts_for_at_most_two_seconds() {
    let frozen = SECOND * 60;
    let check = |silence| {
        let mut history = lease(silence).history(0);
        let renewed = history.operations[1].invoked;
        history.frozen = vec![renewed + SECOND..renewed + SECOND + frozen];
        check_leases(&history)
    };
    assert_eq!(check(TTL + frozen - SECOND * 2), []);
    assert_one(&check(TTL + frozen - SECOND * 3), "I10", "after Renew");
}

#[test]
fn i10_detects_renewal_acknowledged_after_expiry() {
    let mut run = lease(TTL);
    let mut again = run.history(0).operations[1].clone();
    run.wait(SECOND);
    again.invoked = run.now;
    again.ended = Some(run.now + TICK);
    let mut history = run.history(0);
    history.operations.push(again);
    assert_one(&check_leases(&history), "I10", "it is seen at");
}

#[test]
fn i10_detects_instance_that_never_expires() {
    let mut run = Example::default();
    run.call(register("a", "1"));
    run.wait(TTL + SECOND * 3);
    run.call(register("b", "1"));
    let mut history = run.history(0);
    assert_eq!(check_leases(&history), [], "expiry is not required during faults");
    history.stable_from = Some(Duration::ZERO);
    assert_one(&check_leases(&history), "I10", "was due at");
}

#[test]
fn i10_detects_protection_that_never_ends() {
    let mut run = Example::default();
    run.call(register("a", "1"));
    run.update("a", EventCause::Protected, |kept| kept.protection = Some(Default::default()));
    run.wait(TTL + SECOND * 10);
    run.call(register("b", "1"));
    let mut history = run.history(0);
    history.stable_from = Some(Duration::ZERO);
    assert_eq!(check_leases(&history), [], "the hold outlasts the run");
    history.guard_hold = Some(SECOND * 4);
    assert_one(&check_leases(&history), "I10", "was due at");
}

#[test]
fn i10_detects_expiry_of_permanent_instance() {
    let mut run = Example::default();
    let Call::Register(mut request) = register("a", "1") else { unreachable!() };
    request.ttl = Some(Default::default());
    run.call(Call::Register(request));
    run.wait(TTL * 2);
    run.expire("a");
    assert_one(&check_leases(&run.history(0)), "I10", "it is permanent");
}

#[test]
fn i12_detects_different_states_at_the_same_index() {
    let hash = |node: &str, index, byte| StateHash {
        node: node.into(),
        at: Duration::ZERO,
        index,
        hash: vec![byte; 2],
    };
    let mut history = History { hashes: vec![hash("1", 7, 1), hash("2", 7, 1)], ..History::default() };
    assert_eq!(hashes::check(&history), []);
    history.hashes.extend([hash("3", 8, 2), hash("3", 7, 2)]);
    assert_one(&hashes::check(&history), "I12", "after entry 7");
}

#[test]
fn i13_detects_revision_decrease_within_a_process() {
    let mut history = stale_read(SECOND * 2).0.history(0);
    let again = history.operations[2].clone();
    history.operations.push(again);
    // Make the first read return the newer revision.
    let header = registry_proto::v1::ResponseHeader {
        revision: 2,
        epoch: 7,
        node_id: "registry-node-1".into(),
        ..Default::default()
    };
    history.operations[2].invoked = Duration::ZERO;
    history.operations[2].ended = Some(SECOND / 2);
    if let Outcome::Succeeded(Response::Discovered(response)) = &mut history.operations[2].outcome {
        response.header = Some(header);
    }
    assert_one(&revisions::check(&history, &timeline(&history)), "I13", "after 2");
    // A restarted process may be behind its predecessor.
    history.starts.insert("registry-node-1".into(), vec![SECOND / 2 + TICK]);
    assert_eq!(revisions::check(&history, &timeline(&history)), []);
}

#[test]
fn i13_detects_epoch_change() {
    let mut history = stale_read(SECOND * 2).0.history(0);
    history.watches[1].messages[0].1.header.as_mut().unwrap().epoch = 8;
    assert_one(&revisions::check(&history, &timeline(&history)), "I13", "several epochs");
}

#[test]
fn i13_detects_wrong_incarnation() {
    let mut history = stale_read(SECOND * 2).0.history(0);
    for watch in &mut history.watches {
        let event = &mut watch.messages[2].1.changes[0].events[0];
        event.instance.as_mut().unwrap().incarnation = 2;
    }
    assert_one(&revisions::check(&history, &timeline(&history)), "I13", "has incarnation 2");
}

#[test]
fn correct_history_passes_all_checkers() {
    let mut run = lease(TTL);
    run.call(register("b", "1"));
    run.call(discover());
    let mut history = run.history(1);
    history.stable_from = Some(Duration::ZERO);
    assert_eq!(violations(&history, SLACK), []);
}
