//! The summary conditions that Helm and Flux see during an installation or upgrade.

use super::simulation::{Faults, Image, World};

/// Runs the operator and returns the sequence of true summary conditions, without repetitions.
fn summaries(world: &mut World) -> Vec<String> {
    let mut summaries = Vec::new();
    for _ in 0..200 {
        let report = world.turn(Faults::default()).report;
        let all_ready = report.ready_replicas >= world.wanted.replicas;
        let conditions = report.conditions.kstatus(all_ready, &[], 1, jiff::Timestamp::UNIX_EPOCH);
        summaries.extend(conditions.into_iter().filter(|it| it.status == "True").map(|it| it.type_));
    }
    summaries.dedup();
    summaries
}

#[test]
fn missing_image_stalls_and_its_correction_does_not() {
    for mut world in [World::new(3), World::bootstrapped(3)] {
        world.wanted.image = Image::Absent(2);
        assert_eq!(summaries(&mut world), ["Reconciling", "Stalled"]);
        world.wanted.image = Image::Good(3);
        assert_eq!(summaries(&mut world), ["Reconciling", "Ready"]);
    }
}

#[test]
fn scaling_is_ready_only_when_complete() {
    let mut world = World::bootstrapped(3);
    for replicas in [5, 1] {
        world.wanted.replicas = replicas;
        assert_eq!(summaries(&mut world), ["Reconciling", "Ready"]);
    }
}

#[test]
fn paused_cluster_is_ready_only_if_available() {
    for (mut world, expected) in [(World::new(3), "Reconciling"), (World::bootstrapped(3), "Ready")] {
        world.wanted.paused = true;
        assert_eq!(summaries(&mut world), [expected]);
    }
}
