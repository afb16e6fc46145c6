//! Derives the status from the observed state and the decision.

use std::collections::BTreeSet;

use crate::crd::recovery::Phase;
use crate::crd::status::{Member, Progressing, Quorum, Role};
use crate::observed::{MemberPhase, NodeState, ObservedMember, ObservedPod, PreviousOperation};

use super::view::{Leader, View, node_report};
use super::{Decision, Report, Step, backup, conditions, recovery};

/// The schema's limit, which exceeds the members and pods of the largest cluster during a change.
const MEMBERS_MAX: usize = 16;

pub(super) fn report(view: &View<'_>, decision: &Decision) -> Report {
    let seen = view.seen;
    let operation = operation(view, decision);
    let quorum = view.leader.map(|leader| {
        let voters = voters(leader);
        let live = voters.iter().filter(|id| is_live(view, leader, **id)).count();
        let count = |number: usize| i32::try_from(number).unwrap_or(i32::MAX);
        Quorum::new(count(voters.len()), count(live))
    });
    let members = members(view);
    let recovery = recovery::status(view);
    Report {
        conditions: conditions::conditions(view, decision, operation.as_ref()),
        replicas: u32::try_from(seen.pods.len()).unwrap_or(u32::MAX),
        ready_replicas: u32::try_from(ready_voters(view)).unwrap_or(u32::MAX),
        // This is permanent, like the ID below, so a leftover disk of an earlier cluster must not set it.
        bootstrapped: view.leader.is_some() || recovery.attempt.is_some(),
        cluster_id: match (&decision.step, recovery.in_phase(Phase::Rejoining)) {
            (Some(Step::RecordBootstrap { cluster_id, .. }), _) => Some(cluster_id.clone()),
            (_, Some(attempt)) => Some(attempt.cluster_id.clone()),
            // Retained volumes may never have had a leader under this object.
            _ if recovery::is_offline(&recovery) => view.cluster_id().map(str::to_owned),
            // The ID is permanent, so only a leader is trusted: the first disk to respond may be from another
            // cluster.
            _ => {
                let leader_cluster_id = view.leader.map(|leader| leader.node.cluster_id.clone());
                seen.before.cluster_id.clone().or(leader_cluster_id)
            }
        },
        leader: view.leader.map(|leader| leader.pod.name.clone()),
        term: view.leader.map(|leader| leader.node.term),
        quorum,
        current_version: oldest_version(&members),
        feature_level: view.leader.map(|leader| leader.node.feature_level),
        members,
        operation,
        backup: backup::report(&seen.jobs),
        recovery,
    }
}

/// The newest voter set.
pub(super) fn voters(leader: Leader<'_>) -> BTreeSet<u64> {
    leader.report.membership.configs.last().cloned().unwrap_or_default()
}

/// Whether a member appears healthy. Also works during a membership change.
pub(super) fn is_live(view: &View<'_>, leader: Leader<'_>, raft_id: u64) -> bool {
    match view.settled() {
        Some(settled) => settled.seems_healthy(raft_id),
        None => leader
            .report
            .members
            .get(&raft_id)
            .is_some_and(|member| !member.dead && member.caught_up_for.is_some()),
    }
}

fn ready_voters(view: &View<'_>) -> usize {
    let Some(leader) = view.leader else { return 0 };
    let is_ready = |id: &u64| {
        let pod = leader.report.members.get(id).and_then(|member| pod_of(view, member));
        is_live(view, leader, *id) && pod.is_some_and(|pod| pod.ready)
    };
    voters(leader).iter().filter(|id| is_ready(id)).count()
}

fn pod_of<'a>(view: &View<'a>, member: &ObservedMember) -> Option<&'a ObservedPod> {
    view.seen.pods.iter().find(|pod| pod.name == member.name)
}

/// The operation in progress. Its start time is kept while the kind, pod and step stay the same.
fn operation(view: &View<'_>, decision: &Decision) -> Option<PreviousOperation> {
    let activity = decision.activity.as_ref()?;
    // Retrying a rejected write counts as part of the wait.
    let step = decision.step.as_ref().filter(|_| activity.reason != Progressing::FailedCreate);
    let step = step.map_or("wait", |step| step.kind());
    let kind = crate::crd::status::Reason::as_str(activity.reason);
    let same = view
        .seen
        .before
        .operation
        .as_ref()
        .filter(|before| before.kind == kind && before.target == activity.target && before.step == step);
    Some(same.cloned().unwrap_or_else(|| PreviousOperation {
        kind: kind.to_owned(),
        target: activity.target.clone(),
        step: step.to_owned(),
        started_at: view.seen.now,
    }))
}

/// One entry per name, covering all pods and all members without a pod.
fn members(view: &View<'_>) -> Vec<Member> {
    let seen = view.seen;
    let known = view.leader.iter().flat_map(|leader| leader.report.members.values());
    let names: BTreeSet<&str> = seen
        .pods
        .iter()
        .map(|pod| pod.name.as_str())
        .chain(known.map(|member| member.name.as_str()))
        .collect();
    let mut names: Vec<&str> = names.into_iter().collect();
    names.sort_by_key(|name| (seen.ordinal_of(name).unwrap_or(u32::MAX), *name));
    names.truncate(MEMBERS_MAX);
    names.into_iter().map(|name| member(view, name)).collect()
}

fn member(view: &View<'_>, name: &str) -> Member {
    let pod = view.seen.pods.iter().find(|pod| pod.name == name);
    let node = pod.and_then(node_report);
    let own_id = node.map(|node| node.raft_id).filter(|id| *id != 0);
    let named = view.leader.and_then(|leader| {
        let all = leader.report.members.iter().filter(|(_, member)| member.name == name);
        // Prefer the node's own Raft ID, then the newest ID with that name.
        all.max_by_key(|(id, _)| (Some(**id) == own_id, **id))
    });
    let role = match (named.map(|(_, member)| member.place), node.map(|node| node.state)) {
        (Some(MemberPhase::Voter), _) | (None, Some(NodeState::Voter)) => Some(Role::Voter),
        (Some(MemberPhase::Learner), _) | (None, Some(NodeState::Learner)) => Some(Role::Learner),
        _ => None,
    };
    let raft_id = named.map(|(id, _)| *id).or(own_id);
    let problem = problem(view, pod, raft_id);
    Member {
        name: name.to_owned(),
        raft_id: raft_id.and_then(|id| i64::try_from(id).ok()),
        role,
        leader: view.leader.is_some_and(|leader| leader.pod.name == name),
        healthy: problem.is_none(),
        message: problem,
        lag: named.and_then(|(_, member)| member.lag_entries).map(Member::rounded_lag),
        version: node.map(|node| node.version.clone()).filter(|version| !version.is_empty()),
        max_feature_level: node.map(|node| node.max_feature_level.into()),
    }
}

/// Why a member is unhealthy. The message contains no numbers that change on their own.
fn problem(view: &View<'_>, pod: Option<&ObservedPod>, raft_id: Option<u64>) -> Option<String> {
    let Some(pod) = pod else { return Some("pod does not exist".into()) };
    if pod.deleting {
        return Some("pod is terminating".into());
    }
    if let Some(waiting) = &pod.waiting {
        return Some(format!("container is not running: {}", waiting.reason));
    }
    let Some(node) = node_report(pod) else { return Some("not responding to the operator".into()) };
    match (node.state, view.leader, raft_id) {
        (NodeState::Pristine | NodeState::Prepared, ..) => {
            Some("volume is empty; waiting to join the cluster".into())
        }
        (NodeState::Removed, ..) => Some("removed from the cluster; waiting to rejoin".into()),
        (NodeState::DiskLost, ..) => Some("data is lost".into()),
        (NodeState::Quarantined, ..) => Some("quarantined: check the pod's logs".into()),
        (_, None, _) => Some("no leader".into()),
        (_, Some(leader), Some(id)) if is_live(view, leader, id) => {
            (!node.ready || !pod.ready).then(|| "not ready yet".into())
        }
        _ => Some("lagging or unreachable from the leader".into()),
    }
}

/// The oldest running version, compared numerically.
fn oldest_version(members: &[Member]) -> Option<String> {
    let numbers = |version: &str| -> Vec<u64> {
        version.split(|c: char| !c.is_ascii_digit()).filter_map(|part| part.parse().ok()).collect()
    };
    members.iter().filter_map(|member| member.version.clone()).min_by_key(|version| numbers(version))
}
