//! Reads and changes policies, static tokens and namespace quotas on the leader.

use std::sync::Arc;

use registry_proto::internal::PeerErrorReason as R;
use registry_state::{Feature, Operation, Reply};
use tokio::time::Instant;

use super::Membership;
use crate::error::peer::PeerError;
use crate::raft::Published;

impl Membership {
    /// The leader's state, including every acknowledged write.
    pub(crate) async fn confirmed_state(&self, deadline: Instant) -> Result<Arc<Published>, PeerError> {
        Ok(self.confirm_leadership(deadline).await?.published)
    }

    /// The wall clock that timestamps commands.
    pub(crate) fn unix_ms(&self) -> u64 {
        self.shared.clock.unix_ms()
    }

    /// Proposes an [`Operation::ChangeAccess`], and returns whether it had an effect.
    pub(crate) async fn change_access(
        &self,
        operation: Operation,
        deadline: Instant,
    ) -> Result<bool, PeerError> {
        let leader = self.confirm_leadership(deadline).await?;
        // An older member would stop at this entry, so rejecting it in `apply` is too late.
        let (level, required) = (leader.published.state.feature_level(), Feature::AccessControl.level());
        if level < required {
            let message = format!(
                "policies, tokens and namespace quotas require feature level {required}, but the cluster is at \
                 level {level}; upgrade all members and finalize the upgrade"
            );
            return Err(PeerError::new(R::VersionUnsupported, message));
        }
        Ok(self.write(leader.leadership, operation).await? == Reply::AccessChanged { changed: true })
    }
}
