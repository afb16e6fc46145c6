//! Killing or stopping the leader under load loses no acknowledged write and expires no live lease.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use registry_client::{CacheEvent, CallOptions, Client, ServiceCache};
use registry_proto::v1::{self, Consistency};
use registry_tests::api::{Api, leased, registration};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::failover::{Election, kill_leader};
use registry_tests::slots::Share;
use registry_tests::workload::{Writer, written};
use registry_tests::{timing, wait};

const ROUNDS: usize = 20;
const LEASES: u32 = 500;

/// Measures the time until a new write is acknowledged. Starts a write on each survivor every 5 ms and
/// abandons it after 200 ms, so that a call stuck on the dead leader does not distort the result.
async fn first_write(survivors: Vec<Api>, round: usize) -> Duration {
    let start = Instant::now();
    let done = Arc::new(AtomicBool::new(false));
    let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
    let mut number = 0_u32;
    let mut ticks = tokio::time::interval(Duration::from_millis(5));
    loop {
        tokio::select! {
            took = receiver.recv() => return took.expect("the sender is kept"),
            _ = ticks.tick() => {
                for api in survivors.clone() {
                    number += 1;
                    let request = v1::ServiceRegisterRequest {
                        instance_id: format!("probe-{round}-{number}"),
                        ttl: Some(prost_types::Duration { seconds: 1, nanos: 0 }),
                        ..registration("probe", "127.0.0.1", 1)
                    };
                    let (sender, done) = (sender.clone(), done.clone());
                    tokio::spawn(async move {
                        let response = tokio::time::timeout(Duration::from_millis(200), api.register(request)).await;
                        if matches!(response, Ok(Ok(_))) && !done.swap(true, Ordering::Relaxed) {
                            let _ = sender.send(start.elapsed()).await;
                        }
                    });
                }
            }
        }
    }
}

/// A service cache that stays open across all failovers, with a record of the events it delivered.
struct ObservedCache {
    cache: ServiceCache,
    delivered: Arc<Mutex<Delivered>>,
    task: tokio::task::JoinHandle<()>,
}

#[derive(Default)]
struct Delivered {
    revisions: Vec<u64>,
    added: Vec<String>,
    resets: usize,
}

impl ObservedCache {
    async fn start(client: &Client, service: &str) -> Self {
        let cache = client.cache(service);
        let mut events = cache.events();
        cache.synced().await.unwrap();
        let delivered = Arc::new(Mutex::new(Delivered::default()));
        let task = tokio::spawn({
            let delivered = delivered.clone();
            async move {
                while let Some(event) = events.next().await {
                    let mut delivered = delivered.lock().unwrap();
                    match event {
                        CacheEvent::Reset(_) => delivered.resets += 1,
                        CacheEvent::Changes { changes, .. } => {
                            delivered.revisions.push(changes.revision);
                            let ids = changes.events.iter().filter_map(|event| event.instance.as_ref());
                            delivered.added.extend(ids.map(|instance| instance.instance_id.clone()));
                        }
                        other => panic!("unexpected event: {other:?}"),
                    }
                }
            }
        });
        Self { cache, delivered, task }
    }

    /// Asserts that every present instance was delivered exactly once, in increasing revision order.
    async fn check(self, client: &Client, present: &BTreeSet<u32>) {
        let position = client.position().expect("the client has read");
        let view = self.cache.at_least(position, wait::WAIT_TIMEOUT).await.unwrap();
        assert_eq!(view.len(), present.len(), "the view is complete");
        wait::until("the events of the view", wait::WAIT_TIMEOUT, || async {
            let delivered = self.delivered.lock().unwrap();
            let (added, resets, expected) = (delivered.added.len(), delivered.resets, present.len());
            if added >= expected {
                Ok(())
            } else {
                Err(format!("{added} of {expected} delivered, {resets} resets"))
            }
        })
        .await;
        let delivered = self.delivered.lock().unwrap();
        assert!(delivered.revisions.windows(2).all(|pair| pair[0] < pair[1]), "revisions strictly increase");
        assert_eq!(delivered.added.len(), present.len(), "each instance is delivered once");
        assert!(delivered.resets <= 1, "the watch was resumed, not reset: {} resets", delivered.resets);
        self.task.abort();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: twenty failovers under load"]
async fn twenty_failovers_under_load_lose_no_write_or_lease() {
    let mut cluster = Cluster::start(Options { share: Share::Whole, ..Options::default() }).await;
    let client = cluster.client().await;
    let mut held = Vec::new();
    for number in 1..=LEASES {
        let request = leased("held", "127.0.0.1", number, Duration::from_secs(15));
        held.push(client.keep_registered(request).await.unwrap());
    }
    let cache = client.cache("held");
    let mut events = cache.events();
    let view = cache.synced().await.unwrap();
    assert_eq!(view.len(), LEASES as usize);
    let removed = Arc::new(AtomicUsize::new(0));
    let counting = tokio::spawn({
        let removed = removed.clone();
        async move {
            while let Some(event) = events.next().await {
                if let CacheEvent::Changes { changes, .. } = event {
                    let gone = changes.events.iter().filter(|event| event.kind() == v1::EventKind::Removed);
                    removed.fetch_add(gone.count(), Ordering::Relaxed);
                }
            }
        }
    });

    let observed = ObservedCache::start(&client, "written").await;
    let writer = Writer::start(client.clone(), "written", 200);
    let mut times = Vec::new();
    for round in 0..ROUNDS {
        let goal = writer.acknowledged() + 50;
        wait::until_true("acknowledged writes", wait::WAIT_TIMEOUT, || async {
            writer.acknowledged() >= goal
        })
        .await;
        let leader = cluster.leader().await;
        let survivors = (0..3).filter(|index| *index != leader).map(|index| cluster.api(index)).collect();
        cluster.nodes[leader].kill();
        times.push(first_write(survivors, round).await);
        cluster.start_node(leader);
        cluster.nodes[leader].ready().await;
    }
    let record = writer.finish().await;
    let (min, median, max) = timing::spread(&times);
    println!("time to the first new write after kill -9 of the leader, {ROUNDS} rounds:");
    println!("  min {min:?}, median {median:?}, max {max:?}");
    timing::assert_within("the median failover", median, Duration::from_secs(1));

    // The client library's retries must hide every failover.
    assert!(
        record.failed.is_empty(),
        "{} of the library's calls failed: {:?}",
        record.failed.len(),
        record.failed.first()
    );
    let mut present = BTreeSet::new();
    let mut token = String::new();
    loop {
        let request = v1::ServiceDiscoveryRequest {
            service_name: "written".into(),
            page_size: 5_000,
            page_token: token,
            ..Default::default()
        };
        let page = client.discover(request).await.unwrap();
        present.extend(written(&page.instances));
        token = page.next_page_token;
        if token.is_empty() {
            break;
        }
    }
    let lost: Vec<_> = record.acknowledged.difference(&present).collect();
    assert!(lost.is_empty(), "{} acknowledged, lost: {lost:?}", record.acknowledged.len());

    observed.check(&client, &present).await;

    let shown = client.with(CallOptions::new().consistency(Consistency::Linearizable));
    let request = v1::ServiceDiscoveryRequest { service_name: "held".into(), ..Default::default() };
    assert_eq!(shown.discover(request).await.unwrap().instances.len(), LEASES as usize);
    assert_eq!(removed.load(Ordering::Relaxed), 0, "no live lease expired");
    assert_eq!(cache.view().len(), LEASES as usize);
    println!("{} writes acknowledged, none lost; {LEASES} leases held", record.acknowledged.len());
    counting.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn graceful_leader_shutdown_fails_no_client_call() {
    let mut cluster = Cluster::start(Options::default()).await;
    let client = cluster.client().await;
    for _ in 0..3 {
        let writer = Writer::start(client.clone(), "written", 100);
        let reading = Arc::new(AtomicBool::new(true));
        let reads = tokio::spawn({
            let (client, reading) = (client.clone(), reading.clone());
            async move {
                let mut failed = Vec::new();
                let mut count = 0;
                while reading.load(Ordering::Relaxed) {
                    let request = v1::ServiceDiscoveryRequest {
                        service_name: "written".into(),
                        page_size: 1,
                        ..Default::default()
                    };
                    if let Err(error) = client.discover(request).await {
                        failed.push(error.to_string());
                    }
                    count += 1;
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                (count, failed)
            }
        });
        wait::until_true("acknowledged writes", wait::WAIT_TIMEOUT, || async { writer.acknowledged() >= 50 })
            .await;
        let leader = cluster.leader().await;
        let status = cluster.nodes[leader].stop().await;
        assert!(status.success(), "a graceful shutdown exits with 0: {status}");
        let goal = writer.acknowledged() + 50;
        wait::until_true("writes to continue", wait::WAIT_TIMEOUT, || async {
            writer.acknowledged() >= goal
        })
        .await;
        reading.store(false, Ordering::Relaxed);
        let record = writer.finish().await;
        let (count, failed) = reads.await.unwrap();
        assert!(record.failed.is_empty(), "writes failed: {:?}", record.failed);
        assert!(failed.is_empty(), "{} of {count} reads failed: {:?}", failed.len(), failed.first());
        let log = cluster.nodes[leader].log_text();
        assert!(log.contains("leadership transferred"), "the leadership transfer is logged");
        cluster.start_node(leader);
        cluster.nodes[leader].ready().await;
    }
}

/// Long timeouts keep a busy machine from causing an ordinary election.
fn slow_elections(fast_failover: bool) -> Options {
    let mut options = Options::mostly_idle();
    options.file["raft"] = serde_json::json!({
        "election_timeout_min": "1s", "election_timeout_max": "1500ms", "fast_failover": fast_failover,
    });
    options
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_leader_is_replaced_by_fast_failover() {
    assert_fast_failover(false).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for an election timeout"]
async fn fast_failover_can_be_disabled() {
    let mut cluster = Cluster::start(slow_elections(false)).await;
    assert_eq!(kill_leader(&mut cluster).await, Election::Timeout);
}

#[tokio::test(flavor = "multi_thread")]
async fn fast_failover_works_over_peer_tls() {
    assert_fast_failover(true).await;
}

/// Allows three attempts: a starved process can take longer to release its port than the followers check for.
async fn assert_fast_failover(secure: bool) {
    for _ in 0..3 {
        let mut cluster = Cluster::start(Options { secure, ..slow_elections(true) }).await;
        if kill_leader(&mut cluster).await == Election::Fast {
            return;
        }
    }
    panic!("every failover waited for the election timeout");
}
