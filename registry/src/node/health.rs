//! The data behind `/readyz` and `/metrics`.

use registry_state::{GuardState, State};

use crate::api::http::Health;
use crate::cluster::state::NodeState;
use crate::metrics::load::LoadView;
use crate::metrics::{Metrics, View};
use crate::process::memory;
use crate::raft::{Consensus, LogPosition, Role};
use crate::service::admission::Admission;
use crate::watch::Hub;

/// Samples the node's components on each scrape.
pub(super) struct NodeHealth {
    node_state: NodeState,
    metrics: Metrics,
    hub: Hub,
    admission: Admission,
}

impl NodeHealth {
    pub(super) fn new(node_state: NodeState, metrics: Metrics, hub: Hub, admission: Admission) -> Self {
        Self { node_state, metrics, hub, admission }
    }

    fn view(&self) -> View {
        let view = View {
            role: "none",
            ready: self.node_state.readiness().is_ok(),
            quarantined: self.node_state.quarantined().is_some(),
            stopping: self.node_state.lifecycle().is_stopping(),
            watchers: self.hub.open_watches() as u64,
            watch_queue_bytes: self.hub.queue_bytes() as u64,
            load: LoadView {
                under_way: self
                    .admission
                    .in_flight()
                    .map(|(class, count)| (class.label(), count as u64))
                    .collect(),
                delay: self.admission.delay(),
                ..LoadView::default()
            },
            ..View::default()
        };
        match self.node_state.consensus() {
            Some(consensus) => running(consensus, view),
            None => view,
        }
    }
}

fn running(consensus: &Consensus, view: View) -> View {
    let status = consensus.status();
    let published = consensus.published();
    let state = &published.state;
    let counts = state.counts();
    let index = |position: Option<LogPosition>| position.map_or(0, |position| position.index);
    let others = status.followers.keys().filter(|member| **member != status.raft_id);
    let held = state.guards().filter(|(_, guard)| matches!(guard, GuardState::Holding { .. })).count() as u64;
    View {
        role: match status.role {
            Role::Leader => "leader",
            Role::Follower => "follower",
            Role::Candidate => "candidate",
            Role::Learner => "learner",
            Role::Stopped => "none",
        },
        term: status.term,
        leader: status.leader.unwrap_or(0),
        last_log_index: status.last_log_index.unwrap_or(0),
        log_purged_index: index(status.purged),
        snapshot_index: index(status.snapshot),
        commit_index: index(status.committed),
        applied_index: published.applied_index(),
        replication_lag: others.filter_map(|member| Some((*member, status.lag(*member)?))).collect(),
        revision: state.revision(),
        services: state.service_count() as u64,
        instances: vec![
            ("starting", counts.starting.into()),
            ("up", counts.up.into()),
            ("draining", counts.draining.into()),
            ("down", counts.down.into()),
        ],
        leases: state.lease_count() as u64,
        protected_services: held,
        protected_leases: state.kept_leases() as u64,
        protected_instances: counts.protected.into(),
        overrides: state.override_count() as u64,
        load: capacity(consensus, state, view.load),
        ..view
    }
}

fn leads_majority(consensus: &Consensus) -> bool {
    let status = consensus.status();
    let is_acknowledged = status.last_quorum_acked.is_some() && !consensus.is_cut_off();
    status.leadership().is_some() && (is_acknowledged || status.membership.voters().len() == 1)
}

/// Adds quota and disk usage.
fn capacity(consensus: &Consensus, state: &State, load: LoadView) -> LoadView {
    let storage = consensus.storage();
    let quotas = &state.settings().quotas;
    LoadView {
        quotas: vec![
            ("instances", state.counts().total.into(), quotas.instances),
            ("services", state.live_service_count(), quotas.services),
            ("overrides", state.override_count() as u64, quotas.overrides),
            ("user_data_bytes", state.user_data_bytes(), quotas.user_data_bytes),
        ],
        disk_full: storage.headroom.full,
        log_stalled: storage.headroom.stalled,
        log_spare_segments: storage.headroom.spare_segments as u64,
        log_reserve_bytes: storage.headroom.reserve_bytes,
        log_bytes: storage.segment_bytes,
        log_queued_bytes: storage.queued_bytes,
        disk_free_bytes: consensus.free_bytes().unwrap_or(0),
        ..load
    }
}

impl Health for NodeHealth {
    fn readiness(&self) -> Result<(), String> {
        self.node_state.readiness()
    }

    fn metrics(&self) -> String {
        self.metrics.quorum(self.node_state.consensus().is_some_and(leads_majority));
        self.metrics
            .memory(memory::anonymous_bytes().unwrap_or(0), self.admission.memory_limit().unwrap_or(0));
        self.metrics.encode(&self.view()).unwrap_or_else(|error| {
            // Encoding into memory should not fail. Report it, because an empty page would look like a node
            // without metrics.
            format!("# failed to encode metrics: {error}\n# EOF\n")
        })
    }
}
