//! A checked run: clients and watchers work on a cluster while a test injects faults, and their history is
//! verified after a final stable period.

use std::io::{self, Write};
use std::panic::Location;
use std::sync::Arc;
use std::time::{Duration, Instant};

use registry_client::transport::{Dial, TcpDial};
use registry_proto::v1::Consistency;
use registry_tests::admin::Admin;
use registry_tests::check::{History, Outcome, Recorder, Response, Slack, Time, violations};
use registry_tests::cluster::Cluster;
use registry_tests::counts::Counts;
use registry_tests::load::{Clients, Scale, TTL, Watchers};
use registry_tests::wait;

/// The extra delay that is tolerated for a watch message on a busy machine.
const MESSAGE_SLACK: Duration = Duration::from_secs(3);
/// How long the clients continue after the last fault.
const STABLE_LOAD: Duration = Duration::from_secs(3);
/// The extra delay that is tolerated for an expiry, because a stalling disk blocks the log.
const EXPIRY_SLACK: Duration = Duration::from_secs(10 + MESSAGE_SLACK.as_secs());
/// Every lease must expire within this time: its TTL, the documented 2 s, and the slack above.
const EXPIRY_TIMEOUT: Duration = Duration::from_secs(TTL.as_secs() + 2 + EXPIRY_SLACK.as_secs() + 1);
/// The minimum rate of successful calls, low enough for runs on slow disks.
const MIN_SUCCESSES_PER_SECOND: u64 = 2;

/// Reads a numeric environment variable, such as one that extends or repeats a test.
pub fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Returns `FAULT_SEED`, or a random seed. Prints it even if the test passes, bypassing the runner's output
/// capture.
#[track_caller]
pub fn seed() -> u64 {
    let seed = env_number("FAULT_SEED").unwrap_or_else(rand::random);
    let _ = writeln!(io::stderr(), "{}: FAULT_SEED={seed}", Location::caller().file());
    seed
}

/// A recorder whose clock starts now.
pub fn recorder() -> Recorder {
    let begin = Instant::now();
    Recorder::new(move || begin.elapsed())
}

/// A run in progress.
#[derive(Debug)]
pub struct Run {
    /// Records the observations of clients and watchers.
    pub recorder: Recorder,
    clients: Clients,
    watchers: Watchers,
}

impl Run {
    /// Starts the workload on all nodes, including those that start later.
    pub async fn start(cluster: &Cluster, seed: u64) -> Self {
        let recorder = recorder();
        let dial: Arc<dyn Dial> = Arc::new(TcpDial::default());
        let nodes: Vec<_> = cluster.nodes.iter().map(|node| (node.name.clone(), node.endpoint())).collect();
        let services = ["service-0", "service-1", "owned"];
        let watchers = Watchers::start(&recorder, &dial, &nodes, &services, MESSAGE_SLACK, seed).await;
        let clients = Clients::start(&recorder, &dial, &cluster.endpoints(), Scale::REAL, seed).await;
        Self { recorder, clients, watchers }
    }

    /// Starts a node and records its new process.
    pub fn start_node(&self, cluster: &mut Cluster, index: usize) {
        self.recorder.starts(&cluster.nodes[index].name);
        cluster.start_node(index);
    }

    /// Ends the run on a healthy cluster: the clients continue for a while, then every lease must expire.
    pub async fn end(self, cluster: &Cluster) -> History {
        cluster.leader().await;
        self.recorder.mark_stable();
        tokio::time::sleep(STABLE_LOAD).await;
        self.clients.finish().await;
        wait_for_expiry(cluster).await;
        close(cluster, &self.recorder, self.watchers).await
    }

    /// Ends the run immediately.
    pub async fn stop(self, cluster: &Cluster) -> History {
        self.clients.finish().await;
        close(cluster, &self.recorder, self.watchers).await
    }
}

/// Waits until all leases have expired or are overdue. The checkers report any that remain.
async fn wait_for_expiry(cluster: &Cluster) {
    let deadline = Instant::now() + EXPIRY_TIMEOUT;
    while Instant::now() < deadline {
        let api = cluster.api(cluster.leader().await);
        let found = api.discover_at("owned", Consistency::Linearizable).await;
        if found.is_ok_and(|found| found.instances.is_empty()) {
            return;
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

async fn close(cluster: &Cluster, recorder: &Recorder, watchers: Watchers) -> History {
    record_state_hashes(cluster, recorder).await;
    let history = recorder.history();
    watchers.finish().await;
    history
}

/// Waits until all nodes have applied the same entries, and records their state hashes.
pub async fn record_state_hashes(cluster: &Cluster, recorder: &Recorder) {
    let hashes = wait::until("all nodes to have applied the same entries", wait::WAIT_TIMEOUT, || async {
        let mut hashes = Vec::new();
        for node in &cluster.nodes {
            let status = Admin::new(&node.peer_endpoint()).status_with_hash().await;
            let status = status.map_err(|status| status.to_string())?;
            let applied = status.raft.and_then(|raft| raft.applied).map_or(0, |applied| applied.index);
            hashes.push((node.name.clone(), applied, status.state_hash));
        }
        let same = hashes.iter().all(|(_, applied, _)| *applied == hashes[0].1);
        if same { Ok(hashes) } else { Err(format!("{hashes:?}")) }
    })
    .await;
    for (node, index, hash) in hashes {
        recorder.hash(&node, index, hash.to_vec());
    }
}

/// Prints the run's statistics. Fails if it violated an invariant or had too few successful calls.
pub fn verify(history: &History, mut counts: Counts) {
    println!("{}", describe(history));
    let started = Instant::now();
    let violations = violations(history, Slack { message: MESSAGE_SLACK, expiry: EXPIRY_SLACK });
    println!("checked in {:?}", started.elapsed());
    counts.add("violations", violations.len());
    println!("{counts}");
    let first: Vec<String> = violations.iter().take(20).map(ToString::to_string).collect();
    assert!(
        first.is_empty(),
        "{} invariant violations, starting with:\n{}",
        violations.len(),
        first.join("\n")
    );
    let succeeded = history.operations.iter().filter(|call| call.response().is_some()).count() as u64;
    assert!(
        succeeded >= MIN_SUCCESSES_PER_SECOND * history.end.as_secs(),
        "only {succeeded} calls succeeded"
    );
}

/// The time from the loss of a leader to the end of the first write that started after it.
pub fn failover(history: &History, lost: Time) -> Option<Duration> {
    let writes = history.operations.iter().filter(|call| {
        let wrote = matches!(call.response(), Some(Response::Registered(_) | Response::Deregistered(_)));
        wrote && call.invoked >= lost
    });
    writes.filter_map(|call| call.ended).min().map(|ended| ended - lost)
}

fn describe(history: &History) -> String {
    let count =
        |holds: fn(&Outcome) -> bool| history.operations.iter().filter(|call| holds(&call.outcome)).count();
    let messages: usize = history.watches.iter().map(|watch| watch.messages.len()).sum();
    format!(
        "{} calls ({} succeeded, {} rejected, {} unknown), {} watch streams with {messages} messages",
        history.operations.len(),
        count(|outcome| matches!(outcome, Outcome::Succeeded(_))),
        count(|outcome| matches!(outcome, Outcome::Rejected(_))),
        count(|outcome| matches!(outcome, Outcome::Unknown(_))),
        history.watches.len(),
    )
}
