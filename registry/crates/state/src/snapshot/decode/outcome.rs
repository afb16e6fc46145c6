//! Decodes the stored results of a client's writes.

use std::sync::Arc;

use super::{Fault, wire};
use crate::client::{Record, Remembered};
use crate::reply::{Quota, Reason, RegisterOutcome, Rejection};
use crate::validate::Violation;

pub(super) fn write(wire: wire::Write) -> Result<Record, Fault> {
    let outcome = match wire.outcome.ok_or(Fault::Unknown)? {
        wire::Outcome::Registered(registered) => Remembered::Registered {
            outcome: RegisterOutcome::try_from(registered.outcome).map_err(|_| "an unknown outcome")?,
            incarnation: registered.incarnation,
            lease_id: registered.lease_id,
        },
        wire::Outcome::Batch(batch) => {
            Remembered::Batch { lease_id: batch.lease_id, outcomes: batch.outcomes.into() }
        }
        wire::Outcome::Deregistered(removed) => Remembered::Deregistered { removed },
        wire::Outcome::StateSet(wire::StateSet { changed, overridden }) => {
            Remembered::StateSet { changed, overridden }
        }
        wire::Outcome::Drained(revision) => Remembered::Drained { revision },
        wire::Outcome::OverrideSet(wire::OverrideSet { revision, registered }) => {
            Remembered::OverrideSet { revision, registered }
        }
        wire::Outcome::OverrideCleared(cleared) => Remembered::OverrideCleared { cleared },
        wire::Outcome::ProtectionEnded(ended) => Remembered::ProtectionEnded { ended },
        wire::Outcome::Rejected(rejected) => Remembered::Rejected(Arc::new(rejection(rejected)?)),
    };
    Ok(Record { serial: wire.serial, hash: wire.hash, revision: wire.revision, outcome })
}

fn rejection(wire: wire::Rejected) -> Result<Rejection, Fault> {
    let reason = match wire.reason.ok_or(Fault::Unknown)? {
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
        wire::Reason::QuotaExceeded(full) => Reason::QuotaExceeded {
            quota: Quota::try_from(full.quota).map_err(|_| "an unknown quota")?,
            limit: full.limit,
        },
    };
    Ok(Rejection { reason, index: wire.index })
}
