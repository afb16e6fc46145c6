use std::sync::atomic::Ordering;

use registry::raft::{LogPosition, RaftOptions};

use crate::cluster::{Cluster, instances, register, wait_for};

fn small(options: &mut RaftOptions) {
    options.segment_bytes = 64 << 10;
    options.log_cache_bytes = 16 << 10;
    options.snapshot_min_bytes = 20 << 10;
    options.keep_log_entries = 5;
}

/// Waits until every running node has purged this index, since any of them may become the leader.
async fn wait_for_purge(cluster: &Cluster, index: u64) {
    let is_purged = |purged: LogPosition| purged.index >= index;
    wait_for("purged logs", || {
        let mut nodes = cluster.nodes.values();
        nodes.all(|node| node.consensus.status().purged.is_some_and(is_purged)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_behind_the_log_receives_a_snapshot() {
    let mut cluster = Cluster::start(small).await;
    let leader = cluster.leader().await;
    let absent = (1..=3).find(|id| *id != leader).unwrap();
    cluster.stop_node(absent).await;
    for n in 0..100 {
        cluster.propose(&register(n, 1000)).await;
    }
    wait_for_purge(&cluster, 20).await;
    cluster.propose(&register(100, 1000)).await;

    cluster.start_node(absent).await;
    cluster.settle().await;
    let node = &cluster.nodes[&absent];
    assert!(node.recorder.resets.load(Ordering::Relaxed) > 0);
    assert!(node.recorder.revisions.lock().unwrap().len() < 100, "caught up from a snapshot");
    assert_eq!(instances(&node.consensus), 101);
    cluster.assert_equal_states();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_restarts_from_snapshot_and_log() {
    let mut cluster = Cluster::start(small).await;
    for n in 0..60 {
        cluster.propose(&register(n, 1000)).await;
    }
    wait_for_purge(&cluster, 1).await;
    cluster.propose(&register(60, 1000)).await;
    cluster.settle().await;
    for id in 1..=3 {
        cluster.stop_node(id).await;
    }
    for id in 1..=3 {
        cluster.start_node(id).await;
        assert!(instances(&cluster.nodes[&id].consensus) > 10, "the snapshot is restored at startup");
    }
    // A node that has applied this entry has applied all earlier ones.
    cluster.propose(&register(61, 1000)).await;
    cluster.settle().await;
    assert_eq!(instances(&cluster.nodes[&1].consensus), 62);
    cluster.assert_equal_states();
}
