//! Recovers a node's storage and assembles Raft.

use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::{Config, Raft, SnapshotPolicy};
use parking_lot::Mutex;
use registry_bug::bug;
use registry_state::State;
use registry_wal::{DirectoryDisk, Disk, Identity, Wal};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::acknowledgements::Acknowledgements;
use super::consensus::{Consensus, Inner, RaftHandle};
use super::contact::LeaderContact;
use super::disk_space::{self, DiskTracker};
use super::error::StartError;
use super::failover::Evidence;
use super::install_lock::InstallLock;
use super::log_disk::{LogDisk, WalThread, start_writer};
use super::log_store::LogStore;
use super::network::phase::{Phases, Quorum};
use super::network::transfers::Transfers;
use super::network::{Links, Network};
use super::observe::{StatusMapper, StatusSenders, track_status};
use super::options::{RaftIdentity, RaftOptions, Timings};
use super::proposals::Proposals;
use super::published::{Observer, Publisher};
use super::shutdown::Shutdown;
use super::snapshot::{SnapshotError, SnapshotStore};
use super::snapshotting::SnapshotTask;
use super::state_machine::{Shared, StateMachine};
use super::status::Failure;
use super::submit::Submitter;
use super::ticks::send_heartbeats;
use crate::metrics::Metrics;
use crate::process::crash_point::CrashPoint;
use crate::process::environment::Random;
use crate::process::file_work::blocking;
use crate::raft::peers::Peers;
use crate::thread_safe::ThreadSafe;

/// Maximum concurrent append and heartbeat streams. The largest cluster needs 12. While the log waits for
/// disk space Raft reads none of them, so callers that time out and reconnect would otherwise exhaust memory.
const MAX_APPEND_STREAMS: usize = 64;

/// Raft's dependencies on the rest of the node.
pub struct RaftDependencies {
    /// Channels to the other members.
    pub peers: Peers,
    /// Notified of every applied batch, in this order.
    pub observers: Vec<Arc<dyn Observer>>,
    /// Counts syncs and elections.
    pub metrics: Metrics,
    /// Generates the UUID of a new log.
    pub random: Arc<dyn Random>,
    /// The storage behind the log.
    pub disk: LogDisk,
    /// Lets tests crash the process at named points.
    pub crash: CrashPoint,
}

/// Raft after storage recovery, before it sends or handles any message.
pub struct Built {
    consensus: Consensus,
    status_parts: (Arc<StatusMapper>, StatusSenders, Peers, Metrics),
    snapshot_task: SnapshotTask,
    heartbeat_interval: Duration,
    /// When recovery began. The previous process had stopped by then.
    started: Instant,
}

impl std::fmt::Debug for Built {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Built").field("consensus", &self.consensus).finish_non_exhaustive()
    }
}

impl Built {
    /// The handle; proposals wait until [`run`](Self::run).
    pub fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    /// Starts Raft. Call this after the peer listener is bound. A node that has a vote or a log first waits
    /// until `election_timeout_max` after its recovery began, because a leader lease granted before the
    /// restart is not stored.
    pub async fn run(self) -> Consensus {
        let consensus = self.consensus;
        if consensus.is_initialized() {
            // Add a margin: the nodes' clocks run at the same rate, but timers can fire late.
            sleep_until(self.started + consensus.lease() + Duration::from_millis(20)).await;
        }
        let (mapper, status, peers, metrics) = self.status_parts;
        tokio::spawn(track_status(mapper, status, peers, metrics));
        tokio::spawn(send_heartbeats(
            consensus.raft().clone(),
            consensus.watch_leader(),
            self.heartbeat_interval,
        ));
        consensus.raft().run();
        consensus.inner.shutdown.spawn(self.snapshot_task.run());
        tokio::spawn(disk_space::monitor(consensus.clone()));
        consensus
    }
}

/// Recovers a node's log, snapshot and state (P/W, P/N1). Observers are notified of replayed entries.
///
/// # Errors
/// See [`StartError`]. Each message names the file and the remedy.
pub async fn build(options: RaftOptions, surroundings: RaftDependencies) -> Result<Built, StartError> {
    let options = RaftOptions { joined: options.joined && !bug("wiped-node-keeps-its-id"), ..options };
    let started = Instant::now();
    let config = Arc::new(raft_config(&options)?);
    let identity = options.identity.clone();
    let snapshots = open_snapshots(&options).await?;
    let reserve_bytes = options.reserve_bytes.max(2 * snapshots.current_bytes());
    let (wal, writer) = open_log(&options, reserve_bytes, &surroundings).await?;
    let mut log = LogStore::new(wal);
    if options.joined && log.is_pristine() && snapshots.current_bytes() == 0 {
        log.wal().close();
        let reason = format!(
            "the log in {} is empty although this node was a member; its disk was lost",
            options.directory.display()
        );
        return Err(StartError::DiskLost(reason));
    }
    let shared = Shared {
        publisher: Arc::new(Publisher::new(State::default())),
        observers: surroundings.observers.clone().into(),
        snapshots,
        failure: Arc::new(OnceLock::new()),
        applied_bytes: Arc::new(AtomicU64::new(0)),
        crash: surroundings.crash.clone(),
    };
    let mut machine = StateMachine::new(shared.clone(), log.barrier());
    restore(&mut machine, &mut log).await.map_err(|error| start_error(&error, &shared))?;
    let links = Links {
        quorum: Quorum::new(options.timings.election_timeout_max),
        transfers: Transfers::default(),
        disk_tracker: DiskTracker::default(),
        evidence: Evidence::default(),
        acknowledgements: Acknowledgements::default(),
    };
    let network = Network::new(surroundings.peers.clone(), links.clone());
    let raft = Raft::build(identity.raft_id, config, network, log.clone(), machine).await;
    let raft = raft.map_err(|fatal| start_error(&fatal, &shared))?;
    let storage = (log, Shutdown::new(writer));
    Ok(assemble(&options, raft, storage, shared, surroundings, links, started))
}

/// Restores the newest snapshot and makes the log continue from it. A locally built snapshot does not wait
/// for the log to be flushed, so a crash can keep it and lose a queued truncation. Raft cannot start with
/// such a log (P/W6).
pub(super) async fn restore(machine: &mut StateMachine, log: &mut LogStore) -> std::io::Result<()> {
    let Some(newest) = machine.get_current_snapshot().await? else { return Ok(()) };
    machine.install_snapshot(&newest.meta, newest.snapshot).await?;
    match newest.meta.last_log_id {
        // openraft compares only the last log IDs, by term first, so it would accept a shorter log with a
        // higher term.
        Some(last) if log.ends_before(last) || log.contradicts(last)? => log.purge(last).await,
        _ => Ok(()),
    }
}

fn assemble(
    options: &RaftOptions,
    raft: RaftHandle,
    (log, shutdown): (LogStore, Shutdown),
    shared: Shared,
    surroundings: RaftDependencies,
    links: Links,
    started: Instant,
) -> Built {
    let RaftDependencies { peers, metrics, .. } = surroundings;
    let Links { quorum, transfers, disk_tracker, evidence, acknowledgements } = links;
    let contact = LeaderContact::new();
    let lease = options.timings.election_timeout_max;
    let mapper = Arc::new(StatusMapper {
        raft: raft.clone(),
        metrics: raft.metrics(),
        contact: contact.clone(),
        failure: shared.failure.clone(),
        quorum,
        transfers,
        leader_timeout: 2 * lease,
        membership: Mutex::default(),
    });
    let (sender, status) = watch::channel(mapper.status());
    let (leader_sender, leader) = watch::channel(status.borrow().clone());
    // A short queue suffices, because one snapshot satisfies all waiting requests.
    let (snapshot_requests, request_queue) = mpsc::channel(4);
    let (wal, signal) = (log.wal().clone(), shutdown.signal());
    let snapshot_task = SnapshotTask::new(options, raft.clone(), shared.clone(), wal, signal, request_queue);
    let inner = Inner {
        submitter: Submitter::start(raft.clone(), shared.publisher.clone()),
        raft,
        raft_id: options.identity.raft_id,
        election_timeout_max: lease,
        log,
        shared,
        mapper: mapper.clone(),
        metrics: metrics.clone(),
        status,
        leader,
        contact,
        evidence,
        acknowledgements,
        install_lock: InstallLock::default(),
        append_slots: Arc::new(Semaphore::new(MAX_APPEND_STREAMS)),
        proposals: Proposals::new(),
        disk_tracker,
        shutdown,
        snapshot_requests,
    };
    let consensus = Consensus { inner: Arc::new(ThreadSafe::new(inner)) };
    let status_parts = (mapper, (sender, leader_sender), peers, metrics);
    Built {
        consensus,
        status_parts,
        snapshot_task,
        heartbeat_interval: options.timings.heartbeat_interval,
        started,
    }
}

/// Builds openraft's configuration. Apart from the timings and log retention, all values are fixed here.
fn raft_config(options: &RaftOptions) -> Result<Config, StartError> {
    let Timings { heartbeat_interval, election_timeout_min, election_timeout_max } = options.timings;
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let config = Config {
        cluster_name: options.identity.cluster_id.clone(),
        heartbeat_interval: ms(heartbeat_interval),
        election_timeout_min: ms(election_timeout_min),
        election_timeout_max: ms(election_timeout_max),
        // Entries and ReadIndex rounds replace heartbeats, unless the election timeout is too short for the
        // longer gap.
        heartbeat_min_interval: (election_timeout_min >= 2 * heartbeat_interval)
            .then(|| ms(heartbeat_interval / 2)),
        enable_pre_vote: Some(true),
        // A restored leader would resume the same leadership without its in-memory lease deadlines.
        enable_leader_restore: Some(false),
        // A leader that can send but not receive would otherwise block elections forever (P/N8).
        quorum_loss_probe_interval: Some(ms(Phases { lease: election_timeout_max }.interval())),
        // `SnapshotTask` triggers snapshots by size and time.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: options.keep_log_entries,
        // A purge briefly blocks the Raft core, so purge in batches, but no larger than the retained log.
        purge_batch_size: options.keep_log_entries.clamp(1, 4096),
        max_payload_entries: 1024,
        install_snapshot_timeout: 60_000,
        // Twice the proposal limit, which leaves capacity for votes and reads.
        api_channel_size: Some(8192),
        // Start with short delays, because peers restart quickly.
        backoff: "20ms 50ms 100ms 200ms 500ms ..1s".to_owned(),
        // Log reversion could lose committed data.
        allow_log_reversion: Some(false),
        ..Config::default()
    };
    config.validate().map_err(|error| StartError::Config(error.to_string()))
}

async fn open_log(
    options: &RaftOptions,
    reserve_bytes: u64,
    surroundings: &RaftDependencies,
) -> Result<(Wal, WalThread), StartError> {
    let directory = options.directory.join("log");
    let identity = wal_identity(&options.identity)?;
    let wal_options = registry_wal::Options {
        segment_bytes: options.segment_bytes,
        cache_bytes: options.log_cache_bytes,
        reserve_bytes,
        ..registry_wal::Options::default()
    };
    // A member whose log is missing must not create a new one (P/N1).
    let create = (!options.joined).then(|| uuid_bytes(&surroundings.random.uuid())).transpose()?;
    let disk = match &surroundings.disk {
        LogDisk::Files => {
            let disk = DirectoryDisk::open(&directory).map_err(|source| io_error(&directory, source))?;
            Arc::new(disk) as Arc<dyn Disk>
        }
        LogDisk::Simulated { disks, .. } => disks.disk(&options.identity.disk_id),
    };
    let observer = Arc::new(SyncTimer { metrics: surroundings.metrics.clone(), started: Mutex::default() });
    let opened = blocking(move || Ok(registry_wal::open(disk, wal_options, identity, create, observer)));
    let opened = opened.await.map_err(|source| io_error(&directory, source))?.map_err(wal_error)?;
    start_writer(opened, &surroundings.disk, &options.identity.disk_id)
        .map_err(|source| io_error(&directory, source))
}

async fn open_snapshots(options: &RaftOptions) -> Result<SnapshotStore, StartError> {
    let directory = options.directory.join("snapshots");
    let cluster_id = options.identity.cluster_id.clone();
    let opened = blocking({
        let directory = directory.clone();
        move || Ok(SnapshotStore::open(&directory, &cluster_id))
    });
    opened.await.map_err(|source| io_error(&directory, source))?.map_err(|error| match error {
        SnapshotError::Io { path, source } => io_error(&path, source),
        SnapshotError::Newer { .. } => StartError::Unsupported(error.to_string()),
        SnapshotError::Corrupt { .. } => StartError::Corrupt(error.to_string()),
    })
}

/// Times each sync for the metrics.
struct SyncTimer {
    metrics: Metrics,
    started: Mutex<Option<Instant>>,
}

impl registry_wal::Observer for SyncTimer {
    fn sync_started(&self, _bytes: u64) {
        *self.started.lock() = Some(Instant::now());
    }

    fn sync_finished(&self) {
        let started = self.started.lock().take();
        if let Some(started) = started {
            self.metrics.fsync(started.elapsed());
        }
    }

    fn failed(&self, error: &registry_wal::Error) {
        tracing::error!(%error, "the log failed; shutting down");
    }
}

pub(super) fn wal_identity(identity: &RaftIdentity) -> Result<Identity, StartError> {
    Ok(Identity {
        cluster_id: uuid_bytes(&identity.cluster_id)?,
        raft_id: identity.raft_id,
        disk_id: uuid_bytes(&identity.disk_id)?,
    })
}

fn uuid_bytes(text: &str) -> Result<[u8; 16], StartError> {
    let parsed = uuid::Uuid::parse_str(text);
    Ok(*parsed
        .map_err(|error| StartError::Corrupt(format!("invalid UUID {text} in the node identity: {error}")))?
        .as_bytes())
}

fn io_error(path: &Path, source: std::io::Error) -> StartError {
    StartError::Io { path: path.display().to_string(), source }
}

fn wal_error(error: registry_wal::Error) -> StartError {
    use registry_wal::Error;
    let message = error.to_string();
    match error {
        Error::Missing { .. } | Error::Foreign { .. } => StartError::DiskLost(message),
        Error::Corrupt { .. } => StartError::Corrupt(message),
        Error::Format { .. } => StartError::Unsupported(message),
        Error::Option { .. } => StartError::Config(message),
        other => StartError::Io { path: "log".to_owned(), source: other.into() },
    }
}

/// Converts an error about a log or snapshot that Raft cannot start with.
fn start_error(error: &impl std::fmt::Display, shared: &Shared) -> StartError {
    match shared.failure.get() {
        Some(Failure::Unsupported(reason)) => StartError::Unsupported(reason.clone()),
        _ => StartError::Corrupt(format!("log and snapshot are inconsistent: {error}")),
    }
}
