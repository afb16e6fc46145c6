//! Derives the status conditions from the observed state and the decision.

use std::time::Duration;

use crate::crd::status::{
    Available, ConditionStatus, Conditions, Degraded, Explanation, Paused, Progressing, Reason,
    UpgradePending,
};
use crate::observed::{NodeReport, NodeState, ObservedPod, PreviousOperation, StatusResult, since};

use super::objects::is_stuck;
use super::report::{is_live, voters};
use super::view::{View, is_host_unreachable, majority, node_report};
use super::{Decision, recovery};

/// How long a missing leader counts as an election in progress: several rounds at the slowest timings that
/// are reasonable on a good network.
const ELECTION_GRACE: Duration = Duration::from_secs(5);

/// Age up to which a starting pod is not reported as degraded.
const STARTUP_GRACE: Duration = Duration::from_secs(60);

pub(super) fn conditions(
    view: &View<'_>,
    decision: &Decision,
    operation: Option<&PreviousOperation>,
) -> Conditions {
    let paused = if view.seen.spec.paused {
        Explanation::new(Paused::PausedBySpec, "reconciliation is paused by spec.paused")
    } else {
        Explanation::new(Paused::Active, "reconciliation is active")
    };
    Conditions {
        available: available(view),
        progressing: progressing(view, decision, operation),
        degraded: degraded(view),
        upgrade_pending: upgrade_pending(view),
        paused,
    }
}

fn available(view: &View<'_>) -> Explanation<Available> {
    let seen = view.seen;
    if let Some(leader) = view.leader {
        let voters = voters(leader);
        let live = voters.iter().filter(|id| is_live(view, leader, **id)).count();
        return if live == voters.len() || live > majority(voters.len()) {
            Explanation::new(Available::QuorumHealthy, "the cluster has a leader and a quorum")
        } else {
            let message = "the cluster has a quorum, but one more voter failure would stop writes";
            Explanation::new(Available::QuorumAtRisk, message)
        };
    }
    if !view.is_bootstrapped() {
        return Explanation::new(Available::NotBootstrapped, "the cluster is not bootstrapped yet");
    }
    if seen.before.available == Some(true) && seen.pods.iter().filter_map(node_report).any(is_electing) {
        return Explanation::new(Available::QuorumAtRisk, "a leader is being elected");
    }
    let any_responds = seen.pods.iter().any(|pod| node_report(pod).is_some());
    if any_responds || seen.pods.iter().all(|pod| !pod.ready) {
        let advice = recovery::advice(view);
        let message = format!("quorum is lost: writes fail and only stale reads are served. {advice}");
        return Explanation::new(Available::QuorumLost, message);
    }
    Explanation::new(Available::Unreachable, "pods are ready, but the operator cannot reach any member")
}

fn progressing(
    view: &View<'_>,
    decision: &Decision,
    operation: Option<&PreviousOperation>,
) -> Explanation<Progressing> {
    let Some(activity) = &decision.activity else {
        return Explanation::new(Progressing::Idle, "the cluster matches its spec");
    };
    if activity.reason.truth() != ConditionStatus::True || activity.reason == Progressing::Deleting {
        return Explanation::new(activity.reason, &activity.message);
    }
    if decision.step.is_none()
        && let Some(obstacle) = obstacle(view)
    {
        return obstacle;
    }
    let seen = view.seen;
    match operation {
        Some(operation) if since(seen.now, operation.started_at) >= seen.spec.progress_deadline => {
            let message = format!("no progress within update.progressDeadlineSeconds: {}", activity.message);
            Explanation::new(Progressing::DeadlineExceeded, message)
        }
        _ => Explanation::new(activity.reason, &activity.message),
    }
}

/// The reason that Kubernetes gives for a pod that does not start.
fn obstacle(view: &View<'_>) -> Option<Explanation<Progressing>> {
    let mut pods = view.seen.pods_in_order();
    // The failures of a previous spec must not stall the rollout that corrects it.
    pods.retain(|pod| !pod.deleting && !view.is_outdated(pod));
    let pod_waiting_for = |reasons: &[&str]| {
        let matches_reason = |pod: &&&ObservedPod| {
            pod.waiting.as_ref().is_some_and(|waiting| reasons.contains(&waiting.reason.as_str()))
        };
        pods.iter().find(matches_reason).map(|pod| pod.name.clone())
    };
    if let Some(name) =
        pod_waiting_for(&["ImagePullBackOff", "ErrImagePull", "InvalidImageName", "ErrImageNeverPull"])
    {
        let message =
            format!("the image of pod {name} is not available: check spec.image, or load it onto the node");
        return Some(Explanation::new(Progressing::ImagePull, message));
    }
    if let Some(name) = pod_waiting_for(&[
        "CrashLoopBackOff",
        "RunContainerError",
        "CreateContainerError",
        "CreateContainerConfigError",
    ]) {
        let message = format!("the container of pod {name} fails repeatedly: check its logs");
        return Some(Explanation::new(Progressing::CrashLoop, message));
    }
    // A claim that is being deleted is part of a repair.
    let refusals = &view.seen.failed_creates;
    if let Some(refusal) = refusals.iter().find(|text| !text.contains("is being deleted")) {
        return Some(Explanation::new(
            Progressing::FailedCreate,
            format!("the API server rejected a pod: {refusal}"),
        ));
    }
    let unschedulable =
        pods.iter().find(|pod| pod.unschedulable.is_some() && pod.age >= STARTUP_GRACE / 6)?;
    let message = format!(
        "pod {} cannot be scheduled: {}",
        unschedulable.name,
        unschedulable.unschedulable.as_deref().unwrap_or_default()
    );
    Some(Explanation::new(Progressing::Unschedulable, message))
}

fn degraded(view: &View<'_>) -> Explanation<Degraded> {
    let mut problems = Vec::new();
    for pod in view.seen.pods_in_order() {
        problems.extend(pod_problem(view, pod));
    }
    problems.extend(object_problems(view));
    // `Degraded` variants are ordered by severity, worst first.
    problems.sort_by_key(|(reason, _)| *reason);
    match problems.first() {
        Some((worst, _)) => {
            let all: Vec<&str> = problems.iter().map(|(_, message)| message.as_str()).collect();
            Explanation::new(*worst, all.join("; "))
        }
        None if view.is_bootstrapped()
            && view.leader.is_none()
            && view.seen.pods.iter().all(|pod| node_report(pod).is_none())
            && view.seen.pods.iter().any(|pod| pod.ready) =>
        {
            Explanation::new(Degraded::Unreachable, "the operator cannot reach any member")
        }
        None => Explanation::new(Degraded::AsExpected, "no problems detected"),
    }
}

/// The worst problem of a pod and its member.
fn pod_problem(view: &View<'_>, pod: &ObservedPod) -> Option<(Degraded, String)> {
    let name = &pod.name;
    if view.is_foreign(pod) {
        return Some((
            Degraded::ForeignDisk,
            format!("the volume of {name} belongs to another registry cluster"),
        ));
    }
    if is_host_unreachable(pod) {
        let host = pod.host.as_deref().unwrap_or_default();
        let message = format!("{name} is on unreachable node {host} and remains a member");
        return Some((Degraded::NodeUnreachable, message));
    }
    let settled = view.settled();
    let votes = settled.map(|settled| settled.voters_in(pod)).unwrap_or_default();
    let has_lost_disk = settled.is_some_and(|settled| votes.iter().any(|id| settled.has_lost_disk(*id)));
    match &pod.answer {
        StatusResult::Told(node) if node.state == NodeState::Quarantined => {
            Some((Degraded::MemberQuarantined, format!("{name} is quarantined: check its logs")))
        }
        StatusResult::Told(node) if has_lost_disk || node.state == NodeState::DiskLost => {
            Some((Degraded::DiskLost, format!("{name} has lost its data")))
        }
        StatusResult::Told(node) if node.disk_full => {
            Some((Degraded::DiskFull, format!("the volume of {name} is full")))
        }
        StatusResult::Told(node) if node.state == NodeState::Pristine && is_leaderless(view) => Some((
            Degraded::DiskLost,
            format!("the volume of {name} is empty, but the cluster is bootstrapped"),
        )),
        // Deliberate restarts and new pods are not problems.
        _ if pod.deleting || pod.age < STARTUP_GRACE || !view.is_bootstrapped() => None,
        StatusResult::Silent(_) => Some((Degraded::MemberDown, format!("{name} is not responding"))),
        StatusResult::Told(_)
            if settled.is_some_and(|settled| votes.iter().any(|id| !settled.seems_healthy(*id))) =>
        {
            Some((Degraded::MemberNotReady, format!("{name} is lagging or unreachable from the leader")))
        }
        StatusResult::Told(node) if is_leaderless(view) && !is_electing(node) => {
            Some((Degraded::MemberNotReady, format!("{name} has no leader")))
        }
        StatusResult::Told(node) if !votes.is_empty() && !node.ready => {
            Some((Degraded::MemberNotReady, format!("{name} is not ready")))
        }
        StatusResult::Told(_) => None,
    }
}

/// Whether the cluster is bootstrapped but has no leader.
fn is_leaderless(view: &View<'_>) -> bool {
    view.is_bootstrapped() && view.leader.is_none()
}

/// Whether a node had leader contact so recently that an election may be in progress.
pub(super) fn is_electing(node: &NodeReport) -> bool {
    node.leader_contact.is_some_and(|age| age < ELECTION_GRACE)
}

fn object_problems(view: &View<'_>) -> Vec<(Degraded, String)> {
    use crate::observed::Presence::Foreign;
    let seen = view.seen;
    let mut problems = Vec::new();
    if !seen.budget.others.is_empty() {
        let others = seen.budget.others.join(", ");
        let message =
            format!("disruption budget {others} selects the same pods, which blocks evictions: delete it");
        problems.push((Degraded::ForeignDisruptionBudget, message));
    }
    let foreign = seen.objects.iter().filter(|object| matches!(object.presence, Foreign(_)));
    let mut foreign: Vec<&str> = foreign.map(|object| object.label.as_str()).collect();
    if seen.budget.is_foreign {
        foreign.push("the disruption budget");
    }
    if matches!(seen.set, Foreign(_)) {
        foreign.push("the StatefulSet");
    }
    if !foreign.is_empty() {
        let message = format!("name already in use by another owner: {}", foreign.join(", "));
        problems.push((Degraded::NameConflict, message));
    }
    let is_used = |ordinal: u32| seen.pod(ordinal).is_some_and(|pod| !pod.deleting);
    for claim in seen.claims.iter().filter(|claim| claim.deleting && is_used(claim.ordinal)) {
        let message =
            format!("claim {} is being deleted: its data is lost when the pod is deleted", claim.name);
        problems.push((Degraded::DiskLost, message));
    }
    let small = seen.claims.iter().filter(|claim| {
        claim.asked_bytes < seen.spec.volume_bytes
            && claim.ordinal < seen.spec.replicas
            && !claim.deleting
            && is_stuck(claim)
    });
    let mut small: Vec<&str> = small.map(|claim| claim.name.as_str()).collect();
    small.sort_unstable();
    if !small.is_empty() {
        let message = format!("the storage class or a quota prevents expansion of {}", small.join(", "));
        problems.push((Degraded::StorageClassCannotGrow, message));
    }
    problems
}

fn upgrade_pending(view: &View<'_>) -> Explanation<UpgradePending> {
    let seen = view.seen;
    if seen.spec.newer_default_image {
        let message = "the operator has a different default image: set spec.image to use it";
        return Explanation::new(UpgradePending::ImageChanged, message);
    }
    let update = seen.own_set().and_then(|set| set.update_revision.as_ref());
    let differs = |pod: &ObservedPod| {
        update.is_some()
            && pod.revision.is_some()
            && pod.revision.as_ref() != update
            && !view.is_outdated(pod)
    };
    if seen.pods.iter().any(differs) {
        let message = "the operator updated the pod template; pods are not restarted automatically";
        return Explanation::new(UpgradePending::TemplateChanged, message);
    }
    Explanation::new(UpgradePending::UpToDate, "no operator changes are pending")
}
