//! Metrics of the membership controller. The gauges are set only on the leader.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::signed;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct StepLabels {
    step: &'static str,
    outcome: &'static str,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PlaceLabel {
    place: &'static str,
}

/// Gauges and counters of the membership.
#[derive(Debug, Default)]
pub struct MembershipMetrics {
    steps: Family<StepLabels, Counter>,
    members: Family<PlaceLabel, Gauge>,
    joint: Gauge,
    voters_target: Gauge,
}

/// The gauge values of the membership.
pub(crate) struct MembershipSample {
    pub(crate) voters: usize,
    pub(crate) learners: usize,
    pub(crate) admitted: usize,
    pub(crate) is_joint: bool,
    pub(crate) voters_target: usize,
}

impl MembershipMetrics {
    pub(super) fn register(&self, registry: &mut Registry) {
        let help = "Membership changes attempted by this node as leader, by step and outcome";
        registry.register("membership_steps", help, self.steps.clone());
        let help = "Number of members by role: voter, learner or admitted (leader only)";
        registry.register("members", help, self.members.clone());
        let help = "Whether the membership is a joint configuration (leader only)";
        registry.register("membership_joint", help, self.joint.clone());
        let help = "Target number of voters (leader only)";
        registry.register("membership_voters_target", help, self.voters_target.clone());
    }

    /// Counts an attempted membership step; `outcome` is `done` or `failed`.
    pub fn step(&self, step: &'static str, outcome: &'static str) {
        self.steps.get_or_create(&StepLabels { step, outcome }).inc();
    }

    /// Sets the gauges; `None` clears them.
    pub(crate) fn set(&self, sample: Option<MembershipSample>) {
        let Some(sample) = sample else {
            self.members.clear();
            self.joint.set(0);
            self.voters_target.set(0);
            return;
        };
        for (place, count) in
            [("voter", sample.voters), ("learner", sample.learners), ("admitted", sample.admitted)]
        {
            self.members.get_or_create(&PlaceLabel { place }).set(signed(count as u64));
        }
        self.joint.set(sample.is_joint.into());
        self.voters_target.set(signed(sample.voters_target as u64));
    }
}
