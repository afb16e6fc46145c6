//! Member discovery and node selection.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use registry_client::v1::MemberHealth;
use registry_client::{CallOptions, Client};

use crate::mock::{Mock, instance, orders, wait_until};
use crate::net::DialMode;

#[tokio::test]
async fn dead_and_silent_seeds_fail_no_call() {
    let mock = Mock::new(3);
    mock.net.kill("node-1:8080");
    mock.net.set("node-3:8080", DialMode::Silent);
    mock.elect(1);
    let client = mock.builder().connect().await.unwrap();
    for call in 0..1000 {
        if call % 10 == 0 {
            client.register(instance(call + 1)).await.unwrap();
        } else {
            client.discover(orders()).await.unwrap();
        }
    }
    assert_eq!(client.metrics().calls_failed, 0);
    assert_eq!(client.connected_endpoints(), ["node-2:8080"]);
}

#[tokio::test]
async fn node_restarts_fail_no_call() {
    let mock = Arc::new(Mock::new(3));
    let client = mock.client().await;
    let done = Arc::new(AtomicUsize::new(0));
    let callers: Vec<_> = (0..8)
        .map(|caller| {
            let (client, done) = (client.clone(), done.clone());
            tokio::spawn(async move {
                for call in 0..100 {
                    client.discover(orders()).await.unwrap();
                    if call % 5 == 0 {
                        client.register(instance(1 + caller * 1000 + call)).await.unwrap();
                    }
                    done.fetch_add(1, Ordering::Relaxed);
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            })
        })
        .collect();
    for round in 0..6 {
        let target = (round + 1) * 100;
        wait_until("calls make progress", || done.load(Ordering::Relaxed) >= target).await;
        let victim = &mock.endpoints()[round % 3];
        mock.elect((round + 1) % 3);
        if round % 2 == 0 {
            mock.net.kill(victim)
        } else {
            mock.net.cut(victim)
        }
        mock.net.set(victim, DialMode::Up);
    }
    for caller in callers {
        caller.await.unwrap();
    }
    assert_eq!(client.metrics().calls_failed, 0);
    assert_eq!(mock.store().violations, Vec::<String>::new());
    assert_eq!(mock.store().instances.len(), 8 * 20);
}

#[tokio::test]
async fn members_are_discovered_and_dead_ones_skipped() {
    let mock = Mock::new(4);
    *mock.nodes[2].health.lock().unwrap() = MemberHealth::Dead;
    *mock.nodes[3].health.lock().unwrap() = MemberHealth::Unreachable;
    let client = Client::builder()
        .seed("node-2:8080")
        .dial(mock.net.clone())
        .refresh_interval(Duration::from_millis(20))
        .connect()
        .await
        .unwrap();
    wait_until("the members are connected", || client.connected_endpoints().len() == 3).await;
    assert_eq!(client.connected_endpoints(), ["node-1:8080", "node-2:8080", "node-4:8080"]);
    assert_eq!(client.leader_endpoint().as_deref(), Some("node-1:8080"));
    for _ in 0..50 {
        client.discover(orders()).await.unwrap();
    }
    assert_eq!(mock.nodes[3].count("discover"), 0, "an unreachable member is tried last");
    assert!(mock.nodes[0].count("discover") > 0 && mock.nodes[1].count("discover") > 0);

    *mock.nodes[1].health.lock().unwrap() = MemberHealth::Quarantined;
    wait_until("the quarantined seed is dropped", || client.connected_endpoints().len() == 2).await;
}

#[tokio::test]
async fn non_member_seed_is_used_only_while_no_member_is_connected() {
    let mock = Mock::new(2);
    // An address in front of the cluster, like a Kubernetes Service.
    mock.net.add("registry:8080", tonic::service::Routes::default());
    mock.net.alias("registry:8080", "node-2:8080");
    let client = Client::builder().seed("registry:8080").dial(mock.net.clone()).connect().await.unwrap();
    wait_until("the members are connected", || {
        client.connected_endpoints() == ["node-1:8080", "node-2:8080"]
    })
    .await;
    mock.net.kill("node-1:8080");
    mock.net.kill("node-2:8080");
    wait_until("the seed is tried again", || client.connected_endpoints() == ["registry:8080"]).await;
}

#[tokio::test]
async fn connect_reports_the_failure_of_each_seed() {
    let mock = Mock::new(2);
    mock.net.kill("node-1:8080");
    mock.net.kill("node-2:8080");
    let error = mock.builder().connect().await.unwrap_err();
    let text = error.to_string();
    assert!(
        text.contains("node-1:8080") && text.contains("node-2:8080") && text.contains("refused"),
        "{text}"
    );
    assert!(error.is_unreachable() && !error.is_outcome_unknown());
    for seeds in [vec![], vec!["no-port"], vec!["host:0"], vec![":8080"], vec!["a b:1"]] {
        assert!(Client::connect(seeds).await.is_err());
    }
}

#[tokio::test]
async fn client_can_start_before_the_registry() {
    let mock = Mock::new(1);
    mock.net.kill("node-1:8080");
    let client = mock.builder().build().unwrap();
    let call = tokio::spawn({
        let client = client.clone();
        async move { client.discover(orders()).await }
    });
    wait_until("the seed was tried", || client.metrics().connects_failed > 0).await;
    mock.net.set("node-1:8080", DialMode::Up);
    call.await.unwrap().unwrap();
}

#[tokio::test]
async fn pinned_call_uses_only_its_node() {
    let mock = Mock::new(3);
    let client = mock.client().await;
    let pinned = client.with(CallOptions::new().at("node-3:8080"));
    for _ in 0..10 {
        pinned.discover(orders()).await.unwrap();
    }
    assert_eq!(mock.nodes[2].count("discover"), 10);
    mock.net.kill("node-3:8080");
    let error = pinned.discover(orders()).await.unwrap_err();
    assert!(error.is_unreachable() && error.endpoint() == Some("node-3:8080"), "{error}");
}

#[tokio::test]
async fn reads_spread_over_all_nodes_and_writes_go_to_the_leader() {
    let mock = Mock::new(3);
    mock.elect(2);
    let client = mock.client().await;
    wait_until("the leader is known", || client.leader_endpoint().is_some()).await;
    for call in 0..60 {
        client.discover(orders()).await.unwrap();
        client.register(instance(call + 1)).await.unwrap();
    }
    assert_eq!(mock.nodes[2].count("register"), 60);
    assert!(mock.nodes.iter().all(|node| node.count("discover") > 0));
}

#[tokio::test]
async fn other_cluster_at_a_members_address_is_ignored() {
    let mock = Mock::new(2);
    let client = mock.client().await;
    client.register(instance(1)).await.unwrap();
    *mock.nodes[1].cluster_id.lock().unwrap() = "another cluster".into();
    for _ in 0..20 {
        let header = client.discover(orders()).await.unwrap().header.unwrap();
        assert_eq!(header.cluster_id, "the-cluster");
    }
    assert!(mock.nodes[1].count("discover") <= 1);
}

#[tokio::test]
async fn hooks_observe_calls_and_connections() {
    #[derive(Clone, Default)]
    struct Recorder(Arc<std::sync::Mutex<Vec<String>>>);

    impl registry_client::Hooks for Recorder {
        fn call_ended(
            &self,
            method: &'static str,
            _: Duration,
            attempts: u32,
            error: Option<&registry_client::Error>,
        ) {
            self.0.lock().unwrap().push(format!("{method} {attempts} {}", error.is_some()));
        }

        fn connection_changed(&self, endpoint: &str, up: bool) {
            self.0.lock().unwrap().push(format!("{endpoint} {up}"));
        }
    }

    let mock = Mock::new(1);
    let recorder = Recorder::default();
    let client = mock.builder().hooks(recorder.clone()).connect().await.unwrap();
    client.discover(orders()).await.unwrap();
    let one_try = client.with(CallOptions::new().no_retry());
    mock.nodes[0].fail("discover", crate::mock::Fault::Reject(crate::mock::no_quorum()));
    one_try.discover(orders()).await.unwrap_err();
    assert_eq!(*recorder.0.lock().unwrap(), ["node-1:8080 true", "discover 1 false", "discover 1 true"]);
}

#[tokio::test]
async fn node_that_accepts_but_never_responds_is_not_used() {
    let mock = Mock::new(2);
    for _ in 0..1000 {
        mock.nodes[1].fail("cluster_status", crate::mock::Fault::Hang);
    }
    let client = mock.builder().connect().await.unwrap();
    wait_until("a connection to the silent node has failed", || client.metrics().connects_failed > 0).await;
    for _ in 0..20 {
        client.discover(orders()).await.unwrap();
    }
    assert_eq!(client.connected_endpoints(), ["node-1:8080"]);
    assert_eq!(mock.nodes[1].count("discover"), 0);
}
