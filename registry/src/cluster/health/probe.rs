//! Probes all members in rounds while this node leads.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use futures::StreamExt;
use registry_proto::internal::ProbeRequest;
use tokio::time::{Instant, sleep_until, timeout};

use super::report::{Outcome, interval};
use super::stall::{CHECK_INTERVAL, StallDetector};
use super::{MemberHealth, ProbeResults, divergence};
use crate::raft::Leadership;
use crate::raft::peers::{PeerClient, Purpose};

/// Maximum probes in flight. This exceeds the number of members unless many are awaiting admission.
const MAX_CONCURRENT_PROBES: usize = 16;

/// Probe interval while a member is not ready, so that the status promptly shows when it is.
const UNREADY_INTERVAL: Duration = Duration::from_millis(100);

/// A member to probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) node_id: String,
    disk_id: String,
    endpoint: String,
}

type Targets = BTreeMap<u64, Target>;

/// The results of one round: Raft ID, send time and outcome of each probe.
type Round = Vec<(u64, Instant, Outcome)>;

/// Clients for members that are not in the Raft membership yet. `Peers` keeps clients only for those that
/// are.
#[derive(Default)]
pub(super) struct NonRaftClients {
    clients: BTreeMap<u64, (String, PeerClient)>,
}

impl MemberHealth {
    /// Probes the members whenever this node is the leader. Never returns.
    pub async fn run(&self) -> Infallible {
        let mut status = self.shared.consensus.watch_leader();
        let mut non_raft = NonRaftClients::default();
        loop {
            let is_raft_running = status.wait_for(|status| status.leadership().is_some()).await.is_ok();
            match self.shared.consensus.leadership() {
                Some(leadership) => self.probe_while_leading(leadership, &mut non_raft).await,
                // Raft has stopped, so the node is about to stop too.
                None if !is_raft_running => std::future::pending().await,
                None => {}
            }
            self.reset(None);
        }
    }

    /// Probes until `leadership` ends.
    async fn probe_while_leading(&self, leadership: Leadership, non_raft: &mut NonRaftClients) {
        self.reset(Some(leadership));
        let mut stall = StallDetector::new(self.shared.clock.boot());
        while self.shared.consensus.leadership() == Some(leadership) {
            let dead_after = self.dead_after();
            let period = interval(dead_after);
            let started = Instant::now();
            let targets = self.targets();
            non_raft.clients.retain(|id, _| targets.contains_key(id));
            let (round, stalled) =
                self.detect_stall(&mut stall, self.round(&targets, non_raft, period)).await;
            if stalled {
                self.reset_failures();
            } else {
                self.record_round(&targets, round, dead_after);
            }
            let has_unready =
                self.shared.results.lock().reports.values().any(|report| report.not_ready().is_some());
            let next = started + if has_unready { UNREADY_INTERVAL } else { period };
            if self.detect_stall(&mut stall, sleep_until(next)).await.1 {
                self.reset_failures();
            }
        }
    }

    /// Awaits `future`, and also returns whether this process stalled meanwhile.
    async fn detect_stall<T>(&self, stall: &mut StallDetector, future: impl Future<Output = T>) -> (T, bool) {
        let mut stalled = false;
        let mut future = std::pin::pin!(future);
        loop {
            let result = timeout(CHECK_INTERVAL, &mut future).await;
            stalled |= stall.check(self.shared.clock.boot());
            if let Ok(value) = result {
                return (value, stalled);
            }
        }
    }

    fn dead_after(&self) -> Duration {
        let published = self.shared.consensus.published();
        Duration::from_millis(published.state.settings().dead_member_after_ms)
    }

    /// All members but this node: the Raft membership, which has the current addresses, plus those being admitted.
    pub(super) fn targets(&self) -> Targets {
        let published = self.shared.consensus.published();
        let status = self.shared.consensus.status();
        let in_raft = status.membership.members.iter().map(|(id, member)| {
            let target = Target {
                node_id: member.name.clone(),
                disk_id: member.disk_id.clone(),
                endpoint: member.peer_endpoint.clone(),
            };
            (*id, target)
        });
        let in_state = published.state.members().map(|member| {
            let target = Target {
                node_id: member.node_id.to_string(),
                disk_id: member.disk_id.to_string(),
                endpoint: member.peer_endpoint.to_string(),
            };
            (member.raft_id, target)
        });
        in_state.chain(in_raft).filter(|(id, _)| *id != status.raft_id).collect()
    }

    pub(super) async fn round(
        &self,
        targets: &Targets,
        non_raft: &mut NonRaftClients,
        limit: Duration,
    ) -> Round {
        let probes: Vec<_> = targets
            .iter()
            .map(|(id, target)| {
                let pooled = self.shared.peers.client(*id, Purpose::Control);
                let client = pooled.unwrap_or_else(|| non_raft.client(self, *id, &target.endpoint));
                self.probe(*id, target, client, limit)
            })
            .collect();
        futures::stream::iter(probes).buffer_unordered(MAX_CONCURRENT_PROBES).collect().await
    }

    async fn probe(
        &self,
        id: u64,
        target: &Target,
        mut client: PeerClient,
        limit: Duration,
    ) -> (u64, Instant, Outcome) {
        let request = ProbeRequest { header: Some(self.shared.peers.header(id)) };
        let sent = Instant::now();
        let outcome = match timeout(limit, client.probe(request)).await {
            Ok(Ok(response)) => {
                let response = response.into_inner();
                if response.identity.as_ref().is_some_and(|found| found.node_id != target.node_id) {
                    // The address now belongs to another node. Without a redial, the connection would stay on
                    // it forever.
                    self.shared.peers.redial(id, Purpose::Control).await;
                }
                Outcome::of(response, id, &target.disk_id)
            }
            Ok(Err(status)) => {
                tracing::trace!(member = id, %status, "probe failed");
                Outcome::Silent
            }
            Err(_) => Outcome::Silent,
        };
        (id, sent, outcome)
    }

    /// Discards all results when a leadership begins or ends.
    fn reset(&self, leadership: Option<Leadership>) {
        *self.shared.results.lock() = ProbeResults { leadership, ..ProbeResults::default() };
        self.shared.metrics.members().clear();
    }

    /// Restarts every member's failure count after this process has stalled.
    fn reset_failures(&self) {
        tracing::info!("process stalled for more than a second; resetting member failure timers");
        self.shared.results.lock().reports.values_mut().for_each(super::MemberReport::reset_failures);
    }

    fn record_round(&self, targets: &Targets, round: Round, dead_after: Duration) {
        let now = Instant::now();
        let mut results = self.shared.results.lock();
        results.reports.retain(|id, _| targets.contains_key(id));
        results.diverged.retain(|id| targets.contains_key(id));
        for (id, sent, outcome) in round {
            let Some(target) = targets.get(&id) else { continue };
            if !matches!(outcome, Outcome::Responded(_)) {
                self.shared.metrics.members().probe_failed(id);
            }
            let report = results.reports.entry(id).or_default();
            let was_dead = report.is_dead;
            report.record(outcome, sent, now, dead_after);
            match (was_dead, report.is_dead) {
                (false, true) => {
                    tracing::warn!(member = id, node = target.node_id, after = ?dead_after, "member is not responding to probes; marking it DEAD")
                }
                (true, false) => {
                    tracing::info!(member = id, node = target.node_id, "DEAD member is responding again")
                }
                _ => {}
            }
        }
        self.compare(&mut results, targets);
        self.shared.metrics.members().show(&results.reports);
    }

    /// Compares the newest state hashes. Divergence is a bug, which is reported but not repaired (P/O4).
    fn compare(&self, results: &mut ProbeResults, targets: &Targets) {
        let published = self.shared.consensus.published();
        let ProbeResults { reports, diverged, .. } = results;
        for divergence::Change { raft_id, agrees, index } in
            divergence::compare(reports, &published.hash_marks, diverged)
        {
            let node = targets.get(&raft_id).map_or("", |target| &target.node_id);
            if agrees {
                tracing::warn!(member = raft_id, node, "member state matches the leader's again");
            } else {
                tracing::error!(
                    member = raft_id,
                    node,
                    index,
                    "member state differs from the leader's at the same log index; please report this bug"
                );
            }
        }
        self.shared.metrics.state_divergence(results.diverged.len() as u64);
    }
}

impl NonRaftClients {
    fn client(&mut self, health: &MemberHealth, id: u64, endpoint: &str) -> PeerClient {
        let known = self.clients.get(&id).filter(|(known, _)| known == endpoint);
        match known {
            Some((_, client)) => client.clone(),
            None => {
                let client = health.shared.peers.client_at(endpoint);
                self.clients.insert(id, (endpoint.to_owned(), client.clone()));
                client
            }
        }
    }
}
