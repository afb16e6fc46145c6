//! All disks stall together, as on shared network storage. `SPIKE_SECONDS` sets the duration.

use std::time::Duration;

use registry_tests::cluster::{Cluster, Options};
use registry_tests::counts::Counts;
use registry_tests::faulty_disk::FaultyDisk;
use registry_tests::slots::Share;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::run::{Run, env_number, seed, verify};

/// The duration of every fsync during a spike. Spikes last two seconds out of three.
const SLOW_FSYNC: Duration = Duration::from_millis(200);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn kubernetes_timings_keep_the_leader() {
    let raft = json!({ "heartbeat_interval": "250ms", "election_timeout_min": "1s", "election_timeout_max": "1500ms" });
    assert_eq!(elections_under_spikes(raft).await, 0);
}

/// These timeouts are shorter than one fsync. Elections are allowed; the history must still be correct.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn short_timings_lose_no_acknowledged_write() {
    let raft = json!({ "heartbeat_interval": "50ms", "election_timeout_min": "150ms", "election_timeout_max": "300ms" });
    elections_under_spikes(raft).await;
}

/// Runs a workload during the spikes, checks its history, and returns the increase of the Raft term.
async fn elections_under_spikes(raft: Value) -> u64 {
    let file = json!({ "log": { "segment_bytes": 4 << 20 }, "raft": raft });
    let mut cluster = Cluster::prepare(Options { file, share: Share::Whole, ..Options::default() }).await;
    let disks = FaultyDisk::attach_all(&mut cluster);
    cluster.start_all();
    cluster.ready().await;
    let run = Run::start(&cluster, seed()).await;
    let before = term(&cluster).await;
    let spikes = env_number("SPIKE_SECONDS").unwrap_or(12).div_ceil(3);
    for _ in 0..spikes {
        for (fsync, seconds) in [(SLOW_FSYNC, 2), (Duration::ZERO, 1)] {
            disks.iter().for_each(|disk| disk.set_sync_time(fsync));
            sleep(Duration::from_secs(seconds)).await;
        }
    }
    let elections = term(&cluster).await - before;
    println!("{raft}: {elections} elections during {spikes} spikes");
    verify(&run.stop(&cluster).await, Counts::for_run());
    elections
}

async fn term(cluster: &Cluster) -> u64 {
    let status = cluster.api(cluster.leader().await).status(true).await.expect("the leader responds");
    status.header.expect("a header").term
}
