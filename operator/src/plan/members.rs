//! Replaces lost disks and scales the voter set, one change at a time and always between odd sizes.

use std::collections::BTreeSet;
use std::time::Duration;

use registry_proto::internal::ClusterSettings;

use crate::crd::status::Progressing;
use crate::observed::{
    LogId, MemberPhase, NodeState, Observed, ObservedClaim, ObservedMember, ObservedPod, Volume,
};

use super::Step;
use super::flow::{Activity, Flow};
use super::objects::{claim_label, refusal, scale};
use super::roll::delete;
use super::view::{Settled, is_certainly_down, is_host_unreachable, is_valid_count, node_report};

/// How long a learner must be continuously caught up before promotion: longer than a stall of one heartbeat,
/// but too short to be a noticeable delay.
const PROMOTION_DELAY: Duration = Duration::from_secs(3);

/// A membership change that promotes learners.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Promotion {
    /// Learners to promote.
    pub(super) raft_ids: Vec<u64>,
    /// Voters to remove in the same change.
    pub(super) replaced: Vec<u64>,
    /// Number of voters after the change.
    pub(super) voters: usize,
}

/// The promotion that is possible now. Replacing a lost disk takes priority over scaling up.
pub(super) fn promotion(settled: Settled<'_>) -> Option<Promotion> {
    let wanted = settled.view.seen.spec.replicas;
    let change = |raft_ids: Vec<u64>, replaced: Vec<u64>| {
        let leaving: BTreeSet<u64> = replaced.iter().copied().collect();
        let to: BTreeSet<u64> =
            settled.voters.difference(&leaving).copied().chain(raft_ids.iter().copied()).collect();
        let is_safe = settled.is_safe_change(&to) && !leaving.contains(&settled.leader.node.raft_id);
        is_safe.then_some(Promotion { raft_ids, replaced, voters: to.len() })
    };
    for lost in settled.voters.iter().filter(|id| settled.has_lost_disk(**id)) {
        let successor = settled.pod(*lost).and_then(|pod| promotable_learner(settled, pod));
        if let Some(successor) = successor.filter(|_| settled.ordinal(*lost).is_some_and(|it| it < wanted)) {
            return change(vec![successor], vec![*lost]);
        }
    }
    let missing: Vec<u32> = (0..wanted).filter(|ordinal| voter_of(settled, *ordinal).is_none()).collect();
    let successors: Option<Vec<u64>> = missing
        .iter()
        .map(|ordinal| settled.view.seen.pod(*ordinal).and_then(|pod| promotable_learner(settled, pod)))
        .collect();
    let raft_ids = successors.filter(|successors| !successors.is_empty())?;
    // A voter that is not named after one of this cluster's pods is left alone.
    let stays = |id: &u64| settled.ordinal(*id).is_none_or(|ordinal| ordinal < wanted);
    let replaced =
        settled.voters.iter().copied().filter(|id| !stays(id) || settled.has_lost_disk(*id)).collect();
    change(raft_ids, replaced)
}

/// The voter with this ordinal, unless it has lost its disk.
fn voter_of(settled: Settled<'_>, ordinal: u32) -> Option<u64> {
    let is_match = |id: &u64| settled.ordinal(*id) == Some(ordinal) && !settled.has_lost_disk(*id);
    settled.voters.iter().copied().find(is_match)
}

/// The learner in this pod, if it has been caught up for long enough to vote.
fn promotable_learner(settled: Settled<'_>, pod: &ObservedPod) -> Option<u64> {
    let (raft_id, member) = settled.member_in(pod)?;
    let is_promotable = member.place == MemberPhase::Learner
        && settled.is_live(raft_id)
        && member.caught_up_for.is_some_and(|time| time >= PROMOTION_DELAY);
    is_promotable.then_some(raft_id)
}

fn expected(settled: Settled<'_>) -> LogId {
    settled.leader.report.membership.log_id
}

fn leader(settled: Settled<'_>) -> String {
    settled.leader.pod.name.clone()
}

/// Promotes eligible learners. An earlier rule has already updated the labels and the budget.
pub(super) fn promote(settled: Settled<'_>) -> Flow {
    let Some(Promotion { raft_ids, replaced, .. }) = promotion(settled) else { return Flow::Nothing };
    let reason = if replaced.is_empty() { Progressing::ScalingUp } else { Progressing::ReplacingDisk };
    let first = raft_ids.first().and_then(|id| settled.member(*id)).map(|member| member.name.clone());
    let step = Step::Promote { leader: leader(settled), raft_ids, replaced, expected: expected(settled) };
    Flow::step(step, reason, first.as_deref())
}

/// The next stage in the repair of a voter that lost its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// The claim must be deleted.
    Claim,
    /// The pod must be deleted, so that the deletion of the claim can complete.
    Pod,
    /// The pod has not responded yet, or its disk must not be touched.
    Start,
    /// The new disk is waiting for admission.
    Admit,
    /// A learner with the voter's name is catching up.
    CatchUp,
}

/// Repairs the disk of one voter at a time.
pub(super) fn repair(settled: Settled<'_>) -> Flow {
    let wanted = settled.view.seen.spec.replicas;
    let stays = |id: &u64| settled.ordinal(*id).is_some_and(|ordinal| ordinal < wanted);
    let stages =
        settled.voters.iter().copied().filter(stays).filter_map(|id| Some((stage(settled, id)?, id)));
    // Prefer the most advanced repair, then the lowest Raft ID.
    let Some((stage, lost)) = stages.max_by_key(|(stage, id)| (*stage, std::cmp::Reverse(*id))) else {
        return Flow::Nothing;
    };
    let (Some(member), Some(ordinal)) = (settled.member(lost), settled.ordinal(lost)) else {
        return Flow::Nothing;
    };
    let on = |message: String| Activity::on(Progressing::ReplacingDisk, &member.name, message);
    if !settled.has_quorum_without(&BTreeSet::from([lost])) {
        let message =
            format!("the volume of {} is lost; replacing it requires a healthy quorum", member.name);
        return Flow::Hold(Activity::on(Progressing::Blocked, &member.name, message));
    }
    if let Some(other) = recovering_voter(settled, lost).filter(|_| stage <= Stage::Pod) {
        let message = format!("the volume of {} will be replaced after {other} recovers", member.name);
        return Flow::Hold(on(message));
    }
    let (pod, claim) = (settled.view.seen.pod(ordinal), settled.view.seen.claim(ordinal));
    let step = match (stage, pod, claim) {
        (Stage::Claim, _, Some(claim)) if is_claim_refused(settled.view.seen, claim) => {
            return refusal(settled.view.seen).map_or(Flow::Nothing, Flow::Wait);
        }
        (Stage::Claim, _, Some(claim)) => {
            Step::DeleteClaim { name: claim.name.clone(), uid: claim.uid.clone() }
        }
        (Stage::Pod, Some(pod), _) => return delete(settled.view, pod, Progressing::ReplacingDisk),
        (Stage::Admit, Some(pod), _) => admit(settled, pod),
        (Stage::CatchUp, ..) => {
            return Flow::Hold(on(format!("{} has a new volume and is catching up", member.name)));
        }
        (Stage::Start, Some(pod), _) if settled.view.is_foreign(pod) => {
            let message = format!("the volume of {} belongs to another registry cluster", pod.name);
            return Flow::Wait(Activity::on(Progressing::Blocked, &pod.name, message));
        }
        _ => return Flow::Hold(on(format!("waiting for {} to start with a new volume", member.name))),
    };
    Flow::step(step, Progressing::ReplacingDisk, Some(&member.name))
}

/// Whether the API server recently rejected a write to this claim, such as its deletion.
pub(super) fn is_claim_refused(seen: &Observed, claim: &ObservedClaim) -> bool {
    seen.is_refused(&claim_label(&claim.name))
}

/// The name of another voter that is still recovering, perhaps from a repair, and must finish first. Voters
/// that cannot recover on their own are ignored.
fn recovering_voter(settled: Settled<'_>, lost: u64) -> Option<&str> {
    let is_quarantined =
        |pod: &ObservedPod| node_report(pod).is_some_and(|node| node.state == NodeState::Quarantined);
    let is_recovering = |id: &u64| {
        *id != lost
            && !settled.is_live(*id)
            && stage(settled, *id).is_none()
            && !settled.pod(*id).is_some_and(|pod| is_host_unreachable(pod) || is_quarantined(pod))
    };
    let id = settled.voters.iter().copied().find(is_recovering)?;
    settled.member(id).map(|member| member.name.as_str())
}

/// The next repair stage of a voter, or `None` if its disk is intact.
fn stage(settled: Settled<'_>, voter: u64) -> Option<Stage> {
    let seen = settled.view.seen;
    let ordinal = settled.ordinal(voter)?;
    let pod = seen.pod(ordinal);
    if settled.has_lost_disk(voter) {
        let pod = pod?;
        return Some(match settled.member_in(pod) {
            Some((id, _)) if id != voter => Stage::CatchUp,
            _ if may_be_admitted(settled, pod) => Stage::Admit,
            _ => Stage::Start,
        });
    }
    let claim = seen.claim(ordinal)?;
    // The watch cache may be stale. A member that the leader reports as caught up still has its disk.
    let is_caught_up =
        settled.member(voter).is_some_and(|member| !member.dead && member.caught_up_for.is_some());
    if is_caught_up || !is_volume_lost(claim, pod) {
        return None;
    }
    Some(match pod {
        _ if !claim.deleting => Stage::Claim,
        Some(pod) if !pod.deleting => Stage::Pod,
        _ => Stage::Start,
    })
}

/// Whether a lost volume prevents the pod from starting.
pub(super) fn is_volume_lost(claim: &ObservedClaim, pod: Option<&ObservedPod>) -> bool {
    let is_down = pod.is_none_or(|pod| is_certainly_down(pod) && !pod.ready);
    match claim.volume {
        Volume::Lost | Volume::HostGone => is_down,
        Volume::Unbound | Volume::Bound => false,
    }
}

/// Whether the node in this pod is waiting for admission. A removed node, or one that lost its log, moves its
/// old data aside when the leader tells it to.
fn may_be_admitted(settled: Settled<'_>, pod: &ObservedPod) -> bool {
    use NodeState::{DiskLost, Prepared, Pristine, Removed};
    let is_waiting =
        node_report(pod).is_some_and(|node| matches!(node.state, Pristine | Prepared | Removed | DiskLost));
    is_waiting && !pod.deleting && !settled.view.is_foreign(pod)
}

fn admit(settled: Settled<'_>, pod: &ObservedPod) -> Step {
    Step::Admit { leader: leader(settled), pod: pod.name.clone(), expected: expected(settled) }
}

/// Removes learners that lost their disk, which tombstones their Raft IDs. The pod rejoins under a new ID.
pub(super) fn tombstone(settled: Settled<'_>) -> Flow {
    let is_gone = |id: &u64, member: &ObservedMember| {
        !settled.voters.contains(id) && member.place != MemberPhase::Voter && settled.has_lost_disk(*id)
    };
    let gone = settled.members().find(|(id, member)| is_gone(id, member));
    match gone {
        Some((id, member)) => {
            let step =
                Step::Remove { leader: leader(settled), raft_ids: vec![id], expected: expected(settled) };
            Flow::step(step, Progressing::ReplacingDisk, Some(&member.name))
        }
        None => Flow::Nothing,
    }
}

/// Scales down. Removes the members with the highest ordinals, after a leadership transfer if necessary, then
/// their pods and, if the spec says so, their claims.
pub(super) fn shrink(settled: Settled<'_>) -> Flow {
    let seen = settled.view.seen;
    let wanted = seen.spec.replicas;
    let is_surplus = |id: &u64| settled.ordinal(*id).is_some_and(|ordinal| ordinal >= wanted);
    let leaving: BTreeSet<u64> = settled.members().map(|(id, _)| id).filter(is_surplus).collect();
    let remaining: BTreeSet<u64> = settled.voters.difference(&leaving).copied().collect();
    if leaving.is_empty() {
        return remove_surplus_pods(settled);
    }
    if remaining.len() != settled.voters.len() {
        if !is_valid_count(remaining.len()) {
            // Their replacements must be promoted first.
            return Flow::Nothing;
        }
        if let Some(unhealthy) = remaining.iter().find(|id| !settled.is_live(**id)) {
            let name = settled.member(*unhealthy).map_or("a member", |member| &member.name);
            let message = format!("cannot scale down until remaining member {name} is healthy");
            return Flow::Hold(Activity::on(Progressing::Blocked, name, message));
        }
        if leaving.contains(&settled.leader.node.raft_id) {
            return transfer_leadership(settled, &remaining, Progressing::ScalingDown);
        }
    }
    let raft_ids = leaving.iter().copied().collect();
    let target = leaving.last().and_then(|id| settled.member(*id)).map(|member| member.name.clone());
    let step = Step::Remove { leader: leader(settled), raft_ids, expected: expected(settled) };
    Flow::step(step, Progressing::ScalingDown, target.as_deref())
}

/// Transfers leadership to the live voter in `to` that has the least lag.
pub(super) fn transfer_leadership(settled: Settled<'_>, to: &BTreeSet<u64>, reason: Progressing) -> Flow {
    let candidates =
        to.iter().copied().filter(|id| *id != settled.leader.node.raft_id && settled.is_live(*id));
    let lag = |id: u64| settled.member(id).and_then(|member| member.lag_entries).unwrap_or(u64::MAX);
    match candidates.min_by_key(|id| (lag(*id), *id)) {
        Some(to) => {
            let step = Step::Transfer { leader: leader(settled), to, expected: expected(settled) };
            let name = settled.member(to).map(|member| member.name.clone());
            Flow::step(step, reason, name.as_deref())
        }
        None => Flow::Hold(Activity::new(Progressing::Blocked, "no healthy voter can take over leadership")),
    }
}

/// Removes the pods of permanently removed members, then their claims.
fn remove_surplus_pods(settled: Settled<'_>) -> Flow {
    let seen = settled.view.seen;
    let wanted = seen.spec.replicas;
    let Some(set) = seen.own_set() else { return Flow::Nothing };
    let all = settled.leader.report.members.values();
    let is_surplus = |name: &str| seen.ordinal_of(name).is_some_and(|ordinal| ordinal >= wanted);
    if all.into_iter().any(|member| is_surplus(&member.name)) {
        return Flow::Hold(Activity::new(Progressing::ScalingDown, "a member is being removed"));
    }
    if set.replicas > wanted {
        // The surplus pods do not vote, but no pod is stopped while the cluster is unhealthy.
        return if settled.has_quorum_without(&BTreeSet::new()) {
            scale(settled.view, wanted, Progressing::ScalingDown)
        } else {
            Flow::Hold(Activity::new(Progressing::Blocked, "removing pods requires a healthy quorum"))
        };
    }
    if let Some(pod) = seen.pods.iter().filter(|pod| pod.ordinal >= wanted).max_by_key(|pod| pod.ordinal) {
        let message = format!("waiting for pod {} to terminate", pod.name);
        return Flow::Wait(Activity::on(Progressing::ScalingDown, &pod.name, message));
    }
    let unused = seen.claims.iter().filter(|claim| claim.ordinal >= wanted && !claim.deleting);
    let unused = unused.filter(|claim| !is_claim_refused(seen, claim));
    match unused.filter(|_| seen.spec.deletes_claims).max_by_key(|claim| claim.ordinal) {
        Some(claim) => {
            let step = Step::DeleteClaim { name: claim.name.clone(), uid: claim.uid.clone() };
            Flow::step(step, Progressing::ScalingDown, None)
        }
        None => Flow::Nothing,
    }
}

/// Admits members one at a time until every future voter is at least a learner.
pub(super) fn grow(settled: Settled<'_>) -> Flow {
    let seen = settled.view.seen;
    let wanted = seen.spec.replicas;
    let missing: Vec<u32> = (0..wanted).filter(|ordinal| voter_of(settled, *ordinal).is_none()).collect();
    if missing.is_empty() {
        return Flow::Nothing;
    }
    let Some(set) = seen.own_set() else { return Flow::Nothing };
    if set.replicas < wanted {
        return scale(settled.view, wanted, Progressing::ScalingUp);
    }
    let wait = |pod: &str, message: String| Flow::Wait(Activity::on(Progressing::ScalingUp, pod, message));
    for ordinal in missing {
        let name = seen.pod_name(ordinal);
        let Some(pod) = seen.pod(ordinal).filter(|pod| !pod.deleting) else {
            return wait(&name, format!("waiting for pod {name}"));
        };
        match settled.member_in(pod) {
            // One at a time, because each new member costs the leader a snapshot.
            Some((_, member)) if member.caught_up_for.is_none() => {
                return wait(&name, format!("{name} is catching up"));
            }
            Some(_) => {}
            None if settled.view.is_foreign(pod) => {
                let message = format!("the volume of {name} belongs to another registry cluster");
                return Flow::Wait(Activity::on(Progressing::Blocked, &name, message));
            }
            None if !may_be_admitted(settled, pod) => {
                return wait(&name, format!("waiting for {name} to respond"));
            }
            None if !settled.has_quorum_without(&BTreeSet::new()) => {
                let message = "adding members requires a healthy quorum";
                return Flow::Wait(Activity::on(Progressing::Blocked, &name, message));
            }
            None => return Flow::step(admit(settled, pod), Progressing::ScalingUp, Some(&name)),
        }
    }
    Flow::Wait(Activity::new(Progressing::ScalingUp, "waiting to promote the new members"))
}

/// Takes over membership ownership. This rule runs first because the other membership changes depend on it.
pub(super) fn take_ownership(settled: Settled<'_>) -> Flow {
    match &settled.leader.report.settings {
        Some(known) if known.now.membership_owner != known.wanted.membership_owner => settings(settled),
        _ => Flow::Nothing,
    }
}

/// Reports an unhealthy voter when there is nothing else to do.
pub(super) fn await_healthy(settled: Settled<'_>) -> Flow {
    let unhealthy = settled.voters.iter().find(|id| !settled.is_live(**id));
    match unhealthy.and_then(|id| settled.member(*id)) {
        Some(member) => {
            let message = format!("waiting for {} to become healthy", member.name);
            Flow::Wait(Activity::on(Progressing::WaitingForMembers, &member.name, message))
        }
        None => Flow::Nothing,
    }
}

/// Updates the replicated settings to match the spec.
pub(super) fn settings(settled: Settled<'_>) -> Flow {
    let Some(settings) = &settled.leader.report.settings else { return Flow::Nothing };
    let (now, wanted) = (&settings.now, &settings.wanted);
    if (ClusterSettings { version: now.version, ..*wanted }) == *now {
        return Flow::Nothing;
    }
    let step = Step::UpdateSettings {
        leader: leader(settled),
        expected_version: now.version,
        settings: Box::new(*wanted),
    };
    Flow::step(step, Progressing::UpdatingSettings, None)
}
