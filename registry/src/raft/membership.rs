//! Raft membership changes.
//!
//! Every change is a compare-and-set on the membership's log ID. A demoted voter remains a learner until a
//! separate change removes it, so any later leader can complete a joint configuration.

use std::collections::BTreeSet;
use std::sync::Arc;

use openraft::ChangeMembers;
use openraft::errors::{ChangeMembershipError, ClientWriteError, PreconditionFailed, RaftError};
use openraft::raft::Precondition;
use tokio::time::{Instant, timeout_at};

use super::codec;
use super::consensus::Consensus;
use super::error::ChangeError;
use super::status::{Leadership, LogPosition, Member, Membership};
use super::types::TypeConfig as C;

type Change = ChangeMembers<u64, Member>;

impl Consensus {
    /// Adds a member that receives the log but does not vote. Does nothing if it is already a learner or
    /// voter.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn add_learner(
        &self,
        raft_id: u64,
        member: Member,
        expected: Option<LogPosition>,
        deadline: Instant,
    ) -> Result<Arc<Membership>, ChangeError> {
        let current = self.membership_to_change(expected)?;
        match current.1.members.get(&raft_id) {
            Some(known) if *known == member => return Ok(current.1),
            // Addresses change only through `update_address`.
            Some(known) => return Err(ChangeError::Refused(format!("member {raft_id} is {known}"))),
            None => {}
        }
        self.change(current, Change::AddNodes([(raft_id, member)].into()), deadline).await
    }

    /// Replaces the endpoints of an existing member (P/N12).
    ///
    /// openraft warns that `SetNodes` can split a cluster if one node responds for two IDs. That cannot
    /// happen here, because a node rejects every RPC that names a different target (P/N2).
    pub(crate) async fn update_address(
        &self,
        raft_id: u64,
        member: Member,
        deadline: Instant,
    ) -> Result<Arc<Membership>, ChangeError> {
        let current = self.membership_to_change(None)?;
        let known = current.1.members.get(&raft_id).ok_or(ChangeError::UnknownMember(raft_id))?;
        if known.name != member.name || known.disk_id != member.disk_id {
            return Err(ChangeError::Refused(format!("member {raft_id} is {known}")));
        }
        // openraft would also leave the joint configuration, which is the planner's decision.
        if current.1.configs.len() > 1 {
            return Err(ChangeError::InProgress);
        }
        self.change(current, Change::SetNodes([(raft_id, member)].into()), deadline).await
    }

    /// Replaces the voter set through one joint configuration. Demoted voters remain learners.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn change_voters(
        &self,
        voters: BTreeSet<u64>,
        expected: Option<LogPosition>,
        deadline: Instant,
    ) -> Result<Arc<Membership>, ChangeError> {
        let current = self.membership_to_change(expected)?;
        if voters.is_empty() {
            return Err(ChangeError::Refused("a cluster needs at least one voter".to_owned()));
        }
        if let Some(unknown) = voters.iter().find(|id| !current.1.members.contains_key(id)) {
            return Err(ChangeError::UnknownMember(*unknown));
        }
        if current.1.configs.len() == 1 && current.1.voters() == voters {
            return Ok(current.1);
        }
        self.change(current, Change::ReplaceAllVoters(voters), deadline).await
    }

    /// Removes learners from the membership. Unknown IDs are ignored.
    ///
    /// # Errors
    /// See [`ChangeError`]. Returns `Refused` if one of the members is a voter.
    pub async fn remove_learners(
        &self,
        raft_ids: &BTreeSet<u64>,
        expected: Option<LogPosition>,
        deadline: Instant,
    ) -> Result<Arc<Membership>, ChangeError> {
        let current = self.membership_to_change(expected)?;
        let voters = current.1.voters();
        if let Some(voter) = raft_ids.iter().find(|id| voters.contains(id)) {
            return Err(ChangeError::Refused(format!("member {voter} is a voter")));
        }
        let present: BTreeSet<u64> =
            raft_ids.iter().copied().filter(|id| current.1.members.contains_key(id)).collect();
        if present.is_empty() {
            return Ok(current.1);
        }
        self.change(current, Change::RemoveNodes(present), deadline).await
    }

    /// Completes a joint configuration by moving to its new voter set, even if another leader started it.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn flatten(&self, deadline: Instant) -> Result<Arc<Membership>, ChangeError> {
        let current = self.membership_to_change(None)?;
        if current.1.configs.len() <= 1 {
            return Ok(current.1);
        }
        // An empty change keeps exactly the new voter set.
        self.change(current, Change::AddVoterIds(BTreeSet::new()), deadline).await
    }

    /// The current leadership and the committed membership that a change starts from.
    fn membership_to_change(
        &self,
        expected: Option<LogPosition>,
    ) -> Result<(Leadership, Arc<Membership>), ChangeError> {
        let status = self.status();
        let Some(leadership) = status.leadership() else {
            return Err(ChangeError::NotLeader { leader: status.leader });
        };
        let membership = status.membership;
        if expected.is_some() && membership.position != expected {
            return Err(ChangeError::Changed { now: membership.position });
        }
        if !membership.committed {
            return Err(ChangeError::InProgress);
        }
        Ok((leadership, membership))
    }

    async fn change(
        &self,
        (leadership, from): (Leadership, Arc<Membership>),
        change: Change,
        deadline: Instant,
    ) -> Result<Arc<Membership>, ChangeError> {
        // Only a voter change takes two entries. Once the first is written, a failure leaves the outcome
        // unknown.
        let is_one_entry =
            matches!(change, Change::AddNodes(_) | Change::SetNodes(_) | Change::RemoveNodes(_));
        let position = from.position;
        let conditions = [
            Precondition::CommittedLeaderId { committed_leader_id: codec::leadership_to_raft(leadership) },
            Precondition::LastMembershipLogId {
                last_membership_log_id: position.map(codec::position_to_raft),
            },
        ];
        let changed = self.raft().change_membership_if(change, true, conditions);
        let log_id = match timeout_at(deadline, changed).await {
            Ok(Ok(response)) => codec::position_from_raft(&response.log_id),
            Ok(Err(error)) => return Err(self.change_error(error, position, is_one_entry)),
            Err(_) => return Err(ChangeError::OutcomeUnknown),
        };
        // The metrics lag slightly. Wait for them, so that the next change starts from the new membership.
        let mut status = self.watch_status();
        let visible = status.wait_for(|status| {
            status.failed.is_some()
                || status.membership.committed && status.membership.position >= Some(log_id)
        });
        match timeout_at(deadline, visible).await {
            Ok(Ok(status)) if status.failed.is_none() => Ok(status.membership.clone()),
            Ok(_) => Err(ChangeError::Stopped),
            Err(_) => Err(ChangeError::OutcomeUnknown),
        }
    }

    fn change_error(
        &self,
        error: RaftError<C, ClientWriteError<C>>,
        expected: Option<LogPosition>,
        is_one_entry: bool,
    ) -> ChangeError {
        let RaftError::APIError(error) = error else { return ChangeError::Stopped };
        match error {
            ClientWriteError::ForwardToLeader(forward) if is_one_entry => {
                ChangeError::NotLeader { leader: forward.leader_id }
            }
            ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)) => {
                ChangeError::InProgress
            }
            ClientWriteError::ChangeMembershipError(ChangeMembershipError::LearnerNotFound(missing)) => {
                ChangeError::UnknownMember(missing.node_id)
            }
            ClientWriteError::ChangeMembershipError(error) => ChangeError::Refused(error.to_string()),
            ClientWriteError::PreconditionFailed(PreconditionFailed::LastMembershipLogIdMismatch {
                expected: compared,
                actual,
            }) if compared.as_ref().map(codec::position_from_raft) == expected => {
                ChangeError::Changed { now: actual.as_ref().map(codec::position_from_raft) }
            }
            ClientWriteError::PreconditionFailed(PreconditionFailed::CommittedLeaderIdMismatch {
                ..
            }) if is_one_entry => ChangeError::NotLeader { leader: self.status().leader },
            // Includes failures of a change's second entry, which may leave the joint configuration in
            // effect.
            _ => ChangeError::OutcomeUnknown,
        }
    }
}
