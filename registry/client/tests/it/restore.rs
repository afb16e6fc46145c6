//! Switching to a restored or recovered cluster.

use std::time::Duration;

use registry_client::Client;
use registry_client::v1::ServiceRegisterRequest;
use tokio::time::{sleep, timeout};

use crate::mock::{Mock, instance, orders, wait_until};

/// An empty cluster with one node, which also takes over the address `at` in `original`.
fn successor(original: &Mock, at: &str) -> Mock {
    let restored = Mock::new(1);
    *restored.nodes[0].cluster_id.lock().unwrap() = "restored".into();
    restored.store().epoch += 1;
    original.net.cut(at);
    original.net.add(at, restored.net.routes("node-1:8080"));
    restored
}

#[tokio::test(start_paused = true)]
async fn successor_is_adopted_even_if_an_old_member_survives() {
    for size in [1, 2] {
        let mock = Mock::new(size);
        let client = mock.client().await;
        let permanent = ServiceRegisterRequest { ttl: Some(Default::default()), ..instance(1) };
        let _registration = client.keep_registered(permanent).await.unwrap();
        client.register(instance(2)).await.unwrap();
        let cache = client.cache("orders");
        cache.synced().await.unwrap();

        mock.store().leader = None;
        let restored = successor(&mock, "node-1:8080");
        let done = || restored.store().instances.len() == 1 && cache.view().len() == 1;
        timeout(Duration::from_secs(5), wait_until("the client has resynchronized", done)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn other_cluster_is_ignored_while_the_original_has_a_leader() {
    let mock = Mock::new(2);
    let client = mock.client().await;
    let _other = successor(&mock, "node-2:8080");
    sleep(Duration::from_secs(60)).await;
    assert_eq!(client.connected_endpoints(), ["node-1:8080"]);
    assert_eq!(client.discover(orders()).await.unwrap().header.unwrap().cluster_id, "the-cluster");
}

#[tokio::test(start_paused = true)]
async fn unknown_cluster_is_adopted_only_after_the_timeout() {
    let mock = Mock::new(2);
    let builder = Client::builder().dial(mock.net.clone()).seed("node-2:8080").discover_members(false);
    let client = builder.connect().await.unwrap();
    let _other = successor(&mock, "node-2:8080");
    client.discover(orders()).await.unwrap_err();
    wait_until("the client has switched", || !client.connected_endpoints().is_empty()).await;
}
