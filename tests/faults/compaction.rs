//! A thousand watchers of a constantly compacted history. A watcher that disconnects briefly, reads slowly or
//! stops reading must be notified, and must still end up with the correct view.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use registry_proto::v1::{self, Consistency, WatchKind};
use registry_tests::api::{Api, duration, registration};
use registry_tests::check::key::Key;
use registry_tests::check::{Call, History, Recorder, views};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::counts::Counts;
use registry_tests::slots::Share;
use registry_tests::wait;
use rustix::process::Signal;
use serde_json::json;
use tokio::task::JoinSet;

use crate::run::{env_number, failover, record_state_hashes, recorder, seed, verify};
use crate::watchers::WatcherPool;

const WATCHERS: usize = 1_000;
const SERVICES: usize = 100;
const INSTANCES: u32 = 5;
/// The history retains only a moment's worth of events.
const HISTORY: u32 = 32;
/// A service with large instances that only global watchers see, so that one that stops reading soon
/// overflows.
const LARGE: &str = "large";
/// The duration of a round's load. A longer run has more rounds.
const ROUND: Duration = Duration::from_secs(20);
const WRITERS: u64 = 4;
/// The pause between two writes of a writer.
const WRITE_INTERVAL: Duration = Duration::from_millis(25);
/// The final stable period: longer than a bookmark may be delayed.
const STABLE_PERIOD: Duration = Duration::from_secs(6);
/// How many bytes a node's memory may grow by with all watchers: 330 streams and their buffers, the stuck
/// watcher's queue, and memory that the allocator retains.
const MAX_GROWTH: u64 = 96 << 20;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "load test: needs the whole machine"]
async fn thousand_watchers_converge_despite_compaction() {
    let seconds = env_number("WATCH_SECONDS").unwrap_or(ROUND.as_secs());
    let seed = seed();
    for round in 0..seconds.div_ceil(ROUND.as_secs()) {
        run(seed.wrapping_add(round)).await;
    }
}

async fn run(seed: u64) {
    let file = json!({
        // A small cache, so that a node's memory reflects its watches.
        "log": { "segment_bytes": 4 << 20, "cache_bytes": 1 << 20 },
        "snapshot": { "min_bytes": 64 << 10 },
        "raft": { "election_timeout_min": 150, "election_timeout_max": 300, "heartbeat_interval": 50,
                  "max_in_snapshot_log_to_keep": 100 },
    });
    let settings = json!({ "history": { "events": HISTORY } });
    let mut cluster =
        Cluster::start(Options { settings, file, share: Share::Whole, ..Default::default() }).await;
    let mut services: Vec<String> = (0..SERVICES).map(|number| format!("service-{number}")).collect();
    let recorder = recorder();
    let mut watchers = WatcherPool::start(&recorder, &cluster.nodes, seed).await;
    let baseline: Vec<u64> = cluster.nodes.iter().map(|node| node.resident_bytes()).collect();
    watchers.add(WATCHERS, &services);
    services.push(LARGE.into());
    let writers = Writers::start(&recorder, &cluster, &services, seed);

    // Pause one node until it is behind the retained log, and later kill the leader.
    tokio::time::sleep(ROUND * 3 / 10).await;
    let paused = cluster.followers().await[0];
    cluster.nodes[paused].signal(Signal::STOP);
    tokio::time::sleep(ROUND / 5).await;
    cluster.nodes[paused].signal(Signal::CONT);
    tokio::time::sleep(ROUND / 5).await;
    for (node, baseline) in cluster.nodes.iter().zip(baseline) {
        let now = node.resident_bytes();
        println!("{}: {} MiB, {} MiB with the watchers", node.name, baseline >> 20, now >> 20);
        assert!(now < baseline + MAX_GROWTH, "the memory of {} grew from {baseline} to {now}", node.name);
    }
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill();
    let lost = recorder.now();
    cluster.leader().await;
    recorder.starts(&cluster.nodes[leader].name);
    cluster.start_node(leader);
    tokio::time::sleep(ROUND * 3 / 10).await;

    writers.finish().await;
    cluster.ready().await;
    let (revision, state) = state(&cluster, &services).await;
    watchers.settle(revision).await;
    recorder.mark_stable();
    tokio::time::sleep(STABLE_PERIOD).await;
    record_state_hashes(&cluster, &recorder).await;
    let history = recorder.history();
    drop(watchers);
    let wrong = views::check(&history, &state);
    assert!(wrong.is_empty(), "{} watchers have a wrong view, such as {}", wrong.len(), wrong[0]);
    let mut counts = Counts::for_run();
    counts.add("fault.KillLeader", 1);
    counts.add("crashes", 1);
    if let Some(took) = failover(&history, lost) {
        counts.failover(took);
    }
    verify(&history, counts);
    assert_coverage(&history);
}

/// Asserts that the run exercised compaction, resumes and slow readers.
fn assert_coverage(history: &History) {
    let kinds = |kind| {
        let messages = history.watches.iter().flat_map(|watch| &watch.messages);
        messages.filter(|(_, message)| message.kind() == kind).count()
    };
    let resumed = history.watches.iter().filter(|watch| {
        let first = watch.messages.first().map(|(_, message)| message.kind());
        watch.request.resume.is_some() && first.is_some_and(|kind| kind != WatchKind::Compacted)
    });
    let (compacted, resync, resumed) =
        (kinds(WatchKind::Compacted), kinds(WatchKind::Resync), resumed.count());
    println!("{compacted} positions were compacted, {resumed} resumed, {resync} readers were too slow");
    assert!(compacted > 100 && resumed > 100 && resync > 0, "the run did not exercise compaction");
}

/// Reads the final revision and state after all writers have stopped.
async fn state(cluster: &Cluster, services: &[String]) -> (u64, BTreeMap<Key, v1::Instance>) {
    let (mut last, mut state) = (0, BTreeMap::new());
    for (number, service) in services.iter().enumerate() {
        let api = cluster.api(number % cluster.nodes.len());
        let read = || api.discover_at(service, Consistency::Linearizable);
        let response = wait::until("a read", wait::WAIT_TIMEOUT, read).await;
        last = last.max(response.header.expect("a header").revision);
        state.extend(response.instances.into_iter().map(|instance| (Key::of(&instance), instance)));
    }
    (last, state)
}

/// Clients that register and remove instances, each time with unique content.
struct Writers {
    stop: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

impl Writers {
    fn start(recorder: &Recorder, cluster: &Cluster, services: &[String], seed: u64) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let mut tasks = JoinSet::new();
        for number in 0..WRITERS {
            let apis: Vec<Api> = cluster.nodes.iter().map(|node| node.api()).collect();
            let rng = StdRng::seed_from_u64(seed.wrapping_mul(WRITERS).wrapping_add(number));
            let name = format!("writer-{number}");
            tasks.spawn(write(name, recorder.clone(), apis, services.to_vec(), rng, stop.clone()));
        }
        Self { stop, tasks }
    }

    async fn finish(self) {
        self.stop.store(true, Ordering::Relaxed);
        self.tasks.join_all().await;
    }
}

async fn write(
    name: String,
    recorder: Recorder,
    apis: Vec<Api>,
    services: Vec<String>,
    mut rng: StdRng,
    stop: Arc<AtomicBool>,
) {
    for number in 0_u64.. {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let api = &apis[rng.random_range(0..apis.len())];
        let large = rng.random_bool(0.3);
        let service = if large { services.len() - 1 } else { rng.random_range(0..services.len() - 1) };
        let service_name = services[service].clone();
        let instance_id = format!("instance-{}", rng.random_range(0..INSTANCES));
        // Failed calls are recorded too, so the result can be ignored.
        if rng.random_bool(0.8) {
            let request = v1::ServiceRegisterRequest {
                instance_id,
                ttl: Some(duration(Duration::ZERO)),
                metadata: [
                    ("mark".to_owned(), format!("{name}-{number}")),
                    ("data".to_owned(), "x".repeat(if large { 7_000 } else { 0 })),
                ]
                .into(),
                ..registration(&service_name, "10.0.0.1", 80)
            };
            let call = api.register(request.clone());
            let _ = recorder.call(&name, None, Call::Register(request), call).await;
        } else {
            let request = v1::ServiceDeregisterRequest { service_name, instance_id, ..Default::default() };
            let call = api.deregister(request.clone());
            let _ = recorder.call(&name, None, Call::Deregister(request), call).await;
        }
        tokio::time::sleep(WRITE_INTERVAL).await;
    }
}
