//! `ServiceCache`.

use std::collections::BTreeSet;
use std::time::Duration;

use registry_client::v1::{EventCause, Position};
use registry_client::{CacheEvent, CacheEvents, CacheOptions, Client, ServiceCache};

use crate::mock::{Mock, instance, wait_until};
use crate::net::DialMode;

fn ids(cache: &ServiceCache) -> BTreeSet<String> {
    cache.view().instances().map(|instance| instance.instance_id.clone()).collect()
}

/// Starts a cache of an empty service, and subscribes to its later events.
async fn subscribed(client: &Client) -> (ServiceCache, CacheEvents) {
    let cache = client.cache("orders");
    cache.synced().await.unwrap();
    let mut events = cache.events();
    assert!(matches!(events.next().await, Some(CacheEvent::Reset(view)) if view.is_empty()));
    (cache, events)
}

#[tokio::test]
async fn cache_reads_the_clients_own_writes() {
    let mock = Mock::new(3);
    let client = mock.client().await;
    let cache = client.cache("orders");
    assert!(!cache.is_synced() && cache.age().is_none() && cache.pick().is_none());
    cache.synced().await.unwrap();
    for port in 1..=20 {
        let header = client.register(instance(port)).await.unwrap().header.unwrap();
        let position = Position { epoch: header.epoch, revision: header.revision };
        let view = cache.at_least(position, Duration::from_secs(60)).await.unwrap();
        assert_eq!(view.len(), port as usize);
    }
    assert!(cache.pick().is_some() && cache.age().is_some());
    let far = Position { epoch: 1, revision: 1 };
    assert!(cache.at_least(far, Duration::from_millis(20)).await.is_err());
}

#[tokio::test]
async fn cache_serves_its_last_view_during_an_outage_and_recovers() {
    let mock = Mock::new(3);
    let client = mock.client().await;
    client.register(instance(1)).await.unwrap();
    let cache = client.cache("orders");
    cache.synced().await.unwrap();
    mock.endpoints().iter().for_each(|endpoint| mock.net.kill(endpoint));
    wait_until("the cache is disconnected", || !cache.is_connected()).await;
    let age = cache.age().unwrap();
    wait_until("the age increases", || cache.age().unwrap() > age).await;
    assert_eq!(cache.view().len(), 1);

    mock.store().remove(&BTreeSet::from(["10.0.0.1:1".to_owned()]), EventCause::Expired);
    let changed = cache.changed();
    mock.endpoints().iter().for_each(|endpoint| mock.net.set(endpoint, DialMode::Up));
    assert!(changed.await.unwrap().is_empty());
}

#[tokio::test]
async fn each_revision_is_delivered_once_despite_disconnects() {
    let mock = Mock::new(3);
    let client = mock.client().await;
    let (_cache, mut events) = subscribed(&client).await;
    for revision in 1..=40_u64 {
        client.register(instance(u32::try_from(revision).unwrap())).await.unwrap();
        if revision % 7 == 0 {
            let victim = &mock.endpoints()[usize::try_from(revision).unwrap() % 3];
            mock.net.cut(victim);
        }
        let event = tokio::time::timeout(Duration::from_secs(60), events.next()).await.unwrap();
        let Some(CacheEvent::Changes { changes, view }) = event else { panic!("{event:?}") };
        assert_eq!((changes.revision, view.len() as u64), (revision, revision));
    }
}

#[tokio::test]
async fn lagging_subscriber_gets_a_reset() {
    let mock = Mock::new(1);
    let client = mock.client().await;
    let (cache, mut events) = subscribed(&client).await;
    for port in 1..=1100 {
        mock.store().register(&instance(port), None).unwrap();
    }
    wait_until("the cache has caught up", || cache.view().len() == 1100).await;
    let Some(CacheEvent::Reset(view)) = events.next().await else { panic!("expected a reset") };
    assert_eq!(view.len(), 1100);
}

#[tokio::test]
async fn prompt_subscriber_gets_every_event_of_a_long_backlog() {
    let mock = Mock::new(1);
    let client = mock.client().await;
    let (cache, mut events) = subscribed(&client).await;
    let endpoint = mock.endpoints()[0].clone();
    mock.net.kill(&endpoint);
    wait_until("the cache is disconnected", || !cache.is_connected()).await;
    for port in 1..=3000 {
        mock.store().register(&instance(port), None).unwrap();
    }
    mock.net.set(&endpoint, DialMode::Up);
    for revision in 1..=3000 {
        let event = tokio::time::timeout(Duration::from_secs(60), events.next()).await.unwrap();
        let Some(CacheEvent::Changes { changes, .. }) = event else { panic!("{event:?} at {revision}") };
        assert_eq!(changes.revision, revision);
    }
}

#[tokio::test]
async fn cache_switches_from_a_stale_node_to_a_fresh_one() {
    let mock = Mock::new(2);
    mock.nodes.iter().for_each(|node| *node.staleness_ms.lock().unwrap() = 0);
    let client = mock.client().await;
    let cache = client.cache_with(CacheOptions::new("orders").max_age(Duration::from_secs(10)));
    cache.synced().await.unwrap();
    let watching = mock.nodes.iter().position(|node| node.count("watch") > 0).unwrap();
    *mock.nodes[watching].staleness_ms.lock().unwrap() = 11_000;
    wait_until("the other node is watched", || mock.nodes[1 - watching].count("watch") > 0).await;
    client.register(instance(1)).await.unwrap();
    wait_until("the cache receives the change", || ids(&cache).len() == 1).await;
    assert!(cache.age().unwrap() < Duration::from_secs(10));
}
