//! Fast failover: replaces a crashed leader without waiting for its lease to expire.
//!
//! This module only decides when an election starts. Raft's voting rules still apply, and no response
//! depends on the leader lease, so a false alarm costs an election and nothing else. See
//! `docs/internals/failover.md`.

mod decision;
mod detector;
mod evidence;

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use registry_proto::internal as pb;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::decision::{Decision, Report, decide};
use self::detector::Detector;
pub(super) use self::evidence::Evidence;
use super::codec;
use super::consensus::Consensus;
use super::peers::{Peers, Purpose};
use super::types::RaftVote;

/// Polls of the voters after one crash, before the election timeout takes over.
const POLLS: usize = 3;
/// Interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a poll waits for all voters before it settles for a quorum of witnesses.
const STRAGGLER_WAIT: Duration = Duration::from_millis(20);
/// First delay before reconnecting to the leader. A new member learns the vote just before the address.
const MIN_RECONNECT_DELAY: Duration = Duration::from_millis(2);
/// The delay doubles up to this limit.
const MAX_RECONNECT_DELAY: Duration = Duration::from_millis(250);

impl Consensus {
    /// Monitors each leader that this node follows, until Raft stops. A node that does not run this task
    /// never witnesses a crash.
    pub(crate) async fn run_fast_failover(self, peers: Peers) {
        // Unlike the status, these metrics do not change with each log entry.
        let mut metrics = self.raft().server_metrics();
        let current = || {
            let metrics = self.raft().server_metrics();
            let metrics = metrics.borrow_watched();
            (metrics.vote, metrics.state)
        };
        loop {
            let (vote, state) = current();
            self.inner.evidence.retract();
            if state == ServerState::Leader && self.inner.evidence.replaced_leader(&vote).is_some() {
                tracing::info!(term = vote.leader_id.term, "fast failover completed");
                self.inner.metrics.fast_failover();
            }
            let changed = async {
                while metrics.changed().await.is_ok() {
                    if current() != (vote, state) {
                        return true;
                    }
                }
                false
            };
            let monitor = Monitor { consensus: &self, peers: &peers, leader: vote };
            tokio::select! {
                biased;
                is_running = changed => if !is_running { return },
                () = monitor.run(), if state == ServerState::Follower && vote.is_committed() => {}
            }
        }
    }

    /// Waits briefly for an unreachable leader to be replaced, if a fast failover is possible. Returns true
    /// if this node no longer follows `leader`.
    pub(crate) async fn wait_for_failover(&self, leader: u64, deadline: Instant) -> bool {
        let mut status = self.watch_leader();
        let deadline = deadline.min(Instant::now() + self.detection_timeout());
        tokio::select! {
            biased;
            replaced = status.wait_for(|status| status.leader != Some(leader)) => replaced.is_ok(),
            _ = timeout_at(deadline, self.inner.evidence.disarmed()) => false,
        }
    }

    /// Checks a leader that another voter reports as crashed. Returns true if this node is a witness too.
    pub(super) async fn confirm_crash(&self, leader: &RaftVote) -> bool {
        let confirmed = self.inner.evidence.confirm(leader, &self.inner.contact);
        timeout(self.detection_timeout(), confirmed).await.unwrap_or(false)
    }

    fn detection_timeout(&self) -> Duration {
        self.lease() / 3
    }
}

/// A follower's monitoring of one leadership.
struct Monitor<'a> {
    consensus: &'a Consensus,
    peers: &'a Peers,
    leader: RaftVote,
}

impl Monitor<'_> {
    /// Runs until it is dropped.
    async fn run(&self) {
        let evidence = &self.consensus.inner.evidence;
        let mut delay = MIN_RECONNECT_DELAY;
        loop {
            if let Some(detector) = Detector::connect(self.peers, self.leader.leader_id.node_id).await {
                evidence.set_armed(true);
                detector.disconnected(evidence.check_requests()).await;
                self.fail_over(&detector).await;
            }
            evidence.set_armed(false);
            sleep(delay).await;
            delay = (2 * delay).min(MAX_RECONNECT_DELAY);
        }
    }

    async fn fail_over(&self, detector: &Detector<'_>) {
        for _ in 0..POLLS {
            // Checked for each poll: an append that was still in flight invalidates earlier evidence.
            if !detector.has_crashed().await {
                return;
            }
            self.consensus.inner.evidence.record_crash(self.leader);
            let decision = self.poll().await;
            tracing::info!(
                leader = self.leader.leader_id.node_id,
                ?decision,
                "the leader appears to have crashed"
            );
            if decision == Decision::Successor(self.consensus.raft_id()) {
                self.campaign().await;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Collects reports from all voters except the leader.
    async fn poll(&self) -> Decision {
        let started = Instant::now();
        let membership = self.consensus.status().membership;
        let leader = codec::leadership_from_raft(&self.leader.leader_id);
        let voters = membership.voters().into_iter().filter(|voter| *voter != leader.node);
        let mut pending: FuturesUnordered<_> = voters.map(|voter| self.report(voter)).collect();
        let mut reports = Vec::new();
        loop {
            let decision = decide(leader, &membership.configs, &reports);
            let wait = match decision {
                Decision::Superseded => return decision,
                Decision::Successor(_) => STRAGGLER_WAIT,
                Decision::NoQuorum => 2 * self.consensus.detection_timeout(),
            };
            match timeout_at(started + wait, pending.next()).await {
                Ok(Some(report)) => reports.extend(report),
                Ok(None) | Err(_) => return decision,
            }
        }
    }

    /// Requests a report with a pre-vote, which changes no state and which every version responds to.
    async fn report(&self, voter: u64) -> Option<Report> {
        let own = self.consensus.raft_id();
        let vote = RaftVote::new(self.leader.leader_id.term.saturating_add(1), own);
        let request = pb::PreVoteRequest {
            header: Some(self.peers.header(voter)),
            vote: Some(codec::vote_to_proto(&vote)),
            // Affects only `granted`, which is not used.
            last_log_id: None,
            crashed_leader: Some(codec::vote_to_proto(&self.leader)),
        };
        let response = if voter == own {
            self.consensus.serve_pre_vote(request).await.ok()?
        } else {
            self.peers.client(voter, Purpose::Control)?.pre_vote(request).await.ok()?.into_inner()
        };
        Some(Report {
            voter,
            vote: codec::leadership_from_raft(&codec::vote_from_proto(response.vote).ok()?.leader_id),
            last_log: response.last_log_id.map(|id| codec::position_from_raft(&codec::log_id_from_proto(id))),
            is_witness: response.crash_witnessed,
        })
    }

    async fn campaign(&self) {
        let inner = &self.consensus.inner;
        if !inner.evidence.begin_campaign(self.leader, &inner.contact) {
            return;
        }
        // Raft ignores the request if its vote has changed in the meantime.
        let request = TransferLeaderRequest::new(self.leader, inner.raft_id, None);
        if let Ok(Err(error)) = inner.raft.handle_transfer_leader(request).await {
            tracing::debug!(?error, "fast failover election was not started");
        }
    }
}
