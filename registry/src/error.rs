//! Typed request errors and their wire encoding.
//!
//! The variants of [`Error`] correspond to `registry.v1.ErrorReason`. [`Error::into_status`] derives the gRPC
//! code, retry class and details.

use std::collections::HashMap;
use std::time::Duration;

use registry_proto::ERROR_DOMAIN;
use registry_proto::v1::{ErrorReason, RetryClass};
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

pub use self::credential::CredentialError;
pub use self::forwarded::{decode_status, encode_status};
pub use self::request::RequestError;

mod credential;
mod forwarded;
mod message;
pub mod peer;
mod request;

#[cfg(test)]
#[path = "error/error_test.rs"]
mod tests;

/// Byte budget for the field violations of one response. All details together stay below 1 KiB, because some
/// clients cap trailers at 8 KiB.
const VIOLATION_BYTES: usize = 320;

/// Maximum message length in bytes. The details contain a copy of the message.
const MESSAGE_BYTES: usize = 240;

/// Maximum length in bytes of a leader ID to report. A longer one is omitted, because clients need only the
/// endpoint.
const LEADER_ID_BYTES: usize = 64;

/// An invalid field of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BadField {
    /// Path of the field, such as `ports[grpc].port`.
    pub path: String,
    /// The rule that it violates, including the limit.
    pub problem: String,
}

impl BadField {
    /// Creates a violation for the field at `path`.
    pub fn new(path: impl Into<String>, problem: impl Into<String>) -> Self {
        Self { path: path.into(), problem: problem.into() }
    }
}

/// The cause of a failed request. `registry.v1.ErrorReason` describes what each variant means to a client.
#[derive(Debug, Clone)]
pub enum Error {
    /// The request has invalid fields. All of them are listed (API/G2).
    InvalidField(Vec<BadField>),
    /// The request ID was already used for a different request.
    RequestIdReused,
    /// The serial is older than the results retained for this client.
    RequestSuperseded {
        /// The lowest serial that is still accepted.
        lowest: u64,
    },
    /// The client ID is unknown and the serial is not 1.
    SessionUnknown,
    /// The write was already applied, and its instance has since been removed or replaced.
    RegistrationGone,
    /// The named instance does not exist.
    InstanceNotFound(String),
    /// The lease is not open, or the instance to renew is not registered.
    LeaseExpired,
    /// Another owner has registered the instance since.
    StaleIncarnation {
        /// The current incarnation.
        current: u64,
    },
    /// The history after the requested position has been compacted.
    RevisionCompacted {
        /// The oldest revision from which a watch can resume.
        oldest: u64,
    },
    /// The requested revision is higher than any that the cluster has reached.
    FutureRevision {
        /// The requested revision.
        asked: u64,
        /// The cluster's latest revision.
        newest: u64,
    },
    /// The position belongs to another epoch.
    EpochChanged {
        /// The cluster's current epoch.
        current: u64,
    },
    /// A watch was ended because its client read too slowly.
    WatchResync {
        /// The last complete revision, from which to resume.
        revision: u64,
    },
    /// This node is not the leader and could not forward the request. The request had no effect.
    NotLeader,
    /// This node cannot reach a quorum. The request had no effect.
    NoQuorum,
    /// The write may have been applied, may be applied later, or may never be applied.
    OutcomeUnknown,
    /// This node's data is too old or has not reached the requested revision.
    TooStale {
        /// This node's revision.
        revision: u64,
        /// The age of its data; `None` if unknown.
        staleness: Option<Duration>,
    },
    /// The cluster has not been bootstrapped.
    NotInitialized,
    /// The node cannot serve requests yet. Holds a human-readable reason.
    NotReady(String),
    /// The node is shutting down.
    ShuttingDown,
    /// The request would exceed a quota.
    QuotaExceeded {
        /// The quota's name, as in `ClusterSettings`.
        quota: String,
        /// The limit; `None` for disk space, which has no numeric limit.
        limit: Option<u64>,
        /// The retry delay, if the condition may clear by itself, as a full disk may.
        retry_after: Option<Duration>,
    },
    /// The node is shedding load.
    Overloaded {
        /// A human-readable name of the limit that was reached.
        what: &'static str,
        /// The retry delay, before jitter.
        retry_after: Duration,
    },
    /// The request has no valid credentials.
    Unauthenticated(CredentialError),
    /// No policy allows the request; holds the message.
    PermissionDenied(String),
    /// The principal exceeded its request rate.
    RateLimited {
        /// Time until the next request is allowed.
        retry_after: Duration,
    },
    /// The request needs a higher feature level than the cluster has enabled.
    FeatureNotEnabled {
        /// The level that the request needs.
        required: u32,
        /// The level of the cluster.
        current: u32,
        /// Names of the members that are not known to support the required level.
        outdated: Vec<String>,
    },
    /// A fault in the registry. Holds a description for its developers.
    Internal(String),
    /// One entry of a batch was rejected, which rejects the whole batch (API/B2).
    Entry {
        /// The zero-based index of the entry.
        index: usize,
        /// The entry's error.
        error: Box<Error>,
    },
    /// The request is not implemented. Holds a human-readable message.
    Unimplemented(&'static str),
    /// The leader's error for a forwarded request, which is relayed unchanged.
    Answered(Box<Status>),
}

/// This node's knowledge of the leader, which is added to error details.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeaderHint {
    /// The leader's node ID; empty if unknown.
    pub node_id: String,
    /// The leader's `HOST:PORT` for clients; empty if unknown.
    pub endpoint: String,
    /// This node's current Raft term.
    pub term: u64,
    /// This node's revision.
    pub revision: u64,
}

impl Error {
    /// Creates an [`Error::InvalidField`] for a single field.
    pub fn field(path: impl Into<String>, problem: impl Into<String>) -> Self {
        Self::InvalidField(vec![BadField::new(path, problem)])
    }

    /// The API's reason for this error; `None` for `Unimplemented` and for a relayed status without a known
    /// reason.
    pub fn reason(&self) -> Option<ErrorReason> {
        Some(match self {
            Self::InvalidField(_) => ErrorReason::InvalidField,
            Self::RequestIdReused => ErrorReason::RequestIdReused,
            Self::RequestSuperseded { .. } => ErrorReason::RequestSuperseded,
            Self::SessionUnknown => ErrorReason::SessionUnknown,
            Self::RegistrationGone => ErrorReason::RegistrationGone,
            Self::InstanceNotFound(_) => ErrorReason::InstanceNotFound,
            Self::LeaseExpired => ErrorReason::LeaseExpired,
            Self::StaleIncarnation { .. } => ErrorReason::StaleIncarnation,
            Self::RevisionCompacted { .. } => ErrorReason::RevisionCompacted,
            Self::FutureRevision { .. } => ErrorReason::FutureRevision,
            Self::EpochChanged { .. } => ErrorReason::EpochChanged,
            Self::WatchResync { .. } => ErrorReason::WatchResync,
            Self::NotLeader => ErrorReason::NotLeader,
            Self::NoQuorum => ErrorReason::NoQuorum,
            Self::OutcomeUnknown => ErrorReason::OutcomeUnknown,
            Self::TooStale { .. } => ErrorReason::TooStale,
            Self::NotInitialized => ErrorReason::NotInitialized,
            Self::NotReady(_) => ErrorReason::NotReady,
            Self::ShuttingDown => ErrorReason::ShuttingDown,
            Self::QuotaExceeded { .. } => ErrorReason::QuotaExceeded,
            Self::Overloaded { .. } => ErrorReason::Overloaded,
            Self::FeatureNotEnabled { .. } => ErrorReason::FeatureNotEnabled,
            Self::Unauthenticated(_) => ErrorReason::Unauthenticated,
            Self::PermissionDenied(_) => ErrorReason::PermissionDenied,
            Self::RateLimited { .. } => ErrorReason::RateLimited,
            Self::Internal(_) => ErrorReason::Internal,
            Self::Entry { error, .. } => return error.reason(),
            Self::Answered(status) => return reason_of(status),
            Self::Unimplemented(_) => return None,
        })
    }

    /// Converts the error to a gRPC status with details, including the leader `hint`.
    pub fn into_status(self, hint: &LeaderHint) -> Status {
        let (index, error) = match self {
            Self::Answered(status) => return *status,
            Self::Unimplemented(what) => return Status::unimplemented(what),
            Self::Entry { index, error } => (Some(index), *error),
            error => (None, error),
        };
        let Some(reason) = error.reason() else { return error.into_status(hint) };
        let mut metadata = error.metadata(reason);
        if let Some(index) = index {
            metadata.insert("index".to_owned(), index.to_string());
        }
        if !matches!(reason, ErrorReason::Unauthenticated | ErrorReason::PermissionDenied) {
            hint.add_to(&mut metadata);
        }
        let mut details = ErrorDetails::with_error_info(reason_name(reason), ERROR_DOMAIN, metadata);
        if let Some(delay) = error.retry_after() {
            details.set_retry_info(Some(delay));
        }
        match &error {
            Self::InvalidField(fields) => add_violations(&mut details, fields),
            Self::QuotaExceeded { quota, .. } => {
                details.add_quota_failure_violation(quota.as_str(), error.to_string());
            }
            _ => {}
        }
        let message = match index {
            Some(index) => format!("batch entry {index}: {error}"),
            None => error.to_string(),
        };
        Status::with_error_details(code(reason), truncated(message, MESSAGE_BYTES), details)
    }

    /// The suggested retry delay, if there is one.
    fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Overloaded { retry_after, .. } | Self::RateLimited { retry_after } => Some(*retry_after),
            Self::QuotaExceeded { retry_after, .. } => *retry_after,
            // An election takes about half a second, and bootstrap takes as long as its slowest node.
            Self::NoQuorum => Some(Duration::from_millis(250)),
            Self::NotInitialized => Some(Duration::from_secs(1)),
            _ => None,
        }
    }

    fn metadata(&self, reason: ErrorReason) -> HashMap<String, String> {
        let retry = match self {
            Self::QuotaExceeded { retry_after: Some(_), .. } => RetryClass::Later,
            _ => retry_class(reason),
        };
        let mut pairs = vec![("retry", retry_name(retry).to_owned())];
        match self {
            Self::Unauthenticated(error) => pairs.push(("cause", error.cause().to_owned())),
            Self::StaleIncarnation { current } => pairs.push(("current_incarnation", current.to_string())),
            Self::RequestSuperseded { lowest } => pairs.push(("lowest_serial", lowest.to_string())),
            Self::RevisionCompacted { oldest } => pairs.push(("oldest_revision", oldest.to_string())),
            Self::EpochChanged { current } => pairs.push(("epoch", current.to_string())),
            Self::FutureRevision { asked, newest } => {
                pairs.push(("requested_revision", asked.to_string()));
                pairs.push(("newest_revision", newest.to_string()));
            }
            Self::FeatureNotEnabled { required, current, outdated } => {
                pairs.push(("required_level", required.to_string()));
                pairs.push(("feature_level", current.to_string()));
                pairs.push(("members", truncated(outdated.join(","), MESSAGE_BYTES)));
            }
            Self::WatchResync { revision } => pairs.push(("resume_revision", revision.to_string())),
            Self::TooStale { revision, staleness } => {
                pairs.push(("revision", revision.to_string()));
                if let Some(age) = staleness {
                    pairs.push(("staleness_ms", age.as_millis().to_string()));
                }
            }
            Self::QuotaExceeded { quota, limit, .. } => {
                pairs.push(("quota", quota.clone()));
                if let Some(limit) = limit {
                    pairs.push(("limit", limit.to_string()));
                }
            }
            _ => {}
        }
        pairs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
    }
}

impl std::error::Error for Error {}

impl LeaderHint {
    fn add_to(&self, metadata: &mut HashMap<String, String>) {
        if !self.endpoint.is_empty() {
            if self.node_id.len() <= LEADER_ID_BYTES {
                metadata.insert("leader_id".to_owned(), self.node_id.clone());
            }
            metadata.insert("leader_endpoint".to_owned(), self.endpoint.clone());
        }
        if self.term > 0 {
            metadata.insert("term".to_owned(), self.term.to_string());
        }
        if self.revision > 0 {
            metadata.entry("revision".to_owned()).or_insert_with(|| self.revision.to_string());
        }
    }
}

/// The gRPC code of a reason (`docs/reference/errors.md`).
pub fn code(reason: ErrorReason) -> Code {
    match reason {
        ErrorReason::InvalidField | ErrorReason::RequestIdReused => Code::InvalidArgument,
        ErrorReason::RequestSuperseded
        | ErrorReason::SessionUnknown
        | ErrorReason::RegistrationGone
        | ErrorReason::FeatureNotEnabled
        | ErrorReason::StaleIncarnation => Code::FailedPrecondition,
        ErrorReason::InstanceNotFound | ErrorReason::LeaseExpired => Code::NotFound,
        ErrorReason::RevisionCompacted | ErrorReason::FutureRevision | ErrorReason::EpochChanged => {
            Code::OutOfRange
        }
        ErrorReason::Unauthenticated => Code::Unauthenticated,
        ErrorReason::PermissionDenied => Code::PermissionDenied,
        ErrorReason::WatchResync => Code::Aborted,
        ErrorReason::NotLeader
        | ErrorReason::NoQuorum
        | ErrorReason::TooStale
        | ErrorReason::NotInitialized
        | ErrorReason::NotReady
        | ErrorReason::ShuttingDown => Code::Unavailable,
        ErrorReason::OutcomeUnknown => Code::Unknown,
        ErrorReason::QuotaExceeded | ErrorReason::Overloaded | ErrorReason::RateLimited => {
            Code::ResourceExhausted
        }
        ErrorReason::Unspecified | ErrorReason::Internal => Code::Internal,
    }
}

/// How a client may retry after an error with this reason (`docs/reference/errors.md`).
pub fn retry_class(reason: ErrorReason) -> RetryClass {
    match reason {
        ErrorReason::SessionUnknown
        | ErrorReason::RegistrationGone
        | ErrorReason::LeaseExpired
        | ErrorReason::RevisionCompacted
        | ErrorReason::EpochChanged
        | ErrorReason::WatchResync => RetryClass::Restart,
        ErrorReason::NotLeader
        | ErrorReason::TooStale
        | ErrorReason::NotReady
        | ErrorReason::ShuttingDown => RetryClass::Elsewhere,
        ErrorReason::NoQuorum
        | ErrorReason::NotInitialized
        | ErrorReason::Overloaded
        | ErrorReason::RateLimited => RetryClass::Later,
        ErrorReason::OutcomeUnknown => RetryClass::SameRequest,
        ErrorReason::Unspecified
        | ErrorReason::InvalidField
        | ErrorReason::RequestIdReused
        | ErrorReason::RequestSuperseded
        | ErrorReason::InstanceNotFound
        | ErrorReason::StaleIncarnation
        | ErrorReason::FutureRevision
        | ErrorReason::QuotaExceeded
        | ErrorReason::FeatureNotEnabled
        | ErrorReason::Unauthenticated
        | ErrorReason::PermissionDenied
        | ErrorReason::Internal => RetryClass::Never,
    }
}

/// The name of a reason in `ErrorInfo.reason`.
pub fn reason_name(reason: ErrorReason) -> &'static str {
    let name = reason.as_str_name();
    name.strip_prefix("ERROR_REASON_").unwrap_or(name)
}

/// Extracts the reason from a status; `None` if it is missing or unknown.
pub fn reason_of(status: &Status) -> Option<ErrorReason> {
    let info = status.get_details_error_info()?;
    if info.domain != ERROR_DOMAIN {
        return None;
    }
    ErrorReason::from_str_name(&format!("ERROR_REASON_{}", info.reason))
}

fn retry_name(class: RetryClass) -> &'static str {
    let name = class.as_str_name();
    name.strip_prefix("RETRY_CLASS_").unwrap_or(name)
}

/// Adds as many violations as fit, followed by one that counts the rest.
fn add_violations(details: &mut ErrorDetails, fields: &[BadField]) {
    let mut budget = VIOLATION_BYTES;
    for (index, field) in fields.iter().enumerate() {
        let path = truncated(field.path.clone(), 96);
        let problem = truncated(field.problem.clone(), 120);
        // Tags and lengths take six bytes per violation.
        let size = path.len() + problem.len() + 6;
        if size > budget {
            let rest = fields.len() - index;
            details.add_bad_request_violation("...", format!("and {rest} more"));
            return;
        }
        budget -= size;
        details.add_bad_request_violation(path, problem);
    }
}

/// Truncates `text` to at most `limit` bytes, ending it with an ellipsis if it was cut.
fn truncated(mut text: String, limit: usize) -> String {
    const ELLIPSIS: &str = "...";
    if text.len() > limit {
        let mut end = limit - ELLIPSIS.len();
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        text.truncate(end);
        text.push_str(ELLIPSIS);
    }
    text
}
