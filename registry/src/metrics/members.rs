//! Member health as probed by the leader. Empty on other nodes.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::MemberLabel;

/// Member health metrics. They are labelled by Raft ID, which is safe because a cluster has few members.
#[derive(Debug, Default)]
pub struct MemberMetrics {
    up: Family<MemberLabel, Gauge>,
    dead: Family<MemberLabel, Gauge>,
    quarantined: Family<MemberLabel, Gauge>,
    probe_failures: Family<MemberLabel, Counter>,
}

/// The gauge values of one member.
pub(crate) struct MemberSample {
    pub(crate) raft_id: u64,
    pub(crate) up: bool,
    pub(crate) dead: bool,
    pub(crate) quarantined: bool,
}

impl MemberMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Whether the member responded to the last probe (leader only)";
        registry.register("member_up", help, self.up.clone());
        let help = "Whether the member has been unreachable for dead_member_after (leader only)";
        registry.register("member_dead", help, self.dead.clone());
        let help = "Whether the member is quarantined (leader only)";
        registry.register("member_quarantined", help, self.quarantined.clone());
        let help = "Failed probes of the member since this node became leader (leader only)";
        registry.register("member_probe_failures", help, self.probe_failures.clone());
    }

    /// Counts a failed probe.
    pub fn probe_failed(&self, raft_id: u64) {
        self.probe_failures.get_or_create(&MemberLabel { raft_id }).inc();
    }

    /// Replaces the gauges of all members.
    pub(crate) fn set(&self, samples: impl Iterator<Item = MemberSample>) {
        for family in [&self.up, &self.dead, &self.quarantined] {
            family.clear();
        }
        for sample in samples {
            let set = |family: &Family<MemberLabel, Gauge>, value: bool| {
                family.get_or_create(&MemberLabel { raft_id: sample.raft_id }).set(value.into());
            };
            set(&self.up, sample.up);
            set(&self.dead, sample.dead);
            set(&self.quarantined, sample.quarantined);
        }
    }

    /// Removes all series, for when this node is not the leader.
    pub fn clear(&self) {
        for family in [&self.up, &self.dead, &self.quarantined] {
            family.clear();
        }
        self.probe_failures.clear();
    }
}
