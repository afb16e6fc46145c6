//! A pool of watchers with different behaviors, which record every message.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prost::Message;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use registry_client::transport::{ConnectionOptions, TcpDial};
use registry_proto::v1;
use registry_tests::api::{Api, duration};
use registry_tests::check::{OpenWatch, Recorder};
use registry_tests::load::watchers::advance_position;
use registry_tests::node::Node;
use registry_tests::wait;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Streaming;

/// Connections per node that the reconnecting watchers share. A node allows 1,024 streams on each.
const CONNECTIONS: usize = 4;
/// The bookmark interval.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(2);
/// After this long without a message, a watcher tries another node.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a reconnecting watcher keeps a stream.
const STREAM_LIFETIME: Range<Duration> = Duration::from_secs(1)..Duration::from_secs(15);
/// Half of all reconnects take this long, so their position is usually still retained.
const SHORT_DISCONNECT: Range<Duration> = Duration::from_millis(10)..Duration::from_millis(100);
/// The other half take this long.
const LONG_DISCONNECT: Range<Duration> = Duration::from_secs(1)..Duration::from_secs(3);
/// The slow watcher's read rate in bytes per second.
const SLOW_READ_RATE: f64 = 1_024.0;
/// Timeout for all watchers to catch up, on a busy machine.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// How a watcher behaves until the pool settles.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Behavior {
    /// Watches everything without interruption.
    Steady,
    /// Watches one service, and keeps reconnecting to random nodes.
    Reconnecting,
    /// Watches everything, at 1 KB/s.
    Slow,
    /// Watches everything, and stops reading after the first message.
    Stuck,
}

/// A node to connect to.
#[derive(Debug)]
struct Target {
    node: String,
    endpoint: String,
    /// Shared by the reconnecting watchers.
    connections: Vec<Api>,
}

/// The running watchers. Dropping the pool stops them.
#[derive(Debug)]
pub struct WatcherPool {
    recorder: Recorder,
    targets: Arc<[Target]>,
    settling: watch::Sender<bool>,
    reached: Vec<Arc<AtomicU64>>,
    tasks: JoinSet<()>,
    seed: u64,
}

impl WatcherPool {
    /// Starts a steady watcher on each node; they provide the timeline. Returns once each has received a
    /// message.
    pub async fn start(recorder: &Recorder, nodes: &[Node], seed: u64) -> Self {
        let target = |node: &Node| Target {
            node: node.name.clone(),
            endpoint: node.endpoint(),
            connections: (0..CONNECTIONS).map(|_| node.api()).collect(),
        };
        let mut pool = Self {
            recorder: recorder.clone(),
            targets: nodes.iter().map(target).collect(),
            settling: watch::Sender::new(false),
            reached: Vec::new(),
            tasks: JoinSet::new(),
            seed,
        };
        nodes.iter().for_each(|_| pool.spawn_watcher(Behavior::Steady, global_watch()));
        wait::until_true("the steady watchers to start", wait::WAIT_TIMEOUT, || async {
            recorder.history().watches.iter().filter(|watch| !watch.messages.is_empty()).count()
                == nodes.len()
        })
        .await;
        pool
    }

    /// Adds `watchers` reconnecting watchers spread over `services`, plus a slow one and a stuck one.
    pub fn add(&mut self, watchers: usize, services: &[String]) {
        for service_name in services.iter().cycle().take(watchers) {
            let request = v1::WatchRequest { service_name: service_name.clone(), ..Default::default() };
            self.spawn_watcher(Behavior::Reconnecting, request);
        }
        self.spawn_watcher(Behavior::Slow, global_watch());
        self.spawn_watcher(Behavior::Stuck, global_watch());
    }

    fn spawn_watcher(&mut self, behavior: Behavior, request: v1::WatchRequest) {
        let number = self.reached.len();
        let reached = Arc::new(AtomicU64::new(0));
        self.reached.push(reached.clone());
        let watcher = Watcher {
            name: format!("{behavior:?}-{number}"),
            behavior,
            recorder: self.recorder.clone(),
            targets: self.targets.clone(),
            request: v1::WatchRequest { bookmark_interval: Some(duration(BOOKMARK_INTERVAL)), ..request },
            reached,
            settling: self.settling.subscribe(),
            rng: StdRng::seed_from_u64(self.seed.wrapping_add(number as u64)),
        };
        self.tasks.spawn(watcher.run(number));
    }

    /// Makes all watchers stay connected and read promptly, then waits until they have reached `revision`.
    pub async fn settle(&self, revision: u64) {
        self.settling.send_replace(true);
        wait::until("all watchers to catch up", CATCH_UP_TIMEOUT, || async {
            let behind = self.reached.iter().filter(|reached| reached.load(Ordering::Relaxed) < revision);
            match behind.count() {
                0 => Ok(()),
                behind => Err(format!("{behind} of {} are behind", self.reached.len())),
            }
        })
        .await;
    }
}

fn global_watch() -> v1::WatchRequest {
    v1::WatchRequest { all_namespaces: true, ..Default::default() }
}

/// A connection with HTTP/2's default flow-control window of 64 KiB.
fn small_window_client(endpoint: &str) -> Api {
    let options = ConnectionOptions { window_bytes: 64 << 10, ..Default::default() };
    Api::with(Arc::new(TcpDial::default()), endpoint, options)
}

struct Watcher {
    name: String,
    behavior: Behavior,
    recorder: Recorder,
    targets: Arc<[Target]>,
    /// The next request, which includes the resume position once there is one.
    request: v1::WatchRequest,
    reached: Arc<AtomicU64>,
    settling: watch::Receiver<bool>,
    rng: StdRng,
}

impl Watcher {
    async fn run(mut self, number: usize) {
        let mut at = number % self.targets.len();
        loop {
            let Target { node, endpoint, connections } = &self.targets[at];
            // The streams of a connection share its window, so the global watchers get their own connections.
            let api = match self.behavior {
                Behavior::Reconnecting => connections[number % connections.len()].clone(),
                Behavior::Steady => Api::new(endpoint),
                Behavior::Slow | Behavior::Stuck => small_window_client(endpoint),
            };
            let open = self.recorder.open_watch(&self.name, node, self.request.clone());
            if let Ok(Ok(stream)) = timeout(SILENCE_TIMEOUT, api.watch(self.request.clone())).await {
                self.read(stream, open).await;
            }
            self.recorder.closed(open);
            let downtime = if self.rng.random_bool(0.5) { SHORT_DISCONNECT } else { LONG_DISCONNECT };
            let downtime = self.rng.random_range(downtime);
            self.sleep_unless_settling(downtime).await;
            at = self.rng.random_range(0..self.targets.len());
        }
    }

    async fn read(&mut self, mut stream: Streaming<v1::WatchResponse>, open: OpenWatch) {
        let deadline = Instant::now() + self.rng.random_range(STREAM_LIFETIME);
        loop {
            let stays = self.behavior != Behavior::Reconnecting || *self.settling.borrow();
            let message = tokio::select! {
                message = timeout(SILENCE_TIMEOUT, stream.message()) => message,
                () = sleep_until(deadline), if !stays => return,
            };
            let Ok(Ok(Some(message))) = message else { return };
            self.recorder.received(open, message.clone());
            advance_position(&mut self.request, &message);
            let position = self.request.resume.map_or(0, |position| position.revision);
            self.reached.store(position, Ordering::Relaxed);
            match self.behavior {
                Behavior::Steady | Behavior::Reconnecting => {}
                Behavior::Slow => {
                    let needed = Duration::from_secs_f64(message.encoded_len() as f64 / SLOW_READ_RATE);
                    self.sleep_unless_settling(needed).await;
                }
                Behavior::Stuck => self.sleep_unless_settling(Duration::MAX).await,
            }
        }
    }

    /// Sleeps for `time`, or until the pool settles.
    async fn sleep_unless_settling(&mut self, time: Duration) {
        let _ = timeout(time, self.settling.wait_for(|settling| *settling)).await;
    }
}
