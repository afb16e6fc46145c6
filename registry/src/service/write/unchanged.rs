//! Answers writes that change nothing without a log entry.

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
    /// Confirms leadership before a write is answered without a log entry.
    pub(super) async fn confirm(&self, caller: &Caller) -> Result<Confirmed, Error> {
        self.parts.rounds.confirm(caller.deadline).await.map_err(|error| match error {
            // Confirmed, but not applied here in time: nothing is known to be unchanged.
            Error::TooStale { .. } => Error::NoQuorum,
            error => error,
        })
    }

    /// Answers a registration that changes nothing without an entry of the log: it renews the lease
    /// (P/R2). Nothing if it has to go through the log after all.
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
        // What is not in the log is not remembered (P/R3): repeated without its incarnation, it could replace an owner
        // that came later.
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
        // Loaded after the look at what is pending: what was pending before is in this state.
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

/// The response to a registration that changed nothing, and its revision.
fn renewed(state: &State, of: &Registration, lease_id: LeaseId) -> Option<(Reply, u64)> {
    let instance = state.instance(&of.namespace, &of.service_name, &of.instance_id)?.clone();
    let (incarnation, outcome) = (instance.incarnation, RegisterOutcome::Renewed);
    Some((Reply::Registered { instance, lease_id, incarnation, outcome }, state.revision()))
}
