use std::sync::atomic::{AtomicUsize, Ordering};

use futures::FutureExt;
use registry_proto::v1;
use tokio::time::{advance, timeout};
use tonic::Code;

use self::reader::Reader;
use tonic::Status;

use super::*;
use crate::error::reason_of;
use crate::model::convert::Scope;
use crate::raft::Published;
use crate::testbed::{Testbed, bootstrapped, register};

#[path = "session_property_test.rs"]
mod property;
#[path = "session_reader_test.rs"]
mod reader;

fn service(name: &str) -> Scope {
    Scope::Service { namespace: "default".into(), service_name: name.into() }
}

const OPTIONS: Options = Options { changes_only: false, bookmark_interval: Duration::from_secs(10) };

fn open(testbed: &Arc<Testbed>, scope: Scope, options: Options, begin: Begin) -> Session {
    let subscription = testbed.hub.subscribe(scope, true).unwrap();
    Session::new(subscription, testbed.clone(), options, begin)
}

fn snapshot(testbed: &Arc<Testbed>, scope: Scope) -> Session {
    open(testbed, scope, OPTIONS, Begin::Snapshot)
}

fn after(testbed: &Arc<Testbed>, scope: Scope, revision: u64) -> Session {
    open(testbed, scope, OPTIONS, Begin::After { epoch: 42, revision })
}

/// Reads all messages that are available now.
async fn drain(session: &mut Session, reader: &mut Reader) -> Option<Status> {
    loop {
        match timeout(Duration::from_millis(1), session.next()).await {
            Err(_) => return None,
            Ok(None) => return None,
            Ok(Some(Ok(message))) => reader.read(message),
            Ok(Some(Err(status))) => return Some(status),
        }
    }
}

async fn read(session: &mut Session) -> (Reader, Option<Status>) {
    let mut reader = Reader::default();
    let status = drain(session, &mut reader).await;
    (reader, status)
}

fn reason(status: Option<Status>) -> Option<v1::ErrorReason> {
    status.as_ref().and_then(reason_of)
}

#[tokio::test(start_paused = true)]
async fn watch_sends_a_snapshot_and_then_changes() {
    let testbed = Testbed::new(1_000);
    testbed.register("a", "1", 0);
    testbed.register("b", "1", 0);
    let mut session = snapshot(&testbed, service("a"));
    let (mut reader, _) = read(&mut session).await;
    assert_eq!(reader.kinds, [WatchKind::Snapshot, WatchKind::Synced]);
    assert_eq!(reader.revision, 2);
    testbed.register("b", "2", 0);
    testbed.register("a", "2", 0);
    testbed.apply(register("a", "1", 0, "zone"));
    testbed.deregister("a", "2");
    drain(&mut session, &mut reader).await;
    assert_eq!(reader.kinds[2..], [WatchKind::Changes]);
    assert_eq!(reader.revision, 6);
    reader.assert_matches(&testbed.state(), &service("a"));
}

#[tokio::test(start_paused = true)]
async fn an_empty_view_has_no_snapshot_message() {
    let testbed = Testbed::new(1_000);
    let (reader, _) = read(&mut snapshot(&testbed, service("nobody"))).await;
    assert_eq!(reader.kinds, [WatchKind::Synced]);
}

#[tokio::test(start_paused = true)]
async fn large_snapshot_is_split_into_messages_below_1_mib() {
    let testbed = Testbed::new(100_000);
    let zone = "z".repeat(250);
    for id in 0..6_000 {
        testbed.apply(register(&format!("n{}/s{}", id % 3, id % 7), &id.to_string(), 0, &zone));
    }
    for scope in [Scope::All, Scope::Namespace("n1".into())] {
        let (reader, _) = read(&mut snapshot(&testbed, scope.clone())).await;
        reader.assert_matches(&testbed.state(), &scope);
        if scope == Scope::All {
            assert!(reader.kinds.len() > 2);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn resumed_watch_gets_exactly_the_later_changes() {
    let testbed = Testbed::new(1_000);
    for id in 0..10 {
        testbed.register("a", &id.to_string(), 0);
    }
    let mut session = after(&testbed, service("a"), 7);
    let (reader, _) = read(&mut session).await;
    assert_eq!(reader.kinds, [WatchKind::Changes, WatchKind::Synced]);
    let added: Vec<u64> = reader.view.values().copied().collect();
    assert_eq!(added, [8, 9, 10]);
    testbed.register("a", "new", 0);
    let mut more = Reader { revision: 10, has_header: true, synced: true, ..Reader::default() };
    drain(&mut session, &mut more).await;
    assert_eq!(more.revision, 11);
}

/// A source that registers an instance just before and just after each of the first five loads of its state.
struct RacingSource {
    testbed: Arc<Testbed>,
    loads: AtomicUsize,
}

impl Source for RacingSource {
    fn published(&self) -> Arc<Published> {
        let load = self.loads.fetch_add(1, Ordering::Relaxed);
        let register = |when: &str| {
            if load < 5 {
                self.testbed.register("a", &format!("{when}-{load}"), 0);
            }
        };
        register("before");
        let published = Source::published(self.testbed.as_ref());
        register("after");
        published
    }

    fn header(&self, revision: u64) -> v1::ResponseHeader {
        Source::header(self.testbed.as_ref(), revision)
    }

    fn status(&self, error: Error) -> Status {
        Source::status(self.testbed.as_ref(), error)
    }
}

#[tokio::test(start_paused = true)]
async fn changes_during_switch_to_queue_arrive_exactly_once() {
    let testbed = Testbed::new(1_000);
    testbed.register("a", "1", 0);
    let (mut reader, _) = read(&mut snapshot(&testbed, service("a"))).await;
    let subscription = testbed.hub.subscribe(service("a"), true).unwrap();
    let source = Arc::new(RacingSource { testbed: testbed.clone(), loads: AtomicUsize::new(0) });
    let begin = Begin::After { epoch: 42, revision: reader.revision };
    let mut session = Session::new(subscription, source, OPTIONS, begin);
    drain(&mut session, &mut reader).await;
    assert!(reader.revision > 1);
    reader.assert_matches(&testbed.state(), &service("a"));
}

#[tokio::test(start_paused = true)]
async fn compacted_position_gets_a_snapshot_or_an_error() {
    let testbed = Testbed::new(5);
    for id in 0..20 {
        testbed.register("a", &id.to_string(), 0);
    }
    let (reader, _) = read(&mut after(&testbed, service("a"), 3)).await;
    assert_eq!(reader.kinds, [WatchKind::Compacted, WatchKind::Snapshot, WatchKind::Synced]);
    reader.assert_matches(&testbed.state(), &service("a"));

    let options = Options { changes_only: true, ..OPTIONS };
    let begin = Begin::After { epoch: 42, revision: 3 };
    let (reader, status) = read(&mut open(&testbed, service("a"), options, begin)).await;
    assert_eq!(reader.kinds, []);
    assert_eq!(reason(status), Some(v1::ErrorReason::RevisionCompacted));
}

#[tokio::test(start_paused = true)]
async fn position_of_another_epoch_gets_a_snapshot_or_an_error() {
    let testbed = Testbed::new(1_000);
    testbed.register("a", "1", 0);
    let begin = Begin::After { epoch: 41, revision: 900 };
    let (reader, _) = read(&mut open(&testbed, service("a"), OPTIONS, begin.clone())).await;
    assert_eq!(reader.kinds, [WatchKind::EpochChanged, WatchKind::Snapshot, WatchKind::Synced]);
    let options = Options { changes_only: true, ..OPTIONS };
    let (_, status) = read(&mut open(&testbed, service("a"), options, begin)).await;
    assert_eq!(reason(status), Some(v1::ErrorReason::EpochChanged));
}

#[tokio::test(start_paused = true)]
async fn slow_reader_is_cut_off_without_affecting_others() {
    let testbed = Testbed::new(10_000);
    let mut slow = snapshot(&testbed, service("a"));
    let (mut slow_reader, _) = read(&mut slow).await;
    let mut fast = snapshot(&testbed, service("a"));
    let (mut fast_reader, _) = read(&mut fast).await;
    for id in 0..500 {
        testbed.register("a", &id.to_string(), 0);
    }
    drain(&mut slow, &mut slow_reader).await;
    for id in 500..2_000 {
        testbed.register("a", &id.to_string(), 0);
        drain(&mut fast, &mut fast_reader).await;
    }
    testbed.sweep();
    assert_eq!(testbed.hub.queue_bytes(), 0, "the slow reader's queue is freed");
    let status = drain(&mut slow, &mut slow_reader).await;
    assert_eq!(slow_reader.kinds.last(), Some(&WatchKind::Resync));
    assert_eq!(reason(status), Some(v1::ErrorReason::WatchResync));
    assert_eq!(slow_reader.revision, 500);
    assert!(slow.next().await.is_none(), "the stream has ended");
    fast_reader.assert_matches(&testbed.state(), &service("a"));

    let mut resumed = after(&testbed, service("a"), slow_reader.revision);
    slow_reader.kinds.clear();
    drain(&mut resumed, &mut slow_reader).await;
    slow_reader.assert_matches(&testbed.state(), &service("a"));
}

#[tokio::test(start_paused = true)]
async fn slow_reader_misses_nothing_after_resuming() {
    let testbed = Testbed::new(10_000);
    let mut slow = snapshot(&testbed, service("a"));
    let (mut reader, _) = read(&mut slow).await;
    for id in 0..1_100 {
        testbed.register("a", &id.to_string(), 0);
    }
    advance(Duration::from_secs(1)).await;
    testbed.sweep();
    drain(&mut slow, &mut reader).await;
    assert_eq!(reader.kinds.last(), Some(&WatchKind::Resync));
    testbed.register("a", "next", 0);
    drain(&mut slow, &mut reader).await;
    drain(&mut after(&testbed, service("a"), reader.revision), &mut reader).await;
    reader.assert_matches(&testbed.state(), &service("a"));
}

#[tokio::test(start_paused = true)]
async fn idle_watch_gets_a_bookmark_every_interval() {
    let testbed = Testbed::new(1_000);
    let mut session = snapshot(&testbed, service("a"));
    read(&mut session).await;
    testbed.register("b", "1", 0);
    let mut before = None;
    for _ in 0..3 {
        let message = session.next().await.unwrap().unwrap();
        assert_eq!(message.kind, WatchKind::Bookmark as i32);
        assert_eq!(message.revision, 1, "the bookmark advances past out-of-scope revisions");
        assert!(message.header.is_some());
        let now = Instant::now();
        assert!(before.is_none_or(|before| now - before == Duration::from_secs(10)), "{before:?} {now:?}");
        before = Some(now);
    }
    // Cancelling a read loses nothing.
    assert!(session.next().now_or_never().is_none());
    advance(Duration::from_secs(5)).await;
    testbed.register("a", "1", 0);
    assert_eq!(session.next().await.unwrap().unwrap().kind, WatchKind::Changes as i32);
}

#[tokio::test(start_paused = true)]
async fn drain_waits_for_synced_unless_the_reader_is_new() {
    let testbed = Testbed::new(10);
    let services = [("default".to_owned(), "a".to_owned())];
    let pending = async || testbed.hub.await_sent(&services, 20, Instant::now()).await.pending;
    let mut old = snapshot(&testbed, service("a"));
    drain(&mut old, &mut Reader::default()).await;
    let ahead = Testbed::new(10);
    for id in 1..=20 {
        ahead.register("a", &id.to_string(), 0);
    }
    testbed.install(ahead.state());
    for kind in [WatchKind::Compacted, WatchKind::Snapshot] {
        assert_eq!(pending().await, 1, "the reader still has its old view");
        assert_eq!(old.next().await.unwrap().unwrap().kind, kind as i32);
    }
    assert_eq!(pending().await, 1);
    assert_eq!(old.next().await.unwrap().unwrap().kind, WatchKind::Synced as i32);
    assert_eq!(pending().await, 0);
    let _new = snapshot(&testbed, service("a"));
    assert_eq!(pending().await, 0, "a new watch starts from the current state");
}

#[tokio::test(start_paused = true)]
async fn leader_change_is_reported_in_the_next_message() {
    let testbed = Testbed::new(1_000);
    let mut session = snapshot(&testbed, service("a"));
    read(&mut session).await;
    testbed.register("a", "1", 0);
    assert_eq!(session.next().await.unwrap().unwrap().header, None);
    let next = crate::raft::Leadership { term: 2, node: 3 };
    testbed.leadership.send_replace(Some(next));
    testbed.register("a", "2", 0);
    assert_eq!(session.next().await.unwrap().unwrap().header.unwrap().term, 2);
}

#[tokio::test(start_paused = true)]
async fn closing_follows_the_queued_changes() {
    let testbed = Testbed::new(1_000);
    let mut live = snapshot(&testbed, service("a"));
    let (mut reader, _) = read(&mut live).await;
    let mut reading = snapshot(&testbed, service("a"));
    testbed.register("a", "1", 0);
    testbed.hub.close();
    let status = drain(&mut live, &mut reader).await;
    assert_eq!(reader.kinds[1..], [WatchKind::Changes, WatchKind::Closing]);
    assert_eq!(reason(status.clone()), Some(v1::ErrorReason::ShuttingDown));
    assert_eq!(status.unwrap().code(), Code::Unavailable);
    let (reader, _) = read(&mut reading).await;
    assert_eq!(reader.kinds, [WatchKind::Closing]);
    assert_eq!(reader.revision, 0, "the client must start over");
}

#[tokio::test(start_paused = true)]
async fn watch_continues_from_history_of_installed_snapshot() {
    let testbed = Testbed::new(1_000);
    let mut session = snapshot(&testbed, service("a"));
    let (mut reader, _) = read(&mut session).await;
    testbed.register("a", "1", 0);
    // The cluster has advanced without this node, which receives the result as a snapshot.
    let ahead = Testbed::new(1_000);
    for id in 1..=20 {
        ahead.register("a", &id.to_string(), 0);
    }
    testbed.install(ahead.state());
    testbed.register("a", "21", 0);
    drain(&mut session, &mut reader).await;
    assert!(!reader.kinds.contains(&WatchKind::Compacted));
    assert_eq!(reader.revision, 21);
    reader.assert_matches(&testbed.state(), &service("a"));
}

#[tokio::test(start_paused = true)]
async fn installed_snapshot_with_short_history_sends_compacted() {
    let testbed = Testbed::new(10);
    let mut session = snapshot(&testbed, service("a"));
    let (mut reader, _) = read(&mut session).await;
    testbed.register("a", "1", 0);
    let ahead = Testbed::new(10);
    for id in 1..=20 {
        ahead.register("a", &id.to_string(), 0);
    }
    testbed.install(ahead.state());
    drain(&mut session, &mut reader).await;
    assert!(reader.kinds.contains(&WatchKind::Compacted));
    assert_eq!(reader.kinds.last(), Some(&WatchKind::Synced));
    reader.assert_matches(&testbed.state(), &service("a"));
}

#[tokio::test(start_paused = true)]
async fn restored_cluster_sends_epoch_changed() {
    let testbed = Testbed::new(1_000);
    testbed.register("a", "1", 0);
    let mut session = snapshot(&testbed, service("a"));
    let (mut reader, _) = read(&mut session).await;
    testbed.install(bootstrapped(43, 1_000));
    drain(&mut session, &mut reader).await;
    assert_eq!(reader.kinds[2..], [WatchKind::EpochChanged, WatchKind::Synced]);
    assert_eq!(session.epoch, 43);
}

/// One revision of 6 MB.
fn apply_large_batch(testbed: &Testbed) {
    let pair = |n: usize| registry_state::command::Pair { key: format!("k{n}"), value: "v".repeat(3_000) };
    let registrations = (0..1_000)
        .map(|id| {
            let mut registration = registry_state::command::Registration {
                namespace: "default".into(),
                service_name: "a".into(),
                instance_id: format!("i{id}"),
                host: "h".into(),
                port: 1,
                weight: Some(1),
                metadata: vec![pair(1), pair(2)],
                ..Default::default()
            };
            registration.canonicalize();
            registration
        })
        .collect();
    testbed.apply(registry_state::Operation::BatchRegister(registry_state::command::BatchRegister {
        registrations,
        new_lease_id: 9,
        ..Default::default()
    }));
}

#[tokio::test(start_paused = true)]
async fn oversized_revision_arrives_in_parts() {
    let testbed = Testbed::new(100_000);
    let mut session = snapshot(&testbed, service("a"));
    let (mut reader, _) = read(&mut session).await;
    apply_large_batch(&testbed);
    drain(&mut session, &mut reader).await;
    assert!(reader.kinds.len() > 6, "{:?}", reader.kinds);
    assert_eq!(reader.revision, 1);
    reader.assert_matches(&testbed.state(), &service("a"));
}

#[tokio::test(start_paused = true)]
async fn snapshot_installed_between_parts_repeats_none() {
    let testbed = Testbed::new(100_000);
    let mut session = snapshot(&testbed, service("a"));
    let (mut reader, _) = read(&mut session).await;
    apply_large_batch(&testbed);
    reader.read(session.next().await.unwrap().unwrap());
    assert!(!reader.partial.is_empty(), "it was the first of several parts");
    testbed.install(testbed.state());
    testbed.register("a", "next", 0);
    drain(&mut session, &mut reader).await;
    assert_eq!(reader.revision, 2);
    reader.assert_matches(&testbed.state(), &service("a"));
}
