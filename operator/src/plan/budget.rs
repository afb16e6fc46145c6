//! Role labels and the disruption budget for voters.
//!
//! The pod template labels every pod as a voter, so pods are protected from creation, even while the operator
//! is down. Learners are relabeled, which the disruption controller notices only when the budget is written.
//! The budget always allows at most one eviction, and none while a voter is down: `minAvailable` is raised by
//! the number of pods that are labeled as voters but do not vote.

use std::collections::BTreeSet;

use crate::crd::status::Progressing;
use crate::observed::{ObservedPod, Role};

use super::Step;
use super::flow::{Activity, Flow};
use super::members::promotion;
use super::view::{Settled, majority, node_report};

/// The number of voters that evictions must leave running. `None` for a single voter, which a budget would
/// make impossible to evict.
pub(super) fn min_available(voters: usize) -> Option<usize> {
    (voters > 1).then(|| majority(voters).max(voters - 1))
}

/// Keeps the labels and the budget consistent with the voter set. A pod is protected before its promotion and
/// until after its demotion.
pub(super) fn protect(settled: Settled<'_>) -> Flow {
    let seen = settled.view.seen;
    let promoted: BTreeSet<u64> =
        promotion(settled).map(|next| next.raft_ids.into_iter().collect()).unwrap_or_default();
    let voters_after = settled.voters.len().max(promotion(settled).map_or(0, |next| next.voters));
    let mut pods: Vec<&ObservedPod> = seen.pods.iter().filter(|pod| !pod.deleting).collect();
    pods.sort_by_key(|pod| pod.ordinal);
    let wanted = |pod: &ObservedPod| role(settled, pod, &promoted);
    let relabel = |pod: &ObservedPod, role: Role| {
        let step = Step::RelabelPod { name: pod.name.clone(), uid: pod.uid.clone(), role };
        Flow::step(step, reason(settled), Some(&pod.name))
    };
    let demoted =
        pods.iter().find(|pod| wanted(pod) == Some(Role::Learner) && pod.role != Some(Role::Learner));
    if let Some(pod) = demoted {
        return relabel(pod, Role::Learner);
    }
    // A non-voter that is labeled as a voter could be counted in place of a voter that is down.
    let is_counted = |pod: &&&ObservedPod| wanted(pod).or(pod.role) == Some(Role::Voter);
    let non_voters = pods.iter().filter(is_counted).filter(|pod| !votes(settled, pod)).count();
    let is_learner = |pod: &&ObservedPod| wanted(pod).or(pod.role) == Some(Role::Learner);
    let mut learners: Vec<&str> =
        pods.iter().copied().filter(is_learner).map(|pod| pod.uid.as_str()).collect();
    learners.sort_unstable();
    let required = min_available(settled.voters.len()).unwrap_or(0) + non_voters;
    let min = (voters_after > 1).then_some(required);
    let budget_flow = budget(settled, learners.join(","), min);
    if budget_flow != Flow::Nothing {
        return budget_flow;
    }
    let protected = pods.iter().find(|pod| wanted(pod) == Some(Role::Voter) && pod.role != Some(Role::Voter));
    protected.map_or(Flow::Nothing, |pod| relabel(pod, Role::Voter))
}

fn budget(settled: Settled<'_>, learners: String, min: Option<usize>) -> Flow {
    let seen = settled.view.seen;
    let current = &seen.budget;
    if current.deleting {
        return Flow::Hold(Activity::new(reason(settled), "the disruption budget is being deleted"));
    }
    if current.is_foreign || seen.is_refused(&seen.label("PodDisruptionBudget")) {
        // A condition reports this. The existing budget may well be adequate.
        return Flow::Nothing;
    }
    let Some(min) = min.filter(|_| seen.spec.wants_budget) else {
        return if current.is_ours {
            Flow::step(Step::DeleteBudget, reason(settled), None)
        } else {
            Flow::Nothing
        };
    };
    let min_available = u32::try_from(min).unwrap_or(u32::MAX);
    let is_up_to_date = current.is_ours
        && current.min_available == Some(min_available)
        && current.learners.as_deref().unwrap_or_default() == learners;
    if is_up_to_date {
        return Flow::Nothing;
    }
    Flow::step(Step::WriteBudget { min_available, learners }, reason(settled), None)
}

/// The desired role label of a pod, or `None` to keep the current one.
fn role(settled: Settled<'_>, pod: &ObservedPod, promoted: &BTreeSet<u64>) -> Option<Role> {
    let votes = votes(settled, pod);
    match node_report(pod) {
        // The pod cannot be promoted until it responds, so the budget must not wait for it.
        None if !votes => Some(Role::Learner),
        // The pod's current identity is unknown. Without a label, it could always be evicted.
        None => pod.role.is_none().then_some(Role::Voter),
        Some(node) if votes || promoted.contains(&node.raft_id) => Some(Role::Voter),
        Some(_) => Some(Role::Learner),
    }
}

/// Whether the node in this pod is currently a voter.
fn votes(settled: Settled<'_>, pod: &ObservedPod) -> bool {
    let votes = settled.voters_in(pod);
    match node_report(pod) {
        Some(node) => votes.contains(&node.raft_id) && !settled.has_lost_disk(node.raft_id),
        None => !votes.is_empty(),
    }
}

/// Attributes label and budget changes to the scaling operation in progress, if any.
fn reason(settled: Settled<'_>) -> Progressing {
    let wanted = settled.view.seen.spec.replicas as usize;
    match settled.voters.len().cmp(&wanted) {
        std::cmp::Ordering::Less => Progressing::ScalingUp,
        std::cmp::Ordering::Greater => Progressing::ScalingDown,
        std::cmp::Ordering::Equal => Progressing::ApplyingObjects,
    }
}
