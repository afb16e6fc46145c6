//! End-to-end scenarios in the simulation. Each must converge without an unsafe step.

use std::collections::BTreeSet;

use crate::crd::status::{Available, Degraded, Progressing};

use super::simulation::{Disk, DiskState, Faults, Image, SETTLE, World};

/// The names of the voters.
fn voters(world: &World) -> BTreeSet<String> {
    let raft = world.raft.as_ref().unwrap();
    raft.voters.iter().map(|id| raft.members[id].name.clone()).collect()
}

fn leader_ordinal(world: &World) -> u32 {
    let raft = world.raft.as_ref().unwrap();
    world.running_ordinal(raft.leader.unwrap()).unwrap()
}

fn count(world: &World, kind: &str) -> usize {
    world.taken.iter().filter(|taken| *taken == kind).count()
}

#[test]
fn each_size_bootstraps_once_with_all_voters() {
    for replicas in [1, 3, 5, 7] {
        let mut world = World::new(replicas);
        let plan = world.settle();
        assert_eq!(voters(&world).len(), replicas as usize);
        assert_eq!(count(&world, "initialize"), 1, "{:?}", world.taken);
        assert_eq!(world.notable_steps(), ["record-bootstrap", "initialize", "update-settings"]);
        assert_eq!(plan.report.conditions.available.reason, Available::QuorumHealthy);
        assert_eq!(plan.report.conditions.progressing.reason, Progressing::Idle);
        assert_eq!(world.budget.is_some(), replicas > 1);
        assert_eq!(plan.report.quorum.unwrap().summary, format!("{replicas}/{replicas}"));
    }
}

#[test]
fn scales_between_odd_sizes() {
    let mut world = World::bootstrapped(1);
    for (replicas, min) in [(3, Some(2)), (5, Some(4)), (7, Some(6)), (3, Some(2)), (5, Some(4)), (1, None)] {
        world.wanted.replicas = replicas;
        world.settle();
        let expected: BTreeSet<String> = (0..replicas).map(|n| format!("a-{n}")).collect();
        assert_eq!(voters(&world), expected);
        assert_eq!(world.budget.as_ref().map(|budget| budget.min), min);
        assert!(world.restarted.is_empty(), "{:?}", world.restarted);
    }
}

#[test]
fn scale_up_admits_one_by_one_and_promotes_together() {
    let mut world = World::bootstrapped(3);
    world.wanted.replicas = 5;
    world.settle();
    assert_eq!(world.notable_steps(), ["scale", "update-settings", "admit", "admit", "promote"]);
}

#[test]
fn scale_down_transfers_then_removes_members_pods_and_claims() {
    let mut world = World::bootstrapped(5);
    let raft = world.raft.as_mut().unwrap();
    raft.leader = Some(5);
    world.wanted.replicas = 3;
    world.wanted.deletes_claims = true;
    world.settle();
    assert_eq!(
        world.notable_steps(),
        ["transfer", "remove", "scale", "update-settings", "delete-claim", "delete-claim"]
    );
    assert_eq!(world.claims.len(), 3);
}

#[test]
fn retained_claims_rejoin_under_new_ids() {
    let mut world = World::bootstrapped(5);
    world.wanted.replicas = 3;
    world.settle();
    assert_eq!(world.claims.len(), 5);
    let old = world.disk(4).unwrap().clone();
    world.wanted.replicas = 5;
    world.settle();
    assert_ne!(world.disk(4).unwrap().raft_id, old.raft_id);
    assert_ne!(world.disk(4).unwrap().id, old.id);
    assert_eq!(count(&world, "delete-claim"), 0);
}

#[test]
fn roll_restarts_the_leader_last_after_a_transfer() {
    for replicas in [3, 5, 7] {
        let mut world = World::bootstrapped(replicas);
        let leader = leader_ordinal(&world);
        world.wanted.image = Image::Good(2);
        world.settle();
        let order: Vec<&str> = world.restarted.iter().map(|restart| restart.pod.as_str()).collect();
        assert_eq!(order.len(), replicas as usize);
        assert_eq!(order.last().copied(), Some(format!("a-{leader}").as_str()));
        assert!(
            world.restarted.iter().all(|restart| !restart.was_leader),
            "the leader was stopped: {order:?}"
        );
        assert_eq!(count(&world, "transfer"), 1);
        // Each restart waits for the settle time after the previous one, and the last also after the
        // transfer.
        assert!(world.restarted.windows(2).all(|pair| pair[1].at >= pair[0].at + 2 + SETTLE));
        assert!(world.restarted.last().unwrap().at >= world.transferred_at + SETTLE);
    }
}

#[test]
fn single_node_restarts_without_a_transfer() {
    let mut world = World::bootstrapped(1);
    world.wanted.image = Image::Good(2);
    world.settle();
    assert_eq!(world.restarted.len(), 1);
    assert!(world.restarted[0].was_leader);
}

#[test]
fn kubectl_restart_rolls_the_pods_once() {
    let mut world = World::bootstrapped(3);
    world.set.as_mut().unwrap().restarted_at = Some("2026-01-01T00:00:00Z".into());
    world.run(Faults::default(), |world, plan| plan.step.is_none() && world.restarted.len() == 3).unwrap();
    world.settle();
    assert_eq!(world.restarted.len(), 3);
    assert!(world.pods.values().all(|pod| pod.restarted_at.is_some()));
    // A larger volume recreates the StatefulSet, which must not cause another restart.
    world.wanted.volume = 20;
    world.settle();
    world.sleep(60);
    world.settle();
    assert_eq!(world.restarted.len(), 3);
    assert_eq!(count(&world, "recreate-set"), 1);
}

#[test]
fn bad_image_stops_after_one_pod_until_corrected() {
    for bad in [Image::Absent(2), Image::Unresponsive(2)] {
        for replicas in [1, 3, 5] {
            let mut world = World::bootstrapped(replicas);
            world.wanted.image = bad;
            let mut waited = 0;
            while waited < 700 {
                waited += u32::from(world.turn(Faults::default()).step.is_none());
            }
            assert_eq!(world.restarted.len(), 1, "{bad:?}");
            let reason = world.plan().report.conditions.progressing.reason;
            let expected = match bad {
                Image::Absent(_) => Progressing::ImagePull,
                _ => Progressing::DeadlineExceeded,
            };
            assert_eq!(reason, expected);
            world.wanted.image = Image::Good(3);
            world.settle();
        }
    }
}

#[test]
fn bad_initial_image_can_be_corrected() {
    for bad in [Image::Absent(2), Image::Unresponsive(2)] {
        let mut world = World::new(3);
        world.wanted.image = bad;
        for _ in 0..200 {
            world.turn(Faults::default());
        }
        assert_eq!(world.plan().report.conditions.available.reason, Available::NotBootstrapped);
        world.wanted.image = Image::Good(3);
        world.settle();
    }
}

#[test]
fn bad_image_during_scale_up_can_be_corrected() {
    let mut world = World::bootstrapped(3);
    world.wanted.replicas = 5;
    world.wanted.image = Image::Absent(2);
    for _ in 0..100 {
        world.turn(Faults::default());
    }
    world.wanted.image = Image::Good(3);
    world.settle();
}

#[test]
fn lost_disk_is_replaced_under_a_new_id() {
    for replicas in [3, 5] {
        for ordinal in 0..replicas {
            let mut world = World::bootstrapped(replicas);
            let old = world.disk(ordinal).unwrap().clone();
            let disk = world.claims[&ordinal].disk;
            world.disks[disk].state = DiskState::Lost;
            world.sleep(1);
            world.settle();
            assert_ne!(world.disk(ordinal).unwrap().raft_id, old.raft_id);
            assert_eq!(voters(&world).len(), replicas as usize);
            assert_eq!(count(&world, "delete-claim"), 0, "the node moves its old data aside");
            assert_eq!(count(&world, "remove"), 0, "one joint change");
        }
    }
}

#[test]
fn lost_volume_repair_deletes_the_claim_before_the_pod() {
    for ordinal in 0..3 {
        let mut world = World::bootstrapped(3);
        world.claims.get_mut(&ordinal).unwrap().lost = true;
        world.settle();
        let steps = world.notable_steps();
        let at = |kind: &str| steps.iter().position(|step| *step == kind).unwrap();
        assert!(at("delete-claim") < at("delete-pod") && at("delete-pod") < at("admit"), "{steps:?}");
        assert_eq!(voters(&world).len(), 3);
    }
}

#[test]
fn two_lost_volumes_are_repaired_sequentially() {
    let mut world = World::bootstrapped(5);
    for ordinal in [1, 3] {
        world.claims.get_mut(&ordinal).unwrap().lost = true;
    }
    world.settle();
    let steps = world.notable_steps();
    let promoted = steps.iter().position(|step| *step == "promote").unwrap();
    assert_eq!(steps[..promoted].iter().filter(|step| **step == "delete-claim").count(), 1, "{steps:?}");
}

#[test]
fn lost_disks_of_a_majority_are_reported_and_left_alone() {
    let mut world = World::bootstrapped(3);
    for ordinal in [0, 1] {
        let disk = world.claims[&ordinal].disk;
        world.disks[disk].state = DiskState::Lost;
    }
    world.sleep(1);
    for _ in 0..100 {
        assert_eq!(world.turn(Faults::default()).step, None);
    }
    let conditions = world.plan().report.conditions;
    assert_eq!(conditions.degraded.reason, Degraded::DiskLost);
    assert_eq!(conditions.available.reason, Available::QuorumLost);
}

#[test]
fn manually_deleted_pod_and_claim_rejoin_as_a_new_member() {
    for ordinal in 0..3 {
        let mut world = World::bootstrapped(3);
        world.claims.get_mut(&ordinal).unwrap().deleting = true;
        world.pods.get_mut(&ordinal).unwrap().deleted = Some(world.now);
        world.sleep(10);
        world.settle();
        assert_eq!(count(&world, "promote"), 1);
    }
}

#[test]
fn losing_all_pods_needs_no_step() {
    let mut world = World::bootstrapped(5);
    world.pods.clear();
    world.settle();
    assert!(world.taken.is_empty(), "{:?}", world.taken);
}

#[test]
fn deleted_set_is_recreated_large_enough_for_its_members() {
    let mut world = World::bootstrapped(7);
    world.wanted.replicas = 1;
    world.set = None;
    world.pods.clear();
    world.settle();
    assert_eq!(voters(&world).len(), 1);

    let mut world = World::bootstrapped(3);
    world.set = None;
    world.settle();
    assert!(world.restarted.is_empty());
}

#[test]
fn externally_scaled_set_is_scaled_back() {
    for replicas in [0, 1, 2, 4, 9] {
        let mut world = World::bootstrapped(3);
        world.set.as_mut().unwrap().replicas = replicas;
        world.sleep(5);
        world.settle();
        assert_eq!(voters(&world).len(), 3);
        assert_eq!(count(&world, "admit"), 0);
    }
}

#[test]
fn member_on_a_dead_node_is_left_alone() {
    let mut world = World::bootstrapped(3);
    world.dead_hosts.insert(1);
    for _ in 0..1_000 {
        assert_eq!(world.turn(Faults::default()).step, None);
    }
    let conditions = world.plan().report.conditions;
    assert_eq!(conditions.degraded.reason, Degraded::NodeUnreachable);
    assert_eq!(conditions.available.reason, Available::QuorumAtRisk);
    // Not even for a rolling update.
    world.wanted.image = Image::Good(2);
    for _ in 0..100 {
        world.turn(Faults::default());
    }
    assert!(world.restarted.is_empty());
    world.dead_hosts.clear();
    world.settle();
}

#[test]
fn volumes_grow_and_the_set_is_recreated_without_restarts() {
    let mut world = World::bootstrapped(3);
    let pods = world.pods.clone();
    world.wanted.volume = 20;
    world.settle();
    assert_eq!(world.notable_steps(), ["grow-claim", "grow-claim", "grow-claim", "recreate-set"]);
    assert!(world.claims.values().all(|claim| claim.actual == 20));
    assert_eq!(world.set.as_ref().unwrap().volume, 20);
    assert!(world.pods.iter().all(|(ordinal, pod)| pods[ordinal].uid == pod.uid));
}

/// If the operator crashed while recreating the StatefulSet, only the pods would record the restart.
#[test]
fn set_is_recreated_only_after_a_pending_restart() {
    let mut world = World::bootstrapped(3);
    world.wanted.volume = 20;
    world.run(Faults::default(), |world, _| world.notable_steps() == ["grow-claim"; 3]).unwrap();
    world.set.as_mut().unwrap().restarted_at = Some("2026-01-01T00:00:00Z".into());
    world.settle();
    let steps = world.notable_steps();
    let recreated = steps.iter().position(|step| *step == "recreate-set").unwrap();
    assert_eq!(steps[..recreated].iter().filter(|step| **step == "delete-pod").count(), 3, "{steps:?}");
}

#[test]
fn unexpandable_class_is_reported_and_not_retried() {
    let mut world = World::bootstrapped(3);
    world.can_grow = false;
    world.wanted.volume = 20;
    for _ in 0..50 {
        assert_eq!(world.turn(Faults::default()).step, None);
    }
    assert_eq!(world.plan().report.conditions.degraded.reason, Degraded::StorageClassCannotGrow);
}

#[test]
fn paused_cluster_is_left_alone() {
    let mut world = World::bootstrapped(3);
    world.wanted.paused = true;
    world.wanted.replicas = 5;
    world.wanted.image = Image::Good(2);
    let disk = world.claims[&1].disk;
    world.disks[disk].state = DiskState::Lost;
    for _ in 0..100 {
        assert_eq!(world.turn(Faults::default()).step, None);
    }
    assert_eq!(world.plan().report.conditions.progressing.reason, Progressing::Paused);
    world.wanted.paused = false;
    world.settle();
}

#[test]
fn even_replica_count_is_rejected_by_the_planner() {
    let mut world = World::bootstrapped(3);
    world.wanted.replicas = 4;
    for _ in 0..20 {
        assert_eq!(world.turn(Faults::default()).step, None);
    }
    assert_eq!(world.plan().report.conditions.progressing.reason, Progressing::InvalidSpec);
}

#[test]
fn retained_disks_are_adopted_without_a_new_bootstrap() {
    let mut world = World::bootstrapped(3);
    // The object and everything it owned are deleted, but the claims are retained.
    world.set = None;
    world.pods.clear();
    world.applied = None;
    world.budget = None;
    world.before = Default::default();
    world.settle();
    assert_eq!(count(&world, "initialize"), 0);
    assert_eq!(world.before.cluster_id, world.raft.as_ref().map(|raft| raft.cluster_id.clone()));
}

#[test]
fn foreign_disk_is_never_admitted() {
    let mut world = World::bootstrapped(3);
    world.wanted.replicas = 5;
    world.run(Faults::default(), |world, _| world.pods.len() == 5).unwrap();
    let disk = world.claims[&3].disk;
    world.disks[disk] = Disk {
        state: DiskState::Member,
        raft_id: 9,
        cluster_id: "other".into(),
        ..world.disks[disk].clone()
    };
    for _ in 0..100 {
        world.turn(Faults::default());
    }
    assert_eq!(world.plan().report.conditions.degraded.reason, Degraded::ForeignDisk);
    assert_eq!(voters(&world).len(), 3);
    assert_eq!(count(&world, "admit"), 0);
}

#[test]
fn losing_all_disks_does_not_bootstrap_again() {
    let mut world = World::bootstrapped(3);
    world.pods.clear();
    world.claims.clear();
    world.raft = None;
    world.sleep(5);
    for _ in 0..100 {
        assert_eq!(world.turn(Faults::default()).step, None);
    }
    let conditions = world.plan().report.conditions;
    assert_eq!(conditions.available.reason, Available::QuorumLost);
    assert_eq!(conditions.degraded.reason, Degraded::DiskLost);
}

#[test]
fn each_event_is_emitted_once() {
    let mut world = World::bootstrapped(3);
    world.dead_hosts.insert(1);
    let mut reasons = Vec::new();
    for _ in 0..50 {
        reasons.extend(world.turn(Faults::default()).events.into_iter().map(|event| event.reason));
    }
    assert_eq!(reasons, ["QuorumAtRisk", "NodeUnreachable"]);
}
