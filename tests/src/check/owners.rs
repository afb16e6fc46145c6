//! Instance ownership (P/R2), as far as clients can observe it. A caller that gives neither an incarnation
//! nor a lease is identified by its client ID alone, and a different caller must never get the response
//! "renewed".

use std::collections::BTreeSet;

use registry_proto::v1::{self, RegisterOutcome};

use super::explain::registered;
use super::history::{Call, History, Response};
use super::key::Key;

/// The instance incarnations that were created by a registration with a client ID.
#[derive(Debug, Default)]
pub struct Owners(BTreeSet<(Key, u64)>);

impl Owners {
    /// Collects the incarnations from all responses.
    pub fn of(history: &History) -> Self {
        let incarnations =
            history.operations.iter().filter_map(|call| match (&call.call, call.response()?) {
                (Call::Register(request), Response::Registered(response)) => {
                    let is_new =
                        [RegisterOutcome::Created, RegisterOutcome::Replaced].contains(&response.outcome());
                    let has_client_id = is_new && request.request_id.is_some();
                    has_client_id.then(|| (registered(request), response.incarnation))
                }
                _ => None,
            });
        Self(incarnations.collect())
    }

    /// Whether this registration cannot come from the owner of `incarnation`.
    pub fn is_another(&self, request: &v1::ServiceRegisterRequest, incarnation: u64) -> bool {
        if request.incarnation != 0 || request.lease_id != 0 {
            return false;
        }
        match &request.request_id {
            // A client's first request cannot be a renewal.
            Some(id) => id.serial == 1,
            None => self.0.contains(&(registered(request), incarnation)),
        }
    }
}
