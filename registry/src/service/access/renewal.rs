//! Authorizes the leases on a KeepAlive stream.

use registry_state::LeaseId;
use registry_state::access::Verb;
use tokio::time::Instant;

use super::{Action, Call, Requester, Resource, denial};
use crate::error::Error;
use crate::service::Service;

pub(crate) struct RenewalGate {
    service: Service,
    requester: Requester,
}

/// The leases that were removed from a request.
#[derive(Default)]
pub(crate) struct Screened {
    pub(crate) denied: Vec<LeaseId>,
    /// This node must catch up before it can decide on these.
    pub(crate) undecided: Vec<LeaseId>,
}

impl Call<'_> {
    /// Returns `None` if every lease may be renewed.
    pub(crate) fn renewal_gate(&self) -> Option<RenewalGate> {
        let is_exempt = self.access().is_disabled() || self.requester.principal.is_superuser();
        (!is_exempt).then(|| RenewalGate { service: self.service.clone(), requester: self.requester.clone() })
    }
}

impl RenewalGate {
    /// Leaves in `ids` the leases that may be renewed without waiting.
    pub(crate) fn screen(&self, ids: &mut Vec<LeaseId>) -> Screened {
        let access = &self.service.shared.access;
        if self.service.backend().is_some_and(|backend| access.must_catch_up(backend)) {
            return Screened { denied: Vec::new(), undecided: std::mem::take(ids) };
        }
        self.partition(ids)
    }

    /// Catches up and decides on the undecided leases. Returns those that are not denied.
    pub(crate) async fn resolve(
        &self,
        screened: &mut Screened,
        deadline: Instant,
    ) -> Result<Vec<LeaseId>, Error> {
        self.service.ready_backend()?.rounds.linearize(deadline).await?;
        let mut ids = std::mem::take(&mut screened.undecided);
        let Screened { denied, undecided: expired } = self.partition(&mut ids);
        screened.denied.extend(denied);
        ids.extend(expired);
        Ok(ids)
    }

    fn partition(&self, ids: &mut Vec<LeaseId>) -> Screened {
        let (access, principal) = (&self.service.shared.access, &self.requester.principal);
        let mut screened = Screened::default();
        self.service.with_state(|state| {
            let grants = access.grants.of(principal, state);
            if grants.allows(Verb::Register, Resource::ALL) {
                return;
            }
            ids.retain(|&id| {
                match access.grants.may_renew(&grants, id, state) {
                    Some(true) => return true,
                    Some(false) => screened.denied.push(id),
                    None => screened.undecided.push(id),
                }
                !access.is_strict()
            });
        });
        if !screened.denied.is_empty() {
            let error = denial(principal, "the register permission on a service of a lease");
            // The response lists the denied leases, and the stream stays open for the others.
            let _ = access.enforce(&self.requester, Action::KeepAlive, error);
        }
        if access.is_strict() { screened } else { Screened::default() }
    }
}
