//! A node whose disk fails exits immediately with the cause and the I/O exit code, and the other nodes
//! continue (P/W5, P/N10).

use std::time::Duration;

use registry_tests::api::{Api, registration};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::wait;
use rustix::process::{Pid, Resource, Rlimit, prlimit};

/// Exit code for an I/O error.
const EXIT_IO: i32 = 74;
/// File offset from which every write fails. It lies in the middle of a log segment.
const FAILS_FROM: u64 = 1 << 20;

async fn write(api: &Api, port: u32) -> Result<(), String> {
    let response = api.register(registration("orders", "127.0.0.1", port)).await;
    response.map(drop).map_err(|status| status.to_string())
}

/// Writes until the failing node exits. Returns the acknowledged ports and the node's exit code.
async fn write_until_exit(cluster: &mut Cluster, failing: usize, next: &mut u32) -> (Vec<u32>, Option<i32>) {
    let api = cluster.api((failing + 1) % 3);
    let mut acknowledged = Vec::new();
    // Each write takes at least one 4 KiB page, so 256 writes reach `FAILS_FROM`.
    while !cluster.nodes[failing].has_exited() {
        assert!(*next < 3_000, "the node keeps running although its log cannot be written");
        *next += 1;
        if write(&api, *next).await.is_ok() {
            acknowledged.push(*next);
        } else {
            // Without a leader, writes fail immediately.
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    (acknowledged, cluster.nodes[failing].exited().await.code())
}

#[tokio::test(flavor = "multi_thread")]
async fn disk_failure_stops_the_node_and_loses_no_write() {
    let mut cluster = Cluster::prepare(Options::default()).await;
    for node in &mut cluster.nodes {
        // Ignore SIGXFSZ, which would kill the process before it sees the write error.
        let launcher = ["sh", "-c", "trap '' XFSZ; exec \"$@\"", "sh"];
        node.set_launcher(launcher.map(String::from).to_vec());
    }
    cluster.start_all();
    cluster.ready().await;
    let mut port = 0;
    let mut acknowledged = Vec::new();
    for failing in [cluster.followers().await[0], cluster.leader().await] {
        let pid = Pid::from_raw(i32::try_from(cluster.nodes[failing].pid()).unwrap());
        let limit = Rlimit { current: Some(FAILS_FROM), maximum: None };
        prlimit(pid, Resource::Fsize, limit).unwrap();
        let (written, code) = write_until_exit(&mut cluster, failing, &mut port).await;
        acknowledged.extend(written);
        let log = cluster.nodes[failing].log_text();
        let last = log.lines().last().unwrap_or_default();
        assert_eq!(code, Some(EXIT_IO), "{last}");
        assert!(
            last.contains("log or snapshot failed") && last.contains("disk"),
            "the last log line gives the cause: {last}"
        );
        let api = cluster.api((failing + 1) % 3);
        port += 1;
        wait::until("the other nodes to accept a write", wait::WAIT_TIMEOUT, || write(&api, port)).await;
        acknowledged.push(port);
        // After a restart on a working disk, the node recovers its log and catches up.
        cluster.start_node(failing);
        cluster.nodes[failing].ready().await;
    }
    for index in 0..3 {
        let instances = cluster.api(index).instances("orders").await;
        let present: Vec<u32> = instances.iter().map(|instance| instance.port).collect();
        let lost: Vec<_> = acknowledged.iter().filter(|port| !present.contains(*port)).collect();
        assert!(lost.is_empty(), "node {index}: acknowledged and lost: {lost:?}");
    }
}
