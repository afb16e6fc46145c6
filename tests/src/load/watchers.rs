//! Watchers that resume on random nodes and record every message.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use registry_client::transport::Dial;
use registry_proto::v1::{self, WatchKind};
use tokio::task::JoinSet;
use tonic::{Status, Streaming};

use crate::api::{Api, duration};
use crate::check::{OpenWatch, Recorder};
use crate::wait;

/// The bookmark interval.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between two streams. It avoids a busy loop when a node is down.
const RECONNECT_DELAY: Duration = Duration::from_millis(50);
/// How long past an overdue bookmark a watcher waits before trying another node, so that the history shows
/// the silence.
const SILENCE_MARGIN: Duration = Duration::from_millis(500);
/// The longest life of a stream, which makes resumes frequent.
const MAX_STREAM_AGE: Duration = Duration::from_secs(8);
/// The namespace watcher reconnects slowly, often after its position is compacted. Global watchers must not,
/// because they have to cover every revision.
const LONG_RECONNECT_DELAY: Duration = Duration::from_secs(7);

/// How long the slow watcher occasionally stops reading.
const SHORT_STALL: Duration = Duration::from_millis(300);
/// How long the stalling watcher stops reading, unless the cluster becomes stable first. Its queue may
/// overflow meanwhile.
const LONG_STALL: Duration = Duration::from_secs(8);
/// Poll interval for the start of the stable period.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The running watchers.
#[derive(Debug)]
pub struct Watchers {
    stop: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

impl Watchers {
    /// Starts two global watchers, one namespace watcher, and one watcher for each of `services`. `nodes`
    /// lists names and endpoints, and `slack` is the extra delay that is tolerated for a bookmark. Returns
    /// once every watcher has its initial snapshot.
    pub async fn start(
        recorder: &Recorder,
        dial: &Arc<dyn Dial>,
        nodes: &[(String, String)],
        services: &[&str],
        slack: Duration,
        seed: u64,
    ) -> Self {
        let global = v1::WatchRequest { all_namespaces: true, ..Default::default() };
        let mut requests = vec![global.clone(), global, v1::WatchRequest::default()];
        requests.extend(services.iter().map(|service| v1::WatchRequest {
            service_name: (*service).to_owned(),
            omit_previous: true,
            ..Default::default()
        }));
        let stop = Arc::new(AtomicBool::new(false));
        let synced = Arc::new(AtomicUsize::new(0));
        let count = requests.len();
        let mut tasks = JoinSet::new();
        for (number, request) in requests.into_iter().enumerate() {
            let bookmark_interval = Some(duration(BOOKMARK_INTERVAL));
            let watcher = Watcher {
                name: format!("watcher-{number}"),
                recorder: recorder.clone(),
                dial: dial.clone(),
                nodes: nodes.to_vec(),
                request: v1::WatchRequest { bookmark_interval, ..request },
                rng: StdRng::seed_from_u64(seed.wrapping_add(number as u64)),
                stop: stop.clone(),
                synced: synced.clone(),
                silence_timeout: BOOKMARK_INTERVAL + slack + SILENCE_MARGIN,
                reconnect_delay: if number == 2 { LONG_RECONNECT_DELAY } else { RECONNECT_DELAY },
                resumes_at_boundary: false,
                is_slow: number == 3,
                stalls: number == 1,
            };
            tasks.spawn(watcher.run());
        }
        wait::until_true("all watches to begin", wait::WAIT_TIMEOUT, || async {
            synced.load(Ordering::Relaxed) == count
        })
        .await;
        Self { stop, tasks }
    }

    /// Stops the watchers.
    pub async fn finish(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        while let Some(ended) = self.tasks.join_next().await {
            ended.expect("no watcher panics");
        }
    }
}

struct Watcher {
    name: String,
    recorder: Recorder,
    dial: Arc<dyn Dial>,
    nodes: Vec<(String, String)>,
    /// The next request, which includes the resume position once there is one.
    request: v1::WatchRequest,
    rng: StdRng,
    stop: Arc<AtomicBool>,
    /// The number of watchers that have their initial snapshot.
    synced: Arc<AtomicUsize>,
    /// After this long without a message, the watcher tries another node.
    silence_timeout: Duration,
    /// The pause between two streams.
    reconnect_delay: Duration,
    /// The next stream resumes right at the compaction boundary.
    resumes_at_boundary: bool,
    is_slow: bool,
    stalls: bool,
}

impl Watcher {
    async fn run(mut self) {
        while !self.stop.load(Ordering::Relaxed) {
            let at = self.rng.random_range(0..self.nodes.len());
            let (node, endpoint) = self.nodes[at].clone();
            // Use a new connection: a simulated one that has lost a request still delivers responses, so it
            // is never detected as broken.
            let api = Api::over(self.dial.clone(), &endpoint);
            let open = self.recorder.open_watch(&self.name, &node, self.request.clone());
            let ended =
                match tokio::time::timeout(self.silence_timeout, api.watch(self.request.clone())).await {
                    Ok(Ok(stream)) => self.read(stream, open).await,
                    Ok(Err(refused)) => Err(refused),
                    Err(_) => Ok(()),
                };
            if let Err(error) = ended {
                self.recorder.failed(open, &error);
            }
            self.recorder.closed(open);
            // Reconnect quickly, before the compaction boundary moves.
            let pause = if self.resumes_at_boundary { RECONNECT_DELAY } else { self.reconnect_delay };
            tokio::time::sleep(pause).await;
        }
    }

    async fn read(
        &mut self,
        mut stream: Streaming<v1::WatchResponse>,
        open: OpenWatch,
    ) -> Result<(), Status> {
        let mut deadline =
            tokio::time::Instant::now() + self.rng.random_range(MAX_STREAM_AGE / 8..MAX_STREAM_AGE);
        while !self.stop.load(Ordering::Relaxed) && tokio::time::Instant::now() < deadline {
            let Ok(message) = tokio::time::timeout(self.silence_timeout, stream.message()).await else {
                break;
            };
            let Some(message) = message? else { break };
            self.recorder.received(open, message.clone());
            let is_first = self.request.resume.is_none();
            advance_position(&mut self.request, &message);
            if is_first && self.request.resume.is_some() {
                self.synced.fetch_add(1, Ordering::Relaxed);
            }
            if message.kind() == WatchKind::Compacted && !self.resumes_at_boundary {
                self.resume_at_boundary(message.oldest_revision);
                return Ok(());
            }
            if self.is_slow && self.rng.random_bool(0.05) {
                tokio::time::sleep(SHORT_STALL).await;
            }
            if self.stalls && self.rng.random_bool(0.05) {
                self.stall().await;
                // Allow time to read the backlog.
                deadline += LONG_STALL;
            }
        }
        self.resumes_at_boundary = false;
        Ok(())
    }

    /// Makes the next stream resume near the oldest retained revision, to expose off-by-one errors in
    /// compaction.
    fn resume_at_boundary(&mut self, oldest_revision: u64) {
        self.resumes_at_boundary = true;
        if let Some(position) = &mut self.request.resume {
            position.revision = (oldest_revision + self.rng.random_range(0..5)).saturating_sub(1);
        }
    }

    async fn stall(&self) {
        let end = tokio::time::Instant::now() + LONG_STALL;
        while !self.recorder.is_stable() && tokio::time::Instant::now() < end {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Updates `request` so that it resumes after `message`.
pub fn advance_position(request: &mut v1::WatchRequest, message: &v1::WatchResponse) {
    let epoch = message.header.as_ref().map(|header| header.epoch);
    let known = request.resume.as_ref().map(|position| position.epoch);
    // Only a complete position counts. A partial snapshot has revision 0 and is restarted.
    if let Some(epoch) = epoch.or(known)
        && (message.revision > 0 || message.kind() == WatchKind::Synced)
    {
        request.resume = Some(v1::Position { epoch, revision: message.revision });
    }
}
