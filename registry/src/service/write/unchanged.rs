//! Responds without a log entry to writes that change nothing.

use registry_bug::bug;
use registry_state::command::{Register, Registration};
use registry_state::{LeaseId, RegisterOutcome, Reply, State};

use super::Writer;
use crate::error::Error;
use crate::model::convert::Checked;
use crate::raft::Leadership;
use crate::raft::read_index::Confirmed;
use crate::service::Caller;

impl Writer {
    /// Confirms leadership before a response that has no log entry.
    pub(super) async fn confirm(&self, caller: &Caller) -> Result<Confirmed, Error> {
        self.parts.rounds.confirm(caller.deadline).await.map_err(|error| match error {
            // Leadership is confirmed, but the local state lags, so it cannot show that the write changes
            // nothing.
            Error::TooStale { .. } => Error::NoQuorum,
            error => error,
        })
    }

    /// Treats an unchanged registration as a lease renewal, without a log entry (P/R2). Returns `None` if the
    /// registration must go through the log.
    pub(super) async fn renew_unchanged(
        &self,
        register: &Register,
        checked: &Checked,
        leadership: Leadership,
        caller: &Caller,
    ) -> Result<Option<(Reply, u64)>, Error> {
        let Some(registration) = &register.registration else { return Ok(None) };
        let parts = &self.parts;
        let request = checked.request.as_ref();
        if bug("suppression-by-a-follower") {
            let state = parts.consensus.published().state.clone();
            let lease_id = state.would_renew(registration, request);
            return Ok(lease_id.and_then(|lease_id| renewed(&state, registration, lease_id)));
        }
        // Only logged requests are deduplicated (P/R3). Without an incarnation, a retry of this one could
        // replace a later owner.
        if request.is_some() && registration.incarnation == 0 {
            return Ok(None);
        }
        if parts.consensus.published().state.would_renew(registration, request).is_none() {
            return Ok(None);
        }
        let confirmed = self.confirm(caller).await?;
        if confirmed.leadership != leadership || parts.pending.touches_instance(registration) {
            return Ok(None);
        }
        // Loaded after the check for pending proposals, so it includes every proposal that was no longer
        // pending.
        let published = parts.consensus.published();
        let state = &published.state;
        let Some(lease_id) = state.would_renew(registration, request) else { return Ok(None) };
        if parts.pending.touches_lease(lease_id) || parts.leases.leadership() != Some(leadership) {
            return Ok(None);
        }
        let permanent = state.lease(lease_id).is_some_and(|lease| lease.ttl_ms == 0);
        if !permanent && !parts.leases.renewed_by_write(lease_id, caller.arrived) {
            return Ok(None);
        }
        Ok(renewed(state, registration, lease_id))
    }
}

/// The reply to an unchanged registration, and its revision.
fn renewed(state: &State, registration: &Registration, lease_id: LeaseId) -> Option<(Reply, u64)> {
    let instance = state
        .instance(&registration.namespace, &registration.service_name, &registration.instance_id)?
        .clone();
    let (incarnation, outcome) = (instance.incarnation, RegisterOutcome::Renewed);
    Some((Reply::Registered { instance, lease_id, incarnation, outcome }, state.revision()))
}
