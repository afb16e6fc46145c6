//! Peer RPCs that are served in every lifecycle stage (Hello, Prepare, Probe, Goodbye), and the checks that
//! precede Raft RPCs.

use std::net::IpAddr;
use std::time::Duration;

use registry_proto::internal::install_snapshot_request::Part;
use registry_proto::internal::log_entry::Payload;
use registry_proto::internal::{
    AdoptRequest, AdoptResponse, AppendRequest, Compatibility, GoodbyeRequest, HelloRequest, HelloResponse,
    InstallSnapshotRequest, LogEntry, NodeIdentity, NodeState as WireState, PeerErrorReason, PrepareRequest,
    PrepareResponse, ProbeResponse, RenewRequest, RenewResponse,
};
use registry_state::{FEATURE_LEVEL, HASH_VERSION};
use tokio::time::timeout;
use tonic::Status;

use super::{IdentityCalls, OwnIdentity};
use crate::cluster::address;
use crate::cluster::bootstrap::{PrepareDecision, check_prepare};
use crate::cluster::identity::{IdentityError, MemberId};
use crate::cluster::membership::LocalIdentity;
use crate::cluster::state::{Cause, NodeState, Stage};
use crate::config::{RaftConfig, ValidConfig, is_loopback};
use crate::error::peer::PeerError;
use crate::process::crash_point::CrashPoint;
use crate::raft::Consensus;
use crate::raft::peers::Hints;
#[doc(hidden)]
pub use crate::raft::peers::{FORMAT, PROTOCOL};

mod admission;
#[cfg(test)]
mod identity_test;

/// How long a Raft RPC waits for the startup that it triggered. Shorter than the vote timeout.
const START_WAIT: Duration = Duration::from_millis(100);

/// Serves the identity RPCs of this node.
#[derive(Debug, Clone)]
pub struct IdentityService {
    node_state: NodeState,
    node_id: String,
    peer_endpoint: String,
    client_endpoint: String,
    nodes_digest: [u8; 32],
    raft: RaftConfig,
    /// Whether this node participates in bootstrap.
    bootstraps: bool,
    listens_on_loopback: bool,
    hints: Hints,
    crash: CrashPoint,
}

/// The versions that this binary supports, and this node's Raft timings.
pub fn compatibility(raft: &RaftConfig) -> Compatibility {
    let duration = |length: Duration| prost_types::Duration::try_from(length).ok();
    Compatibility {
        min_protocol: PROTOCOL,
        max_protocol: PROTOCOL,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        heartbeat_interval: duration(raft.heartbeat_interval),
        election_timeout_min: duration(raft.election_timeout_min),
        election_timeout_max: duration(raft.election_timeout_max),
        min_format: FORMAT,
        max_format: FEATURE_LEVEL,
    }
}

/// Whether two nodes have the same Raft timings. A mismatch is only reported, so that timings can be changed
/// in a rolling restart (P/N2).
pub fn same_timings(one: &Compatibility, other: &Compatibility) -> bool {
    one.heartbeat_interval == other.heartbeat_interval
        && one.election_timeout_min == other.election_timeout_min
        && one.election_timeout_max == other.election_timeout_max
}

impl IdentityService {
    /// Creates the service.
    pub fn new(config: &ValidConfig, node_state: NodeState, hints: Hints, crash: CrashPoint) -> Self {
        Self {
            node_state,
            node_id: config.node.node_id.clone(),
            peer_endpoint: config.node.peer_endpoint(),
            client_endpoint: config.node.client_endpoint(),
            nodes_digest: config.nodes_digest,
            raft: config.raft,
            bootstraps: config.bootstraps(),
            listens_on_loopback: is_loopback(&config.listen),
            hints,
            crash,
        }
    }

    /// The identity that this node advertises.
    pub fn identity(&self) -> NodeIdentity {
        let identity = self.node_state.identity();
        let member = identity.member.unwrap_or(MemberId { cluster_id: String::new(), raft_id: 0 });
        NodeIdentity {
            cluster_id: member.cluster_id,
            raft_id: member.raft_id,
            disk_id: identity.disk_id,
            node_id: self.node_id.clone(),
            peer_endpoint: self.peer_endpoint.clone(),
            client_endpoint: self.client_endpoint.clone(),
        }
    }

    /// The lifecycle stage in its wire representation.
    pub fn state(&self) -> WireState {
        let identity = self.node_state.identity();
        match (self.node_state.lifecycle().stage(), self.node_state.consensus()) {
            (Stage::Quarantined(quarantine), _) => match quarantine.cause {
                Cause::DiskLost => WireState::DiskLost,
                Cause::Removed => WireState::Removed,
                Cause::Broken => WireState::Quarantined,
            },
            (_, Some(consensus)) => {
                let status = consensus.status();
                if status.membership.voters().contains(&status.raft_id) {
                    WireState::Voter
                } else if status.membership.members.contains_key(&status.raft_id) {
                    WireState::Learner
                } else if self.is_only_prepared() {
                    WireState::Prepared
                } else {
                    WireState::Adopted
                }
            }
            _ if identity.joined || identity.admitted => WireState::Adopted,
            _ if identity.member.is_some() => WireState::Prepared,
            _ => WireState::Pristine,
        }
    }

    fn quarantine(&self) -> String {
        self.node_state.quarantined().map(|quarantine| quarantine.reason).unwrap_or_default()
    }

    /// Whether the node has neither log nor vote. Fails while that is unknown.
    async fn is_empty(&self) -> Result<bool, PeerError> {
        let not_ready = || PeerError::new(PeerErrorReason::NotReady, "node is starting; retry the request");
        match self.node_state.lifecycle().stage() {
            Stage::Quarantined(_) => Ok(false),
            Stage::Running => match self.node_state.consensus() {
                Some(consensus) => Ok(!consensus.is_initialized()),
                None => Err(not_ready()),
            },
            Stage::Called => Err(not_ready()),
            Stage::Waiting { .. }
                if self.node_state.lifecycle().started_empty()
                    && !self.node_state.identity_store().has_joined() =>
            {
                Ok(true)
            }
            Stage::Waiting { .. } => Err(not_ready()),
        }
    }

    /// Whether the member ID is only prepared: no vote or append has been acknowledged under it.
    fn is_only_prepared(&self) -> bool {
        let identity = self.node_state.identity();
        let is_unconfirmed = !identity.joined && !identity.admitted && identity.member.is_some();
        is_unconfirmed
            && match self.node_state.lifecycle().stage() {
                Stage::Waiting { .. } => self.node_state.lifecycle().started_empty(),
                Stage::Running => self.node_state.consensus().is_some_and(|raft| !raft.is_initialized()),
                Stage::Called | Stage::Quarantined(_) => false,
            }
    }

    /// Requests a reset because the log was opened under the ID of an abandoned bootstrap. The node can
    /// accept a new ID afterwards (P/N3).
    fn discard_prepared_id(&self) -> PeerError {
        tracing::info!("received a new member ID after an abandoned bootstrap; resetting the data directory");
        self.node_state.lifecycle().request_reset();
        PeerError::new(
            PeerErrorReason::NotReady,
            "node is discarding the member ID of an abandoned bootstrap; retry the request",
        )
    }

    /// An applied log index at which the caller is removed, or 0 (P/N5).
    fn removal_of(&self, request: &HelloRequest) -> u64 {
        let Some(header) = &request.header else { return 0 };
        let same = self.node_state.member().is_some_and(|own| own.cluster_id == header.cluster_id);
        let removed_at = if same { self.removed_at(header.from_raft_id) } else { None };
        removed_at.map_or(0, |index| index.max(1))
    }

    /// Whether a request's source address can be the peer's own. Sidecar proxies deliver requests from a
    /// loopback address, and dialing that would reach this node.
    fn is_peer_address(&self, source: IpAddr) -> bool {
        self.listens_on_loopback || !source.to_canonical().is_loopback()
    }

    /// Queues a caller's address for verification if it differs from the membership (P/N12).
    fn record_announcement(&self, caller: &NodeIdentity) {
        let Some(consensus) = self.node_state.consensus() else { return };
        if let Some(recorded) = consensus.status().membership.members.get(&caller.raft_id)
            && address::advertised(recorded, caller).is_some_and(|member| member != *recorded)
        {
            self.hints.announce(caller.raft_id, &caller.peer_endpoint);
        }
    }

    fn not_running(&self) -> PeerError {
        match self.node_state.quarantined() {
            // REMOVED would tell the caller that the caller itself was removed.
            Some(quarantine) if quarantine.cause.needs_readmission() => {
                PeerError::new(PeerErrorReason::DiskLost, quarantine.reason)
            }
            Some(quarantine) => PeerError::new(PeerErrorReason::Quarantined, quarantine.reason.clone())
                .with("detail", quarantine.reason),
            None => PeerError::new(PeerErrorReason::NotReady, "node is starting; retry the request"),
        }
    }
}

impl LocalIdentity for IdentityService {
    fn identity(&self) -> NodeIdentity {
        IdentityService::identity(self)
    }
}

#[tonic::async_trait]
impl IdentityCalls for IdentityService {
    fn own(&self) -> OwnIdentity {
        match self.node_state.member() {
            Some(member) => OwnIdentity { cluster_id: member.cluster_id, raft_id: member.raft_id },
            None => OwnIdentity { cluster_id: String::new(), raft_id: 0 },
        }
    }

    async fn raft(&self) -> Result<Consensus, Status> {
        if let Some(consensus) = self.node_state.consensus() {
            return Ok(consensus.clone());
        }
        if self.node_state.member().is_some() {
            // Only the bootstrap node or a leader knows this member ID, so the cluster exists.
            self.node_state.lifecycle().request_start();
            let mut stage = self.node_state.lifecycle().watch_stage();
            let settled = |stage: &Stage| matches!(stage, Stage::Running | Stage::Quarantined(_));
            let _ = timeout(START_WAIT, stage.wait_for(settled)).await;
        }
        self.node_state.consensus().cloned().ok_or_else(|| self.not_running().into())
    }

    fn removed_at(&self, raft_id: u64) -> Option<u64> {
        let published = self.node_state.consensus()?.published();
        published.state.is_removed(raft_id).then(|| published.applied_index())
    }

    fn heard(&self, raft_id: u64, from: IpAddr) {
        // Hints are only used by Raft, and 0 is not a member.
        if raft_id != 0 && self.node_state.consensus().is_some() && self.is_peer_address(from) {
            self.hints.heard(raft_id, from);
        }
    }

    fn arriving(&self, request: &AppendRequest) {
        let is_joint_config = |entry: &LogEntry| match &entry.payload {
            Some(Payload::Membership(new)) => new.configs.len() == 2,
            _ => false,
        };
        self.crash.pass_if("two-sets-arrived", || request.entries.iter().any(is_joint_config));
    }

    fn receiving(&self, request: &InstallSnapshotRequest) {
        let is_later_chunk = || matches!(&request.part, Some(Part::Chunk(chunk)) if chunk.offset > 0);
        self.crash.pass_if("snapshot-half-received", is_later_chunk);
    }

    fn seal(&self) -> Result<(), Status> {
        if self.node_state.identity_store().has_joined()
            || !self.node_state.consensus().is_some_and(Consensus::is_initialized)
        {
            return Ok(());
        }
        self.crash.pass("first-entry");
        self.node_state.identity_store().join().map_err(|error| persist_error(&error))?;
        self.crash.pass("joined-stored");
        Ok(())
    }

    async fn hello(&self, request: HelloRequest) -> Result<HelloResponse, Status> {
        if let Some(header) = request.header.as_ref().filter(|header| header.from_raft_id != 0)
            && self.node_state.member().is_some_and(|own| own.cluster_id == header.cluster_id)
        {
            self.node_state.stopping_peers().observe_process(header.from_raft_id, header.process_nonce);
            if let Some(caller) = &request.identity {
                self.record_announcement(caller);
            }
        }
        let caller_removed_at = self.removal_of(&request);
        let status = self.node_state.consensus().map(Consensus::status);
        let leader = status.as_ref().and_then(|status| status.leader).unwrap_or(0);
        let leader_peer_endpoint = status
            .and_then(|status| {
                status.membership.members.get(&leader).map(|member| member.peer_endpoint.clone())
            })
            .unwrap_or_default();
        Ok(HelloResponse {
            identity: Some(self.identity()),
            state: self.state().into(),
            compatibility: Some(compatibility(&self.raft)),
            leader_raft_id: leader,
            leader_peer_endpoint,
            process_nonce: self.node_state.process_nonce(),
            nodes_digest: self.nodes_digest.to_vec().into(),
            quarantine: self.quarantine(),
            caller_removed_at,
        })
    }

    async fn prepare(&self, request: PrepareRequest) -> Result<PrepareResponse, Status> {
        use PeerErrorReason as R;
        if uuid::Uuid::try_parse(&request.cluster_id).is_err() || request.raft_id == 0 {
            let rule = "cluster_id must be a UUID and raft_id must be positive";
            return Err(PeerError::new(R::InvalidField, rule).into());
        }
        let identity = self.node_state.identity();
        let member_id = MemberId { cluster_id: request.cluster_id, raft_id: request.raft_id };
        let decision = check_prepare(
            request.nodes_digest == self.nodes_digest.as_slice(),
            request.disk_id == identity.disk_id,
            self.is_empty().await?,
            identity.member.as_ref() == Some(&member_id),
            identity.joined || identity.admitted,
        );
        if !self.bootstraps {
            let message = "node does not participate in bootstrap: it was started with --join or is not listed in cluster.nodes";
            return Err(PeerError::new(R::ConfigMismatch, message).with("node_id", &self.node_id).into());
        }
        let refusal = |reason, message: &str| {
            Err(PeerError::new(reason, message).with("node_id", &self.node_id).into())
        };
        match decision {
            PrepareDecision::OtherList => refusal(R::ConfigMismatch, "cluster.nodes differs on this node"),
            PrepareDecision::OtherDisk => {
                refusal(R::TargetMismatch, "the member ID was assigned to a different disk")
            }
            PrepareDecision::NotEmpty => refusal(R::NotPristine, "node already has a member ID or data"),
            PrepareDecision::Known => Ok(PrepareResponse { identity: Some(self.identity()) }),
            PrepareDecision::Take if self.node_state.lifecycle().is_log_opened() => {
                Err(self.discard_prepared_id().into())
            }
            PrepareDecision::Take => match self.node_state.identity_store().prepare(member_id) {
                Ok(()) => {
                    self.crash.pass("offer-stored");
                    Ok(PrepareResponse { identity: Some(self.identity()) })
                }
                Err(error @ IdentityError::Taken { .. }) => refusal(R::NotPristine, &error.to_string()),
                Err(error) => Err(persist_error(&error)),
            },
        }
    }

    async fn adopt(&self, request: AdoptRequest) -> Result<AdoptResponse, Status> {
        self.handle_adopt(request)
    }

    async fn renew(&self, request: RenewRequest) -> Result<RenewResponse, Status> {
        self.handle_renew(&request)
    }

    async fn probe(&self) -> Result<ProbeResponse, Status> {
        let published = self.node_state.consensus().map(Consensus::published);
        let mark = published.as_ref().and_then(|published| published.hash_mark());
        Ok(ProbeResponse {
            identity: Some(self.identity()),
            state: self.state().into(),
            applied_index: published.map_or(0, |published| published.applied_index()),
            state_hash: mark.map_or(Vec::new(), |mark| mark.hash.to_be_bytes().to_vec()).into(),
            state_hash_index: mark.map_or(0, |mark| mark.index),
            stopping: self.node_state.lifecycle().is_stopping(),
            quarantine: self.quarantine(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            process_nonce: self.node_state.process_nonce(),
            supported_feature_level: FEATURE_LEVEL,
            stored_feature_level: self.node_state.identity().feature_level(),
            state_hash_version: HASH_VERSION,
            not_ready_because: self.node_state.readiness().err().unwrap_or_default(),
        })
    }

    async fn goodbye(&self, request: GoodbyeRequest) {
        if let Some(header) = request.header {
            tracing::info!(
                member = header.from_raft_id,
                gone = request.leaving_now,
                "member is shutting down"
            );
            self.node_state.stopping_peers().insert(header.from_raft_id, header.process_nonce);
        }
    }
}

fn persist_error(error: &IdentityError) -> Status {
    tracing::error!(%error, "failed to persist the node identity");
    Status::internal("failed to persist the node identity; see the node's log")
}
