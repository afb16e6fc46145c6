//! Tracks members over time and builds the planner's [`View`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use registry_proto::internal::NodeState;
use registry_state::{MembershipOwner, State};
use tokio::time::Instant;

use super::plan::{MemberView, View};
use crate::cluster::health::MemberReport;
use crate::raft::{Leadership, RaftStatus};

/// Entries that a member may be behind and still count as caught up.
pub(super) const CAUGHT_UP_ENTRIES: u64 = 1_000;
/// Backoff after a failure to add a learner.
const ADD_LEARNER_BACKOFF: Duration = Duration::from_secs(2);

/// Timers local to one leadership. A new leader restarts them, which can only delay a step.
#[derive(Debug, Default)]
pub(super) struct Observations {
    leadership: Option<Leadership>,
    /// When each admitted member was first seen outside the Raft membership.
    waiting: BTreeMap<u64, Instant>,
    /// Since when each member has been continuously caught up.
    caught_up: BTreeMap<u64, Instant>,
    /// End of the backoff for members that could not be added as learners.
    backoff_until: BTreeMap<u64, Instant>,
    /// Number of evictions per node name.
    evictions: BTreeMap<String, u32>,
}

/// The leader's inputs at one instant.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample<'a> {
    /// The Raft status.
    pub status: &'a RaftStatus,
    /// The applied state.
    pub state: &'a State,
    /// Probe results.
    pub reports: &'a BTreeMap<u64, MemberReport>,
    /// The duration of Raft's leader lease.
    pub lease: Duration,
    /// The time of the sample.
    pub now: Instant,
}

impl Sample<'_> {
    /// Whether a member currently responds to heartbeats and probes.
    fn is_responsive(&self, raft_id: u64) -> bool {
        let follower = self.status.followers.get(&raft_id).and_then(|follower| follower.last_contact);
        let has_raft_contact =
            follower.is_some_and(|at| self.now.saturating_duration_since(at) <= 2 * self.lease);
        let is_healthy = |report: &MemberReport| {
            report.failures_in_row == 0
                && report.quarantine().is_none()
                && report.answer.as_ref().is_some_and(|response| !response.stopping)
        };
        has_raft_contact && self.reports.get(&raft_id).is_none_or(is_healthy)
    }

    fn is_caught_up(&self, raft_id: u64) -> bool {
        self.is_responsive(raft_id) && self.status.lag(raft_id).is_some_and(|lag| lag <= CAUGHT_UP_ENTRIES)
    }
}

impl Observations {
    /// Updates the timers and builds the view. A change of leadership resets all timers.
    pub(super) fn view(&mut self, leadership: Leadership, sample: Sample<'_>) -> View {
        if self.leadership != Some(leadership) {
            *self = Self { leadership: Some(leadership), ..Self::default() };
        }
        let in_raft = &sample.status.membership.members;
        let admitted: BTreeSet<u64> = sample.state.members().map(|member| member.raft_id).collect();
        let all: BTreeSet<u64> = admitted.iter().chain(in_raft.keys()).copied().collect();
        self.retain(&all);
        for id in &all {
            if in_raft.contains_key(id) {
                self.waiting.remove(id);
            } else {
                self.waiting.entry(*id).or_insert(sample.now);
            }
            if *id == sample.status.raft_id || sample.is_caught_up(*id) {
                self.caught_up.entry(*id).or_insert(sample.now);
            } else {
                self.caught_up.remove(id);
            }
        }
        let settings = sample.state.settings();
        View {
            own: sample.status.raft_id,
            is_autopilot: settings.owner() == MembershipOwner::Autopilot,
            voters_target: settings.voters_target as usize,
            promote_after: Duration::from_millis(settings.promote_after_ms),
            admission_timeout: Duration::from_millis(settings.admission_timeout_ms),
            configs: sample.status.membership.configs.clone(),
            is_committed: sample.status.membership.committed,
            members: all.into_iter().map(|id| (id, self.member(id, sample, &admitted))).collect(),
        }
    }

    fn member(&self, id: u64, sample: Sample<'_>, admitted: &BTreeSet<u64>) -> MemberView {
        let report = sample.reports.get(&id);
        let since = |at: Option<&Instant>| at.map(|at| sample.now.saturating_duration_since(*at));
        let in_raft = sample.status.membership.members.get(&id);
        let name = match (sample.state.member(id), in_raft) {
            (Some(member), _) => member.node_id.to_string(),
            (None, Some(member)) => member.name.clone(),
            (None, None) => String::new(),
        };
        let occupant = report.and_then(|report| report.occupant.as_ref());
        MemberView {
            is_admitted: admitted.contains(&id),
            is_in_raft: in_raft.is_some(),
            is_heard: id == sample.status.raft_id || sample.is_responsive(id),
            is_dead: report.is_some_and(|report| report.is_dead),
            has_lost_disk: occupant.is_some_and(|occupant| {
                occupant.raft_id == id && matches!(occupant.state, NodeState::DiskLost | NodeState::Removed)
            }),
            silent_for: since(report.and_then(|report| report.failing_since.as_ref())).unwrap_or_default(),
            caught_up_for: since(self.caught_up.get(&id)),
            waiting_for: since(self.waiting.get(&id)).unwrap_or_default(),
            is_resting: self.backoff_until.get(&id).is_some_and(|until| *until > sample.now),
            setbacks: self.evictions.get(&name).copied().unwrap_or(0),
            name,
        }
    }

    /// How long this leader has seen a member caught up.
    pub(super) fn caught_up_for(&self, raft_id: u64) -> Option<Duration> {
        self.caught_up.get(&raft_id).map(Instant::elapsed)
    }

    /// Starts the backoff after a failure to add the member as a learner.
    pub(super) fn back_off(&mut self, raft_id: u64) {
        self.backoff_until.insert(raft_id, Instant::now() + ADD_LEARNER_BACKOFF);
    }

    /// Counts an eviction. The next member with this name must be stable for longer, which dampens flapping.
    pub(super) fn count_eviction(&mut self, name: &str) {
        let count = self.evictions.entry(name.to_owned()).or_default();
        *count = count.saturating_add(1);
        // Bounds the map.
        while self.evictions.len() > 1_024 {
            self.evictions.pop_first();
        }
    }

    fn retain(&mut self, members: &BTreeSet<u64>) {
        for times in [&mut self.waiting, &mut self.caught_up, &mut self.backoff_until] {
            times.retain(|id, _| members.contains(id));
        }
    }
}
