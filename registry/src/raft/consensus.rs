//! The handle through which the node agrees with the others.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use openraft::Raft;
use openraft::errors::{InitializeError as RaftInitializeError, RaftError};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, timeout, timeout_at};

use super::acknowledgements::Acknowledgements;
use super::contact::Contact;
use super::ending::Ending;
use super::error::{InitializeError, TransferError};
use super::failover::Evidence;
use super::install_turn::InstallTurn;
use super::log_store::LogStore;
use super::observe::Mapper;
use super::proposals::Proposals;
use super::published::{Elapsed, Published};
use super::room::{Room, Rooms};
use super::snapshot::SnapshotStore;
use super::snapshotting::Wish;
use super::state_machine::{Shared, StateMachine};
use super::status::{Leadership, LogPosition, Member, RaftStatus};
use super::submit::Submitter;
use super::successor::{best_successor, is_heard};
use super::types::TypeConfig as C;
use crate::metrics::Metrics;
use crate::process::crash_point::CrashPoint;

pub(crate) type RaftHandle = Raft<C, StateMachine>;

/// Longest time for Raft and log to end in order.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(5);

/// Proof that a majority followed this node at some moment after the call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadIndex {
    /// Whoever has applied this entry has seen every write answered before the call. The node that
    /// made this has published it.
    pub position: LogPosition,
    /// The leadership that was confirmed.
    pub leadership: Leadership,
    /// Revision of the leader's state, which includes `position`.
    pub revision: u64,
}

/// Agreement with the other nodes. A clone shares it.
#[derive(Clone)]
pub struct Consensus {
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    pub(super) raft: RaftHandle,
    pub(super) raft_id: u64,
    pub(super) election_timeout_max: Duration,
    pub(super) log: LogStore,
    pub(super) shared: Shared,
    pub(super) mapper: Arc<Mapper>,
    pub(super) metrics: Metrics,
    pub(super) status: watch::Receiver<RaftStatus>,
    pub(super) leader: watch::Receiver<RaftStatus>,
    pub(super) contact: Contact,
    pub(super) evidence: Evidence,
    pub(super) acknowledgements: Acknowledgements,
    pub(super) install_turn: InstallTurn,
    /// Room for streams of entries and heartbeats that Raft reads.
    pub(super) append_room: Arc<Semaphore>,
    pub(super) proposals: Proposals,
    pub(super) submitter: Submitter,
    pub(super) ending: Ending,
    pub(super) rooms: Rooms,
    pub(super) wishes: mpsc::Sender<Wish>,
}

impl fmt::Debug for Consensus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consensus").field("raft_id", &self.inner.raft_id).finish_non_exhaustive()
    }
}

impl Consensus {
    /// The leadership of this node, while it believes to lead.
    pub fn leadership(&self) -> Option<Leadership> {
        self.inner.mapper.leadership()
    }

    /// Raft as it looks now.
    pub fn status(&self) -> RaftStatus {
        self.inner.mapper.status()
    }

    /// Raft as it changes. Never hold the borrow across an await.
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

    /// The newest state.
    pub fn published(&self) -> Arc<Published> {
        self.inner.shared.board.load()
    }

    /// The published state once it includes this entry.
    ///
    /// # Errors
    /// [`Elapsed`] at the deadline.
    pub async fn wait_applied(&self, index: u64, deadline: Instant) -> Result<Arc<Published>, Elapsed> {
        self.inner.shared.board.wait_applied(index, deadline).await
    }

    /// The published state once it has this revision.
    ///
    /// # Errors
    /// [`Elapsed`] at the deadline.
    pub async fn wait_revision(&self, revision: u64, deadline: Instant) -> Result<Arc<Published>, Elapsed> {
        self.inner.shared.board.wait_revision(revision, deadline).await
    }

    /// The leader, waiting for one at most two longest election timeouts (P/R5). `None` at once if none
    /// has been known for longer than that already.
    pub async fn known_leader(&self, deadline: Instant) -> Option<u64> {
        if let Some(leader) = self.brief_status().leader {
            return Some(leader);
        }
        if self.is_cut_off() {
            return None;
        }
        let mut status = self.watch_status();
        let deadline = deadline.min(Instant::now() + self.patience());
        let known = status.wait_for(|status| status.leader.is_some() || status.failed.is_some());
        timeout_at(deadline, known).await.ok()?.ok()?.leader
    }

    /// Hands leadership to `target`, or to the best caught-up voter not in `exclude`, and waits until
    /// it leads.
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
            Some(target) if !is_heard(&before, target, self.lease()) => {
                return Err(TransferError::Silent { target });
            }
            Some(target) => target,
            None => best_successor(&before, exclude, self.lease()).ok_or(TransferError::NoCandidate)?,
        };
        let mut status = self.watch_status();
        self.inner.raft.trigger().transfer_leader(target).await.map_err(|_| TransferError::Stopped)?;
        let moved = status.wait_for(|status| {
            status.failed.is_some() || (status.vote.committed && status.vote.leadership > own)
        });
        match timeout_at(deadline, moved).await {
            Ok(Ok(status)) if status.failed.is_none() => Ok(status.vote.leadership),
            Ok(_) => Err(TransferError::Stopped),
            Err(_) => Err(TransferError::TimedOut { target }),
        }
    }

    /// Founds the cluster with all its voters (P/N3).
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

    /// The longest election timeout: the lease of a leader.
    pub fn lease(&self) -> Duration {
        self.inner.election_timeout_max
    }

    /// Whether the disk of a member is full, as it last said to this leader; or this node's own.
    pub fn has_full_disk(&self, raft_id: u64) -> bool {
        self.inner.rooms.full().contains(&raft_id)
    }

    /// Whether the leader may propose what makes the state grow (P/W5).
    pub fn room(&self) -> Room {
        self.inner.rooms.room()
    }

    /// Members whose disks are full: this node's own, and on the leader the others' as they last said.
    pub fn full_disks(&self) -> BTreeSet<u64> {
        self.inner.rooms.full()
    }

    /// What the log has on disk and ready for use.
    pub fn storage(&self) -> registry_wal::Statistics {
        self.inner.log.wal().statistics()
    }

    /// Free bytes of the log's file system; nothing if it does not say.
    pub fn free_bytes(&self) -> Option<u64> {
        self.inner.log.wal().free_bytes().ok()
    }

    /// Ends Raft on this node, then the log. Pending calls fail. When it returns, nothing of Raft uses the
    /// data folder any more.
    pub async fn shutdown(&self) {
        let end = async {
            if let Err(error) = self.inner.raft.shutdown().await {
                tracing::warn!(%error, "Raft did not shut down cleanly");
            }
            if let Err(error) = self.inner.log.barrier().wait().await {
                tracing::debug!(%error, "the log was already closed");
            }
        };
        // A log without room on its disk writes nothing, and Raft waits for it.
        if timeout(SHUTDOWN_LIMIT, end).await.is_err() {
            tracing::warn!("failed to flush the log");
        }
        self.inner.log.wal().close();
        self.inner.ending.wait(&self.inner.install_turn).await;
    }

    pub(super) fn patience(&self) -> Duration {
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

    pub(crate) fn rooms(&self) -> Rooms {
        self.inner.rooms.clone()
    }

    pub(crate) fn contact(&self) -> Contact {
        self.inner.contact.clone()
    }

    pub(super) fn append_room(&self) -> Arc<Semaphore> {
        self.inner.append_room.clone()
    }

    pub(crate) fn install_turn(&self) -> InstallTurn {
        self.inner.install_turn.clone()
    }
}
