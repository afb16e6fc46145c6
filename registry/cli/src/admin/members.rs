//! Resolves members by name or ID, and describes their progress.

use registry_proto::internal::{self as api, MemberPlace, MemberStatus, MembershipOwner, NodeState};

use crate::output::text::{clean, count};

/// The configured name of a member.
pub(crate) fn name(member: &MemberStatus) -> &str {
    member.identity.as_ref().map_or("", |identity| &identity.node_id)
}

/// The Raft ID of a member.
pub(crate) fn id(member: &MemberStatus) -> u64 {
    member.identity.as_ref().map_or(0, |identity| identity.raft_id)
}

/// Resolves names or IDs to Raft IDs, and reports all problems together.
///
/// A name takes precedence over an ID. While one member replaces another, both have the same name and must be
/// selected by ID.
pub(crate) fn resolve(members: &[MemberStatus], given: &[String]) -> Result<Vec<u64>, Vec<String>> {
    let mut ids = Vec::new();
    let mut problems = Vec::new();
    for wanted in given {
        let named: Vec<u64> = members.iter().filter(|member| name(member) == wanted).map(id).collect();
        let numbered =
            wanted.parse().ok().filter(|wanted| members.iter().any(|member| id(member) == *wanted));
        match (named.as_slice(), numbered) {
            ([one], _) => ids.push(*one),
            ([], Some(one)) => ids.push(one),
            ([], None) => problems.push(format!("{} is not a member", clean(wanted))),
            (several, _) => {
                let list: Vec<String> = several.iter().map(u64::to_string).collect();
                problems.push(format!(
                    "{} matches IDs {}: specify the ID",
                    clean(wanted),
                    list.join(" and ")
                ));
            }
        }
    }
    let mut unique = Vec::new();
    for id in ids {
        if !unique.contains(&id) {
            unique.push(id);
        }
    }
    if problems.is_empty() { Ok(unique) } else { Err(problems) }
}

/// Whether the member is a voter, including during a membership change.
fn is_voter(member: &MemberStatus) -> bool {
    member.place() == MemberPlace::Voter
}

/// The member's role, such as "voter" or "learner".
pub(crate) fn place(member: &MemberStatus) -> &'static str {
    match member.place() {
        MemberPlace::Admitted => "admitted",
        MemberPlace::Learner => "learner",
        MemberPlace::Voter => "voter",
        MemberPlace::Leaving => "leaving",
        MemberPlace::Unspecified => "-",
    }
}

/// The member's health, such as "alive" or "disk lost".
pub(crate) fn condition(member: &MemberStatus) -> &'static str {
    match member.state() {
        NodeState::Quarantined => "quarantined",
        NodeState::DiskLost => "disk lost",
        NodeState::Removed => "removed",
        _ if member.dead => "dead",
        _ if member.stopping => "stopping",
        _ if member.failing_for.is_some() => "unreachable",
        NodeState::Unspecified => "unknown",
        _ => "alive",
    }
}

/// Describes the effects of a removal, one per line, for the confirmation prompt.
pub(crate) fn describe_removal(status: &api::StatusResponse, ids: &[u64]) -> Vec<String> {
    let is_removed = |member: &&MemberStatus| ids.contains(&id(member));
    let mut lines: Vec<String> = status
        .members
        .iter()
        .filter(is_removed)
        .map(|member| {
            let leads = status.raft.as_ref().is_some_and(|raft| raft.leader_raft_id == id(member));
            let leads = if leads { ", current leader (leadership is transferred first)" } else { "" };
            format!(
                "{} (id {}) will be permanently removed: {}, {}{leads}",
                clean(name(member)),
                id(member),
                place(member),
                condition(member)
            )
        })
        .collect();
    let before = status.members.iter().filter(|member| is_voter(member)).count() as u64;
    let after = status.members.iter().filter(|member| is_voter(member) && !is_removed(member)).count() as u64;
    if before == after {
        lines.push(format!("the cluster will still have {}", count(before, "voter", "voters")));
    } else {
        lines.push(format!(
            "the voter count will drop from {before} to {after}: quorum will require {}",
            count(after / 2 + 1, "voter", "voters")
        ));
    }
    if status.membership_owner() == MembershipOwner::Autopilot {
        lines
            .push("under autopilot, a removed node rejoins if it is still running: stop it first".to_owned());
    }
    lines
}

/// The progress of an admitted node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The ID is no longer a member.
    Gone,
    /// The node has been assigned an ID but has not joined yet.
    Admitted,
    /// The node is receiving the log.
    Learner {
        /// The replication lag in entries, if known.
        behind: Option<u64>,
    },
    /// The node is receiving a snapshot.
    Snapshot {
        /// The percentage received, if known.
        percent: Option<u32>,
    },
    /// The node has caught up and will be promoted automatically.
    CaughtUp,
    /// The node has caught up but will not be promoted automatically, for the given reason.
    Blocked(&'static str),
    /// The node is a voter.
    Voter,
}

impl Phase {
    /// The phase of a member according to the leader's status.
    pub(crate) fn of(status: &api::StatusResponse, raft_id: u64) -> Self {
        let Some(member) = status.members.iter().find(|member| id(member) == raft_id) else {
            return Self::Gone;
        };
        match member.place() {
            MemberPlace::Voter => Self::Voter,
            MemberPlace::Leaving => Self::Gone,
            MemberPlace::Learner if member.caught_up_for.is_some() => {
                promotion_blocker(status, member).map_or(Self::CaughtUp, Self::Blocked)
            }
            MemberPlace::Learner => {
                let replication = status.replication.iter().find(|one| one.raft_id == raft_id);
                if replication.is_some_and(|one| one.installing_snapshot) {
                    Self::Snapshot { percent: None }
                } else {
                    Self::Learner { behind: member.lag_entries }
                }
            }
            MemberPlace::Admitted | MemberPlace::Unspecified => Self::Admitted,
        }
    }

    /// Whether no further progress happens automatically.
    pub(crate) fn is_final(&self) -> bool {
        matches!(self, Self::Gone | Self::Blocked(_) | Self::Voter)
    }

    /// Whether both are the same variant, ignoring progress figures.
    pub(crate) fn is_same_variant(&self, other: &Self) -> bool {
        std::mem::discriminant(self) == std::mem::discriminant(other)
    }

    /// A description that follows the member's name in a sentence.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Gone => "is no longer a member".to_owned(),
            Self::Admitted => "is admitted but has not joined yet".to_owned(),
            Self::Snapshot { percent: None } => "is a learner, receiving a snapshot".to_owned(),
            Self::Snapshot { percent: Some(percent) } => {
                format!("is a learner, receiving a snapshot ({percent}%)")
            }
            Self::Learner { behind: Some(entries) } => {
                format!("is a learner, {} behind", count(*entries, "entry", "entries"))
            }
            Self::Learner { behind: None } => "is a learner".to_owned(),
            Self::CaughtUp => "is a learner and has caught up; waiting for promotion".to_owned(),
            Self::Blocked(reason) => format!("is a learner and has caught up; {reason}"),
            Self::Voter => "is a voter".to_owned(),
        }
    }
}

/// Why a caught-up learner will not be promoted automatically, or `None` if it will.
fn promotion_blocker(status: &api::StatusResponse, learner: &MemberStatus) -> Option<&'static str> {
    if status.membership_owner() != MembershipOwner::Autopilot {
        return Some("run `member promote` to make it a voter");
    }
    let voters = status.members.iter().filter(|member| is_voter(member));
    if voters.clone().any(|voter| name(voter) == name(learner)) {
        return None;
    }
    let voters = voters.count();
    let target = usize::try_from(status.voters_target).unwrap_or(usize::MAX);
    if voters >= target {
        return Some("the cluster has enough voters, so it remains on standby");
    }
    let candidates = status.members.iter().filter(|member| {
        matches!(member.place(), MemberPlace::Learner | MemberPlace::Admitted) && !member.dead
    });
    // An even number of voters tolerates no more failures than one fewer, so learners are promoted in pairs.
    let missing = if voters.is_multiple_of(2) { 1 } else { 2 };
    (candidates.count() < missing).then_some("learners are promoted in pairs, so add one more node")
}

#[cfg(test)]
#[path = "members_test.rs"]
mod tests;
