//! Recovers what a node knows and puts Raft together.

use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::{Config, Raft, SnapshotPolicy};
use registry_bug::bug;
use registry_state::State;
use registry_wal::{DirectoryDisk, Disk, Identity, Wal};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::acknowledgements::Acknowledgements;
use super::consensus::{Consensus, Inner, RaftHandle};
use super::contact::Contact;
use super::ending::Ending;
use super::error::StartError;
use super::failover::Evidence;
use super::install_turn::InstallTurn;
use super::log_disk::{LogDisk, WalThread, drive};
use super::log_store::LogStore;
use super::network::phase::{Phases, Quorum};
use super::network::transfers::Transfers;
use super::network::{Links, Network};
use super::observe::{Mapper, StatusSenders, follow};
use super::options::{RaftIdentity, RaftOptions, Timings};
use super::proposals::Proposals;
use super::published::{Board, Observer};
use super::room::{self, Rooms};
use super::snapshot::{SnapshotError, SnapshotStore};
use super::snapshotting::Snapshotting;
use super::state_machine::{Shared, StateMachine};
use super::status::Failure;
use super::submit::Submitter;
use super::ticks::send_heartbeats;
use crate::metrics::Metrics;
use crate::process::crash_point::CrashPoint;
use crate::process::environment::Random;
use crate::process::file_work::blocking;
use crate::raft::peers::Peers;

/// Streams of entries and heartbeats that Raft reads at once: the other members of the largest cluster need 12. While its
/// log waits for room Raft reads none of them, and its callers, which give up and come again, would fill the memory.
const APPEND_STREAMS: usize = 64;

/// What Raft needs of the node around it.
pub struct Surroundings {
    /// Channels to the other members.
    pub peers: Peers,
    /// Told of everything applied, in this order.
    pub observers: Vec<Arc<dyn Observer>>,
    /// Counts syncs and elections.
    pub metrics: Metrics,
    /// Draws the uuid of a new log.
    pub random: Arc<dyn Random>,
    /// Where the log is.
    pub disk: LogDisk,
    /// Where a test lets this process die.
    pub crash: CrashPoint,
}

/// Raft, built but not running: storage is recovered, nothing is sent or answered yet.
pub struct Built {
    consensus: Consensus,
    follow: (Arc<Mapper>, StatusSenders, Peers, Metrics),
    snapshotting: Snapshotting,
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

    /// Starts Raft. Call it when the peer listener is bound. A node that has a vote or a log waits until one
    /// `election_timeout_max` after its recovery began: the lease that it granted before a restart is not stored.
    pub async fn run(self) -> Consensus {
        let consensus = self.consensus;
        if consensus.is_initialized() {
            // The margin of the recipe: clocks of nodes run at the same rate, but timers are late.
            sleep_until(self.started + consensus.lease() + Duration::from_millis(20)).await;
        }
        let (mapper, status, peers, metrics) = self.follow;
        tokio::spawn(follow(mapper, status, peers, metrics));
        tokio::spawn(send_heartbeats(
            consensus.raft().clone(),
            consensus.watch_leader(),
            self.heartbeat_interval,
        ));
        consensus.raft().run();
        consensus.inner.ending.spawn(self.snapshotting.run());
        tokio::spawn(room::watch(consensus.clone()));
        consensus
    }
}

/// Recovers log, snapshot and state of a node (P/W, N1). Observers are told of what is applied again.
///
/// # Errors
/// See [`StartError`]; each names the file and says what to do.
pub async fn build(options: RaftOptions, around: Surroundings) -> Result<Built, StartError> {
    let options = RaftOptions { joined: options.joined && !bug("wiped-node-keeps-its-id"), ..options };
    let started = Instant::now();
    let config = Arc::new(raft_config(&options)?);
    let identity = options.identity.clone();
    let snapshots = open_snapshots(&options).await?;
    let reserve_bytes = options.reserve_bytes.max(2 * snapshots.current_bytes());
    let (wal, writer) = open_log(&options, reserve_bytes, &around).await?;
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
        board: Arc::new(Board::new(State::default())),
        observers: around.observers.clone().into(),
        snapshots,
        failure: Arc::new(OnceLock::new()),
        applied_bytes: Arc::new(AtomicU64::new(0)),
        crash: around.crash.clone(),
    };
    let mut machine = StateMachine::new(shared.clone(), log.barrier());
    restore(&mut machine, &mut log).await.map_err(|error| start_error(&error, &shared))?;
    let links = Links {
        quorum: Quorum::new(options.timings.election_timeout_max),
        transfers: Transfers::default(),
        rooms: Rooms::default(),
        evidence: Evidence::default(),
        acknowledgements: Acknowledgements::default(),
    };
    let network = Network::new(around.peers.clone(), links.clone());
    let raft = Raft::build(identity.raft_id, config, network, log.clone(), machine).await;
    let raft = raft.map_err(|fatal| start_error(&fatal, &shared))?;
    let storage = (log, Ending::new(writer));
    Ok(assemble(&options, raft, storage, shared, around, links, started))
}

/// Restores the newest snapshot, and lets the log go on after it. The node's own snapshot waits for no barrier, so a
/// crash may leave it ahead of a truncation that was still queued: Raft does not start with such a log (P/W6).
pub(super) async fn restore(machine: &mut StateMachine, log: &mut LogStore) -> std::io::Result<()> {
    let Some(newest) = machine.get_current_snapshot().await? else { return Ok(()) };
    machine.install_snapshot(&newest.meta, newest.snapshot).await?;
    match newest.meta.last_log_id {
        // Raft itself looks at the ends only, by term first: a short log of a higher term would seem to go on.
        Some(last) if log.ends_before(last) || log.contradicts(last)? => log.purge(last).await,
        _ => Ok(()),
    }
}

fn assemble(
    options: &RaftOptions,
    raft: RaftHandle,
    (log, ending): (LogStore, Ending),
    shared: Shared,
    around: Surroundings,
    links: Links,
    started: Instant,
) -> Built {
    let Surroundings { peers, metrics, .. } = around;
    let Links { quorum, transfers, rooms, evidence, acknowledgements } = links;
    let contact = Contact::new();
    let lease = options.timings.election_timeout_max;
    let mapper = Arc::new(Mapper {
        raft: raft.clone(),
        metrics: raft.metrics(),
        contact: contact.clone(),
        failure: shared.failure.clone(),
        quorum,
        transfers,
        silence: 2 * lease,
        membership: Mutex::default(),
    });
    let (sender, status) = watch::channel(mapper.status());
    let (leader_sender, leader) = watch::channel(status.borrow().clone());
    // One snapshot at a time is enough for everybody who wants one.
    let (wishes, wanted) = mpsc::channel(4);
    let (wal, signal) = (log.wal().clone(), ending.signal());
    let snapshotting = Snapshotting::new(options, raft.clone(), shared.clone(), wal, signal, wanted);
    let inner = Inner {
        submitter: Submitter::start(raft.clone(), shared.board.clone()),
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
        install_turn: InstallTurn::default(),
        append_room: Arc::new(Semaphore::new(APPEND_STREAMS)),
        proposals: Proposals::new(),
        rooms,
        ending,
        wishes,
    };
    let consensus = Consensus { inner: Arc::new(inner) };
    let follow = (mapper, (sender, leader_sender), peers, metrics);
    Built { consensus, follow, snapshotting, heartbeat_interval: options.timings.heartbeat_interval, started }
}

/// The settings of Raft; everything that is not a timing is decided here and nowhere else.
fn raft_config(options: &RaftOptions) -> Result<Config, StartError> {
    let Timings { heartbeat_interval, election_timeout_min, election_timeout_max } = options.timings;
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let config = Config {
        cluster_name: options.identity.cluster_id.clone(),
        heartbeat_interval: ms(heartbeat_interval),
        election_timeout_min: ms(election_timeout_min),
        election_timeout_max: ms(election_timeout_max),
        // Entries and ReadIndex rounds replace heartbeats, unless the election timeout leaves no room for a longer gap.
        heartbeat_min_interval: (election_timeout_min >= 2 * heartbeat_interval)
            .then(|| ms(heartbeat_interval / 2)),
        enable_pre_vote: Some(true),
        // A restored leader would go on under the same id without its table of deadlines.
        enable_leader_restore: Some(false),
        // A leader that can send but not hear would hold its followers for ever (P/N8).
        quorum_loss_probe_interval: Some(ms(Phases { lease: election_timeout_max }.interval())),
        // Snapshots are made by size and time: see `Snapshotting`.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: options.keep_log_entries,
        // A purge stops the core for a moment: not for a few entries, unless few are kept.
        purge_batch_size: options.keep_log_entries.clamp(1, 4096),
        max_payload_entries: 1024,
        install_snapshot_timeout: 60_000,
        // Double of the proposals let in: votes and reads need room too.
        api_channel_size: Some(8192),
        // Restarts are short.
        backoff: "20ms 50ms 100ms 200ms 500ms ..1s".to_owned(),
        // Committed data could be lost with it.
        allow_log_reversion: Some(false),
        ..Config::default()
    };
    config.validate().map_err(|error| StartError::Config(error.to_string()))
}

async fn open_log(
    options: &RaftOptions,
    reserve_bytes: u64,
    around: &Surroundings,
) -> Result<(Wal, WalThread), StartError> {
    let folder = options.directory.join("log");
    let identity = wal_identity(&options.identity)?;
    let wal_options = registry_wal::Options {
        segment_bytes: options.segment_bytes,
        cache_bytes: options.log_cache_bytes,
        reserve_bytes,
        ..registry_wal::Options::default()
    };
    // A member whose log is gone must not begin a new one (P/N1).
    let create = (!options.joined).then(|| uuid_bytes(&around.random.uuid())).transpose()?;
    let disk = match &around.disk {
        LogDisk::Files => {
            let disk = DirectoryDisk::open(&folder).map_err(|source| io_error(&folder, source))?;
            Arc::new(disk) as Arc<dyn Disk>
        }
        LogDisk::Simulated { disks, .. } => disks.disk(&options.identity.disk_id),
    };
    let observer = Arc::new(SyncTimer { metrics: around.metrics.clone(), begun: Mutex::default() });
    let opened = blocking(move || Ok(registry_wal::open(disk, wal_options, identity, create, observer)));
    let opened = opened.await.map_err(|source| io_error(&folder, source))?.map_err(wal_error)?;
    drive(opened, &around.disk, &options.identity.disk_id).map_err(|source| io_error(&folder, source))
}

async fn open_snapshots(options: &RaftOptions) -> Result<SnapshotStore, StartError> {
    let folder = options.directory.join("snapshots");
    let cluster_id = options.identity.cluster_id.clone();
    let opened = blocking({
        let folder = folder.clone();
        move || Ok(SnapshotStore::open(&folder, &cluster_id))
    });
    opened.await.map_err(|source| io_error(&folder, source))?.map_err(|error| match error {
        SnapshotError::Io { path, source } => io_error(&path, source),
        SnapshotError::Newer { .. } => StartError::Unsupported(error.to_string()),
        SnapshotError::Damaged { .. } => StartError::Corrupt(error.to_string()),
    })
}

/// Times each sync for the metrics.
struct SyncTimer {
    metrics: Metrics,
    begun: Mutex<Option<Instant>>,
}

impl registry_wal::Observer for SyncTimer {
    fn sync_started(&self, _bytes: u64) {
        *self.begun.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    fn sync_finished(&self) {
        let begun = self.begun.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(begun) = begun {
            self.metrics.fsync(begun.elapsed());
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

/// Raft found something in log or snapshot with which it cannot start.
fn start_error(error: &impl std::fmt::Display, shared: &Shared) -> StartError {
    match shared.failure.get() {
        Some(Failure::Unsupported(reason)) => StartError::Unsupported(reason.clone()),
        _ => StartError::Corrupt(format!("log and snapshot are inconsistent: {error}")),
    }
}
