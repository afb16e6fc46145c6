//! Watches miss no event, and report when the client must resynchronize.

use std::collections::BTreeMap;
use std::time::Duration;

use registry_proto::v1::{self, WatchKind};
use registry_tests::api::{Api, reason, registration, retry_transient};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::wait;
use serde_json::json;
use tonic::{Status, Streaming};

fn permanent(service: &str, port: u32) -> v1::ServiceRegisterRequest {
    v1::ServiceRegisterRequest {
        ttl: Some(prost_types::Duration::default()),
        ..registration(service, "127.0.0.1", port)
    }
}

fn orders(resume: Option<v1::Position>) -> v1::WatchRequest {
    v1::WatchRequest { service_name: "orders".into(), resume, ..Default::default() }
}

async fn next(stream: &mut Streaming<v1::WatchResponse>) -> Result<v1::WatchResponse, Status> {
    let message =
        tokio::time::timeout(wait::WAIT_TIMEOUT, stream.message()).await.expect("a message in time")?;
    message.ok_or_else(|| Status::unknown("the stream ended without an error"))
}

/// A client's view of the service, built only from watch messages.
#[derive(Default)]
struct View {
    instances: BTreeMap<String, v1::Instance>,
    collected: BTreeMap<String, v1::Instance>,
    epoch: u64,
    revision: u64,
    revisions: Vec<u64>,
    kinds: Vec<WatchKind>,
}

impl View {
    fn apply(&mut self, message: &v1::WatchResponse) {
        if let Some(header) = &message.header {
            self.epoch = header.epoch;
        }
        self.kinds.push(message.kind());
        match message.kind() {
            WatchKind::Snapshot => {
                let found =
                    message.instances.iter().map(|instance| (instance.instance_id.clone(), instance.clone()));
                self.collected.extend(found);
            }
            WatchKind::Synced => {
                if self.kinds.contains(&WatchKind::Snapshot) || self.instances.is_empty() {
                    self.instances = std::mem::take(&mut self.collected);
                }
                self.kinds.clear();
            }
            WatchKind::Changes => {
                for changes in &message.changes {
                    self.revisions.push(changes.revision);
                    for event in &changes.events {
                        let instance = event.instance.clone().expect("an event has its instance");
                        if event.kind() == v1::EventKind::Removed {
                            assert!(
                                self.instances.remove(&instance.instance_id).is_some(),
                                "the removed instance was known"
                            );
                        } else {
                            self.instances.insert(instance.instance_id.clone(), instance);
                        }
                    }
                }
            }
            _ => {}
        }
        assert!(message.revision == 0 || message.revision >= self.revision, "revisions never decrease");
        self.revision = self.revision.max(message.revision);
    }

    async fn until(&mut self, stream: &mut Streaming<v1::WatchResponse>, revision: u64) {
        while self.revision < revision {
            let message = next(stream).await.expect("the watch stays open");
            self.apply(&message);
        }
    }
}

async fn write(api: &Api, ports: std::ops::RangeInclusive<u32>) -> u64 {
    let mut revision = 0;
    for port in ports {
        let response = api.register_with_retries(&permanent("orders", port)).await;
        revision = response.header.unwrap().revision;
    }
    revision
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_resumes_after_failover_without_gaps_or_duplicates() {
    let mut cluster = Cluster::start(Options::default()).await;
    let leader = cluster.leader().await;
    let survivors: Vec<usize> = (0..3).filter(|index| *index != leader).collect();
    let first = write(&cluster.api(leader), 1..=5).await;
    let mut view = View::default();
    let mut stream = cluster.api(leader).open_watch(&orders(None)).await;
    view.until(&mut stream, first).await;
    assert_eq!(view.instances.len(), 5);
    let second = write(&cluster.api(survivors[0]), 6..=10).await;
    view.until(&mut stream, second).await;

    cluster.nodes[leader].kill();
    let third = write(&cluster.api(survivors[0]), 11..=11).await;
    let position = Some(v1::Position { epoch: view.epoch, revision: view.revision });
    let mut stream = cluster.api(survivors[1]).open_watch(&orders(position)).await;
    view.until(&mut stream, third).await;
    assert_eq!(view.instances.len(), 11);
    let mut unique = view.revisions.clone();
    unique.dedup();
    assert_eq!(unique, view.revisions, "no revision twice");
    assert!(view.revisions.windows(2).all(|pair| pair[0] < pair[1]));

    // The view equals Discover at the same revision (API/W3).
    let shown = cluster.api(survivors[0]).instances("orders").await;
    assert_eq!(shown, view.instances.into_values().collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread")]
async fn unusable_resume_positions_are_reported() {
    // A short history, so that the first revisions are compacted soon.
    let settings = json!({ "history": { "events": 100 } });
    let cluster = Cluster::start(Options { settings, ..Options::mostly_idle() }).await;
    let api = cluster.api(1);
    let last = write(&api, 1..=300).await;
    let epoch = api.status(true).await.unwrap().epoch;

    // Too old: COMPACTED and a snapshot, or an error with changes_only.
    let old = Some(v1::Position { epoch, revision: 1 });
    let mut stream = api.open_watch(&orders(old)).await;
    let message = next(&mut stream).await.unwrap();
    assert_eq!(message.kind(), WatchKind::Compacted);
    assert!(message.oldest_revision > 1 && message.oldest_revision <= last);
    let mut view = View::default();
    view.until(&mut stream, last).await;
    assert_eq!(view.instances.len(), 300);
    assert_eq!(
        failure(&api, v1::WatchRequest { changes_only: true, ..orders(old) }).await,
        "REVISION_COMPACTED"
    );

    // Another epoch.
    let other = Some(v1::Position { epoch: epoch ^ 1, revision: last });
    let mut stream = api.open_watch(&orders(other)).await;
    assert_eq!(next(&mut stream).await.unwrap().kind(), WatchKind::EpochChanged);
    assert_eq!(
        failure(&api, v1::WatchRequest { changes_only: true, ..orders(other) }).await,
        "EPOCH_CHANGED"
    );

    // A future revision.
    let future = Some(v1::Position { epoch, revision: last + 1_000 });
    assert_eq!(failure(&api, orders(future)).await, "FUTURE_REVISION");

    // A revision within the history, on every node.
    for index in 0..3 {
        let recent = Some(v1::Position { epoch, revision: last - 10 });
        let mut stream = cluster.api(index).open_watch(&orders(recent)).await;
        let mut view = View { revision: last - 10, ..Default::default() };
        view.until(&mut stream, last).await;
        assert_eq!(view.revisions.len(), 10, "node {index}");
    }
}

/// The error reason with which a watch ends.
async fn failure(api: &Api, request: v1::WatchRequest) -> String {
    let mut stream = match retry_transient("a watch", || api.watch(request.clone())).await {
        Ok(stream) => stream,
        Err(status) => return reason(&status),
    };
    loop {
        match next(&mut stream).await {
            Ok(_) => {}
            Err(status) => return reason(&status),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: fills the buffers of a watch"]
async fn stalled_watch_is_ended_without_affecting_others() {
    let cluster = Cluster::start(Options::default()).await;
    let node = cluster.followers().await[0];
    let api = cluster.api(node);
    write(&api, 1..=1).await;
    let big = |port: u32, generation: u32| v1::ServiceRegisterRequest {
        metadata: [("data".to_owned(), format!("{generation:04}").repeat(1_500))].into(),
        ..permanent("orders", port)
    };
    let mut healthy = api.open_watch(&orders(None)).await;
    // Use a separate connection, because the streams of one connection share its flow control.
    let mut stalled = cluster.api(node).open_watch(&orders(None)).await;
    assert_eq!(next(&mut stalled).await.unwrap().kind(), WatchKind::Snapshot);
    let mut view = View::default();
    let writer = cluster.api(cluster.leader().await);
    let before = cluster.nodes[node].resident_bytes();
    let mut last = 0;
    // Write 7 MB of events including previous values. That exceeds the connection window, the stream window
    // and the watch queue.
    for generation in 0..600 {
        last = writer.register_with_retries(&big(1, generation)).await.header.unwrap().revision;
        if generation % 50 == 0 {
            view.until(&mut healthy, last).await;
        }
    }
    view.until(&mut healthy, last).await;
    // A full queue gets one second to drain. Then the watch is ended and its queue is freed.
    wait::until("the stalled watch to be ended", wait::WAIT_TIMEOUT, || async {
        match cluster.nodes[node].metric("registry_watch_queue_bytes").await {
            // The stream may still hold the message that it was sending.
            Some(bytes) if bytes < f64::from(1 << 20) => Ok(()),
            other => Err(other),
        }
    })
    .await;
    let mut ended = None;
    while ended.is_none() {
        match next(&mut stalled).await {
            Ok(message) if message.kind() == WatchKind::Resync => ended = Some("RESYNC".to_owned()),
            Ok(_) => {}
            Err(status) => ended = Some(reason(&status)),
        }
    }
    assert!(
        matches!(ended.as_deref(), Some("RESYNC" | "WATCH_RESYNC")),
        "the stalled watch ended with {ended:?}"
    );
    let after = cluster.nodes[node].resident_bytes();
    println!("resident memory of the node: {} MiB, then {} MiB", before >> 20, after >> 20);
    // The history may use its 64 MiB. Unbounded queues would use far more.
    assert!(after < before + (160 << 20), "memory grew from {before} to {after}");
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_watch_gets_bookmarks_with_staleness() {
    let cluster = Cluster::start(Options::mostly_idle()).await;
    let request = v1::WatchRequest {
        bookmark_interval: Some(prost_types::Duration { seconds: 1, nanos: 0 }),
        ..orders(None)
    };
    let mut stream = cluster.api(2).open_watch(&request).await;
    assert_eq!(next(&mut stream).await.unwrap().kind(), WatchKind::Synced, "an empty view has no snapshot");
    let bookmark = next(&mut stream).await.unwrap();
    assert_eq!(bookmark.kind(), WatchKind::Bookmark);
    let age = bookmark.header.unwrap().staleness.expect("a bookmark reports staleness");
    assert!(Duration::try_from(age).unwrap() < Duration::from_secs(10));
}

#[tokio::test(flavor = "multi_thread")]
async fn lagging_node_waits_for_the_resume_position() {
    let cluster = Cluster::start(Options::mostly_idle()).await;
    let late = cluster.followers().await[0];
    write(&cluster.api(late), 1..=1).await;
    cluster.nodes[late].signal(rustix::process::Signal::STOP);
    let last = write(&cluster.api(cluster.leader().await), 2..=20).await;
    cluster.nodes[late].signal(rustix::process::Signal::CONT);
    // Resume immediately, while the node is still catching up.
    let epoch = cluster.api(cluster.leader().await).status(true).await.unwrap().epoch;
    let position = Some(v1::Position { epoch, revision: last });
    let mut stream = cluster.api(late).open_watch(&orders(position)).await;
    let message = next(&mut stream).await.unwrap();
    assert_eq!((message.kind(), message.revision), (WatchKind::Synced, last));
    let next_revision = write(&cluster.api(late), 21..=21).await;
    let mut view = View { revision: last, ..Default::default() };
    view.until(&mut stream, next_revision).await;
    assert_eq!(view.revisions, [next_revision]);
}
