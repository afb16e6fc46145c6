//! Converts openraft's metrics to [`RaftStatus`].

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use openraft::alias::WatchReceiverOf;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::{RaftMetrics, ServerState};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::codec;
use super::consensus::RaftHandle;
use super::contact::LeaderContact;
use super::network::phase::Quorum;
use super::network::transfers::Transfers;
use super::status::{Failure, Follower, Leadership, Membership, RaftStatus, Role};
use super::ticks::needs_ticks;
use super::types::{StoredMembership, TypeConfig as C};
use crate::metrics::Metrics;
use crate::raft::peers::Peers;

/// Publishes every change of the status, and separately the changes of leadership.
pub(crate) type StatusSenders = (watch::Sender<RaftStatus>, watch::Sender<RaftStatus>);

/// Converts the current metrics on demand.
pub(crate) struct StatusMapper {
    pub(crate) raft: RaftHandle,
    /// A borrow blocks Raft, so it must not outlast one mapping.
    pub(crate) metrics: WatchReceiverOf<C, RaftMetrics<C>>,
    pub(crate) contact: LeaderContact,
    pub(crate) failure: Arc<OnceLock<Failure>>,
    /// Updated with the time of the last quorum acknowledgement.
    pub(crate) quorum: Quorum,
    /// Outgoing snapshot transfers.
    pub(crate) transfers: Transfers,
    /// A follower forgets a leader that has been silent for this long (P/R5).
    pub(crate) leader_timeout: Duration,
    /// Caches the last conversion, because the membership rarely changes and the status is read often.
    pub(crate) membership: Mutex<Option<MappedMembership>>,
}

/// An openraft membership, whether it is committed, and its converted form.
type MappedMembership = (Arc<StoredMembership>, bool, Arc<Membership>);

impl StatusMapper {
    pub(crate) fn status(&self) -> RaftStatus {
        let metrics = self.metrics.borrow_watched();
        self.map(&metrics, Arc::new(followers(&metrics, &self.transfers)))
    }

    /// The status without `followers`, which needs no allocation.
    pub(crate) fn brief_status(&self) -> RaftStatus {
        static NONE: LazyLock<Arc<BTreeMap<u64, Follower>>> = LazyLock::new(Arc::default);
        self.map(&self.metrics.borrow_watched(), NONE.clone())
    }

    /// This node's leadership, while it believes that it is the leader.
    pub(crate) fn leadership(&self) -> Option<Leadership> {
        let metrics = self.metrics.borrow_watched();
        let is_leader = metrics.state == ServerState::Leader && metrics.running_state.is_ok();
        (is_leader && metrics.vote.is_committed())
            .then(|| codec::leadership_from_raft(&metrics.vote.leader_id))
    }

    fn membership(&self, metrics: &RaftMetrics<C>) -> Arc<Membership> {
        let stored = &metrics.membership_config;
        let committed = stored.log_id() == metrics.committed_membership_config.log_id();
        let mut last = self.membership.lock();
        match last.as_ref() {
            Some((known, was_committed, mapped))
                if Arc::ptr_eq(known, stored) && *was_committed == committed =>
            {
                mapped.clone()
            }
            _ => {
                let mapped = Arc::new(codec::membership_from_raft(stored, committed));
                *last = Some((stored.clone(), committed, mapped.clone()));
                mapped
            }
        }
    }

    fn map(&self, metrics: &RaftMetrics<C>, followers: Arc<BTreeMap<u64, Follower>>) -> RaftStatus {
        let failed = self.failed(&metrics.running_state);
        let vote = codec::vote_from_raft(&metrics.vote);
        let position = |id: &Option<_>| id.as_ref().map(codec::position_from_raft);
        RaftStatus {
            raft_id: metrics.id,
            role: if failed.is_some() { Role::Stopped } else { role(metrics.state) },
            term: metrics.current_term,
            vote,
            leader: metrics.current_leader.filter(|leader| {
                let heard = || self.contact.last_heard(vote.leadership);
                *leader == metrics.id || heard().is_some_and(|at| at.elapsed() < self.leader_timeout)
            }),
            leader_contact: self.contact.last_heard(vote.leadership),
            membership: self.membership(metrics),
            last_log_index: metrics.last_log_index,
            committed: position(&metrics.local_committed),
            applied: position(&metrics.last_applied),
            snapshot: position(&metrics.snapshot),
            purged: position(&metrics.purged),
            last_quorum_acked: metrics.last_quorum_acked.as_ref().map(|at| at.0),
            followers,
            failed,
        }
    }

    fn failed(&self, running: &Result<(), Fatal<C>>) -> Option<Failure> {
        let fatal = running.as_ref().err()?;
        if let Some(known) = self.failure.get() {
            return Some(known.clone());
        }
        Some(match fatal {
            Fatal::Stopped => Failure::Stopped,
            Fatal::StorageError(error) => Failure::Storage(error.to_string()),
            Fatal::Panicked => Failure::Panicked("see the panic message above".to_owned()),
        })
    }
}

fn role(state: ServerState) -> Role {
    match state {
        ServerState::Learner => Role::Learner,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Leader => Role::Leader,
        ServerState::Shutdown => Role::Stopped,
    }
}

fn followers(metrics: &RaftMetrics<C>, transfers: &Transfers) -> BTreeMap<u64, Follower> {
    let mut followers: BTreeMap<u64, Follower> = BTreeMap::new();
    for (id, matched) in metrics.replication.iter().flatten() {
        followers.entry(*id).or_default().matched = matched.as_ref().map(codec::position_from_raft);
    }
    for (id, acked) in metrics.heartbeat.iter().flatten() {
        followers.entry(*id).or_default().last_contact = acked.as_ref().map(|at| at.0);
    }
    for (id, follower) in &mut followers {
        follower.snapshot_percent = transfers.percent(*id);
    }
    followers
}

/// Keeps the status and the peer addresses up to date until Raft stops.
pub(crate) async fn track_status(
    mapper: Arc<StatusMapper>,
    (status, leader): StatusSenders,
    peers: Peers,
    metrics: Metrics,
) {
    let mut changes = mapper.raft.metrics();
    // A restarted follower needs its leader's address before openraft has made any call.
    update_endpoints(&peers, &status.borrow());
    let mut is_ticking = true;
    loop {
        let next = mapper.status();
        let previous = status.borrow().clone();
        if next.membership != previous.membership {
            update_endpoints(&peers, &next);
        }
        record_transitions(&metrics, &previous, &next);
        mapper.quorum.update(&next, Instant::now());
        if let (Some(leadership), Some(at)) = (next.leadership(), next.last_quorum_acked) {
            mapper.contact.record_quorum_ack(leadership, at);
        }
        let stopped = next.failed.is_some();
        if needs_ticks(&next, mapper.leader_timeout / 4) != is_ticking {
            is_ticking = !is_ticking;
            mapper.raft.runtime_config().tick(is_ticking);
        }
        if (next.role, next.vote, next.leader) != (previous.role, previous.vote, previous.leader) || stopped {
            leader.send_replace(next.clone());
        }
        status.send_if_modified(|current| {
            let changed = *current != next;
            *current = next;
            changed
        });
        if stopped {
            return;
        }
        // A silent leader does not change the metrics, so also check periodically.
        if let Ok(Err(_)) = timeout(mapper.leader_timeout / 4, changes.changed()).await {
            let reason = Failure::Panicked("Raft stopped unexpectedly".to_owned());
            status.send_modify(|current| {
                current.role = Role::Stopped;
                current.failed.get_or_insert(reason);
            });
            leader.send_replace(status.borrow().clone());
            return;
        }
    }
}

fn update_endpoints(peers: &Peers, status: &RaftStatus) {
    let members = &status.membership.members;
    if members.is_empty() {
        return;
    }
    for (id, member) in members {
        peers.set_endpoint(*id, &member.peer_endpoint);
    }
    peers.retain(|id| members.contains_key(&id));
}

fn record_transitions(metrics: &Metrics, previous: &RaftStatus, next: &RaftStatus) {
    if next.role == Role::Candidate && (previous.role != Role::Candidate || previous.term != next.term) {
        metrics.election();
    }
    if previous.leader.is_some() && next.leader.is_none() {
        metrics.heartbeat_timeout();
    }
    if previous.vote != next.vote && next.vote.committed {
        let leadership = next.vote.leadership;
        tracing::info!(leader = leadership.node, term = leadership.term, "a leader was elected");
    }
}
