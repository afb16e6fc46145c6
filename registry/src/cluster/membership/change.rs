//! Administrative changes: promotion, removal, leadership transfer and settings.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use registry_proto::internal::PeerErrorReason as R;
use registry_state::{ClusterSettings, MembershipOwner, Operation, Reply, State, UpdateSettings};
use tokio::time::Instant;

use super::observe::CAUGHT_UP_ENTRIES;
use super::{ConfirmedLeadership, Membership, list, plan, target, unknown, unknown_member};
use crate::error::peer::PeerError;
use crate::raft::{Leadership, LogPosition, Membership as RaftMembership, TransferError};

/// Attempts to update the settings when the version conflicts.
const SETTINGS_ATTEMPTS: usize = 5;

/// The result of an administrative change.
#[derive(Debug, Clone)]
pub struct Changed {
    /// False if the change was already in effect.
    pub is_new: bool,
    /// The membership afterwards.
    pub membership: Arc<RaftMembership>,
    /// The resulting target number of voters.
    pub voters_target: u32,
}

/// A request to promote learners.
#[derive(Debug, Clone, Default)]
pub struct Promotion {
    /// Learners to promote.
    pub raft_ids: BTreeSet<u64>,
    /// Voters to remove in the same change.
    pub replaced: BTreeSet<u64>,
    /// Maximum lag of each learner; defaults to 1,000 entries.
    pub max_lag_entries: Option<u64>,
    /// The membership log ID that the caller expects.
    pub expected: Option<LogPosition>,
    /// The membership owner that the caller acts for; `None` skips the check.
    pub owner: Option<MembershipOwner>,
}

/// A request to transfer leadership.
#[derive(Debug, Clone, Copy)]
pub struct TransferRequest {
    /// The new leader; `None` selects the most up-to-date voter.
    pub target: Option<u64>,
    /// The membership log ID that the caller expects.
    pub expected: Option<LogPosition>,
    /// The request deadline.
    pub deadline: Instant,
}

impl Membership {
    /// Promotes learners and removes the voters in `replaced`, in one joint change.
    ///
    /// # Errors
    /// See `AdminService.PromoteMember`.
    pub async fn promote(&self, promotion: Promotion, deadline: Instant) -> Result<Changed, PeerError> {
        let Promotion { raft_ids, replaced, max_lag_entries, expected, owner } = promotion;
        let _guard = self.lock_changes(deadline).await?;
        let leader = self.confirm_leadership(deadline).await?;
        self.check(&leader, expected, owner)?;
        let voters = self.raft_membership().voters();
        for id in raft_ids.difference(&voters) {
            self.check_caught_up(&leader, *id, max_lag_entries.unwrap_or(CAUGHT_UP_ENTRIES))?;
        }
        let leaving = self.current_members(&leader, &replaced)?;
        let to: BTreeSet<u64> = voters.difference(&leaving).chain(&raft_ids).copied().collect();
        // Validate first, so that a rejected request does not transfer leadership.
        check_count(&voters, &to)?;
        self.step_down_if_removed(&leader, &leaving, deadline).await?;
        let is_new = self.set_voters(&leader, &to).await? || !leaving.is_empty();
        self.retire(&leader, &leaving).await?;
        let voters_target =
            self.update_voters_target(leader.leadership, |_, known| target::raised(known, to.len())).await?;
        Ok(Changed { is_new, membership: self.raft_membership(), voters_target })
    }

    /// Rejects a lagging learner, which would delay commits as a voter.
    fn check_caught_up(
        &self,
        leader: &ConfirmedLeadership,
        raft_id: u64,
        max_lag: u64,
    ) -> Result<(), PeerError> {
        let status = self.shared.consensus.status();
        let is_admitted = leader.published.state.member(raft_id).is_some();
        let member = status.membership.members.get(&raft_id).filter(|_| is_admitted);
        let member = member.ok_or_else(|| unknown_member(raft_id))?;
        match status.lag(raft_id) {
            Some(lag) if lag <= max_lag => Ok(()),
            Some(lag) => {
                let reason = format!("{} is {lag} entries behind; retry when it has caught up", member.name);
                let error = PeerError::new(R::NotCaughtUp, reason).with("node_id", &member.name);
                Err(error.with("lag_entries", lag))
            }
            None => {
                let reason = format!("{} has not responded to the leader yet; retry later", member.name);
                Err(PeerError::new(R::NotCaughtUp, reason).with("node_id", &member.name))
            }
        }
    }

    /// Removes members permanently.
    ///
    /// # Errors
    /// See `AdminService.RemoveMember`.
    pub async fn remove(
        &self,
        raft_ids: &BTreeSet<u64>,
        expected: Option<LogPosition>,
        owner: Option<MembershipOwner>,
        deadline: Instant,
    ) -> Result<Changed, PeerError> {
        let _guard = self.lock_changes(deadline).await?;
        let leader = self.confirm_leadership(deadline).await?;
        let leaving = self.current_members(&leader, raft_ids)?;
        let voters = self.raft_membership().voters();
        let to: BTreeSet<u64> = voters.difference(&leaving).copied().collect();
        if !leaving.is_empty() {
            self.check(&leader, expected, owner)?;
            check_count(&voters, &to)?;
            self.step_down_if_removed(&leader, &leaving, deadline).await?;
        }
        let is_new = self.set_voters(&leader, &to).await? || !leaving.is_empty();
        // Lower the target before tombstoning: a removed node may rejoin and must not be promoted.
        let remaining =
            |state: &State| state.members().filter(|member| !leaving.contains(&member.raft_id)).count();
        let voters_target = self
            .update_voters_target(leader.leadership, |state, known| target::lowered(known, remaining(state)))
            .await?;
        self.retire(&leader, &leaving).await?;
        Ok(Changed { is_new, membership: self.raft_membership(), voters_target })
    }

    /// Transfers leadership and waits for the new leader.
    ///
    /// # Errors
    /// See `AdminService.TransferLeadership`.
    pub async fn transfer(&self, request: TransferRequest) -> Result<Leadership, PeerError> {
        let _guard = self.lock_changes(request.deadline).await?;
        let leader = self.confirm_leadership(request.deadline).await?;
        self.check(&leader, request.expected, None)?;
        let status = self.shared.consensus.status();
        if let Some(target) = request.target {
            if target == status.raft_id {
                return Ok(leader.leadership);
            }
            if !status.membership.voters().contains(&target) {
                return Err(unknown_member(target));
            }
            let lag = status.lag(target);
            if lag.is_none_or(|lag| lag > CAUGHT_UP_ENTRIES) {
                let reason =
                    format!("member {target} is too far behind to lead; retry when it has caught up");
                return Err(PeerError::new(R::NotCaughtUp, reason).with("lag_entries", lag.unwrap_or(0)));
            }
        }
        let elected = self.transfer_to(request.target, &BTreeSet::new(), request.deadline).await?;
        let members = &self.raft_membership().members;
        let name = |id: u64| members.get(&id).map_or("a removed member", |member| member.name.as_str());
        check_new_leader(request.target, elected, name)
    }

    /// Transfers leadership to `target`, or to the best voter outside `exclude`.
    pub(super) async fn transfer_to(
        &self,
        target: Option<u64>,
        exclude: &BTreeSet<u64>,
        deadline: Instant,
    ) -> Result<Leadership, PeerError> {
        let transferred = self.shared.consensus.transfer_leadership(target, exclude, deadline).await;
        transferred.map_err(|error| match error {
            TransferError::NotLeader { .. } => self.not_leader(),
            TransferError::Stopped => super::stopped(),
            TransferError::NoCandidate | TransferError::Silent { .. } | TransferError::TimedOut { .. } => {
                PeerError::new(R::TransferFailed, format!("{error}; this node remains the leader"))
            }
        })
    }

    /// If the leader itself is being removed, transfers leadership and redirects the caller.
    async fn step_down_if_removed(
        &self,
        leader: &ConfirmedLeadership,
        leaving: &BTreeSet<u64>,
        deadline: Instant,
    ) -> Result<(), PeerError> {
        if !leaving.contains(&leader.leadership.node) {
            return Ok(());
        }
        let successor = self.transfer_to(None, leaving, deadline).await?;
        tracing::info!(successor = successor.node, "leadership transferred before removal of this node");
        let members = &self.raft_membership().members;
        let endpoint = members.get(&successor.node).map(|member| member.peer_endpoint.as_str());
        Err(PeerError::not_leader(endpoint.map(|endpoint| (successor.node, endpoint))))
    }

    /// Filters out removed members. Fails on an ID that never was a member.
    fn current_members(
        &self,
        leader: &ConfirmedLeadership,
        raft_ids: &BTreeSet<u64>,
    ) -> Result<BTreeSet<u64>, PeerError> {
        let state = &leader.published.state;
        let membership = self.raft_membership();
        let mut present = BTreeSet::new();
        for id in raft_ids {
            if state.member(*id).is_some() || membership.members.contains_key(id) {
                present.insert(*id);
            } else if *id == 0 || !state.is_removed(*id) {
                return Err(unknown_member(*id));
            }
        }
        Ok(present)
    }

    /// Makes `to` the voter set. Returns false if it already was.
    async fn set_voters(&self, leader: &ConfirmedLeadership, to: &BTreeSet<u64>) -> Result<bool, PeerError> {
        let view = self.view(leader.leadership);
        if view.configs.len() == 1 && view.voters() == *to {
            return Ok(false);
        }
        check_count(&view.voters(), to)?;
        if !view.may_become(to) || !self.majority_responds(leader, to).await {
            let reason = format!(
                "changing the voters to {} would lose quorum; start the unavailable members first",
                list(to)
            );
            return Err(PeerError::new(R::WouldLoseQuorum, reason));
        }
        self.change_voters(leader.leadership, to, &BTreeSet::new()).await?;
        tracing::info!(voters = list(to), "voters changed by administrative request");
        Ok(true)
    }

    /// Contacts the new voters directly. Cached health may be two leases old, and a joint configuration
    /// without a quorum blocks the cluster. The current voters have just confirmed the leadership.
    async fn majority_responds(&self, leader: &ConfirmedLeadership, to: &BTreeSet<u64>) -> bool {
        let own = self.shared.consensus.status().raft_id;
        let checks = to.iter().map(|raft_id| async move {
            match leader.published.state.member(*raft_id) {
                _ if *raft_id == own => true,
                Some(member) => self.shared.client.is_alive(member).await,
                None => false,
            }
        });
        let alive = join_all(checks).await.into_iter().filter(|is_alive| *is_alive).count();
        alive >= plan::quorum(to.len())
    }

    /// Tombstones non-voting members and removes them from Raft.
    async fn retire(&self, leader: &ConfirmedLeadership, leaving: &BTreeSet<u64>) -> Result<(), PeerError> {
        if leaving.is_empty() {
            return Ok(());
        }
        self.tombstone(leader.leadership, leaving).await?;
        self.drop_learners(leaving).await?;
        tracing::info!(removed = list(leaving), "members removed by administrative request");
        Ok(())
    }

    /// Updates `voters_target`, unless the operator manages it (P/N7).
    pub(super) async fn update_voters_target(
        &self,
        leadership: Leadership,
        target: impl Fn(&State, u32) -> u32,
    ) -> Result<u32, PeerError> {
        let mut last = None;
        for _ in 0..SETTINGS_ATTEMPTS {
            let published = self.shared.consensus.published();
            let settings = published.state.settings();
            let wanted = target(&published.state, settings.voters_target);
            if wanted == settings.voters_target || settings.owner() == MembershipOwner::Operator {
                return Ok(settings.voters_target);
            }
            let changed = ClusterSettings { voters_target: wanted, ..(**settings).clone() };
            match self.set_settings(leadership, settings.version, changed).await {
                Ok(_) => return Ok(wanted),
                Err(error) if error.reason() == R::SettingsChanged => last = Some(error),
                Err(error) => return Err(error),
            }
        }
        Err(last.unwrap_or_else(unknown))
    }

    async fn set_settings(
        &self,
        leadership: Leadership,
        expected_version: u64,
        settings: ClusterSettings,
    ) -> Result<u64, PeerError> {
        let command = UpdateSettings { expected_version, settings: Some(settings) };
        match self.write(leadership, Operation::UpdateSettings(command)).await? {
            Reply::SettingsUpdated { version } => Ok(version),
            _ => Err(unknown()),
        }
    }

    /// Replaces the settings if their version matches, and returns the result.
    ///
    /// # Errors
    /// See `AdminService.UpdateSettings`.
    pub async fn update_settings(
        &self,
        expected_version: u64,
        settings: ClusterSettings,
        deadline: Instant,
    ) -> Result<ClusterSettings, PeerError> {
        let leader = self.confirm_leadership(deadline).await?;
        let version = self.set_settings(leader.leadership, expected_version, settings.clone()).await?;
        tracing::info!(version, "cluster settings updated");
        Ok(ClusterSettings { version, ..settings })
    }
}

/// Rejects a change to an unsupported number of voters.
fn check_count(voters: &BTreeSet<u64>, to: &BTreeSet<u64>) -> Result<(), PeerError> {
    if voters == to || target::is_valid(to.len()) {
        return Ok(());
    }
    let reason = format!(
        "the change would leave {} voters ({}); the count must be 1, 3, 5 or 7: include another member",
        to.len(),
        list(to)
    );
    Err(PeerError::new(R::InvalidField, reason))
}

/// Fails if a member other than `target` won the election.
fn check_new_leader<'a>(
    target: Option<u64>,
    elected: Leadership,
    name: impl Fn(u64) -> &'a str,
) -> Result<Leadership, PeerError> {
    match target {
        Some(target) if target != elected.node => {
            let reason = format!(
                "{} (id {}) became leader instead of {} (id {target}); retry the transfer",
                name(elected.node),
                elected.node,
                name(target)
            );
            Err(PeerError::new(R::TransferFailed, reason).with("leader_raft_id", elected.node))
        }
        _ => Ok(elected),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transfer_fails_and_names_the_winner_if_another_is_elected() {
        let elected = Leadership { term: 7, node: 3 };
        let name = |id: u64| if id == 3 { "n3" } else { "n2" };
        assert_eq!(check_new_leader(None, elected, name), Ok(elected));
        assert_eq!(check_new_leader(Some(3), elected, name), Ok(elected));
        let error = check_new_leader(Some(2), elected, name).unwrap_err();
        assert_eq!(error.reason(), R::TransferFailed);
        assert!(error.to_string().starts_with("n3 (id 3) became leader instead of n2 (id 2)"), "{error}");
    }
}
