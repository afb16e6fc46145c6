//! Kubernetes events for the planned step and for each change of a condition's reason.

use crate::crd::status::{ConditionStatus, Conditions, Explanation, Reason};

use super::view::View;
use super::{Event, Report, Step, recovery};

pub(super) fn events(view: &View<'_>, step: Option<&Step>, report: &Report) -> Vec<Event> {
    let Conditions { available, progressing, degraded, upgrade_pending, paused } = &report.conditions;
    let changes = [
        change(view, available, ConditionStatus::True),
        // Steps have their own events, so only warnings are emitted for `Progressing`.
        change(view, progressing, ConditionStatus::True).filter(|event| event.is_warning),
        change(view, degraded, ConditionStatus::False),
        change(view, upgrade_pending, ConditionStatus::Unknown),
        change(view, paused, ConditionStatus::Unknown),
        report.backup.as_ref().and_then(|(_, health)| change(view, health, ConditionStatus::True)),
    ];
    let changes = changes.into_iter().flatten().chain(recovery::events(view, &report.recovery));
    changes.chain(step.and_then(|step| of_step(view, step))).collect()
}

/// The event for a condition whose reason differs from the stored status. `good` is the healthy truth value;
/// with `Unknown`, no value is a warning.
fn change<R: Reason>(view: &View<'_>, because: &Explanation<R>, good: ConditionStatus) -> Option<Event> {
    let reason = because.reason.as_str();
    let before = view.seen.before.reasons.get(R::CONDITION);
    // On the first reconcile of a new cluster, only warnings are emitted.
    let is_new =
        before.is_none_or(|before| before != reason) && (before.is_some() || is_warning(because, good));
    is_new.then(|| Event {
        is_warning: is_warning(because, good),
        reason,
        note: because.message.clone(),
        pod: None,
    })
}

fn is_warning<R: Reason>(because: &Explanation<R>, good: ConditionStatus) -> bool {
    /// Reasons that never produce a warning.
    const BENIGN: [&str; 5] = ["Idle", "NoBackupYet", "Paused", "NotBootstrapped", "Unreachable"];
    let reason = because.reason.as_str();
    good != ConditionStatus::Unknown && because.reason.truth() != good && !BENIGN.contains(&reason)
}

/// The event for a step, or `None` if the step is routine.
fn of_step(view: &View<'_>, step: &Step) -> Option<Event> {
    let names = |ids: &[u64]| {
        let member = |id: &u64| view.leader.and_then(|leader| leader.report.members.get(id));
        let named =
            |id: &u64| member(id).map_or_else(|| format!("member {id}"), |member| member.name.clone());
        ids.iter().map(named).collect::<Vec<_>>().join(", ")
    };
    let event = |reason: &'static str, note: String| Event { is_warning: false, reason, note, pod: None };
    let on = |pod: &str, reason, note| Event { pod: Some(pod.to_owned()), ..event(reason, note) };
    Some(match step {
        Step::Initialize { .. } => event("FoundingCluster", step.to_string()),
        Step::Admit { pod, .. } => on(pod, "AdmittingMember", step.to_string()),
        Step::Promote { raft_ids, replaced, .. } if replaced.is_empty() => {
            event("GivingVotes", format!("promote {} to voter", names(raft_ids)))
        }
        Step::Promote { raft_ids, .. } => event(
            "ReplacingMember",
            format!("promote {} under a new member ID and remove the old ID", names(raft_ids)),
        ),
        Step::Remove { raft_ids, .. } => {
            event("RemovingMembers", format!("remove {} from the cluster", names(raft_ids)))
        }
        Step::Transfer { to, .. } => {
            event("MovingLeadership", format!("transfer leadership to {}", names(&[*to])))
        }
        Step::UpdateSettings { .. } => event("UpdatingSettings", step.to_string()),
        Step::DeletePod { name, .. } => {
            on(name, "DeletingPod", format!("delete pod {name} so that it is recreated"))
        }
        Step::DeleteClaim { .. } => event("DeletingClaim", step.to_string()),
        Step::GrowClaim { .. } => event("GrowingClaim", step.to_string()),
        Step::RecreateSet { .. } => event("RecreatingSet", step.to_string()),
        Step::Scale { .. } => event("ScalingSet", step.to_string()),
        Step::CreateJob { .. } => event("CreatingJob", step.to_string()),
        Step::ApplyObjects { .. }
        | Step::RecordRecovery { .. }
        | Step::DeleteJob { .. }
        | Step::RecordBootstrap { .. }
        | Step::OwnClaim { .. }
        | Step::ProtectClaim { .. }
        | Step::RelabelPod { .. }
        | Step::WriteBudget { .. }
        | Step::DeleteBudget => return None,
    })
}
