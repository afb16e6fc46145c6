//! Two simultaneous faults. Neither may worsen the other or block its repair.

use std::time::Duration;

use crate::crd::status::Progressing;
use crate::observed::{NodeState, ObservedRefusal, StatusResult, Waiting};

use super::simulation::{Faults, Image, World};
use super::{Step, plan};

/// A cluster of three that has lost one pod to an image that does not exist.
fn with_a_bad_image() -> World {
    let mut world = World::bootstrapped(3);
    world.wanted.image = Image::Absent(2);
    world.run(Faults::default(), |world, _| !world.restarted.is_empty()).unwrap();
    world.sleep(5);
    world
}

#[test]
fn crashed_follower_is_not_updated_to_a_bad_image() {
    let mut seen = with_a_bad_image().observe();
    let pod = &mut seen.pods[1];
    (pod.ready, pod.answer) = (false, StatusResult::Silent("refused".into()));
    pod.waiting = Some(Waiting { reason: "CrashLoopBackOff".into(), message: String::new() });
    assert_eq!(plan(&seen).step, None);
}

#[test]
fn unschedulable_pod_does_not_block_an_image_fix() {
    let mut world = with_a_bad_image();
    world.claims.get_mut(&0).unwrap().lost = true;
    world.pods.remove(&0);
    world.sleep(5);
    world.wanted.image = Image::Good(3);
    world.settle();
}

#[test]
fn new_pods_that_never_start_do_not_block_drains() {
    let mut world = World::bootstrapped(3);
    world.wanted.replicas = 5;
    world.wanted.image = Image::Absent(2);
    for _ in 0..100 {
        world.turn(Faults::default());
    }
    assert_eq!(world.pods.len(), 5);
    assert_eq!(world.budget.unwrap().min, 2);
}

#[test]
fn quarantined_member_does_not_block_disk_repair() {
    let mut world = World::bootstrapped(5);
    world.claims.get_mut(&1).unwrap().lost = true;
    world.sleep(1);
    let mut seen = world.observe();
    let StatusResult::Told(node) = &mut seen.pods[3].answer else { panic!("a-3 is not responding") };
    node.state = NodeState::Quarantined;
    assert_eq!(plan(&seen).step.unwrap().to_string(), "delete claim data-a-1");
}

#[test]
fn only_outdated_quarantined_pods_restart_without_quorum() {
    let mut seen = World::bootstrapped(3).observe();
    for pod in &mut seen.pods {
        let StatusResult::Told(node) = &mut pod.answer else { panic!("{} is not responding", pod.name) };
        node.leading = None;
        if pod.ordinal < 2 {
            (node.state, pod.ready) = (NodeState::Quarantined, false);
        }
    }
    assert_eq!(plan(&seen).step, None);
    for pod in &mut seen.pods[..2] {
        pod.spec_hash = Some("previous image".into());
    }
    assert_eq!(plan(&seen).step.unwrap().to_string(), "delete pod a-0");
}

/// A step kind and the spec change that causes it.
type Change = (&'static str, fn(&mut World));

#[test]
fn rejected_set_write_is_retried_after_a_delay() {
    const REFUSED: &str = "the API server rejected StatefulSet a: a policy";
    let changes: [Change; 2] =
        [("scale", |world| world.wanted.replicas = 5), ("recreate-set", |world| world.wanted.volume = 20)];
    for (kind, change) in changes {
        let mut world = World::bootstrapped(3);
        change(&mut world);
        let is_next = |world: &World| world.plan().step.as_ref().map(Step::kind) == Some(kind);
        for _ in 0..100 {
            if !is_next(&world) {
                world.turn(Faults::default());
            }
        }
        assert!(is_next(&world), "{kind}");
        let mut seen = world.observe();
        // Rule out a pending settings update.
        for pod in &mut seen.pods {
            if let StatusResult::Told(node) = &mut pod.answer
                && let Some(settings) = node.leading.as_mut().and_then(|leading| leading.settings.as_mut())
            {
                settings.now = settings.wanted;
            }
        }
        for (seconds, is_retried) in [(0, false), (29, false), (30, true)] {
            let refusal = ObservedRefusal { why: "a policy".into(), ago: Duration::from_secs(seconds) };
            seen.refusals.insert("StatefulSet a".into(), refusal);
            let plan = plan(&seen);
            assert_eq!(plan.step.as_ref().map(Step::kind) == Some(kind), is_retried, "after {seconds} s");
            // A condition that flapped on each retry would emit an event every time.
            let progressing = plan.report.conditions.progressing;
            assert_eq!(
                (progressing.reason, &*progressing.message),
                (Progressing::FailedCreate, REFUSED),
                "after {seconds} s"
            );
            assert_eq!(plan.report.operation.unwrap().step, "wait", "after {seconds} s");
        }
    }
}
