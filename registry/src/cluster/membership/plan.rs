//! The membership planner: a pure function from the leader's view to the next step (P/N4, P/N6).
//!
//! The planner is stateless, so a new leader resumes where its predecessor stopped. It never returns a step
//! that would leave the cluster without a reachable majority.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

#[cfg(test)]
mod plan_test;

/// Caps the promotion backoff of a flapping member: 10 s grows to about 10 min.
const MAX_DOUBLINGS: u32 = 6;

/// The cluster as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct View {
    /// Raft ID of this node, the leader.
    pub own: u64,
    /// True if the leader manages membership itself (P/N7).
    pub is_autopilot: bool,
    /// Target number of voters: 1, 3, 5 or 7.
    pub voters_target: usize,
    /// Time that a learner must be caught up before it votes.
    pub promote_after: Duration,
    /// Time after which an ID that never joined is tombstoned.
    pub admission_timeout: Duration,
    /// One set of voters, or two while the membership changes.
    pub configs: Vec<BTreeSet<u64>>,
    /// True if that membership is committed.
    pub is_committed: bool,
    /// Members of the replicated state, the Raft membership, or both.
    pub members: BTreeMap<u64, MemberView>,
}

impl View {
    /// True if every member is a responsive voter and no membership change is in progress.
    pub(super) fn is_settled(&self) -> bool {
        let [voters] = &self.configs[..] else { return false };
        self.is_committed && self.members.iter().all(|(id, member)| member.is_heard && voters.contains(id))
    }
}

/// One member as the leader sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberView {
    /// Configured name.
    pub name: String,
    /// Has an ID that is not tombstoned.
    pub is_admitted: bool,
    /// Is a voter or a learner.
    pub is_in_raft: bool,
    /// Currently responds with its Raft ID and disk ID.
    pub is_heard: bool,
    /// Has been silent for `dead_member_after` (P/N6).
    pub is_dead: bool,
    /// Reports DISK_LOST or REMOVED.
    pub has_lost_disk: bool,
    /// How long it has been unresponsive.
    pub silent_for: Duration,
    /// How long it has been continuously healthy and caught up.
    pub caught_up_for: Option<Duration>,
    /// How long it has been admitted without being in the Raft membership.
    pub waiting_for: Duration,
    /// Is in backoff after a failure to add it as a learner.
    pub is_resting: bool,
    /// Evictions of members with this name under the current leadership.
    pub setbacks: u32,
}

impl MemberView {
    fn has_failed(&self) -> bool {
        self.is_dead || self.has_lost_disk
    }
}

/// One membership operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Complete a joint configuration started by an earlier leader.
    Flatten,
    /// Transfer leadership because this leader was demoted. openraft lets a learner keep leading.
    HandOver,
    /// Send a node its member ID and add it as a learner (P/N4, steps 2 and 3).
    TakeUp {
        /// The node's Raft ID.
        raft_id: u64,
    },
    /// Tombstone non-voting IDs, which are never reused (P/N4, step 5).
    Bury {
        /// The Raft IDs to tombstone.
        raft_ids: BTreeSet<u64>,
        /// The reason for the step.
        why: StepReason,
    },
    /// Remove tombstoned IDs from Raft.
    Drop {
        /// The Raft IDs to remove.
        raft_ids: BTreeSet<u64>,
    },
    /// Change the voters in one joint change, then tombstone `leaving`.
    Vote {
        /// The new voter set.
        voters: BTreeSet<u64>,
        /// Members to remove permanently.
        leaving: BTreeSet<u64>,
        /// The reason for the step.
        why: StepReason,
    },
}

/// Why a step is taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepReason {
    /// A failed voter has a caught-up replacement with the same name.
    Replaced,
    /// Removing dead voters lowers the quorum size.
    Gone,
    /// There are fewer voters than the target.
    TooFew,
    /// There are more voters than the target.
    TooMany,
    /// The node did not join within the admission timeout.
    NeverCame,
    /// A failed learner has a replacement, or has exceeded the admission timeout.
    Superseded,
}

impl fmt::Display for StepReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Replaced => "a failed voter has a caught-up replacement with the same name",
            Self::Gone => "removing dead voters lowers the quorum size",
            Self::TooFew => "fewer voters than voters_target",
            Self::TooMany => "more voters than voters_target",
            Self::NeverCame => "the node did not join within admission_timeout",
            Self::Superseded => "the learner has failed and was replaced or timed out",
        })
    }
}

impl Step {
    /// The value of the `step` metric label.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Flatten => "flatten",
            Self::HandOver => "hand_over",
            Self::TakeUp { .. } => "take_up",
            Self::Bury { .. } => "bury",
            Self::Drop { .. } => "drop",
            Self::Vote { why: StepReason::Replaced, .. } => "replace",
            Self::Vote { why: StepReason::TooFew, .. } => "promote",
            Self::Vote { why: StepReason::TooMany, .. } => "demote",
            Self::Vote { .. } => "remove_dead",
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flatten => write!(f, "leave the joint configuration"),
            Self::HandOver => write!(f, "transfer leadership: this node is no longer a voter"),
            Self::TakeUp { raft_id } => write!(f, "add member {raft_id} as a learner"),
            Self::Bury { raft_ids, why } => write!(f, "remove members {raft_ids:?}: {why}"),
            Self::Drop { raft_ids } => write!(f, "drop removed members {raft_ids:?} from Raft"),
            Self::Vote { voters, leaving, why } if leaving.is_empty() => {
                write!(f, "set voters to {voters:?}: {why}")
            }
            Self::Vote { voters, leaving, why } => {
                write!(f, "set voters to {voters:?} and remove {leaving:?}: {why}")
            }
        }
    }
}

/// The quorum size for `count` voters.
pub(super) fn quorum(count: usize) -> usize {
    count / 2 + 1
}

/// The next step, if there is one.
pub(super) fn plan(view: &View) -> Option<Step> {
    if !view.is_committed || view.configs.is_empty() {
        return None;
    }
    if view.configs.len() > 1 {
        return Some(Step::Flatten);
    }
    let voters = view.voters();
    if !voters.contains(&view.own) {
        return Some(Step::HandOver);
    }
    let admission = || add_learner(view).or_else(|| admission_timed_out(view));
    let voter_step = || if view.is_autopilot { change_voters(view, &voters) } else { None };
    // A repeatedly failing admission must not starve voter changes.
    let is_backing_off = view.members.values().any(|member| member.is_resting);
    drop_tombstoned(view, &voters).or_else(|| match is_backing_off {
        true => voter_step().or_else(admission),
        false => admission().or_else(voter_step),
    })
}

/// Autopilot's voter changes, in priority order.
fn change_voters(view: &View, voters: &BTreeSet<u64>) -> Option<Step> {
    replace(view, voters)
        .or_else(|| remove_dead(view, voters))
        .or_else(|| promote(view, voters))
        .or_else(|| demote(view, voters))
        .or_else(|| superseded(view, voters))
}

impl View {
    /// The voters of the newest set.
    pub fn voters(&self) -> BTreeSet<u64> {
        self.configs.last().cloned().unwrap_or_default()
    }

    /// Whether a majority of `voters` is reachable.
    pub fn hears_majority(&self, voters: &BTreeSet<u64>) -> bool {
        let heard = voters.iter().filter(|id| self.is_heard(**id)).count();
        heard >= quorum(voters.len())
    }

    /// Whether changing the voters to `to` keeps this leader and a reachable majority at every stage.
    pub fn may_become(&self, to: &BTreeSet<u64>) -> bool {
        to.contains(&self.own) && self.configs.iter().chain([to]).all(|voters| self.hears_majority(voters))
    }

    fn is_heard(&self, id: u64) -> bool {
        id == self.own || self.members.get(&id).is_some_and(|member| member.is_heard && !member.has_failed())
    }

    fn has_failed(&self, id: u64) -> bool {
        id != self.own
            && self.members.get(&id).is_none_or(|member| member.has_failed() || !member.is_admitted)
    }

    fn name(&self, id: u64) -> &str {
        self.members.get(&id).map_or("", |member| &member.name)
    }

    /// The learners that are eligible for promotion, ordered by Raft ID.
    fn candidates<'a>(&'a self, voters: &'a BTreeSet<u64>) -> impl Iterator<Item = u64> + 'a {
        let learners = self.members.iter().filter(|(id, member)| {
            member.is_in_raft && member.is_admitted && member.is_heard && !voters.contains(id)
        });
        let stable = learners.filter(|(_, member)| {
            let needed = self.promote_after * 2_u32.pow(member.setbacks.min(MAX_DOUBLINGS));
            !member.has_failed() && member.caught_up_for.is_some_and(|time| time >= needed)
        });
        stable.map(|(id, _)| *id)
    }

    fn voter_change(&self, voters: BTreeSet<u64>, leaving: BTreeSet<u64>, why: StepReason) -> Option<Step> {
        self.may_become(&voters).then_some(Step::Vote { voters, leaving, why })
    }
}

/// Removes tombstoned learners from Raft.
fn drop_tombstoned(view: &View, voters: &BTreeSet<u64>) -> Option<Step> {
    let tombstoned = view.members.iter().filter(|(id, member)| {
        member.is_in_raft && !member.is_admitted && !voters.contains(id) && **id != view.own
    });
    let raft_ids: BTreeSet<u64> = tombstoned.map(|(id, _)| *id).collect();
    (!raft_ids.is_empty()).then_some(Step::Drop { raft_ids })
}

fn add_learner(view: &View) -> Option<Step> {
    let (raft_id, _) = view.members.iter().find(|(_, member)| {
        member.is_admitted
            && !member.is_in_raft
            && !member.is_resting
            && member.waiting_for < view.admission_timeout
    })?;
    Some(Step::TakeUp { raft_id: *raft_id })
}

fn admission_timed_out(view: &View) -> Option<Step> {
    let late = view.members.iter().filter(|(_, member)| {
        member.is_admitted && !member.is_in_raft && member.waiting_for >= view.admission_timeout
    });
    let raft_ids: BTreeSet<u64> = late.map(|(id, _)| *id).collect();
    (!raft_ids.is_empty()).then_some(Step::Bury { raft_ids, why: StepReason::NeverCame })
}

/// Replaces a failed voter with a learner of the same name in one joint change (P/N4, step 4).
fn replace(view: &View, voters: &BTreeSet<u64>) -> Option<Step> {
    view.candidates(voters).find_map(|replacement| {
        let named = |id: &&u64| view.name(**id) == view.name(replacement);
        let same: Vec<u64> = voters.iter().filter(named).copied().collect();
        let is_replaceable = !same.is_empty() && same.iter().all(|id| view.has_failed(*id));
        is_replaceable.then(|| {
            let leaving: BTreeSet<u64> = same.into_iter().collect();
            let to = voters.difference(&leaving).copied().chain([replacement]).collect();
            view.voter_change(to, leaving, StepReason::Replaced)
        })?
    })
}

/// Removes dead voters together, if that lowers the quorum size and leaves at least three (P/N6).
fn remove_dead(view: &View, voters: &BTreeSet<u64>) -> Option<Step> {
    let is_dead = |id: &u64| *id != view.own && view.members.get(id).is_none_or(|member| member.is_dead);
    // A voter that lost its disk will rejoin, and is replaced instead.
    let dead: Vec<u64> = voters.iter().copied().filter(is_dead).collect();
    let remaining = |count: usize| voters.len() - count;
    // An even number of voters tolerates no more failures than one voter fewer.
    let count = (1..=dead.len()).rev().find(|count| {
        let left = remaining(*count);
        left >= 3 && left % 2 == 1 && quorum(left) < quorum(voters.len())
    })?;
    let leaving: BTreeSet<u64> = dead.into_iter().take(count).collect();
    view.voter_change(voters.difference(&leaving).copied().collect(), leaving, StepReason::Gone)
}

/// Promotes learners up to the target, keeping the number of voters odd (P/N4).
fn promote(view: &View, voters: &BTreeSet<u64>) -> Option<Step> {
    let capacity = view.voters_target.checked_sub(voters.len())?;
    let mut names: BTreeSet<&str> = voters.iter().map(|id| view.name(*id)).collect();
    // Of two learners with the same name, prefer the newer: the older one lost its disk.
    let mut candidates: Vec<u64> = view.candidates(voters).collect();
    candidates.reverse();
    candidates.retain(|id| names.insert(view.name(*id)));
    let count = (1..=capacity.min(candidates.len())).rev().find(|count| (voters.len() + count) % 2 == 1)?;
    // Long-standing members first.
    candidates.sort_unstable();
    let to = voters.iter().copied().chain(candidates.into_iter().take(count)).collect();
    view.voter_change(to, BTreeSet::new(), StepReason::TooFew)
}

/// Demotes excess voters: failed ones first, then unreachable ones, then the newest.
fn demote(view: &View, voters: &BTreeSet<u64>) -> Option<Step> {
    let excess = voters.len().checked_sub(view.voters_target.max(1)).filter(|excess| *excess > 0)?;
    let mut order: Vec<u64> = voters.iter().copied().filter(|id| *id != view.own).collect();
    order.sort_by_key(|id| (!view.has_failed(*id), view.is_heard(*id), std::cmp::Reverse(*id)));
    let demoted: BTreeSet<u64> = order.into_iter().take(excess).collect();
    view.voter_change(voters.difference(&demoted).copied().collect(), BTreeSet::new(), StepReason::TooMany)
}

/// Tombstones failed learners that were replaced or exceeded the admission timeout.
fn superseded(view: &View, voters: &BTreeSet<u64>) -> Option<Step> {
    let failed = view.members.iter().filter(|(id, member)| {
        let has_replacement = || {
            let mut others = view.members.iter().filter(|(other, _)| other != id);
            others.any(|(other, replacement)| {
                replacement.is_admitted && replacement.name == member.name && !view.has_failed(*other)
            })
        };
        member.is_admitted
            && member.is_in_raft
            && member.has_failed()
            && !voters.contains(id)
            && **id != view.own
            && (has_replacement() || member.silent_for >= view.admission_timeout)
    });
    let raft_ids: BTreeSet<u64> = failed.map(|(id, _)| *id).collect();
    (!raft_ids.is_empty()).then_some(Step::Bury { raft_ids, why: StepReason::Superseded })
}
