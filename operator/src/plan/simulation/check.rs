//! Safety checks against the simulation's true state.

use crate::observed::Role;
use crate::plan::Step;

use super::{DiskState, Pod, World};

fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// Panics if the step is unsafe in the current state.
pub(super) fn step(world: &World, step: &Step) {
    let mut after = world.clone();
    after.act(step, false);
    after.remove_surplus_pods();
    keeps_quorum(world, &after, step);
    match step {
        Step::DeleteClaim { uid, .. } => {
            let claim = world.claims.values().find(|claim| claim.uid == *uid).unwrap();
            let disk = &world.disks[claim.disk];
            let members = world.raft.iter().flat_map(|raft| raft.members.values());
            let is_member_disk = members.into_iter().any(|member| member.disk == disk.id);
            let has_data = disk.state == DiskState::Member && !claim.lost;
            assert!(!(is_member_disk && has_data), "{step}: the claim holds a member's data");
        }
        Step::Initialize { .. } | Step::RecordBootstrap { .. } => {
            let used = world.claims.values().map(|claim| &world.disks[claim.disk]);
            let mut used = used.filter(|disk| matches!(disk.state, DiskState::Member | DiskState::Lost));
            assert!(used.next().is_none() && world.raft.is_none(), "{step}: {used:?} belonged to a member");
        }
        Step::Promote { raft_ids, .. } => {
            let raft = world.raft.as_ref().unwrap();
            for id in raft_ids.iter().filter(|id| !raft.voters.contains(id)) {
                let ordinal =
                    world.running_ordinal(*id).unwrap_or_else(|| panic!("{step}: {id} does not run"));
                assert!(world.pods[&ordinal].caught_up.is_some(), "{step}: {id} is not caught up");
                assert_eq!(world.pods[&ordinal].role, Role::Voter, "{step}: no budget protects {id}");
            }
        }
        Step::Admit { pod, .. } => {
            let ordinal: u32 = pod.strip_prefix("a-").unwrap().parse().unwrap();
            assert_eq!(world.pods[&ordinal].role, Role::Learner, "{step}: it would be counted as a voter");
        }
        _ => {}
    }
}

/// A step must preserve a live majority. Without a leader, it must not stop any running voter.
fn keeps_quorum(world: &World, after: &World, step: &Step) {
    let Some(raft) = &world.raft else { return };
    let voters = &after.raft.as_ref().unwrap().voters;
    if raft.leader.is_none() {
        let stopped: Vec<_> = world.running_voters().difference(&after.running_voters()).copied().collect();
        assert!(stopped.is_empty(), "{step}: stops {stopped:?} without a leader");
        return;
    }
    if voters.len() == 1 && matches!(step, Step::DeletePod { .. }) {
        // The documented exception.
        return;
    }
    if after.live_voters() == world.live_voters() && *voters == raft.voters {
        return;
    }
    let live = after.live_voters().len();
    assert!(live >= majority(voters.len()), "{step}: {live} of {} voters are live", voters.len());
}

/// Checks that a majority survives as many evictions as the budget currently allows.
pub(super) fn evictions(world: &World) {
    let (Some(budget), Some(raft)) = (&world.budget, &world.raft) else { return };
    let live = world.live_voters();
    if live.len() < majority(raft.voters.len()) || raft.voters.len() == 1 {
        return;
    }
    // The budget is unavoidably wrong until Kubernetes notices a dead node.
    let is_ready = |(ordinal, pod): &(&u32, &Pod)| world.is_ready(pod) && !world.dead_hosts.contains(ordinal);
    let ready: Vec<&String> = world.pods.iter().filter(is_ready).map(|(_, pod)| &pod.uid).collect();
    let healthy = budget.counted.iter().filter(|uid| ready.contains(uid)).count();
    let allowed = healthy.saturating_sub(budget.min as usize);
    let is_covered = |id: &&u64| {
        world.running_ordinal(**id).is_some_and(|ordinal| world.pods[&ordinal].role == Role::Voter)
    };
    let covered = live.iter().filter(is_covered).count();
    // Pods that the budget does not cover can always be evicted.
    let left = covered.saturating_sub(allowed);
    assert!(
        left >= majority(raft.voters.len()),
        "{allowed} evictions of {covered} voters are allowed, {} vote: {budget:?} after {:?}",
        raft.voters.len(),
        world.taken
    );
}

impl World {
    /// Removes the pods that a scaled-down StatefulSet is about to terminate.
    fn remove_surplus_pods(&mut self) {
        let replicas = self.set.as_ref().map_or(u32::MAX, |set| set.replicas);
        self.pods.retain(|ordinal, _| *ordinal < replicas);
    }
}
