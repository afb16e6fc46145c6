//! Encoding and decoding of the errors that a leader returns for forwarded requests.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use registry_proto::v1::ErrorReason;
use tonic::{Code, Status};
use tonic_types::StatusExt;

use super::message::NOT_REGISTERED;
use super::{BadField, CredentialError, Error, reason_of};

/// Encodes a status as `google.rpc.Status`. The details of a status, if any, are that encoding.
pub fn encode_status(status: &Status) -> Bytes {
    if status.details().is_empty() {
        let plain = tonic_types::Status {
            code: i32::from(status.code()),
            message: status.message().to_owned(),
            details: Vec::new(),
        };
        return plain.encode_to_vec().into();
    }
    Bytes::copy_from_slice(status.details())
}

/// Decodes a `google.rpc.Status`.
pub fn decode_status(encoded: &[u8]) -> Status {
    match tonic_types::Status::decode(encoded) {
        Ok(status) => {
            let details = Bytes::copy_from_slice(encoded);
            Status::with_details(Code::from_i32(status.code), status.message, details)
        }
        Err(error) => Status::unknown(format!("cannot decode the leader's response: {error}")),
    }
}

impl Error {
    /// Inverts [`Error::into_status`]. Free-text fields may differ from the original.
    ///
    /// Returns `None` if the reason is unknown to this version or a required detail is missing.
    pub fn from_status(status: &Status) -> Option<Self> {
        let details = status.get_error_details();
        let metadata = &details.error_info()?.metadata;
        let number = |key: &str| metadata.get(key)?.parse::<u64>().ok();
        let retry_after = details.retry_info().and_then(|info| info.retry_delay);
        let message = status.message();
        let error = match reason_of(status)? {
            ErrorReason::InvalidField => {
                let violations = details.bad_request()?.field_violations.iter();
                Self::InvalidField(
                    violations.map(|bad| BadField::new(&bad.field, &bad.description)).collect(),
                )
            }
            ErrorReason::RequestIdReused => Self::RequestIdReused,
            ErrorReason::RequestSuperseded => Self::RequestSuperseded { lowest: number("lowest_serial")? },
            ErrorReason::SessionUnknown => Self::SessionUnknown,
            ErrorReason::RegistrationGone => Self::RegistrationGone,
            ErrorReason::InstanceNotFound => {
                Self::InstanceNotFound(message.split(NOT_REGISTERED).next()?.to_owned())
            }
            ErrorReason::LeaseExpired => Self::LeaseExpired,
            ErrorReason::StaleIncarnation => {
                Self::StaleIncarnation { current: number("current_incarnation")? }
            }
            ErrorReason::RevisionCompacted => Self::RevisionCompacted { oldest: number("oldest_revision")? },
            ErrorReason::FutureRevision => Self::FutureRevision {
                asked: number("requested_revision")?,
                newest: number("newest_revision")?,
            },
            ErrorReason::EpochChanged => Self::EpochChanged { current: number("epoch")? },
            ErrorReason::WatchResync => Self::WatchResync { revision: number("resume_revision")? },
            ErrorReason::NotLeader => Self::NotLeader,
            ErrorReason::NoQuorum => Self::NoQuorum,
            ErrorReason::OutcomeUnknown => Self::OutcomeUnknown,
            ErrorReason::TooStale => Self::TooStale {
                revision: number("revision")?,
                staleness: number("staleness_ms").map(Duration::from_millis),
            },
            ErrorReason::NotInitialized => Self::NotInitialized,
            ErrorReason::NotReady => Self::NotReady("the leader is not ready".to_owned()),
            ErrorReason::ShuttingDown => Self::ShuttingDown,
            ErrorReason::QuotaExceeded => Self::QuotaExceeded {
                quota: metadata.get("quota")?.clone(),
                limit: number("limit"),
                retry_after,
            },
            ErrorReason::Overloaded => Self::Overloaded { what: "at the leader", retry_after: retry_after? },
            ErrorReason::FeatureNotEnabled => Self::FeatureNotEnabled {
                required: number("required_level")?.try_into().ok()?,
                current: number("feature_level")?.try_into().ok()?,
                outdated: metadata.get("members")?.split_terminator(',').map(str::to_owned).collect(),
            },
            ErrorReason::Internal => Self::Internal(message.to_owned()),
            ErrorReason::Unauthenticated => CredentialError::from_cause(metadata.get("cause")?)?.into(),
            ErrorReason::PermissionDenied => Self::PermissionDenied(message.to_owned()),
            ErrorReason::RateLimited => Self::RateLimited { retry_after: retry_after? },
            ErrorReason::Unspecified => return None,
        };
        Some(match number("index") {
            Some(index) => Self::Entry { index: index.try_into().ok()?, error: Box::new(error) },
            None => error,
        })
    }
}
