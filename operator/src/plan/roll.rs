//! Rolling restarts. Pods restart one at a time, each after a quorum check against live Raft state.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::crd::status::Progressing;
use crate::observed::{NodeState, ObservedPod};

use super::Step;
use super::flow::{Activity, Flow};
use super::members::transfer_leadership;
use super::objects::{pod_label, refusal};
use super::view::{Settled, View, is_certainly_down, is_host_unreachable, node_report};

/// Age after which a running pod that is neither responding nor ready counts as stuck. A node responds to the
/// operator long before it has read its log.
const NEVER_READY_AFTER: Duration = Duration::from_secs(60);

/// Replaces pods that are both broken and outdated, because the new spec may fix them. This runs before every
/// rule that would wait for them. In a bootstrapped cluster, it waits while the new spec is unproven, since a
/// bad spec would break a pod that could have recovered on its own.
pub(super) fn repair(view: &View<'_>) -> Flow {
    let seen = view.seen;
    let is_unproven = |ordinal: u32| {
        wait_reason(view, ordinal).is_some() && !seen.pod(ordinal).is_some_and(is_host_unreachable)
    };
    if view.is_bootstrapped() && seen.own_set().is_some_and(|set| (0..set.replicas).any(is_unproven)) {
        return Flow::Nothing;
    }
    let mut pods = seen.pods_in_order();
    // Unschedulable pods go last: they prove nothing about the spec, and the others would wait for them.
    pods.sort_by_key(|pod| pod.unschedulable.is_some());
    for pod in pods {
        let may_help = !pod.deleting && !pod.ready && view.is_outdated(pod) && !is_host_unreachable(pod);
        if may_help && may_delete(view, pod) {
            let reason =
                if view.is_bootstrapped() { Progressing::RollingUpdate } else { Progressing::Bootstrapping };
            let leads =
                |settled: &Settled<'_>| settled.leader.pod.name == pod.name && settled.voters.len() > 1;
            return match view.settled().filter(leads) {
                Some(settled) => transfer_leadership(settled, settled.voters, reason),
                None => delete(view, pod, reason),
            };
        }
    }
    Flow::Nothing
}

/// Whether an unready pod may be deleted: nothing runs in it, or a majority is live without it.
fn may_delete(view: &View<'_>, pod: &ObservedPod) -> bool {
    // A quarantined member takes no part in Raft, and a newer image may be needed to restore the quorum.
    if is_certainly_down(pod) || node_report(pod).is_some_and(|node| node.state == NodeState::Quarantined) {
        return true;
    }
    let is_stuck = node_report(pod).is_none() && pod.age >= NEVER_READY_AFTER;
    match view.settled() {
        Some(settled) => settled.has_quorum_without(&settled.voters_in(pod)),
        // During an election or membership change, any running node may be needed.
        None if view.leader.is_some() => false,
        None if view.is_bootstrapped() => is_stuck,
        None => is_stuck || node_report(pod).is_some_and(|node| node.state == NodeState::Pristine),
    }
}

/// Restarts the next outdated pod: learners, then followers, then the leader after a leadership transfer.
pub(super) fn roll(settled: Settled<'_>) -> Flow {
    let view = settled.view;
    let seen = view.seen;
    let Some(set) = seen.own_set() else { return Flow::Nothing };
    let reason = Progressing::RollingUpdate;
    let mut pods = seen.pods_in_order();
    pods.retain(|pod| pod.ordinal < set.replicas);
    pods.reverse();
    if !pods.iter().any(|pod| !pod.deleting && view.is_outdated(pod)) {
        return Flow::Nothing;
    }
    if let Some(blocker) = restart_blocker(settled, set.replicas) {
        return Flow::Wait(blocker);
    }
    let leads = |pod: &ObservedPod| pod.name == settled.leader.pod.name;
    let outdated = || pods.iter().copied().filter(|pod| view.is_outdated(pod));
    let learner = outdated().find(|pod| settled.voters_in(pod).is_empty());
    let follower = outdated().find(|pod| !leads(pod));
    if let Some(pod) = learner.or(follower) {
        return if settled.has_quorum_without(&settled.voters_in(pod)) {
            delete(view, pod, reason)
        } else {
            let message = format!("restarting {} requires a healthy quorum without it", pod.name);
            Flow::Wait(Activity::on(Progressing::Blocked, &pod.name, message))
        };
    }
    if settled.voters.len() == 1 {
        // A single voter has no successor, so its restart causes downtime.
        return delete(view, settled.leader.pod, reason);
    }
    transfer_leadership(settled, settled.voters, reason)
}

/// The wait before the next restart, unless every pod exists and every voter has been healthy for the settle
/// time.
fn restart_blocker(settled: Settled<'_>, replicas: u32) -> Option<Activity> {
    let seen = settled.view.seen;
    let on = |name: &str, message: String| Some(Activity::on(Progressing::RollingUpdate, name, message));
    for ordinal in 0..replicas {
        if let Some(message) = wait_reason(settled.view, ordinal) {
            return on(&seen.pod_name(ordinal), message);
        }
    }
    let is_unhealthy = |id: &&u64| !settled.is_live_for(**id, seen.spec.settle);
    let unhealthy: BTreeSet<u64> = settled.voters.iter().filter(is_unhealthy).copied().collect();
    let name = settled.member(*unhealthy.first()?).map_or("a member", |member| &member.name);
    on(name, format!("waiting for {name} to stay healthy for update.settleSeconds"))
}

/// Why the pod with this ordinal must be awaited before another pod gets the same template.
fn wait_reason(view: &View<'_>, ordinal: u32) -> Option<String> {
    let name = view.seen.pod_name(ordinal);
    let has_no_vote =
        |pod: &ObservedPod| view.settled().is_some_and(|settled| settled.voters_in(pod).is_empty());
    match view.seen.pod(ordinal) {
        None => Some(format!("waiting for pod {name}")),
        Some(pod) if pod.deleting => Some(format!("waiting for pod {name} to terminate")),
        // An unschedulable pod says nothing about whether the template works.
        Some(pod) if pod.unschedulable.is_some() && has_no_vote(pod) => None,
        // The pod may have been updated to a broken template.
        Some(pod) if node_report(pod).is_none() && !view.is_outdated(pod) => {
            Some(format!("waiting for {name} to respond"))
        }
        Some(_) => None,
    }
}

/// Deletes a pod. If the API server recently rejected that, reports the rejection and lets later rules
/// proceed.
pub(super) fn delete(view: &View<'_>, pod: &ObservedPod, reason: Progressing) -> Flow {
    if view.seen.is_refused(&pod_label(&pod.name)) {
        return refusal(view.seen).map_or(Flow::Nothing, Flow::Wait);
    }
    let step = Step::DeletePod { name: pod.name.clone(), uid: pod.uid.clone() };
    Flow::step(step, reason, Some(&pod.name))
}
