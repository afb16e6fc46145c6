//! Kubernetes objects: applied as a whole, never over somebody else's, and the set with enough pods.

use std::time::Duration;

use crate::crd::status::Progressing;
use crate::observed::{ClaimSeen, NodeReport, NodeState, ObjectSeen, Observed, PodSeen, Presence, Volume};

use super::flow::{Doing, Flow};
use super::view::{Settled, View, is_valid_count, told};
use super::{SEED_LABEL, SetShape, Step, seed};

/// Most pods that a cluster may need: the most voters.
const MAX_REPLICAS: u32 = 7;

/// Time after which growth that was refused is asked for again: nobody tells that a quota has been raised.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(300);

/// Specs under which nothing is done.
pub(super) fn halt(view: &View<'_>) -> Flow {
    let spec = &view.seen.spec;
    if spec.deleting {
        return Flow::Hold(Doing::new(Progressing::Deleting, "the object is being deleted"));
    }
    if spec.paused {
        return Flow::Hold(Doing::new(Progressing::Paused, "reconciliation is paused by spec.paused"));
    }
    if let Some(why) = &spec.invalid {
        return Flow::Hold(Doing::new(Progressing::InvalidSpec, why));
    }
    if !is_valid_count(usize::try_from(spec.replicas).unwrap_or_default()) {
        let message = format!("spec.replicas must be 1, 3, 5 or 7, not {}", spec.replicas);
        return Flow::Hold(Doing::new(Progressing::InvalidSpec, message));
    }
    Flow::Nothing
}

/// Makes the objects as they shall be.
pub(super) fn apply(view: &View<'_>) -> Flow {
    let seen = view.seen;
    let conflict = |owner: &str, label: &str| {
        let message = format!(
            "{label} exists and belongs to {owner}: delete or rename it, or give this cluster another name"
        );
        Doing::new(Progressing::NameConflict, message)
    };
    let leaving = |label: &str| {
        Doing::new(Progressing::ApplyingObjects, format!("{label} is being deleted and will be recreated"))
    };
    match &seen.set {
        Presence::Foreign(owner) => return Flow::Hold(conflict(owner, "StatefulSet")),
        Presence::Deleting => return Flow::Hold(leaving("StatefulSet")),
        Presence::Absent | Presence::Ours(_) => {}
    }
    let obstacle = seen.objects.iter().find_map(|ObjectSeen { label, presence }| match presence {
        Presence::Foreign(owner) => Some(conflict(owner, label)),
        Presence::Deleting => Some(leaving(label)),
        Presence::Absent | Presence::Ours(_) => None,
    });
    let is_wanting = |object: &ObjectSeen| {
        matches!(object.presence, Presence::Absent | Presence::Ours(false)) && !seen.is_refused(&object.label)
    };
    let has_set = seen.own_set().is_some();
    let lacks_set = !has_set && !is_set_refused(seen);
    if obstacle.is_none() && (lacks_set || seen.objects.iter().any(is_wanting)) {
        let step = Step::ApplyObjects { set: present_shape(view) };
        return Flow::step(step, Progressing::ApplyingObjects, None);
    }
    match obstacle.or_else(|| refusal(seen)) {
        // A cluster that runs is looked after all the same.
        Some(doing) if has_set => Flow::Pass(doing),
        Some(doing) => Flow::Hold(doing),
        None => Flow::Nothing,
    }
}

/// An object that the API server does not take.
pub(super) fn refusal(seen: &Observed) -> Option<Doing> {
    let (label, refusal) = seen.refusals.first_key_value()?;
    let message = format!("the API server rejected {label}: {}", refusal.why);
    Some(Doing::new(Progressing::FailedCreate, message))
}

fn is_set_refused(seen: &Observed) -> bool {
    seen.is_refused(&seen.label("StatefulSet"))
}

/// What is told while a step asks once more for what was refused: still that. A condition must not come and go.
pub(super) fn asked_again(view: &View<'_>, step: &Step) -> Option<Doing> {
    let seen = view.seen;
    let was_refused = |label: &String| seen.refusals.contains_key(label);
    let is_again = match step {
        Step::ApplyObjects { .. } => seen.objects.iter().any(|object| was_refused(&object.label)),
        Step::Scale { .. } | Step::RecreateSet { .. } => was_refused(&seen.label("StatefulSet")),
        Step::WriteBudget { .. } | Step::DeleteBudget => was_refused(&seen.label("PodDisruptionBudget")),
        Step::OwnClaim { name, .. } | Step::DeleteClaim { name, .. } => was_refused(&claim_label(name)),
        Step::ProtectClaim { name, .. } => was_refused(&protection_label(name)),
        Step::DeletePod { name, .. } => was_refused(&pod_label(name)),
        Step::CreateJob { .. } | Step::DeleteJob { .. } => seen.refusals.contains_key(SEED_LABEL),
        _ => false,
    };
    refusal(seen).filter(|_| is_again)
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

/// The set as it is; one that is missing, as large as any member that is known needs it.
fn present_shape(view: &View<'_>) -> SetShape {
    let seen = view.seen;
    match seen.own_set() {
        Some(set) => {
            SetShape { replicas: set.replicas, volume_size: set.volume_size.clone(), restarted_at: None }
        }
        None => SetShape {
            replicas: if seed::needs_stopped_pods(seen) { 0 } else { needed(view) },
            volume_size: seen.spec.volume_size.clone(),
            // A set deleted for a larger disk, before it was made anew: without this, a restart that was
            // asked for once would look as if it were still to be done, or undone.
            restarted_at: seen.pods.iter().filter_map(|pod| pod.restarted_at.clone()).max(),
        },
    }
}

/// The shape of the set that exists, with another number of pods; `None` also if nothing about it may be changed.
fn with_replicas(seen: &Observed, replicas: u32) -> Option<SetShape> {
    let set = seen.own_set().filter(|_| !is_set_refused(seen))?;
    Some(SetShape { replicas, volume_size: set.volume_size.clone(), restarted_at: None })
}

/// Scales the set that exists.
pub(super) fn scale(view: &View<'_>, replicas: u32, reason: Progressing) -> Flow {
    match with_replicas(view.seen, replicas) {
        Some(set) => Flow::step(Step::Scale { set }, reason, None),
        None => Flow::Nothing,
    }
}

/// Pods that members need, and that the spec wants. Never a count of pods that happen to be seen.
fn needed(view: &View<'_>) -> u32 {
    let seen = view.seen;
    let by_leader = view.leader.iter().flat_map(|leader| leader.report.members.values());
    let by_leader = by_leader.map(|member| member.name.as_str());
    // Without a leader, what each node knows; some of it may be out of date, which costs an idle pod.
    let nodes = seen.pods.iter().filter(|pod| view.leader.is_none() && !view.is_foreign(pod));
    let takes_part = |node: &&NodeReport| matches!(node.state, NodeState::Learner | NodeState::Voter);
    let by_nodes = nodes.filter_map(told).filter(takes_part);
    let by_nodes = by_nodes.flat_map(|node| node.known_members.iter().map(String::as_str));
    let ordinals = by_leader.chain(by_nodes).filter_map(|name| seen.ordinal_of(name));
    let for_members = ordinals.map(|ordinal| ordinal + 1).max().unwrap_or(0).min(MAX_REPLICAS);
    for_members.max(seen.spec.replicas)
}

/// Undoes what took pods away from members: somebody else scaled the set, or it was made anew too small.
pub(super) fn keep_pods(view: &View<'_>) -> Flow {
    let Some(set) = view.seen.own_set() else { return Flow::Nothing };
    let needed = needed(view);
    if set.replicas >= needed {
        return Flow::Nothing;
    }
    scale(view, needed, Progressing::ScalingUp)
}

/// Asks for larger volumes. Needs no quorum: a full disk may be why there is none.
pub(super) fn grow_volumes(view: &View<'_>) -> Flow {
    let seen = view.seen;
    let Some(set) = seen.own_set() else { return Flow::Nothing };
    let mut claims: Vec<_> = seen.claims.iter().filter(|claim| claim.ordinal < set.replicas).collect();
    claims.sort_by_key(|claim| claim.ordinal);
    claims.retain(|claim| !claim.deleting && claim.volume == Volume::Bound);
    let wanted = seen.spec.volume_bytes;
    let is_refused = |claim: &ClaimSeen| claim.growth_refused.is_some_and(|time| time < ASK_AGAIN_AFTER);
    let may_grow =
        claims.iter().find(|claim| claim.asked_bytes < wanted && !is_hopeless(claim) && !is_refused(claim));
    if let Some(claim) = may_grow {
        let (name, uid) = (claim.name.clone(), claim.uid.clone());
        let step = Step::GrowClaim { name, uid, size: seen.spec.volume_size.clone() };
        return Flow::step(step, Progressing::GrowingStorage, Some(&seen.pod_name(claim.ordinal)));
    }
    let growing = claims.iter().find(|claim| claim.actual_bytes < claim.asked_bytes && !is_hopeless(claim));
    match growing {
        Some(claim) => {
            let message = format!("claim {} is being expanded", claim.name);
            Flow::Pass(Doing::on(Progressing::GrowingStorage, &seen.pod_name(claim.ordinal), message))
        }
        None => Flow::Nothing,
    }
}

/// Whether asking a claim to grow is in vain.
fn is_hopeless(claim: &ClaimSeen) -> bool {
    claim.can_grow == Some(false) || claim.resize_trouble.is_some()
}

/// Whether a claim is kept from growing. One that was refused is so until it has grown, also while it is asked again:
/// a condition must not come and go.
pub(super) fn is_stuck(claim: &ClaimSeen) -> bool {
    is_hopeless(claim) || claim.growth_refused.is_some()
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

/// Lets claims go with the cluster, or outlive it, as the spec says. Before the cluster is founded: one that is deleted
/// early shall leave nothing behind either.
pub(super) fn own_claims(view: &View<'_>) -> Flow {
    let seen = view.seen;
    let owner = &seen.spec.claim_owner;
    let others = seen.claims.iter().filter(|claim| !claim.deleting && claim.owners.iter().ne(owner));
    let others = others.filter(|claim| !seen.is_refused(&claim_label(&claim.name)));
    match others.min_by_key(|claim| claim.ordinal) {
        Some(claim) => {
            let (name, uid) = (claim.name.clone(), claim.uid.clone());
            let step = Step::OwnClaim { name, uid, owned: owner.is_some() };
            Flow::step(step, Progressing::ApplyingObjects, Some(&seen.pod_name(claim.ordinal)))
        }
        None => Flow::Nothing,
    }
}

/// Makes the set anew when its claim template is behind: that part of a set cannot be changed.
pub(super) fn recreate_set(settled: Settled<'_>) -> Flow {
    let view = settled.view;
    let seen = view.seen;
    let Some(set) = seen.own_set().filter(|set| set.volume_bytes < seen.spec.volume_bytes) else {
        return Flow::Nothing;
    };
    let is_behind = |ordinal: u32| {
        seen.claim(ordinal).is_none_or(|claim| claim.asked_bytes < seen.spec.volume_bytes || claim.deleting)
    };
    // One that is refused would not come back.
    if (0..set.replicas).any(is_behind) || is_set_refused(seen) {
        return Flow::Nothing;
    }
    // Pods that die while there is no set are not made anew: at a quiet moment only. And what was asked of the set must
    // have reached the pods: if the operator dies in between, they are all that remembers a restart.
    let is_there = |pod: &PodSeen| !pod.deleting && !view.is_outdated(pod);
    let is_quiet = settled.voters.iter().all(|id| settled.is_live(*id))
        && (0..set.replicas).all(|ordinal| seen.pod(ordinal).is_some_and(is_there));
    if !is_quiet {
        let message =
            "the StatefulSet will be recreated with the new volume size once all members are healthy";
        return Flow::Pass(Doing::new(Progressing::GrowingStorage, message));
    }
    let shape = SetShape {
        replicas: set.replicas,
        volume_size: seen.spec.volume_size.clone(),
        restarted_at: set.restarted_at.clone(),
    };
    let step = Step::RecreateSet { uid: set.uid.clone(), set: shape };
    Flow::step(step, Progressing::GrowingStorage, None)
}
