//! Watches across nodes.

use std::time::Duration;

use registry_client::v1::{ErrorReason, Position, WatchRequest};
use registry_client::{Client, ServiceCache, Watch, WatchEvent};
use tonic::Code;

use crate::mock::{Fault, Mock, instance, orders, rejection, shutting_down, wait_until};

fn watch(client: &Client) -> Watch {
    client.watch(WatchRequest { service_name: "orders".into(), ..Default::default() })
}

/// The next event, skipping connection changes, bookmarks and resumptions.
async fn next_data_event(watch: &mut Watch) -> WatchEvent {
    loop {
        let event = tokio::time::timeout(Duration::from_secs(60), watch.next()).await.unwrap().unwrap();
        match event {
            WatchEvent::Connected { .. } | WatchEvent::Disconnected { .. } | WatchEvent::Bookmark { .. } => {}
            WatchEvent::Resumed { .. } => {}
            event => return event,
        }
    }
}

#[tokio::test]
async fn watch_resumes_on_another_node_without_gap_or_duplicate() {
    let mock = Mock::new(3);
    let client = mock.client().await;
    let mut watch = watch(&client);
    let WatchEvent::Snapshot { instances, .. } = next_data_event(&mut watch).await else {
        panic!("expected a snapshot")
    };
    assert!(instances.is_empty());
    for revision in 1..=60_u64 {
        client.register(instance(u32::try_from(revision).unwrap())).await.unwrap();
        let endpoint = watch.endpoint().map(str::to_owned);
        match (revision % 4, endpoint) {
            (0, Some(endpoint)) => mock.net.cut(&endpoint),
            (1, Some(endpoint)) => {
                let node = mock.nodes.iter().find(|node| node.endpoint == endpoint).unwrap();
                node.fail("watching", Fault::Reject(shutting_down()));
            }
            _ => {}
        }
        let WatchEvent::Changes { changes, position } = next_data_event(&mut watch).await else {
            panic!("expected changes")
        };
        assert_eq!((changes.revision, position.revision, changes.events.len()), (revision, revision, 1));
    }
    assert!(client.metrics().watches_resumed > 10);
    assert_eq!(mock.store().violations, Vec::<String>::new());
}

#[tokio::test]
async fn watch_advances_the_clients_position() {
    let mock = Mock::new(1);
    let client = mock.client().await;
    let mut watch = watch(&client);
    assert!(matches!(next_data_event(&mut watch).await, WatchEvent::Snapshot { .. }));
    mock.client().await.register(instance(1)).await.unwrap();
    let WatchEvent::Changes { position, .. } = next_data_event(&mut watch).await else {
        panic!("expected changes")
    };
    assert_eq!(client.position(), Some(position));
}

#[tokio::test]
async fn compaction_and_epoch_change_recover_with_a_snapshot() {
    let mock = Mock::new(1);
    let client = mock.client().await;
    client.register(instance(1)).await.unwrap();
    let mut watch = watch(&client);
    assert!(matches!(next_data_event(&mut watch).await, WatchEvent::Snapshot { .. }));

    mock.net.kill("node-1:8080");
    {
        let mut store = mock.store();
        store.register(&instance(2), None).unwrap();
        store.compact();
    }
    mock.net.set("node-1:8080", crate::net::DialMode::Up);
    assert!(matches!(next_data_event(&mut watch).await, WatchEvent::Compacted { oldest_revision: 2 }));
    let WatchEvent::Snapshot { instances, position, .. } = next_data_event(&mut watch).await else {
        panic!()
    };
    assert_eq!((instances.len(), position.revision), (2, 2));

    mock.net.kill("node-1:8080");
    mock.store().epoch = 9;
    mock.net.set("node-1:8080", crate::net::DialMode::Up);
    assert!(matches!(next_data_event(&mut watch).await, WatchEvent::EpochChanged));
    let WatchEvent::Snapshot { position, .. } = next_data_event(&mut watch).await else { panic!() };
    assert_eq!(position, Position { epoch: 9, revision: 2 });
}

#[tokio::test]
async fn future_position_resets_and_invalid_request_ends_the_watch() {
    let mock = Mock::new(1);
    let client = mock.client().await;
    let future = rejection(Code::OutOfRange, ErrorReason::FutureRevision, "NEVER", &[]);
    mock.nodes[0].fail("watch", Fault::Reject(future));
    let resume = Some(Position { epoch: 4711, revision: 900 });
    let mut watch = client.watch(WatchRequest { resume, ..Default::default() });
    assert!(matches!(next_data_event(&mut watch).await, WatchEvent::EpochChanged));
    assert!(matches!(next_data_event(&mut watch).await, WatchEvent::Snapshot { .. }));

    // No node has the requested revision, and there is no position to discard.
    let future = rejection(Code::OutOfRange, ErrorReason::FutureRevision, "NEVER", &[]);
    mock.nodes[0].fail("watch", Fault::Reject(future));
    let request = WatchRequest { min_revision: 900, min_revision_epoch: 4711, ..Default::default() };
    assert!(client.watch(request).next().await.unwrap_err().is(ErrorReason::FutureRevision));

    let invalid = rejection(Code::InvalidArgument, ErrorReason::InvalidField, "NEVER", &[]);
    mock.nodes[0].fail("watch", Fault::Reject(invalid));
    let mut watch = client.watch(WatchRequest::default());
    for _ in 0..2 {
        assert!(watch.next().await.unwrap_err().is(ErrorReason::InvalidField));
    }
}

#[tokio::test]
async fn watches_beyond_the_stream_limit_do_not_block_calls() {
    let mock = Mock::new(1);
    let client = mock.client().await;
    let caches: Vec<_> = (0..150).map(|_| client.cache("orders")).collect();
    wait_until("every cache is synced", || caches.iter().all(ServiceCache::is_synced)).await;
    client.discover(orders()).await.unwrap();
}
