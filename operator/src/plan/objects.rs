//! Applies the Kubernetes objects, never over those of another owner, and keeps the StatefulSet large enough
//! for all members.

use std::time::Duration;

use crate::crd::status::Progressing;
use crate::observed::{
    NodeReport, NodeState, Observed, ObservedClaim, ObservedObject, ObservedPod, Presence, Volume,
};

use super::flow::{Activity, Flow};
use super::view::{Settled, View, is_valid_count, node_report};
use super::{SEED_LABEL, SetShape, Step, seed};

/// The maximum number of voters, and therefore of pods.
const MAX_REPLICAS: u32 = 7;

/// Delay before a rejected volume expansion is retried. No event signals that a quota was raised.
const EXPANSION_RETRY_DELAY: Duration = Duration::from_secs(300);

/// Blocks all work if the cluster is being deleted, paused or invalid.
pub(super) fn halt(view: &View<'_>) -> Flow {
    let spec = &view.seen.spec;
    if spec.deleting {
        return Flow::Hold(Activity::new(Progressing::Deleting, "the object is being deleted"));
    }
    if spec.paused {
        return Flow::Hold(Activity::new(Progressing::Paused, "reconciliation is paused by spec.paused"));
    }
    if let Some(why) = &spec.invalid {
        return Flow::Hold(Activity::new(Progressing::InvalidSpec, why));
    }
    if !is_valid_count(usize::try_from(spec.replicas).unwrap_or_default()) {
        let message = format!("spec.replicas must be 1, 3, 5 or 7, not {}", spec.replicas);
        return Flow::Hold(Activity::new(Progressing::InvalidSpec, message));
    }
    Flow::Nothing
}

/// Applies the objects if any is missing or out of date.
pub(super) fn apply(view: &View<'_>) -> Flow {
    let seen = view.seen;
    let conflict = |owner: &str, label: &str| {
        let message = format!(
            "{label} exists and belongs to {owner}: delete or rename it, or give this cluster another name"
        );
        Activity::new(Progressing::NameConflict, message)
    };
    let deleting = |label: &str| {
        Activity::new(Progressing::ApplyingObjects, format!("{label} is being deleted and will be recreated"))
    };
    match &seen.set {
        Presence::Foreign(owner) => return Flow::Hold(conflict(owner, "StatefulSet")),
        Presence::Deleting => return Flow::Hold(deleting("StatefulSet")),
        Presence::Absent | Presence::Ours(_) => {}
    }
    let obstacle = seen.objects.iter().find_map(|ObservedObject { label, presence }| match presence {
        Presence::Foreign(owner) => Some(conflict(owner, label)),
        Presence::Deleting => Some(deleting(label)),
        Presence::Absent | Presence::Ours(_) => None,
    });
    let needs_apply = |object: &ObservedObject| {
        matches!(object.presence, Presence::Absent | Presence::Ours(false)) && !seen.is_refused(&object.label)
    };
    let has_set = seen.own_set().is_some();
    let lacks_set = !has_set && !is_set_refused(seen);
    if obstacle.is_none() && (lacks_set || seen.objects.iter().any(needs_apply)) {
        let step = Step::ApplyObjects { set: current_shape(view) };
        return Flow::step(step, Progressing::ApplyingObjects, None);
    }
    match obstacle.or_else(|| refusal(seen)) {
        // An existing cluster is still maintained.
        Some(activity) if has_set => Flow::Wait(activity),
        Some(activity) => Flow::Hold(activity),
        None => Flow::Nothing,
    }
}

/// The activity that reports a write rejected by the API server, if there is one.
pub(super) fn refusal(seen: &Observed) -> Option<Activity> {
    let (label, refusal) = seen.refusals.first_key_value()?;
    let message = format!("the API server rejected {label}: {}", refusal.why);
    Some(Activity::new(Progressing::FailedCreate, message))
}

fn is_set_refused(seen: &Observed) -> bool {
    seen.is_refused(&seen.label("StatefulSet"))
}

/// The rejection to keep reporting while `step` retries the rejected write, so that the condition does not
/// flap.
pub(super) fn retried_refusal(view: &View<'_>, step: &Step) -> Option<Activity> {
    let seen = view.seen;
    let was_refused = |label: &String| seen.refusals.contains_key(label);
    let is_retry = match step {
        Step::ApplyObjects { .. } => seen.objects.iter().any(|object| was_refused(&object.label)),
        Step::Scale { .. } | Step::RecreateSet { .. } => was_refused(&seen.label("StatefulSet")),
        Step::WriteBudget { .. } | Step::DeleteBudget => was_refused(&seen.label("PodDisruptionBudget")),
        Step::OwnClaim { name, .. } | Step::DeleteClaim { name, .. } => was_refused(&claim_label(name)),
        Step::ProtectClaim { name, .. } => was_refused(&protection_label(name)),
        Step::DeletePod { name, .. } => was_refused(&pod_label(name)),
        Step::CreateJob { .. } | Step::DeleteJob { .. } => seen.refusals.contains_key(SEED_LABEL),
        _ => false,
    };
    refusal(seen).filter(|_| is_retry)
}

pub(super) fn pod_label(name: &str) -> String {
    format!("Pod {name}")
}

pub(super) fn claim_label(name: &str) -> String {
    format!("PersistentVolumeClaim {name}")
}

/// Key under which a rejected annotation is recorded. It differs from [`claim_label`], so that the rejection
/// does not block the replacement of a lost volume.
pub(crate) fn protection_label(name: &str) -> String {
    format!("the annotations of {}", claim_label(name))
}

/// The shape of the existing StatefulSet or, if it is missing, one large enough for all known members.
fn current_shape(view: &View<'_>) -> SetShape {
    let seen = view.seen;
    match seen.own_set() {
        Some(set) => {
            SetShape { replicas: set.replicas, volume_size: set.volume_size.clone(), restarted_at: None }
        }
        None => SetShape {
            replicas: if seed::needs_stopped_pods(seen) { 0 } else { required_replicas(view) },
            volume_size: seen.spec.volume_size.clone(),
            // The StatefulSet may have been deleted for a volume expansion. Recover the annotation from the
            // pods, or a completed restart would appear to be pending or reverted.
            restarted_at: seen.pods.iter().filter_map(|pod| pod.restarted_at.clone()).max(),
        },
    }
}

/// The shape of the existing StatefulSet with a new replica count. `None` if it is missing or a write to it
/// was rejected recently.
fn with_replicas(seen: &Observed, replicas: u32) -> Option<SetShape> {
    let set = seen.own_set().filter(|_| !is_set_refused(seen))?;
    Some(SetShape { replicas, volume_size: set.volume_size.clone(), restarted_at: None })
}

/// Scales the existing StatefulSet.
pub(super) fn scale(view: &View<'_>, replicas: u32, reason: Progressing) -> Flow {
    match with_replicas(view.seen, replicas) {
        Some(set) => Flow::step(Step::Scale { set }, reason, None),
        None => Flow::Nothing,
    }
}

/// The number of pods that the members and the spec require. It never depends on how many pods exist.
fn required_replicas(view: &View<'_>) -> u32 {
    let seen = view.seen;
    let by_leader = view.leader.iter().flat_map(|leader| leader.report.members.values());
    let by_leader = by_leader.map(|member| member.name.as_str());
    // Without a leader, use each node's membership. A stale one costs at most an idle pod.
    let nodes = seen.pods.iter().filter(|pod| view.leader.is_none() && !view.is_foreign(pod));
    let takes_part = |node: &&NodeReport| matches!(node.state, NodeState::Learner | NodeState::Voter);
    let by_nodes = nodes.filter_map(node_report).filter(takes_part);
    let by_nodes = by_nodes.flat_map(|node| node.known_members.iter().map(String::as_str));
    let ordinals = by_leader.chain(by_nodes).filter_map(|name| seen.ordinal_of(name));
    let for_members = ordinals.map(|ordinal| ordinal + 1).max().unwrap_or(0).min(MAX_REPLICAS);
    for_members.max(seen.spec.replicas)
}

/// Scales the StatefulSet back up if it was scaled down externally or recreated too small.
pub(super) fn keep_pods(view: &View<'_>) -> Flow {
    let Some(set) = view.seen.own_set() else { return Flow::Nothing };
    let required = required_replicas(view);
    if set.replicas >= required {
        return Flow::Nothing;
    }
    scale(view, required, Progressing::ScalingUp)
}

/// Requests larger volumes. This needs no quorum, because a full disk may be the reason that there is none.
pub(super) fn grow_volumes(view: &View<'_>) -> Flow {
    let seen = view.seen;
    let Some(set) = seen.own_set() else { return Flow::Nothing };
    let mut claims: Vec<_> = seen.claims.iter().filter(|claim| claim.ordinal < set.replicas).collect();
    claims.sort_by_key(|claim| claim.ordinal);
    claims.retain(|claim| !claim.deleting && claim.volume == Volume::Bound);
    let wanted = seen.spec.volume_bytes;
    let is_refused =
        |claim: &ObservedClaim| claim.growth_refused.is_some_and(|time| time < EXPANSION_RETRY_DELAY);
    let may_grow =
        claims.iter().find(|claim| claim.asked_bytes < wanted && !cannot_grow(claim) && !is_refused(claim));
    if let Some(claim) = may_grow {
        let (name, uid) = (claim.name.clone(), claim.uid.clone());
        let step = Step::GrowClaim { name, uid, size: seen.spec.volume_size.clone() };
        return Flow::step(step, Progressing::GrowingStorage, Some(&seen.pod_name(claim.ordinal)));
    }
    let growing = claims.iter().find(|claim| claim.actual_bytes < claim.asked_bytes && !cannot_grow(claim));
    match growing {
        Some(claim) => {
            let message = format!("claim {} is being expanded", claim.name);
            Flow::Wait(Activity::on(Progressing::GrowingStorage, &seen.pod_name(claim.ordinal), message))
        }
        None => Flow::Nothing,
    }
}

/// Whether an expansion request is certain to fail.
fn cannot_grow(claim: &ObservedClaim) -> bool {
    claim.can_grow == Some(false) || claim.resize_trouble.is_some()
}

/// Whether a claim's expansion is blocked. A rejected claim stays blocked until it has grown, even during a
/// retry, so that the condition does not flap.
pub(super) fn is_stuck(claim: &ObservedClaim) -> bool {
    cannot_grow(claim) || claim.growth_refused.is_some()
}

/// Annotates the claims that Argo CD could prune, including those retained after scaling down.
pub(super) fn protect_claims(view: &View<'_>) -> Flow {
    let seen = view.seen;
    let exposed = seen.claims.iter().find(|claim| {
        !claim.prune_protected && !claim.deleting && !seen.is_refused(&protection_label(&claim.name))
    });
    let Some(claim) = exposed else { return Flow::Nothing };
    let step = Step::ProtectClaim { name: claim.name.clone(), uid: claim.uid.clone() };
    Flow::step(step, Progressing::ApplyingObjects, Some(&seen.pod_name(claim.ordinal)))
}

/// Makes claims owned by the cluster or retained, as the spec says. This runs before bootstrap, so that a
/// cluster that is deleted early leaves nothing behind either.
pub(super) fn own_claims(view: &View<'_>) -> Flow {
    let seen = view.seen;
    let owner = &seen.spec.claim_owner;
    let mismatched = seen.claims.iter().filter(|claim| !claim.deleting && claim.owners.iter().ne(owner));
    let mismatched = mismatched.filter(|claim| !seen.is_refused(&claim_label(&claim.name)));
    match mismatched.min_by_key(|claim| claim.ordinal) {
        Some(claim) => {
            let (name, uid) = (claim.name.clone(), claim.uid.clone());
            let step = Step::OwnClaim { name, uid, owned: owner.is_some() };
            Flow::step(step, Progressing::ApplyingObjects, Some(&seen.pod_name(claim.ordinal)))
        }
        None => Flow::Nothing,
    }
}

/// Recreates the StatefulSet when its claim template, which is immutable, is out of date.
pub(super) fn recreate_set(settled: Settled<'_>) -> Flow {
    let view = settled.view;
    let seen = view.seen;
    let Some(set) = seen.own_set().filter(|set| set.volume_bytes < seen.spec.volume_bytes) else {
        return Flow::Nothing;
    };
    let is_behind = |ordinal: u32| {
        seen.claim(ordinal).is_none_or(|claim| claim.asked_bytes < seen.spec.volume_bytes || claim.deleting)
    };
    // If writes to the StatefulSet are rejected, it could not be recreated.
    if (0..set.replicas).any(is_behind) || is_set_refused(seen) {
        return Flow::Nothing;
    }
    // Pods that die while there is no StatefulSet are not recreated, so wait until all members are healthy. A
    // requested restart must also have reached all pods: if the operator crashes in between, they hold the
    // only record of it.
    let is_current = |pod: &ObservedPod| !pod.deleting && !view.is_outdated(pod);
    let is_healthy = settled.voters.iter().all(|id| settled.is_live(*id))
        && (0..set.replicas).all(|ordinal| seen.pod(ordinal).is_some_and(is_current));
    if !is_healthy {
        let message =
            "the StatefulSet will be recreated with the new volume size once all members are healthy";
        return Flow::Wait(Activity::new(Progressing::GrowingStorage, message));
    }
    let shape = SetShape {
        replicas: set.replicas,
        volume_size: seen.spec.volume_size.clone(),
        restarted_at: set.restarted_at.clone(),
    };
    let step = Step::RecreateSet { uid: set.uid.clone(), set: shape };
    Flow::step(step, Progressing::GrowingStorage, None)
}
