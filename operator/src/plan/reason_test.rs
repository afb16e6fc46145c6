//! The condition reported for each single fault in a healthy cluster.

use std::time::Duration;

use crate::crd::status::Degraded;
use crate::observed::{
    NodeReport, NodeState, Observed, ObservedPod, PodPhase, Presence, StatusResult, Waiting,
};

use super::simulation::World;
use super::{Step, plan};

/// A fault and the expected condition type, reason and message fragment.
type Case = (fn(&mut Observed), [&'static str; 3]);

/// The last pod, which runs a follower.
fn pod(seen: &mut Observed) -> &mut ObservedPod {
    seen.pods.last_mut().unwrap()
}

fn node(seen: &mut Observed) -> &mut NodeReport {
    match &mut pod(seen).answer {
        StatusResult::Told(node) => node,
        StatusResult::Silent(why) => panic!("{why}"),
    }
}

/// Makes the last pod one that has been pending for a minute.
fn down(seen: &mut Observed) -> &mut ObservedPod {
    let pod = pod(seen);
    (pod.ready, pod.phase, pod.age) = (false, PodPhase::Pending, Duration::from_secs(60));
    pod.answer = StatusResult::Silent("refused".into());
    pod
}

#[test]
fn each_fault_has_a_reason_and_a_specific_message() {
    let cases: [Case; 10] = [
        (
            |seen| {
                seen.pods.pop();
                seen.failed_creates.push("exceeded quota: pods=2".into());
            },
            ["Progressing", "FailedCreate", "exceeded quota: pods=2"],
        ),
        (
            |seen| down(seen).unschedulable = Some("0/3 nodes are available".into()),
            ["Progressing", "Unschedulable", "a-2 cannot be scheduled: 0/3 nodes are available"],
        ),
        (
            |seen| {
                let reason = "CrashLoopBackOff".into();
                down(seen).waiting = Some(Waiting { reason, message: String::new() });
            },
            ["Progressing", "CrashLoop", "the container of pod a-2"],
        ),
        (
            |seen| {
                down(seen);
            },
            ["Degraded", "MemberDown", "a-2 is not responding"],
        ),
        (|seen| node(seen).state = NodeState::Quarantined, ["Degraded", "MemberQuarantined", "a-2"]),
        (|seen| node(seen).disk_full = true, ["Degraded", "DiskFull", "the volume of a-2"]),
        (
            |seen| seen.budget.others.push("theirs".into()),
            ["Degraded", "ForeignDisruptionBudget", "disruption budget theirs"],
        ),
        (|seen| seen.budget.is_foreign = true, ["Degraded", "NameConflict", "the disruption budget"]),
        (|seen| seen.spec.newer_default_image = true, ["UpgradePending", "ImageChanged", "set spec.image"]),
        (
            |seen| {
                let Presence::Ours(set) = &mut seen.set else { panic!("no set") };
                set.update_revision = Some("new revision".into());
            },
            ["UpgradePending", "TemplateChanged", "not restarted"],
        ),
    ];
    for (inject, [type_, reason, part]) in cases {
        let mut seen = World::bootstrapped(3).observe();
        inject(&mut seen);
        let conditions = plan(&seen).report.conditions.merge(&[], 1, seen.now);
        let condition = conditions.iter().find(|it| it.type_ == type_).unwrap();
        assert_eq!(condition.reason, reason, "{}", condition.message);
        assert!(condition.message.contains(part), "{reason}: {}", condition.message);
    }
}

#[test]
fn retries_rejected_volume_growth() {
    let mut world = World::bootstrapped(3);
    world.wanted.volume = 20;
    let mut seen = world.observe();
    for (seconds, step) in [(0, None), (299, None), (300, Some("grow-claim"))] {
        for claim in &mut seen.claims {
            claim.growth_refused = Some(Duration::from_secs(seconds));
        }
        let plan = plan(&seen);
        assert_eq!(plan.step.as_ref().map(Step::kind), step, "after {seconds} s");
        assert_eq!(plan.report.conditions.degraded.reason, Degraded::StorageClassCannotGrow);
    }
}
