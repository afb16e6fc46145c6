use tokio::time::{advance, sleep, timeout};

use super::*;
use crate::testbed::{Testbed, bootstrapped};

fn service(name: &str) -> Scope {
    Scope::Service { namespace: "default".into(), service_name: name.into() }
}

/// A subscription in `Mode::Live`.
fn live(testbed: &Testbed, scope: Scope) -> Subscription {
    let watch = testbed.hub.subscribe(scope, true).unwrap();
    watch.enter(Mode::Joining);
    watch.mark_sent(testbed.hub.published());
    assert!(watch.go_live());
    watch
}

#[test]
fn event_reaches_only_matching_watches() {
    let testbed = Testbed::new(1_000);
    let scopes = [
        service("a"),
        service("b"),
        Scope::Namespace("default".into()),
        Scope::Namespace("other".into()),
        Scope::All,
    ];
    let watches: Vec<Subscription> = scopes.into_iter().map(|scope| live(&testbed, scope)).collect();
    testbed.register("a", "1", 0);
    testbed.register("other/a", "1", 0);
    let got: Vec<Option<u64>> =
        watches.iter().map(|watch| watch.take(0).and_then(|batch| batch.complete)).collect();
    assert_eq!(got, [Some(1), None, Some(1), Some(2), Some(2)]);
    assert_eq!(testbed.hub.queue_bytes(), 0);
}

#[test]
fn watches_of_one_scope_share_the_same_bytes() {
    let testbed = Testbed::new(1_000);
    let watches = [live(&testbed, service("a")), live(&testbed, service("a"))];
    testbed.register("a", "1", 0);
    (2..1_000).for_each(|id| _ = testbed.register("a", &id.to_string(), 0));
    let parts: Vec<_> = watches.iter().map(|watch| watch.take(0).unwrap().parts.remove(0)).collect();
    assert_eq!(parts[0].as_ptr(), parts[1].as_ptr());
}

#[test]
fn dropped_watch_frees_its_resources() {
    let testbed = Testbed::new(1_000);
    let watch = live(&testbed, Scope::All);
    testbed.register("a", "1", 0);
    assert!(testbed.hub.queue_bytes() > 0);
    assert_eq!(testbed.hub.open_watches(), 1);
    drop(watch);
    assert_eq!((testbed.hub.queue_bytes(), testbed.hub.open_watches()), (0, 0));
}

#[test]
fn subscribe_fails_at_the_limit_and_after_close() {
    let testbed = Testbed::with(1_000, HubLimits { watches: 2, queue_bytes: 1 << 20 });
    let first = live(&testbed, Scope::All);
    let _second = live(&testbed, Scope::All);
    let third = testbed.hub.subscribe(Scope::All, true);
    assert!(matches!(third, Err(Error::Overloaded { .. })));
    drop(first);
    let _third = testbed.hub.subscribe(Scope::All, true).unwrap();
    testbed.hub.close();
    let late = testbed.hub.subscribe(Scope::All, true);
    assert!(matches!(late, Err(Error::ShuttingDown)));
}

#[test]
fn the_memory_of_all_queues_is_bounded() {
    let testbed = Testbed::with(1_000, HubLimits { watches: 10, queue_bytes: 1_000 });
    let watches = [live(&testbed, Scope::All), live(&testbed, Scope::All), live(&testbed, Scope::All)];
    for id in 0..60 {
        testbed.register("a", &id.to_string(), 0);
        // An empty queue accepts any revision, so the limit may be exceeded by one revision.
        assert!(testbed.hub.queue_bytes() <= 1_000 + 200, "{}", testbed.hub.queue_bytes());
    }
    assert!(watches.iter().any(|watch| matches!(watch.mode(), Mode::Cut(_))));
}

#[test]
fn shared_revisions_count_once_toward_the_limit() {
    let testbed = Testbed::with(1_000, HubLimits { watches: 100, queue_bytes: 1_000 });
    let watches: Vec<_> = (0..100).map(|_| live(&testbed, service("a"))).collect();
    testbed.register("a", "1", 0);
    testbed.register("a", "2", 0);
    assert!(watches.iter().all(|watch| watch.mode() == Mode::Live));
}

#[tokio::test(start_paused = true)]
async fn drain_waits_for_every_watch_of_the_service() {
    let testbed = Testbed::new(1_000);
    let (one, two) = (live(&testbed, service("a")), live(&testbed, Scope::All));
    let other = live(&testbed, service("b"));
    testbed.register("a", "1", 0);
    testbed.register("b", "1", 0);
    let services = [("default".to_owned(), "a".to_owned())];
    let soon = Instant::now() + Duration::from_secs(1);
    assert_eq!(testbed.hub.await_sent(&services, 1, soon).await, Sent { watches: 2, pending: 2 });
    let drain = tokio::spawn({
        let hub = testbed.hub.clone();
        async move { hub.await_sent(&services, 1, Instant::now() + Duration::from_secs(60)).await }
    });
    sleep(Duration::from_secs(1)).await;
    one.take(0).unwrap();
    sleep(Duration::from_secs(1)).await;
    assert!(!drain.is_finished());
    two.take(0).unwrap();
    let sent = timeout(Duration::from_millis(10), drain).await.expect("the drain is woken").unwrap();
    assert_eq!(sent, Sent { watches: 2, pending: 0 });
    assert!(other.take(0).is_some());
}

/// The change was sent from the history and was also queued.
#[tokio::test(start_paused = true)]
async fn drain_wakes_when_a_watch_skips_a_duplicate() {
    let testbed = Testbed::new(1_000);
    let joining = testbed.hub.subscribe(service("a"), true).unwrap();
    joining.enter(Mode::Joining);
    testbed.register("a", "1", 0);
    let drain = tokio::spawn({
        let (hub, services) = (testbed.hub.clone(), [("default".to_owned(), "a".to_owned())]);
        async move { hub.await_sent(&services, 1, Instant::now() + Duration::from_secs(60)).await }
    });
    sleep(Duration::from_secs(1)).await;
    joining.mark_sent(1);
    assert!(joining.go_live());
    sleep(Duration::from_secs(1)).await;
    assert!(joining.take(1).is_none());
    let sent = timeout(Duration::from_millis(10), drain).await.expect("the drain is woken").unwrap();
    assert_eq!(sent, Sent { watches: 1, pending: 0 });
}

#[tokio::test(start_paused = true)]
async fn drain_waits_for_resumed_watches_but_not_new_ones() {
    let testbed = Testbed::new(1_000);
    testbed.register("a", "1", 0);
    testbed.register("a", "2", 0);
    let services = [("default".to_owned(), "a".to_owned())];
    let now = || Instant::now();
    let fresh = testbed.hub.subscribe(service("a"), true).unwrap();
    fresh.mark_new();
    assert_eq!(testbed.hub.await_sent(&services, 2, now()).await, Sent { watches: 1, pending: 0 });
    assert_eq!(testbed.hub.await_sent(&services, 3, now()).await, Sent { watches: 1, pending: 1 });

    let resumed = testbed.hub.subscribe(service("a"), true).unwrap();
    resumed.mark_sent(1);
    assert_eq!(testbed.hub.await_sent(&services, 1, now()).await, Sent { watches: 2, pending: 0 });
    assert_eq!(testbed.hub.await_sent(&services, 2, now()).await, Sent { watches: 2, pending: 1 });
    resumed.mark_sent(2);
    assert_eq!(testbed.hub.await_sent(&services, 2, now()).await, Sent { watches: 2, pending: 0 });
}

#[tokio::test(start_paused = true)]
async fn drain_waits_for_a_slow_watch_until_it_ends() {
    let testbed = Testbed::new(10_000);
    let services = [("default".to_owned(), "a".to_owned())];
    let stuck = live(&testbed, service("a"));
    let gone = live(&testbed, service("a"));
    testbed.register("a", "0", 0);
    let now = || Instant::now();
    assert_eq!(testbed.hub.await_sent(&services, 1, now()).await, Sent { watches: 2, pending: 2 });
    drop(gone);
    assert_eq!(testbed.hub.await_sent(&services, 1, now()).await, Sent { watches: 1, pending: 1 });
    for id in 1..=1_024 {
        testbed.register("a", &id.to_string(), 0);
    }
    assert!(matches!(stuck.mode(), Mode::Live), "a burst may wait for a second");
    advance(Duration::from_secs(1)).await;
    testbed.sweep();
    assert!(matches!(stuck.mode(), Mode::Cut(_)));
    assert_eq!(testbed.hub.await_sent(&services, 1, now()).await, Sent { watches: 1, pending: 0 });
}

#[tokio::test(start_paused = true)]
async fn unpublished_revision_is_pending_for_all_watches() {
    let testbed = Testbed::new(1_000);
    let _watch = live(&testbed, service("a"));
    let services = [("default".to_owned(), "a".to_owned())];
    let soon = Instant::now() + Duration::from_secs(1);
    assert_eq!(testbed.hub.await_sent(&services, 1, soon).await, Sent { watches: 1, pending: 1 });
    assert_eq!(testbed.hub.await_sent(&[], 0, soon).await, Sent { watches: 0, pending: 0 });
}

#[tokio::test(start_paused = true)]
async fn unread_resync_resets_the_stream_after_30s() {
    let testbed = Testbed::new(10_000);
    let watch = live(&testbed, Scope::All);
    let (handle, registration) = futures::future::AbortHandle::new_pair();
    watch.reset_with(handle);
    for id in 0..1_025 {
        testbed.register("a", &id.to_string(), 0);
    }
    let newest = crate::watch::Source::published(testbed.as_ref());
    testbed.hub.sweep(&newest, Instant::now());
    assert!(matches!(watch.mode(), Mode::Live), "a burst may wait for a second");
    advance(Duration::from_secs(1)).await;
    testbed.hub.sweep(&newest, Instant::now());
    assert!(matches!(watch.mode(), Mode::Cut(_)));
    testbed.hub.sweep(&newest, Instant::now() + Duration::from_secs(29));
    assert!(!registration.handle().is_aborted());
    testbed.hub.sweep(&newest, Instant::now() + Duration::from_secs(30));
    assert!(registration.handle().is_aborted());
}

#[test]
fn stalled_snapshot_is_cut_once_older_than_the_history() {
    let testbed = Testbed::new(10);
    let watch = testbed.hub.subscribe(Scope::All, true).unwrap();
    testbed.register("a", "0", 0);
    watch.pin(crate::watch::Source::published(testbed.as_ref()));
    for id in 1..=10 {
        testbed.register("a", &id.to_string(), 0);
    }
    testbed.hub.sweep(&crate::watch::Source::published(testbed.as_ref()), Instant::now());
    assert!(watch.pinned().is_some(), "the history still covers the pinned revision");
    testbed.register("a", "11", 0);
    testbed.hub.sweep(&crate::watch::Source::published(testbed.as_ref()), Instant::now());
    assert!(watch.pinned().is_none());
    assert!(matches!(watch.mode(), Mode::Cut(_)));
}

#[test]
fn installing_a_snapshot_resets_live_watches() {
    let testbed = Testbed::new(1_000);
    let watch = live(&testbed, Scope::All);
    let reading = testbed.hub.subscribe(Scope::All, true).unwrap();
    testbed.register("a", "1", 0);
    testbed.install(bootstrapped(42, 1_000));
    assert_eq!((watch.mode(), reading.mode()), (Mode::Reset, Mode::CatchingUp));
    assert_eq!(testbed.hub.queue_bytes(), 0);
}

#[test]
fn stalled_watch_does_not_cut_off_its_neighbors() {
    let testbed = Testbed::with(10_000, HubLimits { watches: 10, queue_bytes: 200_000 });
    let other = Scope::Service { namespace: "other".into(), service_name: "a".into() };
    let watches = [service("a"), service("b"), other].map(|scope| live(&testbed, scope));
    let mut id = 0;
    while watches[0].mode() == Mode::Live {
        id += 1;
        testbed.register("a", &id.to_string(), 0);
        if id % 50 == 0 {
            testbed.register("b", &id.to_string(), 0);
            testbed.register("other/a", &id.to_string(), 0);
        }
    }
    assert!(id > 200 && watches[1..].iter().all(|watch| watch.mode() == Mode::Live), "{id}");
}

#[tokio::test(start_paused = true)]
async fn apply_neither_wakes_nor_cuts_off_waiting_watches() {
    let testbed = Testbed::new(10_000);
    let mut watches: Vec<_> = (0..100).map(|_| live(&testbed, service("a"))).collect();
    let _polled: Vec<_> = watches.iter().map(Subscription::polled).collect();
    let mut waiting: Vec<_> = watches.iter_mut().map(|watch| Box::pin(watch.changed())).collect();
    for registrations in [0, 2_000] {
        (0..registrations).for_each(|id| _ = testbed.register("a", &id.to_string(), 0));
        for changed in &mut waiting {
            assert!(futures::poll!(changed).is_pending(), "only the pacer's task wakes a watch");
        }
    }
    futures::future::join_all(waiting).await;
    advance(Duration::from_secs(5)).await;
    testbed.sweep();
    assert!(watches.iter().all(|watch| watch.take(0).is_some_and(|batch| batch.parts.len() == 2_000)));
}
