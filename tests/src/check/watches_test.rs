//! Histories that violate one watch guarantee each, or whose timeline is inconsistent.

use std::time::Duration;

use registry_proto::v1::{self, WatchKind};

use super::example::{Example, assert_one, deregister, message, register, timeline};
use super::history::History;
use super::timeline::Timeline;
use super::violation::Violation;
use super::watches::check;

const SLACK: Duration = Duration::from_secs(1);

/// A run with five revisions.
fn example() -> Example {
    let mut run = Example::default();
    run.call(register("a", "1"));
    run.call(register("b", "1"));
    run.call(register("a", "2"));
    run.call(deregister("b", 0));
    run.call(register("c", "1"));
    run
}

fn violations_of(history: &History) -> Vec<Violation> {
    check(history, &timeline(history), SLACK)
}

/// Corrupts and checks the service watch. It resumes at revision 1, so its messages are SYNCED and revisions
/// 2 to 5.
fn corrupted(corrupt: impl FnOnce(&mut Vec<(Duration, v1::WatchResponse)>)) -> Vec<Violation> {
    let mut history = example().history(1);
    corrupt(&mut history.watches[1].messages);
    violations_of(&history)
}

#[test]
fn accepts_correct_history() {
    assert_eq!(corrupted(|_| {}), []);
}

#[test]
fn i4_detects_reordered_revisions() {
    let violations = corrupted(|messages| messages.swap(2, 3));
    assert!(violations.iter().any(|violation| violation.invariant == "I4"), "{violations:?}");
}

#[test]
fn i4_detects_position_behind_delivered_changes() {
    assert_one(&corrupted(|messages| messages[4].1.revision = 2), "I4", "up to 2");
}

#[test]
fn i4_detects_snapshot_older_than_the_resume_position() {
    let refused = |revision: u64| {
        let mut history = example().history(1);
        let watch = &mut history.watches[1];
        watch.request.resume = Some(v1::Position { revision: 3, ..Default::default() });
        let header = watch.messages[0].1.header.clone();
        let refusal = v1::WatchResponse { header, oldest_revision: 4, ..message(WatchKind::Compacted) };
        let synced = v1::WatchResponse { revision, ..message(WatchKind::Synced) };
        watch.messages = vec![(Duration::ZERO, refusal), (Duration::ZERO, synced)];
        let violations = violations_of(&history);
        violations.into_iter().filter(|violation| violation.invariant == "I4").collect::<Vec<_>>()
    };
    assert_eq!(refused(4), []);
    assert_one(&refused(2), "I4", "a view of revision 2 replaces");
}

#[test]
fn i5_detects_duplicate_revision() {
    let violations = corrupted(|messages| messages.insert(3, messages[2].clone()));
    assert_one(&violations, "I5", "revision 3 was delivered twice");
}

#[test]
fn i5_detects_redelivery_of_the_resume_revision() {
    let history = example().history(0);
    let first = history.watches[1].messages[1].clone();
    assert_one(&corrupted(|messages| messages.insert(1, first)), "I5", "revision 1 was delivered twice");
}

#[test]
fn i6_detects_skipped_revision() {
    assert_one(&corrupted(|messages| drop(messages.remove(3))), "I6", "revision 4 was skipped");
}

#[test]
fn i7_detects_partial_revision() {
    let mut run = example();
    let both = run.read().instances;
    let changes = both.into_iter().map(|instance| (instance, None)).collect();
    run.change(v1::EventKind::Removed, v1::EventCause::Expired, changes);
    let mut history = run.history(1);
    assert_eq!(violations_of(&history), []);
    history.watches[1].messages[5].1.changes[0].events.pop();
    assert_one(&violations_of(&history), "I7", "revision 6");
}

#[test]
fn i7_detects_wrong_previous_value() {
    let violations = corrupted(|messages| {
        let previous = messages[2].1.changes[0].events[0].previous.as_mut().unwrap();
        previous.zone = "elsewhere".into();
    });
    assert_one(&violations, "I7", "previous value");
}

#[test]
fn i7_detects_resume_position_inside_a_revision() {
    let violations = corrupted(|messages| messages[2].1.changes[0].more = true);
    assert_one(&violations, "I4", "within revision 3");
}

#[test]
fn i8_detects_refusal_of_a_retained_position() {
    let violations = corrupted(|messages| {
        let header = messages[0].1.header.clone();
        messages.clear();
        let refusal = v1::WatchResponse { header, oldest_revision: 1, ..message(WatchKind::Compacted) };
        messages.push((Duration::ZERO, refusal));
    });
    assert_one(&violations, "I8", "1 is refused");
}

#[test]
fn i6_detects_incomplete_snapshot() {
    let mut run = Example::default();
    run.call(register("a", "1"));
    run.call(register("b", "1"));
    let mut history = run.history(2);
    let instances = run.read().instances;
    let watch = &mut history.watches[1];
    watch.request.resume = None;
    let mut view = v1::WatchResponse { instances, ..message(WatchKind::Snapshot) };
    view.header = watch.messages[0].1.header.take();
    watch.messages.insert(0, (run.now, view));
    assert_eq!(violations_of(&history), []);
    history.watches[1].messages[0].1.instances.pop();
    assert_one(&violations_of(&history), "I6", "its view is");
}

#[test]
fn i2_detects_outdated_snapshot() {
    let mut history = example().history(1);
    let end = history.end;
    let watch = &mut history.watches[1];
    watch.request.resume = None;
    watch.opened = end;
    watch.messages.truncate(1);
    watch.messages[0].1.revision = 0;
    assert_one(&violations_of(&history), "I2", "its view is of revision 0");
    // A snapshot that replaces compacted changes may be as old as those changes.
    history.watches[1].request.resume = Some(v1::Position::default());
    assert_eq!(violations_of(&history), []);
}

#[test]
fn i3_detects_snapshot_below_min_revision() {
    let mut history = example().history(0);
    history.watches[1].request.resume = None;
    assert_eq!(violations_of(&history), []);
    history.watches[1].request.min_revision = 1;
    assert_one(&violations_of(&history), "I3", "its view is of revision 0, it asked for 1");
}

#[test]
fn i9_detects_silence_in_a_stable_cluster() {
    let mut history = example().history(1);
    history.stable_from = Some(Duration::ZERO);
    assert_eq!(violations_of(&history), []);
    history.end += Duration::from_secs(12);
    history.watches[0].closed = Some(Duration::ZERO);
    assert_one(&violations_of(&history), "I9", "it is silent");
}

#[test]
fn i9_detects_stalled_watch() {
    let mut history = example().history(1);
    history.stable_from = Some(Duration::ZERO);
    history.end += Duration::from_secs(12);
    for watch in &mut history.watches {
        let bookmark = v1::WatchResponse { revision: 5, ..message(WatchKind::Bookmark) };
        watch.messages.push((Duration::from_secs(6), bookmark));
    }
    assert_eq!(violations_of(&history), []);
    // The watch never receives its last change.
    let messages = &mut history.watches[1].messages;
    messages.remove(4);
    messages[4].1.revision = 4;
    assert_one(&violations_of(&history), "I9", "it is at 4 when it ends");
}

#[test]
fn i9_detects_bookmark_ahead_of_delivered_changes() {
    let violations = corrupted(|messages| {
        let (at, _) = messages.pop().unwrap();
        messages.truncate(3);
        messages.push((at, v1::WatchResponse { revision: 5, ..message(WatchKind::Bookmark) }));
    });
    assert_eq!(violations.len(), 2, "4 and 5 are skipped: {violations:?}");
    assert!(violations.iter().all(|violation| violation.invariant == "I6"), "{violations:?}");
}

#[test]
fn detects_change_before_the_snapshot_is_complete() {
    let mut history = example().history(0);
    let watch = &mut history.watches[1];
    watch.request.resume = None;
    watch.messages[1].1.header = watch.messages[0].1.header.clone();
    watch.messages.remove(0);
    assert_one(&violations_of(&history), "I4", "while the stream is Snapshot");
}

#[test]
fn detects_missing_header() {
    assert_one(&corrupted(|messages| messages[0].1.header = None), "I4", "the first message has no header");
}

#[test]
fn detects_message_after_the_final_one() {
    let violations = corrupted(|messages| messages.insert(4, (messages[4].0, message(WatchKind::Closing))));
    assert_one(&violations, "I4", "after the last message");
}

#[test]
fn detects_global_watches_that_disagree() {
    let mut history = example().history(0);
    let mut other = history.watches[0].clone();
    let instance = other.messages[2].1.changes[0].events[0].instance.as_mut().unwrap();
    instance.port = 81;
    history.watches.push(other);
    assert_one(&Timeline::of(&history).unwrap_err(), "I7", "revision 2");
}

#[test]
fn rejects_timeline_with_a_gap() {
    let mut run = example();
    let mut history = run.history(0);
    run.call(register("d", "1"));
    run.call(register("e", "1"));
    let mut later = run.history(6).watches.remove(1);
    later.request = v1::WatchRequest { all_namespaces: true, ..later.request };
    history.watches.push(later);
    assert_one(&Timeline::of(&history).unwrap_err(), "witness", "6 to 6");
}

#[test]
fn detects_removal_of_an_absent_instance() {
    let mut history = example().history(0);
    let removal = history.watches[0].messages[4].1.changes[0].events[0].clone();
    history.watches[0].messages[2].1.changes[0].events = vec![removal];
    let violations = Timeline::of(&history).unwrap_err();
    assert_eq!(violations.len(), 2, "the removals at 2 and 4 find no instance: {violations:?}");
    assert!(violations.iter().all(|violation| violation.invariant == "I6"), "{violations:?}");
}
