//! With one-way links, the cluster converges on one leader that a majority follows (P/N8).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use registry_proto::v1::Consistency;
use registry_tests::api::{Api, registration};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::timing::assert_within;
use registry_tests::wait;

/// Timeout for one write, so that a call stuck on the old leader is abandoned.
const WRITE_TIMEOUT: Duration = Duration::from_millis(500);

/// Writes to one node in a loop and ignores the results, so that a leader has entries to replicate.
struct BackgroundWriter {
    stop: Arc<AtomicBool>,
    task: tokio::task::JoinHandle<()>,
}

impl BackgroundWriter {
    fn start(api: Api) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let task = tokio::spawn(async move {
            let mut port = 1_000;
            while !stopped.load(Ordering::Relaxed) {
                port += 1;
                let _ = tokio::time::timeout(
                    WRITE_TIMEOUT / 10,
                    api.register(registration("load", "127.0.0.1", port)),
                )
                .await;
            }
        });
        Self { stop, task }
    }

    async fn finish(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.expect("the writer does not panic");
    }
}

async fn write(api: &Api, port: &AtomicU32) -> Result<u32, String> {
    let port = port.fetch_add(1, Ordering::Relaxed);
    let call = api.register(registration("orders", "127.0.0.1", port));
    match tokio::time::timeout(WRITE_TIMEOUT, call).await {
        Ok(response) => response.map(|_| port).map_err(|status| status.to_string()),
        Err(_) => Err("timed out".to_owned()),
    }
}

/// Cuts the leader's links in one direction, checks that the other nodes elect a new leader and accept
/// writes, then heals the partition.
async fn assert_leader_replaced(cut: impl Fn(&Cluster, usize, usize)) {
    let cluster = Cluster::start(Options { partition: true, ..Default::default() }).await;
    let leader = cluster.leader().await;
    let others = cluster.followers().await;
    let port = AtomicU32::new(1);
    let before =
        wait::until("a first write", wait::WAIT_TIMEOUT, || write_at(&cluster, others[0], &port)).await;
    let background = BackgroundWriter::start(cluster.api(leader));

    for other in &others {
        cut(&cluster, leader, *other);
    }
    let started = Instant::now();
    let mut acknowledged = vec![before];
    for other in &others {
        let written =
            wait::until("a write at the majority", wait::WAIT_TIMEOUT, || write_at(&cluster, *other, &port));
        acknowledged.push(written.await);
    }
    assert_within("writes at both nodes after the cut", started.elapsed(), Duration::from_secs(3));
    let new = wait::until("another leader", wait::WAIT_TIMEOUT, || async {
        let status = cluster.api(others[0]).status(true).await.map_err(|status| status.to_string())?;
        match cluster.index_of(&status.leader_id) {
            Some(new) if new != leader => Ok(new),
            _ => Err(status.leader_id),
        }
    })
    .await;
    assert!(others.contains(&new));

    // Keep checking for several seconds: nothing that the old leader sends may make the others follow it
    // again.
    let until = Instant::now() + Duration::from_secs(4);
    while Instant::now() < until {
        let written =
            wait::until("writes to continue", wait::WAIT_TIMEOUT, || write_at(&cluster, others[0], &port));
        acknowledged.push(written.await);
        let status = cluster.api(others[0]).status(true).await.expect("the node responds");
        assert_ne!(cluster.index_of(&status.leader_id), Some(leader), "the old leader leads again");
    }

    cluster.partition.as_ref().expect("partitions are enabled").heal();
    let background_finished = background.finish();
    wait::until("the old leader to serve again", wait::WAIT_TIMEOUT, || async {
        let api = cluster.api(leader);
        write(&api, &port).await?;
        let response = api
            .discover_at("orders", Consistency::Linearizable)
            .await
            .map_err(|status| status.to_string())?;
        let shown: Vec<u32> = response.instances.iter().map(|instance| instance.port).collect();
        let lost: Vec<_> = acknowledged.iter().filter(|port| !shown.contains(*port)).collect();
        assert!(lost.is_empty(), "acknowledged, but lost: {lost:?}");
        Ok::<_, String>(())
    })
    .await;
    background_finished.await;
}

async fn write_at(cluster: &Cluster, index: usize, port: &AtomicU32) -> Result<u32, String> {
    write(&cluster.api(index), port).await
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_that_cannot_receive_is_replaced() {
    assert_leader_replaced(|cluster, leader, other| cluster.partition.as_ref().unwrap().cut(other, leader))
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_that_cannot_send_is_replaced() {
    assert_leader_replaced(|cluster, leader, other| cluster.partition.as_ref().unwrap().cut(leader, other))
        .await;
}
