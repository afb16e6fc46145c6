//! The work that a change causes does not grow with the number of its watchers. These tests count work;
//! `tests/bench` measures time.

use futures::future::join_all;
use registry_proto::v1;
use registry_tests::api::{registration, retry_transient};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::web::Http;

use crate::consul::{await_blocked, get, index, send};

const WATCHERS: u32 = 100;

/// One node with `count` instances of `web`, on 50 hosts.
async fn start(count: u32) -> Cluster {
    let cluster = Cluster::start(Options { nodes: 1, listeners: true, ..Options::mostly_idle() }).await;
    register(&cluster, 0..count).await;
    cluster
}

async fn register(cluster: &Cluster, numbers: std::ops::Range<u32>) {
    let api = cluster.api(0);
    let requests: Vec<_> = numbers
        .map(|number| registration("web", &format!("10.0.0.{}", number % 50 + 1), number + 1))
        .collect();
    for requests in requests.chunks(50) {
        join_all(requests.iter().map(|request| api.register_with_retries(request))).await;
    }
}

async fn count(cluster: &Cluster, metric: &str) -> f64 {
    cluster.nodes[0].metric(metric).await.unwrap()
}

#[tokio::test]
async fn consul_watchers_share_one_encoding_per_content_coding() {
    // The plain response takes two turns to send.
    let cluster = start(600).await;
    let plain = Http::new(cluster.nodes[0].consul_address());
    let path = "/v1/health/service/web";
    let path = format!("{path}?index={}", index(&get(&plain, path).await));
    let clients = [plain.clone(), plain.header("accept-encoding", "gzip")];
    let queries = join_all((0..WATCHERS as usize).map(|number| send(&clients[number % 2], "GET", &path, "")));
    let change = async {
        await_blocked(&cluster, 0, WATCHERS).await;
        let before = count(&cluster, "registry_list_encodings_total").await;
        register(&cluster, 600..601).await;
        before
    };
    let (replies, before) = tokio::join!(queries, change);
    assert_eq!(count(&cluster, "registry_list_encodings_total").await - before, 2.0);
    assert_eq!(replies[0].json().as_array().unwrap().len(), 601);
    for pair in replies.chunks(2) {
        assert!(pair[0].body == replies[0].body && pair[0].header("content-encoding").is_empty());
        assert_eq!((pair[1].header("content-encoding"), index(&pair[1])), ("gzip", index(&replies[0])));
        assert!(pair[1].header("content-length").parse::<usize>().unwrap() < pair[0].body.len() / 5);
    }
}

#[tokio::test]
async fn dns_and_prometheus_encode_once_per_change() {
    let cluster = start(200).await;
    let (http, dns) = (Http::new(cluster.nodes[0].consul_address()), cluster.nodes[0].dns_address());
    for change in 1..=2 {
        for _ in 0..10 {
            // The 200 instances have one IPv6 address between them at most, which a sample must not miss.
            let expected = if change == 1 { "" } else { "fd00::1" };
            crate::dns::resolves(dns, "web.service.consul", hickory_proto::rr::RecordType::AAAA, expected)
                .await;
            assert_eq!(get(&http, "/prometheus/sd").await.json().as_array().unwrap().len(), 199 + change);
        }
        assert_eq!(count(&cluster, "registry_list_encodings_total").await, 2.0 * change as f64);
        cluster.api(0).register_with_retries(&registration("web", "fd00::1", 1)).await;
    }
}

#[tokio::test]
async fn revision_is_published_once_for_all_grpc_watchers() {
    let cluster = start(0).await;
    let api = cluster.api(0);
    let request = v1::WatchRequest { service_name: "web".into(), ..Default::default() };
    let mut watches = Vec::new();
    for _ in 0..WATCHERS {
        let mut watch = api.open_watch(&request).await;
        assert_eq!(watch.message().await.unwrap().unwrap().kind(), v1::WatchKind::Synced);
        watches.push(watch);
    }
    let registrations = (1..=500).map(|port| registration("web", "batch", port)).collect();
    let batch = v1::BatchRegisterRequest { registrations, ..Default::default() };
    retry_transient("a batch", || api.batch_register(batch.clone())).await.unwrap();
    let received = watches.iter_mut().map(|watch| async {
        let mut events = 0;
        while events < 600 {
            let changes = watch.message().await.unwrap().unwrap().changes;
            events += changes.iter().map(|revision| revision.events.len()).sum::<usize>();
        }
    });
    tokio::join!(join_all(received), register(&cluster, 0..100));
    // A watch that is still joining reads the history instead.
    let published = count(&cluster, "registry_watch_publications_total").await;
    assert!((100.0..=101.0).contains(&published), "{published}");
}
