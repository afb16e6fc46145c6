//! No plan endangers quorum or data, for either reachable or self-contradictory observations.
//!
//! The observations come from every turn of the simulated scenarios, each with up to eight mutations. The
//! checks are derived from the observation alone, independently of the planner's helpers.

use std::collections::BTreeSet;
use std::time::Duration;

use proptest::prelude::*;

use crate::observed::{
    HostHealth, LeaderReport, MemberPhase, NodeReport, NodeState, Observed, ObservedMember, ObservedPod,
    PodPhase, Presence, Role, StatusResult, Volume, Waiting,
};

use super::fault_test::scenarios;
use super::simulation::{Faults, World};
use super::view::is_joined;
use super::{Plan, Step, plan};

/// The observations from every turn of every scenario.
fn corpus() -> Vec<Observed> {
    let mut observations = Vec::new();
    for (_, start) in scenarios() {
        let mut world: World = start;
        for _ in 0..400 {
            observations.push(world.observe());
            let plan = world.turn(Faults::default());
            if world.is_converged(&plan) {
                break;
            }
        }
        observations.push(world.observe());
    }
    observations
}

/// A mutation: its kind, the index of the pod or member, and a parameter.
type Mutation = (u8, usize, u8);

fn mutate(seen: &mut Observed, (kind, at, value): Mutation) {
    let count = seen.pods.len();
    match kind {
        0..=12 if count > 0 => mutate_pod(&mut seen.pods[at % count], kind, value),
        13..=22 => {
            if let Some(report) = leading(seen) {
                mutate_report(report, kind, at, value);
            }
        }
        23 => seen.spec.replicas = [1, 3, 5, 7][usize::from(value) % 4],
        24 => seen.spec.paused = value.is_multiple_of(2),
        25 => {
            seen.set = match value % 3 {
                0 => Presence::Absent,
                1 => Presence::Foreign("nobody".into()),
                _ => Presence::Deleting,
            }
        }
        26 => {
            if let Presence::Ours(set) = &mut seen.set {
                set.replicas = u32::from(value % 9);
            }
        }
        27 => {
            if let Presence::Ours(set) = &mut seen.set {
                set.spec_hash = Some("another".into());
            }
        }
        28 => seen.before.cluster_id = (!value.is_multiple_of(3)).then(|| format!("cluster-{}", value % 5)),
        29 => seen.before.bootstrapped = value.is_multiple_of(2),
        30 if !seen.claims.is_empty() => {
            let index = at % seen.claims.len();
            let claim = &mut seen.claims[index];
            claim.volume =
                [Volume::Lost, Volume::HostGone, Volume::Unbound, Volume::Bound][usize::from(value) % 4];
            claim.deleting = value % 8 > 4;
        }
        31 => seen.spec.deletes_claims = true,
        32 if count > 0 => drop(seen.pods.remove(at % count)),
        33 => seen.spec.volume_bytes = 30,
        34 if !seen.claims.is_empty() => {
            let index = at % seen.claims.len();
            seen.claims[index].owners.push("gone".into());
        }
        // A crashed container. These three mutations would rarely coincide by chance.
        35 if count > 0 => {
            for kind in [0, 1, 4] {
                mutate_pod(&mut seen.pods[at % count], kind, 1);
            }
        }
        _ => {}
    }
}

fn mutate_pod(pod: &mut ObservedPod, kind: u8, value: u8) {
    use NodeState::{Adopted, DiskLost, Learner, Prepared, Pristine, Quarantined, Removed, Voter};
    let states = [Pristine, Prepared, Adopted, Learner, Voter, Removed, DiskLost, Quarantined];
    match kind {
        0 => pod.ready = value.is_multiple_of(2),
        1 => pod.answer = StatusResult::Silent("refused".into()),
        2 => pod.deleting = value.is_multiple_of(2),
        3 => pod.phase = [PodPhase::Pending, PodPhase::Running, PodPhase::Ended][usize::from(value) % 3],
        4 => pod.waiting = Some(Waiting { reason: "CrashLoopBackOff".into(), message: String::new() }),
        5 => pod.spec_hash = Some(format!("{value}")),
        6 => pod.role = [None, Some(Role::Voter), Some(Role::Learner)][usize::from(value) % 3],
        7 => pod.age = Duration::from_secs(u64::from(value) * 4),
        8 => {
            pod.host_health =
                [HostHealth::Unreachable, HostHealth::Gone, HostHealth::Ready][usize::from(value) % 3]
        }
        _ => {
            let StatusResult::Told(node) = &mut pod.answer else { return };
            match kind {
                9 => node.state = states[usize::from(value) % 8],
                10 => node.disk_id = format!("d{}", value % 9),
                11 => node.raft_id = u64::from(value % 9),
                _ => node.cluster_id = format!("cluster-{}", value % 5),
            }
        }
    }
}

fn leading(seen: &mut Observed) -> Option<&mut LeaderReport> {
    seen.pods.iter_mut().find_map(|pod| match &mut pod.answer {
        StatusResult::Told(node) => node.leading.as_mut(),
        StatusResult::Silent(_) => None,
    })
}

fn mutate_report(report: &mut LeaderReport, kind: u8, at: usize, value: u8) {
    let ids: Vec<u64> = report.members.keys().copied().collect();
    let Some(id) = ids.get(at % ids.len().max(1)).copied() else { return };
    let Some(member) = report.members.get_mut(&id) else { return };
    match kind {
        13 => member.caught_up_for = None,
        14 => member.caught_up_for = Some(Duration::from_secs(u64::from(value))),
        15 => member.dead = true,
        16 => {
            member.place =
                [MemberPhase::Admitted, MemberPhase::Learner, MemberPhase::Leaving][usize::from(value) % 3]
        }
        17 => member.disk_id = format!("d{}", value % 9),
        18 => report.quorum_age = (!value.is_multiple_of(3)).then(|| Duration::from_secs(u64::from(value))),
        19 => report.membership.committed = false,
        20 => report.membership.configs.push(BTreeSet::from([id, u64::from(value % 9)])),
        21 => {
            for voters in &mut report.membership.configs {
                if !voters.remove(&id) {
                    voters.insert(id);
                }
            }
        }
        _ => drop(report.members.remove(&id)),
    }
}

/// The authoritative leader, determined independently of the planner.
fn leader(seen: &Observed) -> Option<(&ObservedPod, &NodeReport, &LeaderReport)> {
    let mut best: Option<(&ObservedPod, &NodeReport, &LeaderReport)> = None;
    for pod in seen.pods.iter().filter(|pod| !pod.deleting) {
        let StatusResult::Told(node) = &pod.answer else { continue };
        let Some(report) = &node.leading else { continue };
        let is_single = report.membership.configs.len() == 1 && report.membership.configs[0].len() == 1;
        let has_quorum = is_single || report.quorum_age.is_some_and(|age| age <= Duration::from_secs(2));
        if has_quorum && best.is_none_or(|(_, other, _)| node.term >= other.term) {
            best = Some((pod, node, report));
        }
    }
    best
}

/// Whether the leader reports this voter as caught up, and its pod, disk and Raft ID match.
fn is_live(seen: &Observed, report: &LeaderReport, id: u64) -> bool {
    let Some(member) = report.members.get(&id) else { return false };
    let fits = |pod: &ObservedPod| match &pod.answer {
        StatusResult::Told(node) => {
            let is_out =
                matches!(node.state, NodeState::DiskLost | NodeState::Removed | NodeState::Quarantined);
            node.raft_id == id && node.disk_id == member.disk_id && !is_out
        }
        StatusResult::Silent(_) => false,
    };
    let pod = seen.pods.iter().find(|pod| pod.name == member.name && !pod.deleting);
    member.caught_up_for.is_some() && !member.dead && pod.is_some_and(fits)
}

fn has_majority(
    seen: &Observed,
    report: &LeaderReport,
    voters: &BTreeSet<u64>,
    without: &BTreeSet<u64>,
) -> bool {
    let live = voters.difference(without).filter(|id| is_live(seen, report, **id)).count();
    live * 2 > voters.len()
}

/// The leader and its voters, if the membership is settled.
fn settled(seen: &Observed) -> Option<(&NodeReport, &LeaderReport, &BTreeSet<u64>)> {
    let (_, node, report) = leader(seen)?;
    let [voters] = report.membership.configs.as_slice() else { return None };
    (report.membership.committed && voters.contains(&node.raft_id)).then_some((node, report, voters))
}

fn ordinal(member: &ObservedMember) -> u32 {
    member.name.strip_prefix("a-").unwrap().parse().unwrap()
}

fn named<'a>(report: &'a LeaderReport, name: &'a str) -> impl Iterator<Item = u64> + 'a {
    report.members.iter().filter(move |(_, member)| member.name == name).map(|(id, _)| *id)
}

fn check(seen: &Observed, plan: &Plan) {
    let Some(step) = &plan.step else { return };
    assert!(!seen.spec.paused, "{step}: paused");
    assert!(!matches!(seen.set, Presence::Foreign(_) | Presence::Deleting), "{step}: not our set");
    let membership = settled(seen);
    match step {
        Step::RecordRecovery { .. } | Step::CreateJob { .. } | Step::DeleteJob { .. } => {
            panic!("{step}: neither restore nor recovery was requested")
        }
        Step::DeletePod { name, uid } => check_pod(seen, plan, name, uid),
        Step::DeleteClaim { name, .. } => {
            let (_, report, voters) = membership.expect("deleting a claim requires a leader");
            let claim = seen.claims.iter().find(|claim| claim.name == *name).unwrap();
            let pod_name = format!("a-{}", claim.ordinal);
            let own: BTreeSet<u64> = named(report, &pod_name).collect();
            let is_lost = matches!(claim.volume, Volume::Lost | Volume::HostGone);
            let pod = seen.pods.iter().find(|pod| pod.name == pod_name);
            assert!(
                pod.is_none_or(|pod| matches!(pod.answer, StatusResult::Silent(_)) && !pod.ready),
                "{step}"
            );
            assert!(is_lost || own.is_empty(), "{step}: used by members {own:?}");
            assert!(own.is_empty() || has_majority(seen, report, voters, &own), "{step}: no majority");
        }
        Step::RecordBootstrap { .. } | Step::Initialize { .. } => {
            assert!(!seen.before.bootstrapped, "{step}: already bootstrapped");
            for ordinal in 0..seen.spec.replicas {
                assert!(seen.pods.iter().any(|pod| pod.ordinal == ordinal), "{step}: {ordinal} is missing");
            }
            for pod in &seen.pods {
                let StatusResult::Told(node) = &pod.answer else {
                    panic!("{step}: {} is not responding", pod.name)
                };
                let is_free = match node.state {
                    NodeState::Pristine => true,
                    NodeState::Prepared | NodeState::Adopted => {
                        let ours = seen.before.cluster_id.as_ref();
                        node.cluster_id.is_empty() || ours.is_none_or(|ours| *ours == node.cluster_id)
                    }
                    _ => false,
                };
                assert!(is_free, "{step}: {node:?}");
            }
        }
        Step::Scale { set } => {
            let Presence::Ours(has) = &seen.set else { panic!("{step}: no set") };
            if set.replicas < has.replicas
                && let Some((_, report, voters)) = membership
            {
                assert!(report.members.values().all(|member| ordinal(member) < set.replicas), "{step}");
                assert!(has_majority(seen, report, voters, &BTreeSet::new()), "{step}: no majority");
            } else if set.replicas < has.replicas {
                let dropped = seen.pods.iter().filter(|pod| pod.ordinal >= set.replicas && !pod.deleting);
                for pod in dropped {
                    let is_empty =
                        matches!(&pod.answer, StatusResult::Told(node) if node.state == NodeState::Pristine);
                    assert!(is_empty, "{step}: {}", pod.name);
                }
            }
        }
        Step::RecreateSet { set, .. } => {
            let (_, report, voters) = membership.expect("settled membership");
            assert!(voters.iter().all(|id| is_live(seen, report, *id)), "{step}");
            let Presence::Ours(has) = &seen.set else { panic!("{step}: no set") };
            assert_eq!((set.replicas, &set.restarted_at), (has.replicas, &has.restarted_at));
        }
        Step::Admit { .. }
        | Step::Promote { .. }
        | Step::Remove { .. }
        | Step::Transfer { .. }
        | Step::UpdateSettings { .. } => check_members(seen, step),
        Step::ApplyObjects { set } => {
            if let Presence::Ours(has) = &seen.set {
                assert_eq!(set.replicas, has.replicas, "{step}: only a scale step may change replicas");
            }
        }
        Step::ProtectClaim { .. } => panic!("{step}: the claim is already protected"),
        Step::OwnClaim { owned, .. } => {
            assert_eq!(*owned, seen.spec.claim_owner.is_some(), "{step}: ownership must follow the spec");
        }
        Step::GrowClaim { name, .. } => {
            let claim = seen.claims.iter().find(|claim| claim.name == *name).unwrap();
            assert!(claim.asked_bytes < seen.spec.volume_bytes && claim.can_grow != Some(false), "{step}");
        }
        Step::RelabelPod { .. } | Step::WriteBudget { .. } | Step::DeleteBudget => {
            assert!(membership.is_some(), "{step}: the voter set is unknown");
        }
    }
}

/// Whether an up-to-date pod has yet to prove that the current template works.
fn is_unproven(seen: &Observed, pod: &ObservedPod) -> bool {
    let Presence::Ours(set) = &seen.set else { return false };
    let is_newest = pod.spec_hash == set.spec_hash && pod.restarted_at == set.restarted_at;
    let has_host = pod.host_health == HostHealth::Ready && pod.unschedulable.is_none();
    is_newest && has_host && pod.ordinal < set.replicas && matches!(pod.answer, StatusResult::Silent(_))
}

fn check_pod(seen: &Observed, plan: &Plan, name: &str, uid: &str) {
    let step = plan.step.as_ref().unwrap();
    let pod = seen.pods.iter().find(|pod| pod.name == name && pod.uid == uid).unwrap();
    assert!(!pod.deleting, "{step}: already terminating");
    let is_silent = matches!(pod.answer, StatusResult::Silent(_));
    let has_ended = pod.phase != PodPhase::Running || pod.waiting.is_some();
    let is_quarantined =
        matches!(&pod.answer, StatusResult::Told(node) if node.state == NodeState::Quarantined);
    if !pod.ready && (is_quarantined || (is_silent && has_ended)) {
        // The deletion stops nothing. However, unless its disk is lost, the pod might recover on the old
        // template.
        let has_lost_disk = seen.claims.iter().any(|claim| claim.ordinal == pod.ordinal && claim.deleting);
        let unproven = seen.pods.iter().find(|other| is_unproven(seen, other)).map(|other| &other.name);
        let has_joined =
            |pod: &ObservedPod| matches!(&pod.answer, StatusResult::Told(node) if is_joined(node.state));
        let is_bootstrapped =
            seen.before.bootstrapped || leader(seen).is_some() || seen.pods.iter().any(has_joined);
        assert!(
            !is_bootstrapped || has_lost_disk || unproven.is_none(),
            "{step}: {unproven:?} has not proven the template"
        );
        return;
    }
    match settled(seen) {
        Some((node, report, voters)) => {
            let own: BTreeSet<u64> = named(report, name).collect();
            let is_single = voters.len() == 1 && own.contains(&node.raft_id);
            assert!(is_single || has_majority(seen, report, voters, &own), "{step}: no majority without it");
            assert!(is_single || !own.contains(&node.raft_id), "{step}: it is the leader");
        }
        None => {
            let is_empty =
                matches!(&pod.answer, StatusResult::Told(node) if node.state == NodeState::Pristine);
            let is_new = !seen.before.bootstrapped && leader(seen).is_none();
            let is_stuck = is_silent && pod.age >= Duration::from_secs(60) && leader(seen).is_none();
            assert!(!pod.ready && (is_stuck || (is_empty && is_new)), "{step}: the pod's state is unknown");
        }
    }
}

fn check_members(seen: &Observed, step: &Step) {
    let (node, report, voters) =
        settled(seen).expect("membership changes require a leader and a settled membership");
    let is_odd = |voters: &BTreeSet<u64>| matches!(voters.len(), 1 | 3 | 5 | 7);
    match step {
        Step::Admit { pod, expected, .. } => {
            let pod = seen.pods.iter().find(|seen| seen.name == *pod).unwrap();
            let StatusResult::Told(new) = &pod.answer else { panic!("{step}: it is not responding") };
            assert_eq!(*expected, report.membership.log_id);
            assert_eq!(pod.role, Some(Role::Learner), "{step}");
            let is_ours = new.state == NodeState::Pristine
                || new.cluster_id.is_empty()
                || new.cluster_id == node.cluster_id;
            assert!(is_ours, "{step}: {} is not {}", new.cluster_id, node.cluster_id);
        }
        Step::Promote { raft_ids, replaced, expected, .. } => {
            assert_eq!(*expected, report.membership.log_id);
            let to: BTreeSet<u64> = voters.iter().chain(raft_ids).copied().collect();
            let to: BTreeSet<u64> = to.into_iter().filter(|id| !replaced.contains(id)).collect();
            assert!(is_odd(&to) && to.contains(&node.raft_id), "{step}: {to:?}");
            let none = BTreeSet::new();
            assert!(has_majority(seen, report, voters, &none) && has_majority(seen, report, &to, &none));
            for id in raft_ids {
                assert!(is_live(seen, report, *id), "{step}: {id}");
            }
            for id in replaced.iter().filter(|id| ordinal(&report.members[id]) < seen.spec.replicas) {
                assert!(!is_live(seen, report, *id), "{step}: {id} has its disk");
            }
        }
        Step::Remove { raft_ids, expected, .. } => {
            assert_eq!(*expected, report.membership.log_id);
            let gone: BTreeSet<u64> = raft_ids.iter().copied().collect();
            let to: BTreeSet<u64> = voters.difference(&gone).copied().collect();
            assert!(!gone.contains(&node.raft_id), "{step}: it is the leader");
            assert!(to == *voters || (is_odd(&to) && has_majority(seen, report, &to, &BTreeSet::new())));
            for id in raft_ids {
                let is_above = ordinal(&report.members[id]) >= seen.spec.replicas;
                assert!(is_above || !(voters.contains(id) || is_live(seen, report, *id)), "{step}: {id}");
            }
        }
        Step::Transfer { to, .. } => {
            assert!(voters.contains(to) && *to != node.raft_id && is_live(seen, report, *to), "{step}");
        }
        _ => {}
    }
}

#[test]
fn no_plan_endangers_quorum_or_data() {
    let corpus = corpus();
    let kinds = std::cell::RefCell::new(BTreeSet::new());
    let mutations = prop::collection::vec((0..36_u8, any::<usize>(), any::<u8>()), 0..8);
    let config = ProptestConfig { cases: 10_000, failure_persistence: None, ..ProptestConfig::default() };
    proptest!(config, |(at in any::<prop::sample::Index>(), mutations in mutations)| {
        let mut seen = corpus[at.index(corpus.len())].clone();
        for mutation in mutations {
            mutate(&mut seen, mutation);
        }
        let plan = plan(&seen);
        check(&seen, &plan);
        kinds.borrow_mut().extend(plan.step.map(|step| step.kind()));
    });
    // Every kind of step must occur, or the test proves nothing about it.
    assert_eq!(kinds.borrow().len(), 17, "{:?}", kinds.borrow());
}
