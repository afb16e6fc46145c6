//! Admission: assigns a Raft ID to a node and its disk, on Join or AdmitMember (P/N4, step 1).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use registry_proto::internal::{
    Compatibility, HelloResponse, JoinOutcome, JoinRequest, JoinResponse, NodeIdentity, NodeState,
    PeerErrorReason as R,
};
use registry_state::{
    AddMember, Member, MemberSpec, MembershipOwner, Operation, RaiseFeatureLevel, Reply, State,
};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, timeout_at};

use super::{ConfirmedLeadership, Membership, target, unknown};
use crate::error::peer::PeerError;
use crate::raft::peers::PROTOCOL;
use crate::raft::{Leadership, LogPosition, Membership as RaftMembership};

/// Timeout of each phase of a Join request. The caller retries.
const JOIN_TIMEOUT: Duration = Duration::from_secs(4);

/// The result of an AdmitMember request.
#[derive(Debug, Clone)]
pub struct Admitted {
    /// The member's record in the replicated state.
    pub member: Arc<Member>,
    /// The Raft membership after the admission.
    pub membership: Arc<RaftMembership>,
    /// The resulting target number of voters.
    pub voters_target: u32,
}

impl Membership {
    /// Handles a node's request to join the cluster.
    ///
    /// # Errors
    /// See `PeerService.Join`.
    pub async fn join(&self, request: JoinRequest) -> Result<JoinResponse, PeerError> {
        let state = request.state();
        let identity = request.identity.unwrap_or_default();
        validate_node(&identity, request.compatibility.as_ref())?;
        let leader = self.confirm_leadership(Instant::now() + JOIN_TIMEOUT).await?;
        self.check_cluster(&identity, state)?;
        let supported = request.compatibility.unwrap_or_default();
        check_level(&leader.published.state, &identity, &supported)?;
        let (outcome, detail) = self.decide(&leader, &identity, &supported, state).await?;
        let cluster_id = self.shared.client.cluster_id();
        Ok(JoinResponse { outcome: outcome.into(), retry_after: None, detail, cluster_id })
    }

    async fn decide(
        &self,
        leader: &ConfirmedLeadership,
        identity: &NodeIdentity,
        supported: &Compatibility,
        state: NodeState,
    ) -> Result<(JoinOutcome, String), PeerError> {
        let replicated = &leader.published.state;
        let owner = replicated.settings().owner();
        let reset = |detail: &str| Ok((JoinOutcome::StartAnew, detail.to_owned()));
        let waiting = |detail: String| Ok((JoinOutcome::Waiting, detail));
        let awaiting_owner = || {
            let owner_name = format!("{owner:?}").to_lowercase();
            format!("waiting to be admitted (membership owner: {owner_name})")
        };
        let is_autopilot = owner == MembershipOwner::Autopilot;
        match state {
            NodeState::Removed | NodeState::DiskLost if !is_autopilot => return waiting(awaiting_owner()),
            NodeState::DiskLost => return reset("the disk was lost; the node must rejoin with a new ID"),
            NodeState::Removed if replicated.is_removed(identity.raft_id) => {
                return reset("the member was permanently removed");
            }
            NodeState::Removed => {
                return waiting(format!(
                    "the leader has no record of the removal of member {}",
                    identity.raft_id
                ));
            }
            _ => {}
        }
        if replicated.removed_disk(&identity.disk_id).is_some() {
            return reset("the disk belonged to a member that was removed");
        }
        let accepted =
            || Ok((JoinOutcome::Accepted, "member ID assigned; waiting for the leader".to_owned()));
        if replicated.members().any(|member| member.disk_id == identity.disk_id) {
            return accepted();
        }
        if !is_autopilot {
            return waiting(awaiting_owner());
        }
        self.assign_id(leader, identity, supported, Instant::now() + JOIN_TIMEOUT).await?;
        accepted()
    }

    /// Handles AdmitMember for the node at `peer_endpoint`.
    ///
    /// # Errors
    /// See `AdminService.AdmitMember`.
    pub async fn admit(
        &self,
        peer_endpoint: &str,
        node_id: &str,
        expected: Option<LogPosition>,
        owner: Option<MembershipOwner>,
        deadline: Instant,
    ) -> Result<Admitted, PeerError> {
        let leader = self.confirm_leadership(deadline).await?;
        self.check(&leader, expected, owner)?;
        let mut hello = self.shared.client.hello(peer_endpoint).await?;
        let found = hello.identity.clone().unwrap_or_default();
        if found.node_id != node_id {
            let reason = format!("the node at {peer_endpoint} is {}, not {node_id}", found.node_id);
            return Err(PeerError::new(R::ConfigMismatch, reason).with("node_id", found.node_id));
        }
        self.check_cluster(&found, hello.state())?;
        let replicated = &leader.published.state;
        // Check this before the node is asked to archive its data.
        check_level(replicated, &found, &hello.compatibility.clone().unwrap_or_default())?;
        let is_known = replicated.members().any(|member| member.disk_id == found.disk_id);
        let is_tombstoned = replicated.removed_disk(&found.disk_id).is_some();
        match hello.state() {
            NodeState::Removed if !replicated.is_removed(found.raft_id) => {
                let reason = format!(
                    "{node_id} reports that it was removed, but member {} has not been removed",
                    found.raft_id
                );
                return Err(PeerError::new(R::NotPristine, reason).with("node_id", node_id));
            }
            NodeState::Removed | NodeState::DiskLost => {
                hello = self.shared.client.renew(peer_endpoint, &found).await?;
            }
            NodeState::Pristine | NodeState::Prepared if !is_tombstoned => {}
            NodeState::Quarantined => {
                let reason = format!("{node_id} is quarantined: {}", hello.quarantine);
                return Err(PeerError::new(R::Quarantined, reason).with("node_id", node_id));
            }
            // The node is already admitted, so this call is a retry.
            _ if is_known => {}
            _ => {
                let reason = format!(
                    "{node_id} already has an identity or data; start it with an empty data directory"
                );
                return Err(PeerError::new(R::NotPristine, reason).with("node_id", node_id));
            }
        }
        // Check again under the lock, because another change may have come first.
        let _guard = self.lock_changes(deadline).await?;
        self.check(&leader, expected, owner)?;
        self.admit_as(&leader, hello, deadline).await
    }

    async fn admit_as(
        &self,
        leader: &ConfirmedLeadership,
        hello: HelloResponse,
        deadline: Instant,
    ) -> Result<Admitted, PeerError> {
        let identity = hello.identity.unwrap_or_default();
        validate_node(&identity, hello.compatibility.as_ref())?;
        let raft_id =
            self.assign_id(leader, &identity, &hello.compatibility.unwrap_or_default(), deadline).await?;
        let voters_target = self.raise_target(leader.leadership).await?;
        let membership = match self.raft_membership() {
            membership if membership.members.contains_key(&raft_id) => membership,
            _ => self.add_learner(raft_id).await?,
        };
        let member = self.shared.consensus.published().state.member(raft_id).cloned().ok_or_else(unknown)?;
        tracing::info!(raft_id, node = %member.node_id, voters_target, "admitted member on request");
        Ok(Admitted { member, membership, voters_target })
    }

    /// Confirms leadership and blocks admissions until the guard is dropped.
    pub(crate) async fn block_admissions(
        &self,
        deadline: Instant,
    ) -> Result<(Leadership, MutexGuard<'_, ()>), PeerError> {
        let leadership = self.confirm_leadership(deadline).await?.leadership;
        Ok((leadership, self.lock_admissions(deadline).await?))
    }

    /// Commits a new feature level. No admission may happen between the check of the members and this call.
    pub(crate) async fn raise_feature_level(
        &self,
        leadership: Leadership,
        level: u32,
    ) -> Result<(), PeerError> {
        self.write(leadership, Operation::RaiseFeatureLevel(RaiseFeatureLevel { level })).await.map(drop)
    }

    /// Serializes admissions and feature level changes. The previous holder may have timed out with its
    /// proposal still in the log, so this also waits until all earlier proposals are applied.
    async fn lock_admissions(&self, deadline: Instant) -> Result<MutexGuard<'_, ()>, PeerError> {
        let consensus = &self.shared.consensus;
        let locked = timeout_at(deadline, async {
            let guard = self.shared.admission.lock().await;
            consensus.wait_applied(consensus.end_of_proposals().await.ok()?, deadline).await.ok()?;
            Some(guard)
        });
        let busy =
            || PeerError::new(R::Overloaded, "another admission or an upgrade is in progress; try again");
        locked.await.ok().flatten().ok_or_else(busy)
    }

    /// Assigns a Raft ID to a node's disk. The same disk always gets the same ID. Fails while another node
    /// with that name is alive.
    async fn assign_id(
        &self,
        leader: &ConfirmedLeadership,
        identity: &NodeIdentity,
        supported: &Compatibility,
        deadline: Instant,
    ) -> Result<u64, PeerError> {
        let _admissions = self.lock_admissions(deadline).await?;
        let published = self.shared.consensus.published();
        check_level(&published.state, identity, supported)?;
        self.check_name(&published.state, identity).await?;
        let spec = MemberSpec {
            raft_id: 0,
            node_id: identity.node_id.clone(),
            disk_id: identity.disk_id.clone(),
            peer_endpoint: identity.peer_endpoint.clone(),
            client_endpoint: identity.client_endpoint.clone(),
        };
        let owner = published.state.settings().membership_owner;
        let command = AddMember { member: Some(spec), owner };
        match self.write(leader.leadership, Operation::AddMember(command)).await? {
            Reply::MemberAdded { raft_id, already } => {
                self.shared.crash.pass("member-added");
                if !already {
                    tracing::info!(raft_id, node = identity.node_id, "assigned member ID");
                }
                Ok(raft_id)
            }
            _ => Err(unknown()),
        }
    }

    /// Rejects a name that a live member holds. Contacts the holders directly, because probe results may be
    /// stale.
    async fn check_name(&self, state: &State, identity: &NodeIdentity) -> Result<(), PeerError> {
        let holders: Vec<&Arc<Member>> = state
            .members()
            .filter(|member| member.node_id == identity.node_id && member.disk_id != identity.disk_id)
            .collect();
        let own = self.shared.consensus.status().raft_id;
        let alive = holders
            .iter()
            .map(|member| async move { member.raft_id == own || self.shared.client.is_there(member).await });
        let alive = join_all(alive).await;
        match holders.iter().zip(alive).find(|(_, alive)| *alive) {
            None => Ok(()),
            Some((holder, _)) => {
                let raft = self.raft_membership();
                let current = raft.members.get(&holder.raft_id).map(|member| member.peer_endpoint.as_str());
                let reason = format!(
                    "{} is already running as member {} at {}; use a different node name",
                    holder.node_id,
                    holder.raft_id,
                    current.unwrap_or(&holder.peer_endpoint)
                );
                Err(PeerError::new(R::AlreadyMember, reason).with("raft_id", holder.raft_id))
            }
        }
    }

    /// Rejects a node of another cluster. A cluster ID that was only prepared during bootstrap does not
    /// count, because the node never voted under it (P/N3).
    fn check_cluster(&self, identity: &NodeIdentity, state: NodeState) -> Result<(), PeerError> {
        let own = self.shared.client.cluster_id();
        let is_unbound = identity.cluster_id.is_empty() || state == NodeState::Prepared;
        if is_unbound || identity.cluster_id == own {
            return Ok(());
        }
        let reason = format!("{} belongs to cluster {}, not {own}", identity.node_id, identity.cluster_id);
        Err(PeerError::new(R::ClusterMismatch, reason))
    }

    /// Raises `voters_target` so that every distinct node name can become a voter.
    async fn raise_target(&self, leadership: Leadership) -> Result<u32, PeerError> {
        self.update_voters_target(leadership, |state, target| {
            let names: BTreeSet<&str> = state.members().map(|member| member.node_id.as_str()).collect();
            target::raised(target, names.len())
        })
        .await
    }
}

/// Checks that a node's identity is complete and that it supports the peer protocol. The state machine
/// validates the format of the fields.
pub(crate) fn validate_node(
    identity: &NodeIdentity,
    theirs: Option<&Compatibility>,
) -> Result<(), PeerError> {
    if identity.disk_id.is_empty() || identity.node_id.is_empty() || identity.peer_endpoint.is_empty() {
        return Err(PeerError::new(R::InvalidField, "disk_id, node_id and peer_endpoint are required"));
    }
    let theirs = theirs.cloned().unwrap_or_default();
    if (theirs.min_protocol..=theirs.max_protocol).contains(&PROTOCOL) {
        return Ok(());
    }
    let reason = format!(
        "{} runs version {:?}, which does not support protocol version {PROTOCOL}",
        identity.node_id, theirs.version
    );
    Err(PeerError::new(R::VersionUnsupported, reason).with("min", PROTOCOL).with("max", PROTOCOL))
}

/// Rejects a node that cannot run at the cluster's feature level.
fn check_level(state: &State, identity: &NodeIdentity, supported: &Compatibility) -> Result<(), PeerError> {
    let (level, min, max) = (state.feature_level(), supported.min_format, supported.max_format);
    if (min..=max).contains(&level) {
        return Ok(());
    }
    let reason = format!(
        "the cluster is at feature level {level}, but {} supports levels {min} to {max}; run the same version as the other members",
        identity.node_id
    );
    Err(PeerError::new(R::VersionUnsupported, reason).with("min", level).with("max", level))
}
