//! Executes membership steps. Each has a durable result from which the next step is derived.

use std::collections::BTreeSet;
use std::sync::Arc;

use registry_state::{Member, Operation, RemoveMembers};
use tokio::time::Instant;

use super::plan::{Step, StepReason};
use super::{CHANGE_TIMEOUT, Membership, unknown_member};
use crate::error::peer::PeerError;
use crate::raft::{Leadership, Member as RaftMember, Membership as RaftMembership};

impl Membership {
    /// Executes a step. Requires the change lock.
    pub(super) async fn execute(&self, leadership: Leadership, step: &Step) -> Result<(), PeerError> {
        match step {
            Step::Flatten => {
                let done = self.shared.consensus.flatten(Instant::now() + CHANGE_TIMEOUT).await;
                done.map(drop).map_err(|error| self.change_error(error))
            }
            Step::HandOver => {
                let deadline = Instant::now() + CHANGE_TIMEOUT;
                self.transfer_to(None, &BTreeSet::new(), deadline).await.map(drop)
            }
            Step::TakeUp { raft_id } => {
                let added = self.add_learner(*raft_id).await;
                if added.is_err() {
                    self.shared.observations.lock().back_off(*raft_id);
                }
                added.map(drop)
            }
            Step::Bury { raft_ids, why } => {
                if *why == StepReason::Superseded {
                    self.count_eviction(raft_ids);
                }
                self.tombstone(leadership, raft_ids).await
            }
            Step::Drop { raft_ids } => self.drop_learners(raft_ids).await,
            Step::Vote { voters, leaving, .. } => {
                self.change_voters(leadership, voters, leaving).await.map(drop)
            }
        }
    }

    /// Sends a node its member ID and adds it as a learner (P/N4, steps 2 and 3). Requires the change lock.
    pub(super) async fn add_learner(&self, raft_id: u64) -> Result<Arc<RaftMembership>, PeerError> {
        let published = self.shared.consensus.published();
        let member = published.state.member(raft_id).ok_or_else(|| unknown_member(raft_id))?;
        self.shared.client.adopt(member).await?;
        self.shared.crash.pass("node-adopted");
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let added = self.shared.consensus.add_learner(raft_id, raft_member(member), None, deadline).await;
        let added = added.map_err(|error| self.change_error(error))?;
        self.shared.crash.pass("learner-added");
        Ok(added)
    }

    /// Changes the voters, then tombstones `leaving`. Requires the change lock.
    pub(super) async fn change_voters(
        &self,
        leadership: Leadership,
        voters: &BTreeSet<u64>,
        leaving: &BTreeSet<u64>,
    ) -> Result<Arc<RaftMembership>, PeerError> {
        self.count_eviction(leaving);
        let expected = self.raft_membership().position;
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let changed = self.shared.consensus.change_voters(voters.clone(), expected, deadline).await;
        let membership = changed.map_err(|error| self.change_error(error))?;
        self.shared.crash.pass("voters-changed");
        if !leaving.is_empty() {
            self.tombstone(leadership, leaving).await?;
        }
        Ok(membership)
    }

    /// Permanently tombstones non-voting IDs (P/N4, step 5).
    pub(super) async fn tombstone(
        &self,
        leadership: Leadership,
        raft_ids: &BTreeSet<u64>,
    ) -> Result<(), PeerError> {
        let owner = self.shared.consensus.published().state.settings().membership_owner;
        let command = RemoveMembers { raft_ids: raft_ids.iter().copied().collect(), owner };
        self.write(leadership, Operation::RemoveMembers(command)).await?;
        self.shared.crash.pass("member-buried");
        Ok(())
    }

    /// Removes tombstoned IDs from Raft. Requires the change lock.
    pub(super) async fn drop_learners(&self, raft_ids: &BTreeSet<u64>) -> Result<(), PeerError> {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let dropped = self.shared.consensus.remove_learners(raft_ids, None, deadline).await;
        dropped.map(drop).map_err(|error| self.change_error(error))
    }

    /// Commits a member's new address (P/N12). Voters are unaffected, so this applies under every
    /// membership owner.
    pub(crate) async fn update_address(&self, raft_id: u64, member: &RaftMember) -> Result<(), PeerError> {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let _guard = self.lock_changes(deadline).await?;
        self.confirm_leadership(deadline).await?;
        let result = self.shared.consensus.update_address(raft_id, member.clone(), deadline).await;
        self.shared
            .metrics
            .membership()
            .step("update_address", if result.is_ok() { "done" } else { "failed" });
        result.map_err(|error| self.change_error(error))?;
        tracing::info!(
            raft_id,
            node = member.name,
            peer_endpoint = member.peer_endpoint,
            client_endpoint = member.client_endpoint,
            "member address updated"
        );
        Ok(())
    }

    fn count_eviction(&self, raft_ids: &BTreeSet<u64>) {
        let published = self.shared.consensus.published();
        let mut observations = self.shared.observations.lock();
        for member in raft_ids.iter().filter_map(|id| published.state.member(*id)) {
            observations.count_eviction(&member.node_id);
        }
    }
}

fn raft_member(member: &Member) -> RaftMember {
    RaftMember {
        name: member.node_id.to_string(),
        peer_endpoint: member.peer_endpoint.to_string(),
        client_endpoint: member.client_endpoint.to_string(),
        disk_id: member.disk_id.to_string(),
    }
}
