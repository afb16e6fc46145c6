//! Crashes a node at each step of installing a snapshot (P/W6), and the leader while it sends one. The node
//! must recover each time.

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use rand::SeedableRng;
use rand::distr::{Alphanumeric, SampleString};
use rand::rngs::StdRng;
use registry_proto::v1;
use registry_tests::api::{duration, registration, retry_transient};
use registry_tests::check::Call;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::counts::Counts;
use registry_tests::node::CRASH_POINT;
use registry_tests::partition::Partition;
use registry_tests::wait;
use serde_json::json;

use crate::run::{Run, seed, verify};

/// The crash points: with half of the file; with all of it; with the file renamed but the old state; and with
/// the new state but the old log.
const CRASH_POINTS: [&str; 4] =
    ["snapshot-half-received", "snapshot-received", "snapshot-renamed", "snapshot-installed"];
/// Batches of a thousand instances, which make the snapshot several times the size of the leader's send
/// window.
const BATCHES: u32 = 8;
/// The delay of a slow link, which leaves time to act in the middle of a snapshot transfer.
const LINK_DELAY: Range<Duration> = Duration::from_millis(150)..Duration::from_millis(200);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: repeated faults under load"]
async fn node_recovers_from_crashes_during_snapshot_install() {
    let seed = seed();
    let mut rng = StdRng::seed_from_u64(seed);
    let file = json!({
        "log": { "segment_bytes": 4 << 20 },
        "raft": { "election_timeout_min": 150, "election_timeout_max": 300, "heartbeat_interval": 50,
                  "max_in_snapshot_log_to_keep": 50 },
    });
    let mut cluster = Cluster::start(Options { partition: true, file, ..Default::default() }).await;
    let run = Run::start(&cluster, seed).await;
    for batch in 0..BATCHES {
        fill(&cluster, &run, batch, &mut rng).await;
    }
    for crash_point in CRASH_POINTS {
        let index = leave_behind(&mut cluster).await;
        cluster.nodes[index].set_env(CRASH_POINT, crash_point);
        run.start_node(&mut cluster, index);
        cluster.nodes[index].wait_for_crash_at(crash_point).await;
        run.start_node(&mut cluster, index);
        cluster.nodes[index].ready().await;
        cluster.caught_up(index).await;
    }
    kill_the_sender(&mut cluster, &run).await;
    let history = run.end(&cluster).await;
    let mut counts = Counts::for_run();
    counts.add("fault.KillInInstall", CRASH_POINTS.len() + 1);
    // The node was also killed before each case, to make it fall behind.
    counts.add("crashes", 2 * (CRASH_POINTS.len() + 1));
    verify(&history, counts);
}

/// Kills a follower, and makes the others purge the log that it needs. Returns its index.
async fn leave_behind(cluster: &mut Cluster) -> usize {
    let (leader, index) = (cluster.leader().await, cluster.followers().await[0]);
    // Give it a snapshot and a log of its own, which the new snapshot must replace.
    let admin = cluster.admin(index);
    retry_transient("a snapshot", || admin.snapshot()).await.expect("the snapshot is written");
    cluster.nodes[index].kill();
    let status = cluster.admin(leader).status().await.expect("the leader responds");
    let known = status.raft.and_then(|raft| raft.applied).expect("an applied index").index;
    // Purge on all other nodes, so that any leader has to send a snapshot.
    for other in (0..cluster.nodes.len()).filter(|other| *other != index) {
        purge_log(cluster, other, known).await;
    }
    index
}

/// Kills the leader in the middle of a snapshot transfer, without the receiver noticing. The next leader must
/// still be able to send one.
async fn kill_the_sender(cluster: &mut Cluster, run: &Run) {
    let index = leave_behind(cluster).await;
    for other in (0..cluster.nodes.len()).filter(|other| *other != index) {
        network(cluster).delay(other, index, LINK_DELAY);
    }
    run.start_node(cluster, index);
    let directory = cluster.nodes[index].data.join("snapshots");
    wait::until_true("a partial snapshot", wait::WAIT_TIMEOUT, || async { has_partial_snapshot(&directory) })
        .await;
    let leader = cluster.leader().await;
    network(cluster).heal();
    network(cluster).cut(leader, index);
    cluster.nodes[leader].kill();
    cluster.nodes[index].ready().await;
    cluster.caught_up(index).await;
    network(cluster).heal();
    run.start_node(cluster, leader);
    cluster.ready().await;
}

fn network(cluster: &Cluster) -> &Partition {
    cluster.partition.as_ref().expect("a partition proxy")
}

/// Whether the directory holds a partially received snapshot.
fn has_partial_snapshot(directory: &Path) -> bool {
    let files = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let parts = files.filter(|file| file.file_name().to_string_lossy().ends_with(".part.tmp"));
    parts.filter_map(|part| part.metadata().ok()).any(|part| part.len() > 0)
}

/// Triggers snapshots until the node has purged its log beyond `index`.
async fn purge_log(cluster: &Cluster, node: usize, index: u64) {
    let what = format!("{} to purge its log", cluster.nodes[node].name);
    wait::until(&what, wait::WAIT_TIMEOUT, || async {
        cluster.admin(node).snapshot().await.map_err(|status| status.to_string())?;
        let purged = cluster.nodes[node].metric("registry_log_purged_index").await;
        if purged.is_some_and(|purged| purged > index as f64) { Ok(()) } else { Err(format!("{purged:?}")) }
    })
    .await;
}

/// Registers a thousand instances with incompressible metadata.
async fn fill(cluster: &Cluster, run: &Run, batch: u32, rng: &mut StdRng) {
    let registrations = (0..1_000).map(|number| v1::ServiceRegisterRequest {
        instance_id: format!("instance-{batch}-{number}"),
        metadata: [("noise".to_owned(), Alphanumeric.sample_string(rng, 600))].into(),
        ..registration("large", "10.0.0.5", 80)
    });
    let request = v1::BatchRegisterRequest {
        registrations: registrations.collect(),
        ttl: Some(duration(Duration::ZERO)),
        ..Default::default()
    };
    let api = cluster.api(0);
    let register = || {
        let call = api.batch_register(request.clone());
        run.recorder.call("filler", None, Call::BatchRegister(request.clone()), call)
    };
    retry_transient("a batch of registrations", register).await.expect("the batch succeeds");
}
