//! Decodes the stored results of a client's writes.

use std::sync::Arc;

use super::{ItemError, wire};
use crate::client::{Record, StoredReply};
use crate::reply::{Quota, Reason, RegisterOutcome, Rejection};
use crate::validate::Violation;

pub(super) fn write(wire: wire::Write) -> Result<Record, ItemError> {
    let outcome = match wire.outcome.ok_or(ItemError::Unknown)? {
        wire::Outcome::Registered(registered) => StoredReply::Registered {
            outcome: RegisterOutcome::try_from(registered.outcome).map_err(|_| "an unknown outcome")?,
            incarnation: registered.incarnation,
            lease_id: registered.lease_id,
        },
        wire::Outcome::Batch(batch) => {
            StoredReply::Batch { lease_id: batch.lease_id, outcomes: batch.outcomes.into() }
        }
        wire::Outcome::Deregistered(removed) => StoredReply::Deregistered { removed },
        wire::Outcome::StateSet(wire::StateSet { changed, overridden }) => {
            StoredReply::StateSet { changed, overridden }
        }
        wire::Outcome::Drained(revision) => StoredReply::Drained { revision },
        wire::Outcome::OverrideSet(wire::OverrideSet { revision, registered }) => {
            StoredReply::OverrideSet { revision, registered }
        }
        wire::Outcome::OverrideCleared(cleared) => StoredReply::OverrideCleared { cleared },
        wire::Outcome::ProtectionEnded(ended) => StoredReply::ProtectionEnded { ended },
        wire::Outcome::Rejected(rejected) => StoredReply::Rejected(Arc::new(rejection(rejected)?)),
    };
    Ok(Record { serial: wire.serial, hash: wire.hash, revision: wire.revision, outcome })
}

fn rejection(wire: wire::Rejected) -> Result<Rejection, ItemError> {
    let reason = match wire.reason.ok_or(ItemError::Unknown)? {
        wire::Reason::InvalidField(invalid) => Reason::InvalidField(
            invalid
                .fields
                .into_iter()
                .zip(invalid.descriptions)
                .map(|(field, description)| Violation { field, description })
                .collect(),
        ),
        wire::Reason::InstanceNotFound(_) => Reason::InstanceNotFound,
        wire::Reason::LeaseExpired(_) => Reason::LeaseExpired,
        wire::Reason::StaleIncarnation(current) => Reason::StaleIncarnation { current },
        wire::Reason::QuotaExceeded(exceeded) => Reason::QuotaExceeded {
            quota: Quota::try_from(exceeded.quota).map_err(|_| "an unknown quota")?,
            limit: exceeded.limit,
        },
    };
    Ok(Rejection { reason, index: wire.index })
}
