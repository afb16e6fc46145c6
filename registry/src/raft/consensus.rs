//! The node's handle to Raft.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use openraft::Raft;
use openraft::errors::{InitializeError as RaftInitializeError, RaftError};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, timeout, timeout_at};

use super::acknowledgements::Acknowledgements;
use super::contact::LeaderContact;
use super::disk_space::{DiskSpace, DiskTracker};
use super::error::{InitializeError, TransferError};
use super::failover::Evidence;
use super::install_lock::InstallLock;
use super::log_store::LogStore;
use super::observe::StatusMapper;
use super::proposals::Proposals;
use super::published::{Elapsed, Published};
use super::shutdown::Shutdown;
use super::snapshot::SnapshotStore;
use super::snapshotting::SnapshotRequest;
use super::state_machine::{Shared, StateMachine};
use super::status::{Leadership, LogPosition, Member, RaftStatus};
use super::submit::Submitter;
use super::successor::{best_successor, is_responsive};
use super::types::TypeConfig as C;
use crate::metrics::Metrics;
use crate::process::crash_point::CrashPoint;
use crate::thread_safe::ThreadSafe;

pub(crate) type RaftHandle = Raft<C, StateMachine>;

/// Timeout for stopping Raft and flushing the log.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Proof that a majority followed this node at some moment after the call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadIndex {
    /// A state that includes this entry reflects every write acknowledged before the call. The leader has
    /// already published it.
    pub position: LogPosition,
    /// The leadership that was confirmed.
    pub leadership: Leadership,
    /// Revision of the leader's state, which includes `position`.
    pub revision: u64,
}

/// A handle to Raft, shared by all clones.
#[derive(Clone)]
pub struct Consensus {
    pub(super) inner: Arc<ThreadSafe<Inner>>,
}

pub(super) struct Inner {
    pub(super) raft: RaftHandle,
    pub(super) raft_id: u64,
    pub(super) election_timeout_max: Duration,
    pub(super) log: LogStore,
    pub(super) shared: Shared,
    pub(super) mapper: Arc<StatusMapper>,
    pub(super) metrics: Metrics,
    pub(super) status: watch::Receiver<RaftStatus>,
    pub(super) leader: watch::Receiver<RaftStatus>,
    pub(super) contact: LeaderContact,
    pub(super) evidence: Evidence,
    pub(super) acknowledgements: Acknowledgements,
    pub(super) install_lock: InstallLock,
    /// Limits the number of incoming append and heartbeat streams.
    pub(super) append_slots: Arc<Semaphore>,
    pub(super) proposals: Proposals,
    pub(super) submitter: Submitter,
    pub(super) shutdown: Shutdown,
    pub(super) disk_tracker: DiskTracker,
    pub(super) snapshot_requests: mpsc::Sender<SnapshotRequest>,
}

impl fmt::Debug for Consensus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consensus").field("raft_id", &self.inner.raft_id).finish_non_exhaustive()
    }
}

impl Consensus {
    /// This node's leadership, while it believes that it is the leader.
    pub fn leadership(&self) -> Option<Leadership> {
        self.inner.mapper.leadership()
    }

    /// The current Raft status.
    pub fn status(&self) -> RaftStatus {
        self.inner.mapper.status()
    }

    /// Subscribes to status changes. Never hold the borrow across an await.
    pub fn watch_status(&self) -> watch::Receiver<RaftStatus> {
        self.inner.status.clone()
    }

    /// Like [`Self::status`] with `followers` empty, and cheap enough to call for every request.
    pub(crate) fn brief_status(&self) -> RaftStatus {
        self.inner.mapper.brief_status()
    }

    /// The status as of the last change of role, vote, leader or failure. Unlike [`Self::watch_status`], it does
    /// not wake its reader for every heartbeat and log entry.
    pub(crate) fn watch_leader(&self) -> watch::Receiver<RaftStatus> {
        self.inner.leader.clone()
    }

    /// The most recently published state.
    pub fn published(&self) -> Arc<Published> {
        self.inner.shared.publisher.load()
    }

    /// Waits until the published state includes the entry at `index`.
    ///
    /// # Errors
    /// [`Elapsed`] at the deadline.
    pub async fn wait_applied(&self, index: u64, deadline: Instant) -> Result<Arc<Published>, Elapsed> {
        self.inner.shared.publisher.wait_applied(index, deadline).await
    }

    /// Waits until the published state reaches `revision`.
    ///
    /// # Errors
    /// [`Elapsed`] at the deadline.
    pub async fn wait_revision(&self, revision: u64, deadline: Instant) -> Result<Arc<Published>, Elapsed> {
        self.inner.shared.publisher.wait_revision(revision, deadline).await
    }

    /// Returns the leader, waiting up to 2 × `election_timeout_max` for one (P/R5). Returns `None`
    /// immediately if there has already been no leader for longer than that.
    pub async fn known_leader(&self, deadline: Instant) -> Option<u64> {
        if let Some(leader) = self.brief_status().leader {
            return Some(leader);
        }
        if self.is_cut_off() {
            return None;
        }
        let mut status = self.watch_status();
        let deadline = deadline.min(Instant::now() + self.max_leader_wait());
        let known = status.wait_for(|status| status.leader.is_some() || status.failed.is_some());
        timeout_at(deadline, known).await.ok()?.ok()?.leader
    }

    /// Transfers leadership to `target`, or else to the most up-to-date voter not in `exclude`, and waits for
    /// the new leader.
    ///
    /// # Errors
    /// See [`TransferError`].
    pub async fn transfer_leadership(
        &self,
        target: Option<u64>,
        exclude: &BTreeSet<u64>,
        deadline: Instant,
    ) -> Result<Leadership, TransferError> {
        let before = self.status();
        let Some(own) = before.leadership() else {
            return Err(TransferError::NotLeader { leader: before.leader });
        };
        let target = match target {
            Some(target) if !is_responsive(&before, target, self.lease()) => {
                return Err(TransferError::Silent { target });
            }
            Some(target) => target,
            None => best_successor(&before, exclude, self.lease()).ok_or(TransferError::NoCandidate)?,
        };
        let mut status = self.watch_status();
        self.inner.raft.trigger().transfer_leader(target).await.map_err(|_| TransferError::Stopped)?;
        let transferred = status.wait_for(|status| {
            status.failed.is_some() || (status.vote.committed && status.vote.leadership > own)
        });
        match timeout_at(deadline, transferred).await {
            Ok(Ok(status)) if status.failed.is_none() => Ok(status.vote.leadership),
            Ok(_) => Err(TransferError::Stopped),
            Err(_) => Err(TransferError::TimedOut { target }),
        }
    }

    /// Bootstraps the cluster with its full voter set (P/N3).
    ///
    /// # Errors
    /// See [`InitializeError`].
    pub async fn initialize(&self, voters: BTreeMap<u64, Member>) -> Result<(), InitializeError> {
        match self.inner.raft.initialize(voters).await {
            Ok(()) => Ok(()),
            Err(RaftError::APIError(RaftInitializeError::NotAllowed(_))) => Err(InitializeError::NotEmpty),
            Err(RaftError::APIError(RaftInitializeError::NotInMembers(error))) => {
                Err(InitializeError::BadMembers(error.to_string()))
            }
            Err(RaftError::Fatal(_)) => Err(InitializeError::Stopped),
        }
    }

    /// True once the node has a vote, a log entry or a snapshot.
    pub fn is_initialized(&self) -> bool {
        !self.inner.log.is_pristine() || self.inner.shared.snapshots.current_bytes() > 0
    }

    /// The duration of the leader lease, which is `election_timeout_max`.
    pub fn lease(&self) -> Duration {
        self.inner.election_timeout_max
    }

    /// Whether a member is in [`Self::full_disks`].
    pub fn has_full_disk(&self, raft_id: u64) -> bool {
        self.inner.disk_tracker.full().contains(&raft_id)
    }

    /// Whether there is enough disk space for proposals that grow the state (P/W5).
    pub fn disk_space(&self) -> DiskSpace {
        self.inner.disk_tracker.space()
    }

    /// The members whose disks are full. The leader knows each follower's last report; other nodes know only
    /// their own disk.
    pub fn full_disks(&self) -> BTreeSet<u64> {
        self.inner.disk_tracker.full()
    }

    /// The log's disk usage and preallocated space.
    pub fn storage(&self) -> registry_wal::Statistics {
        self.inner.log.wal().statistics()
    }

    /// Free bytes on the log's file system, if available.
    pub fn free_bytes(&self) -> Option<u64> {
        self.inner.log.wal().free_bytes().ok()
    }

    /// Stops Raft on this node, then closes the log. Pending calls fail. After this returns, Raft no longer
    /// uses the data directory.
    pub async fn shutdown(&self) {
        let stop = async {
            if let Err(error) = self.inner.raft.shutdown().await {
                tracing::warn!(%error, "Raft did not shut down cleanly");
            }
            if let Err(error) = self.inner.log.barrier().wait().await {
                tracing::debug!(%error, "the log was already closed");
            }
        };
        // On a full disk the log cannot write, and Raft would wait for it indefinitely.
        if timeout(SHUTDOWN_TIMEOUT, stop).await.is_err() {
            tracing::warn!("failed to flush the log");
        }
        self.inner.log.wal().close();
        self.inner.shutdown.wait(&self.inner.install_lock).await;
    }

    pub(super) fn max_leader_wait(&self) -> Duration {
        2 * self.inner.election_timeout_max
    }

    pub(crate) fn raft_id(&self) -> u64 {
        self.inner.raft_id
    }

    pub(crate) fn raft(&self) -> &RaftHandle {
        &self.inner.raft
    }

    pub(crate) fn snapshots(&self) -> &SnapshotStore {
        &self.inner.shared.snapshots
    }

    pub(crate) fn crash(&self) -> &CrashPoint {
        &self.inner.shared.crash
    }

    pub(crate) fn wal(&self) -> &registry_wal::Wal {
        self.inner.log.wal()
    }

    pub(crate) fn disk_tracker(&self) -> DiskTracker {
        self.inner.disk_tracker.clone()
    }

    pub(crate) fn contact(&self) -> LeaderContact {
        self.inner.contact.clone()
    }

    pub(super) fn append_slots(&self) -> Arc<Semaphore> {
        self.inner.append_slots.clone()
    }

    pub(crate) fn install_lock(&self) -> InstallLock {
        self.inner.install_lock.clone()
    }
}
