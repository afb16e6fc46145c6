//! Acknowledged writes survive any restart, and a data directory is usable only by its own node.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use rand::RngExt;
use registry_proto::v1::{self, Consistency};
use registry_tests::api::{Api, registration, retry_transient};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::wait;
use serde_json::json;

fn permanent(service: &str, port: u32) -> v1::ServiceRegisterRequest {
    v1::ServiceRegisterRequest {
        ttl: Some(prost_types::Duration::default()),
        ..registration(service, "127.0.0.1", port)
    }
}

async fn ports(api: &Api, service: &str) -> BTreeSet<u32> {
    api.instances(service).await.iter().map(|instance| instance.port).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: thirty restarts"]
async fn thirty_full_cluster_crashes_lose_no_acknowledged_write() {
    let mut cluster = Cluster::start(Options::default()).await;
    let mut acknowledged = BTreeSet::new();
    let mut next_port = 1;
    #[allow(clippy::explicit_counter_loop, reason = "the port counts calls, not rounds")]
    for round in 0..30 {
        let api = cluster.api(round % 3);
        let delay = Duration::from_millis(rand::rng().random_range(20..400));
        let writing = async {
            loop {
                if api.register(permanent("orders", next_port)).await.is_ok() {
                    acknowledged.insert(next_port);
                }
                next_port += 1;
            }
        };
        let _ = tokio::time::timeout(delay, writing).await;
        // The cancelled call may have registered its port, so skip that port.
        next_port += 1;
        cluster.kill_all();
        cluster.start_all();
        cluster.ready().await;
        let present = ports(&cluster.api((round + 1) % 3), "orders").await;
        let lost: Vec<_> = acknowledged.difference(&present).collect();
        assert!(lost.is_empty(), "round {round}: acknowledged and lost: {lost:?}");
    }
    println!("{} registrations acknowledged, none lost in 30 restarts", acknowledged.len());
    assert!(acknowledged.len() > 30, "too few writes were acknowledged");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: ten thousand writes"]
async fn lagging_follower_catches_up_by_snapshot() {
    let file = json!({
        "log": { "segment_bytes": 4 << 20 },
        "snapshot": { "min_bytes": 256 << 10 },
        "raft": { "election_timeout_min": 150, "election_timeout_max": 300, "heartbeat_interval": 50,
                  "max_in_snapshot_log_to_keep": 500 },
    });
    let mut cluster = Cluster::start(Options { file, ..Default::default() }).await;
    let follower = cluster.followers().await[0];
    cluster.nodes[follower].stop().await;
    let api = cluster.api(cluster.leader().await);
    futures::stream::iter(1..=10_000)
        .for_each_concurrent(32, |port| {
            let api = api.clone();
            async move {
                api.register_with_retries(&permanent("orders", port)).await;
            }
        })
        .await;
    // Once both logs are purged, any leader must send the follower a snapshot.
    for node in cluster.nodes.iter().filter(|node| node.is_started()) {
        wait::until_true("the log to be purged", wait::WAIT_TIMEOUT, || async {
            node.metric("registry_log_purged_index").await.unwrap_or(0.0) > 5_000.0
        })
        .await;
    }

    cluster.start_node(follower);
    cluster.nodes[follower].ready().await;
    cluster.caught_up(follower).await;
    assert_eq!(ports(&cluster.api(follower), "orders").await.len(), 10_000);
    let installed = cluster.nodes[follower].metric("registry_snapshots_installed_total").await;
    assert!(installed.unwrap_or(0.0) >= 1.0, "the follower installed a snapshot: {installed:?}");

    // A node restored from a snapshot has the same history floor as the others, so a watch can resume on all
    // nodes or on none.
    let mut floors = Vec::new();
    for index in 0..3 {
        let request =
            v1::WatchRequest { service_name: "orders".into(), changes_only: true, ..Default::default() };
        let api = cluster.api(index);
        let read = || api.discover_at("orders", Consistency::Linearizable);
        let header = retry_transient("a linearizable read", read).await.unwrap().header.unwrap();
        let resume = Some(v1::Position { epoch: header.epoch, revision: 1 });
        floors.push(floor(&api, v1::WatchRequest { resume, ..request }).await);
    }
    assert!(floors.windows(2).all(|pair| pair[0] == pair[1]), "floors: {floors:?}");
}

/// Describes the result of resuming a watch: its first message or its error.
async fn floor(api: &Api, request: v1::WatchRequest) -> String {
    let mut stream = match retry_transient("a watch", || api.watch(request.clone())).await {
        Ok(stream) => stream,
        Err(status) => return status.message().to_owned(),
    };
    match stream.message().await {
        Ok(Some(message)) => {
            format!("{:?} from {:?}", message.kind(), message.changes.first().map(|c| c.revision))
        }
        Ok(None) => "end".into(),
        Err(status) => status.message().to_owned(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn locked_or_foreign_data_directory_is_rejected() {
    let mut cluster = Cluster::start(Options::default()).await;

    // A second process on the same data directory exits with an error that names the directory.
    let output = cluster.nodes[0].command().arg("--data-dir").arg(&cluster.nodes[0].data).output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success(), "the second process fails: {text}");
    assert!(text.contains(&cluster.nodes[0].data.display().to_string()), "{text}");

    // Another node's data directory is rejected.
    cluster.nodes[1].stop().await;
    let foreign = cluster.nodes[2].data.clone();
    cluster.nodes[2].stop().await;
    let output = cluster.nodes[1].command().arg("--data-dir").arg(&foreign).output();
    let output = output.unwrap();
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(78), "{text}");
    assert!(text.contains(&foreign.display().to_string()), "{text}");
    assert!(text.trim().lines().count() <= 3, "the error is short: {text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn data_directory_of_another_cluster_is_rejected() {
    let kept = tempfile::tempdir().unwrap();
    let foreign = kept.path().join("registry-node-1");
    {
        let mut other = Cluster::start(Options::default()).await;
        other.api(0).register_with_retries(&permanent("elsewhere", 1)).await;
        other.nodes[0].stop().await;
        std::fs::rename(&other.nodes[0].data, &foreign).unwrap();
    }
    let mut cluster = Cluster::start(Options::default()).await;
    let before = cluster.api(1).status(false).await.unwrap().cluster_id;
    cluster.nodes[0].stop().await;
    std::fs::remove_dir_all(&cluster.nodes[0].data).unwrap();
    std::fs::rename(&foreign, &cluster.nodes[0].data).unwrap();
    cluster.start_node(0);
    let status = cluster.nodes[0].exited().await;
    let log = cluster.nodes[0].log_text();
    assert_eq!(status.code(), Some(78), "{log}");
    let line = log.lines().rev().find(|line| line.starts_with("error:")).expect("an error line");
    assert!(
        line.contains(&cluster.nodes[0].data.display().to_string()),
        "the error names the directory: {line}"
    );
    // The other nodes are unaffected.
    cluster.api(1).register_with_retries(&permanent("orders", 1)).await;
    assert_eq!(cluster.api(2).status(false).await.unwrap().cluster_id, before);
    assert!(ports(&cluster.api(2), "elsewhere").await.is_empty());
}
