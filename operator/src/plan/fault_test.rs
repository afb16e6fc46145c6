//! Injects a fault at every step of each scenario: an operator crash, a wiped status or a lost pod.

use super::simulation::{DiskState, Faults, Image, World};

/// The starting state of each scenario.
pub(super) fn scenarios() -> Vec<(&'static str, World)> {
    let change = |replicas: u32, change: fn(&mut World)| {
        let mut world = World::bootstrapped(replicas);
        change(&mut world);
        world.sleep(1);
        world
    };
    vec![
        ("bootstrap", World::new(3)),
        ("1 to 3", change(1, |world| world.wanted.replicas = 3)),
        ("3 to 5", change(3, |world| world.wanted.replicas = 5)),
        (
            "5 to 3",
            change(5, |world| {
                world.wanted.replicas = 3;
                world.wanted.deletes_claims = true;
                world.raft.as_mut().unwrap().leader = Some(4);
            }),
        ),
        ("3 to 1", change(3, |world| world.wanted.replicas = 1)),
        ("roll", change(3, |world| world.wanted.image = Image::Good(2))),
        (
            "roll and grow",
            change(3, |world| {
                world.wanted.image = Image::Good(2);
                world.wanted.replicas = 5;
            }),
        ),
        (
            "lost disk",
            change(3, |world| {
                let disk = world.claims[&1].disk;
                world.disks[disk].state = DiskState::Lost;
            }),
        ),
        ("lost volume", change(3, |world| world.claims.get_mut(&0).unwrap().lost = true)),
        (
            "lost volume while shrinking",
            change(5, |world| {
                world.claims.get_mut(&4).unwrap().lost = true;
                world.wanted.replicas = 3;
            }),
        ),
        ("claims owned by the cluster", change(3, |world| world.wanted.owns_claims = true)),
        (
            "larger volumes",
            change(3, |world| {
                world.wanted.volume = 20;
                world.set.as_mut().unwrap().restarted_at = Some("2026-01-01T00:00:00Z".into());
            }),
        ),
    ]
}

#[test]
fn resumes_after_a_crash_during_any_step() {
    for (name, start) in scenarios() {
        let mut baseline = start.clone();
        baseline.settle();
        let steps = baseline.taken.len();
        assert!(steps > 0, "{name}");
        for crash_at in 0..steps {
            let mut world = start.clone();
            world.settle_with(Faults { crash_at: Some(crash_at), wipe_status: false });
        }
    }
}

#[test]
fn wiped_status_changes_no_step_after_bootstrap() {
    for (name, start) in scenarios().into_iter().skip(1) {
        let mut world = start.clone();
        let mut baseline = start;
        baseline.settle();
        world.settle_with(Faults { crash_at: None, wipe_status: true });
        assert_eq!(world.taken, baseline.taken, "{name}");
    }
}

#[test]
fn status_wiped_during_bootstrap_yields_one_cluster() {
    for (crash_at, at) in [(None, 0), (None, 1), (None, 2), (None, 3), (Some(2), 3), (Some(3), 4)] {
        let mut world = World::new(3);
        let faults = Faults { crash_at, wipe_status: false };
        world.run(faults, |world, _| world.taken.len() > at).unwrap();
        world.before = Default::default();
        world.settle();
        assert_eq!(world.before.cluster_id, world.raft.as_ref().map(|raft| raft.cluster_id.clone()));
    }
}

#[test]
fn survives_losing_the_leader_after_any_step() {
    for (name, start) in scenarios() {
        let mut baseline = start.clone();
        baseline.settle();
        for at in 0..baseline.taken.len() {
            let mut world = start.clone();
            world.run(Faults::default(), |world, _| world.taken.len() > at).unwrap();
            let victim =
                world.raft.as_ref().and_then(|raft| raft.leader).and_then(|id| world.running_ordinal(id));
            let now = world.now;
            if let Some(pod) = victim.and_then(|ordinal| world.pods.get_mut(&ordinal)) {
                pod.deleted = Some(now);
            }
            world.settle();
            assert!(world.raft.is_some(), "{name}");
        }
    }
}
