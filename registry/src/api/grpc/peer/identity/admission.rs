//! The receiving side of admission: Adopt assigns a member ID, and Renew resets the node (P/N4, P/N5).

use registry_proto::internal::{AdoptRequest, AdoptResponse, PeerErrorReason, RenewRequest, RenewResponse};
use tonic::Status;

use super::{IdentityService, persist_error};
use crate::cluster::identity::{IdentityError, MemberId};
use crate::cluster::state::Stage;
use crate::error::peer::PeerError;

#[cfg(test)]
#[path = "admission_test.rs"]
mod tests;

impl IdentityService {
    /// Persists the member ID before responding (P/N4, step 2). Idempotent.
    pub(super) fn handle_adopt(&self, request: AdoptRequest) -> Result<AdoptResponse, Status> {
        use PeerErrorReason as R;
        if uuid::Uuid::try_parse(&request.cluster_id).is_err() || request.raft_id == 0 {
            let rule = "cluster_id must be a UUID and raft_id must be positive";
            return Err(PeerError::new(R::InvalidField, rule).into());
        }
        let refusal = |reason, message: &str| {
            Err(PeerError::new(reason, message).with("node_id", &self.node_id).into())
        };
        let identity = self.node_state.identity();
        if request.disk_id != identity.disk_id {
            return refusal(R::TargetMismatch, "the member ID was assigned to a different disk");
        }
        let member_id = MemberId { cluster_id: request.cluster_id, raft_id: request.raft_id };
        let known = identity.member.as_ref() == Some(&member_id);
        match self.node_state.lifecycle().stage() {
            Stage::Quarantined(quarantine) => return refusal(R::NotPristine, &quarantine.reason),
            Stage::Waiting { .. } if known || !self.node_state.lifecycle().is_log_opened() => {}
            Stage::Called | Stage::Running if known => {}
            _ if self.is_only_prepared() => return Err(self.discard_prepared_id().into()),
            _ => return refusal(R::NotPristine, "node already has a member ID or data"),
        }
        match self.node_state.identity_store().adopt(member_id) {
            Ok(()) => {}
            Err(error @ IdentityError::Taken { .. }) => return refusal(R::NotPristine, &error.to_string()),
            Err(error) => return Err(persist_error(&error)),
        }
        if !known {
            tracing::info!(
                cluster_id = self.identity().cluster_id,
                raft_id = request.raft_id,
                "member ID assigned"
            );
        }
        self.crash.pass("adopt-stored");
        Ok(AdoptResponse { identity: Some(self.identity()) })
    }

    /// Accepts a reset only if this node has lost its membership and the request names its exact identity. A
    /// delayed request must not erase a healthy member.
    pub(super) fn handle_renew(&self, request: &RenewRequest) -> Result<RenewResponse, Status> {
        use PeerErrorReason as R;
        let refusal = |reason, message: &str| {
            Err(PeerError::new(reason, message).with("node_id", &self.node_id).into())
        };
        let needs_readmission =
            self.node_state.quarantined().is_some_and(|quarantine| quarantine.cause.needs_readmission());
        if !needs_readmission {
            return refusal(R::NotPristine, "node has not been removed and has not lost its disk");
        }
        let identity = self.node_state.identity();
        let same_id = identity
            .member
            .as_ref()
            .is_none_or(|own| own.cluster_id == request.cluster_id && own.raft_id == request.raft_id);
        if !same_id || request.disk_id != identity.disk_id {
            return refusal(R::TargetMismatch, "the reset request is for a different member or disk");
        }
        tracing::info!("leader requested a reset of the data directory");
        let response = RenewResponse { identity: Some(self.identity()) };
        self.node_state.lifecycle().request_reset();
        Ok(response)
    }
}
