//! Disks that fail, slow down or fill up under load. The affected node exits or rejects writes, the others
//! keep serving, and no acknowledged write is lost.

use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use registry_tests::api::{leased, reason};
use registry_tests::check::{Call, History, Response, Time};
use registry_tests::counts::Counts;
use registry_tests::faulty_disk::{Loss, Operation};
use registry_tests::wait;
use tokio::time::{Instant, sleep};

use crate::machines::{ALL, Machines};
use crate::run::{Run, seed, verify};

/// The exit code for an I/O error.
const EXIT_IO: i32 = 74;
/// A new leader accepts writes within this time.
const ELECTION: Duration = Duration::from_secs(1);
/// Sync durations.
const FAST: Duration = Duration::from_millis(1);
const SLOW: Duration = Duration::from_millis(200);
/// More bytes than a run writes, so that snapshots happen only on request.
const NO_SNAPSHOTS: u32 = 1 << 30;

/// An injected error: the operation, the path prefix, and how many such operations succeed first.
type Case = (Operation, &'static str, u32);

/// Errors during bootstrap, by node.
const AT_BOOTSTRAP: [[Case; 2]; 3] = [
    [(Operation::Create, "identity", 0), (Operation::Write, "log/", 0)],
    [(Operation::Write, "identity", 1), (Operation::Create, "log/", 0)],
    [(Operation::Rename, "identity", 0), (Operation::Sync, "identity", 2)],
];
/// Errors under load. The renamed spare file is about to become the next segment.
const UNDER_LOAD: [Case; 4] = [
    (Operation::Write, "log/segment", 10),
    (Operation::Sync, "log/segment", 0),
    (Operation::Sync, "log/segment", 100),
    (Operation::Rename, "log/spare", 0),
];
/// Errors during log recovery at startup.
const AT_START: [Case; 2] = [(Operation::Write, "log/segment", 0), (Operation::Sync, "log/segment", 1)];
/// Errors while writing a snapshot, which are not fatal. The last one is the directory sync.
const AT_SNAPSHOT: [Case; 5] = [
    (Operation::Create, "snapshots/", 0),
    (Operation::Write, "snapshots/", 0),
    (Operation::Sync, "snapshots/", 0),
    (Operation::Rename, "snapshots/", 0),
    (Operation::Sync, "snapshots", 1),
];

/// A description, start and end of a fault on one node.
type Span = (String, Time, Time);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn invariants_hold_with_failing_slow_and_full_disks() {
    let seed = seed();
    let mut rng = StdRng::seed_from_u64(seed);
    let mut machines = Machines::prepare(FAST, 1, NO_SNAPSHOTS).await;
    bootstrap(&mut machines).await;
    let run = Run::start(&machines.cluster, seed).await;
    let (mut spans, mut lossy) = (Vec::new(), 0);
    for (number, case) in UNDER_LOAD.into_iter().chain(AT_START).enumerate() {
        let leader = machines.cluster.leader().await;
        let node = (leader + number % 2) % ALL.len();
        let from = run.recorder.now();
        if number >= UNDER_LOAD.len() {
            machines.cluster.nodes[node].kill();
        }
        exits_on_error(&mut machines, &run, node, case).await;
        machines.start(&[node], &run.recorder);
        machines.wait_until_recovered(&[node]).await;
        spans.push((format!("{case:?} at node {node}"), from, run.recorder.now()));
        // Whatever recovery read from the page cache must be durable by now.
        lossy += usize::from(machines.lose_power(&[node], Loss::All, &mut rng));
        machines.start(&[node], &run.recorder);
        machines.wait_until_recovered(&[node]).await;
    }
    for (number, case) in AT_SNAPSHOT.into_iter().enumerate() {
        survives_snapshot_error(&machines, number % ALL.len(), case).await;
    }
    spans.extend(slow_down_one_disk(&machines, &run).await);
    let leader = machines.cluster.leader().await;
    fill_up(&machines, &[leader]).await;
    wait::until_true("a leader with disk space", wait::WAIT_TIMEOUT, || async {
        machines.cluster.leader().await != leader
    })
    .await;
    free(&machines, &[leader]).await;
    fill_up(&machines, &ALL).await;
    wait_for_rejection(&machines, &run).await;
    free(&machines, &ALL).await;

    let history = run.end(&machines.cluster).await;
    let mut counts = Counts::for_run();
    counts.add(
        "fault.DiskError",
        AT_BOOTSTRAP.as_flattened().len() + UNDER_LOAD.len() + AT_START.len() + AT_SNAPSHOT.len(),
    );
    counts.add("fault.SlowDisk", 2);
    counts.add("fault.FullDisk", 2);
    counts.add("power_losses", lossy);
    verify(&history, counts);
    for (what, from, to) in spans {
        let writes = writes(&history, from, to);
        println!("{what}: {writes} writes in {:?}", to - from);
        // A fault shorter than an election may see no write.
        assert!(writes > 0 || to - from < ELECTION, "the other two nodes must keep accepting writes");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn invariants_hold_on_slow_disks_with_long_timeouts() {
    let mut machines = Machines::prepare(SLOW, 10, NO_SNAPSHOTS).await;
    machines.cluster.start_all();
    machines.wait_until_recovered(&ALL).await;
    let run = Run::start(&machines.cluster, seed()).await;
    sleep(Duration::from_secs(8)).await;
    let end = run.recorder.now();
    let history = run.end(&machines.cluster).await;
    verify(&history, Counts::for_run());
    let writes = writes(&history, Time::ZERO, end);
    println!("{writes} writes in {end:?}");
    assert!(writes as u64 >= end.as_secs(), "fewer than one write per second");
}

/// Bootstraps the cluster despite disk errors on every node.
async fn bootstrap(machines: &mut Machines) {
    for (disk, cases) in machines.disks.iter().zip(AT_BOOTSTRAP) {
        cases.into_iter().for_each(|(operation, path, after)| disk.fail(operation, path, after));
    }
    machines.cluster.start_all();
    let limit = Instant::now() + wait::WAIT_TIMEOUT;
    let mut exits = 0;
    loop {
        let mut ready = true;
        for node in ALL {
            if machines.cluster.nodes[node].has_exited() {
                exits += 1;
                assert_io_exit(machines, node).await;
                machines.cluster.start_node(node);
            }
            ready &= machines.cluster.nodes[node].http("/readyz").await.is_ok();
        }
        if ready {
            break;
        }
        assert!(Instant::now() < limit, "bootstrap timed out");
        sleep(Duration::from_millis(20)).await;
    }
    assert!(machines.disks.iter().all(|disk| disk.has_failed()), "{:?}", machines.disks);
    println!("bootstrapped despite {exits} exits on disk errors");
}

async fn assert_io_exit(machines: &mut Machines, node: usize) {
    let node = &mut machines.cluster.nodes[node];
    let status = node.exited().await;
    let log = node.log_text();
    assert_eq!(status.code(), Some(EXIT_IO), "{}: {}", node.name, log.lines().last().unwrap_or_default());
}

/// Injects an error and waits for the node to exit because of it. Starts the node if it is stopped.
async fn exits_on_error(machines: &mut Machines, run: &Run, node: usize, (operation, path, after): Case) {
    machines.disks[node].fail(operation, path, after);
    if !machines.cluster.nodes[node].is_started() {
        machines.start(&[node], &run.recorder);
    }
    assert_io_exit(machines, node).await;
    assert!(machines.disks[node].has_failed());
}

/// Checks that the node survives a failed snapshot and writes the next one.
async fn survives_snapshot_error(machines: &Machines, node: usize, (operation, path, after): Case) {
    let admin = machines.cluster.admin(node);
    machines.disks[node].fail(operation, path, after);
    admin.snapshot().await.expect_err("the snapshot fails");
    assert!(machines.disks[node].has_failed());
    wait::until("the next snapshot", wait::WAIT_TIMEOUT, || admin.snapshot()).await;
    machines.cluster.nodes[node].http("/readyz").await.expect("the node stays ready");
}

/// Slows down the leader's disk for a while, then a follower's.
async fn slow_down_one_disk(machines: &Machines, run: &Run) -> Vec<Span> {
    let mut spans = Vec::new();
    for offset in [0, 1] {
        let leader = machines.cluster.leader().await;
        let node = (leader + offset) % ALL.len();
        let from = run.recorder.now();
        machines.disks[node].set_sync_time(SLOW);
        sleep(Duration::from_secs(3)).await;
        machines.disks[node].set_sync_time(FAST);
        let who = if offset == 0 { "the leader" } else { "a follower" };
        spans.push((format!("a slow disk of {who}"), from, run.recorder.now()));
    }
    spans
}

/// Fills these disks and waits until the nodes report it.
async fn fill_up(machines: &Machines, nodes: &[usize]) {
    nodes.iter().for_each(|node| machines.disks[*node].fill());
    wait_for_disk_full(machines, nodes, true).await;
}

/// Frees these disks and waits until the nodes report it.
async fn free(machines: &Machines, nodes: &[usize]) {
    nodes.iter().for_each(|node| machines.disks[*node].free());
    wait_for_disk_full(machines, nodes, false).await;
}

/// Waits until registrations are rejected for lack of disk space (P/W5).
async fn wait_for_rejection(machines: &Machines, run: &Run) {
    let api = machines.cluster.api(0);
    let mut port = 0;
    wait::until("a registration to be rejected", wait::WAIT_TIMEOUT, || {
        // Use a new instance each time, because repeating an existing registration is still allowed.
        port += 1;
        let request = leased("full", "10.0.0.7", port, Duration::ZERO);
        let response = api.register(request.clone());
        async move {
            match run.recorder.call("stranger", None, Call::Register(request), response).await {
                Err(status) if reason(&status) == "QUOTA_EXCEEDED" => Ok(()),
                other => Err(format!("{other:?}")),
            }
        }
    })
    .await;
}

async fn wait_for_disk_full(machines: &Machines, nodes: &[usize], full: bool) {
    for node in nodes.iter().map(|node| &machines.cluster.nodes[*node]) {
        let what = format!("the disk of {} to be full: {full}", node.name);
        wait::until_true(&what, wait::WAIT_TIMEOUT, || async {
            node.metric("registry_disk_full").await == Some(f64::from(u8::from(full)))
        })
        .await;
    }
}

/// The number of writes that started and succeeded within this period.
fn writes(history: &History, from: Time, to: Time) -> usize {
    let writes = history.operations.iter().filter(|call| {
        let wrote = matches!(call.response(), Some(Response::Registered(_) | Response::Deregistered(_)));
        wrote && call.invoked >= from && call.ended.is_some_and(|ended| ended <= to)
    });
    writes.count()
}
