//! Call errors and their retry classes.

use std::fmt;
use std::time::Duration;

use registry_proto::v1::{ErrorReason, RetryClass};
use registry_proto::{ERROR_DOMAIN, INTERNAL_ERROR_DOMAIN};
use tonic::{Code, Status};
use tonic_types::StatusExt;

use crate::transport::TransportError;

/// The error of a call that failed permanently or ran out of time for retries. See [`ErrorReason`].
///
/// ```no_run
/// # use registry_client::{Client, v1};
/// # async fn example(client: Client, request: v1::ServiceRegisterRequest) {
/// match client.register(request).await {
///     Ok(response) => println!("lease {}", response.lease_id),
///     Err(error) if error.is_outcome_unknown() => println!("may be registered: {error}"),
///     Err(error) if error.is(v1::ErrorReason::InvalidField) => println!("{:?}", error.bad_fields()),
///     Err(error) => println!("failed: {error}"),
/// }
/// # }
/// ```
#[derive(Clone)]
pub struct Error {
    inner: Box<Inner>,
}

#[derive(Clone)]
struct Inner {
    code: Code,
    reason: Option<ErrorReason>,
    retry: RetryClass,
    transport: Option<TransportError>,
    outcome_unknown: bool,
    leader: Option<String>,
    retry_after: Option<Duration>,
    fields: Vec<BadField>,
    metadata: Vec<(String, String)>,
    endpoint: Option<String>,
    message: String,
}

/// A request field that failed validation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BadField {
    /// The field path, such as `ports[grpc].port`.
    pub field: String,
    /// Why the value is invalid.
    pub description: String,
}

impl Error {
    /// Converts a gRPC status from a node or from the transport.
    pub fn from_status(status: &Status) -> Self {
        let details = status.get_error_details();
        let info = details
            .error_info()
            .filter(|info| info.domain == ERROR_DOMAIN || info.domain == INTERNAL_ERROR_DOMAIN);
        let reason =
            info.and_then(|info| ErrorReason::from_str_name(&format!("ERROR_REASON_{}", info.reason)));
        let transport = TransportError::of(status).or_else(|| {
            // A status from a server has no source, so this one was created locally, after sending.
            std::error::Error::source(status).map(|_| TransportError::Lost)
        });
        let explicit = info
            .and_then(|info| info.metadata.get("retry"))
            .and_then(|class| RetryClass::from_str_name(&format!("RETRY_CLASS_{class}")));
        let retry = explicit.unwrap_or_else(|| match (reason, transport) {
            (Some(reason), _) => class_of(reason),
            (None, Some(_)) => RetryClass::Elsewhere,
            (None, None) => class_of_code(status.code()),
        });
        let metadata: Vec<_> = info
            .map(|info| info.metadata.iter().map(|(key, value)| (key.clone(), value.clone())).collect())
            .unwrap_or_default();
        let leader = metadata
            .iter()
            .find(|(key, value)| key == "leader_endpoint" && !value.is_empty())
            .map(|(_, value)| value.clone());
        let fields = details
            .bad_request()
            .map(|bad| {
                let field = |violation: &tonic_types::FieldViolation| BadField {
                    field: violation.field.clone(),
                    description: violation.description.clone(),
                };
                bad.field_violations.iter().map(field).collect()
            })
            .unwrap_or_default();
        Self {
            inner: Box::new(Inner {
                code: status.code(),
                reason,
                retry,
                transport,
                outcome_unknown: reason == Some(ErrorReason::OutcomeUnknown),
                leader,
                retry_after: details.retry_info().and_then(|info| info.retry_delay),
                fields,
                metadata,
                endpoint: None,
                message: status.message().to_owned(),
            }),
        }
    }

    fn local(code: Code, retry: RetryClass, transport: Option<TransportError>, message: String) -> Self {
        Self {
            inner: Box::new(Inner {
                code,
                reason: None,
                retry,
                transport,
                outcome_unknown: false,
                leader: None,
                retry_after: None,
                fields: Vec::new(),
                metadata: Vec::new(),
                endpoint: None,
                message,
            }),
        }
    }

    /// No node was reachable in time, and nothing was sent.
    pub(crate) fn unreachable(message: String) -> Self {
        Self::local(Code::Unavailable, RetryClass::Later, Some(TransportError::NotSent), message)
    }

    /// The node did not respond in time.
    pub(crate) fn timed_out(after: Duration) -> Self {
        let message = format!("no response within {} ms", after.as_millis());
        Self::local(Code::DeadlineExceeded, RetryClass::Elsewhere, Some(TransportError::Lost), message)
    }

    /// The caller used the library incorrectly.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::local(Code::InvalidArgument, RetryClass::Never, None, message.into())
    }

    /// A node violated the protocol. Another node may succeed.
    pub(crate) fn protocol(message: impl Into<String>) -> Self {
        Self::local(Code::Internal, RetryClass::Elsewhere, None, message.into())
    }

    /// The server ended a stream with a message that gives the reason.
    pub(crate) fn ended(reason: ErrorReason, message: &str) -> Self {
        let mut error = Self::local(Code::Unavailable, class_of(reason), None, message.to_owned());
        error.inner.reason = Some(reason);
        error
    }

    pub(crate) fn at(mut self, endpoint: &str) -> Self {
        self.inner.endpoint = Some(endpoint.to_owned());
        self
    }

    pub(crate) fn with_outcome_unknown(mut self, unknown: bool) -> Self {
        self.inner.outcome_unknown |= unknown;
        self
    }

    /// The error reason, or `None` if the status has none that this version recognizes.
    pub fn reason(&self) -> Option<ErrorReason> {
        self.inner.reason
    }

    /// Whether the error has this reason.
    pub fn is(&self, reason: ErrorReason) -> bool {
        self.inner.reason == Some(reason)
    }

    /// Whether and how the call can be retried. The client has already retried within the deadline.
    pub fn retry_class(&self) -> RetryClass {
        self.inner.retry
    }

    /// The gRPC code.
    pub fn code(&self) -> Code {
        self.inner.code
    }

    /// Whether the call is a write that may have been applied, or may be applied later. Read the current
    /// state before sending it again.
    pub fn is_outcome_unknown(&self) -> bool {
        self.inner.outcome_unknown
    }

    /// Whether the call failed without a response, because of a connection failure or a timeout.
    pub fn is_unreachable(&self) -> bool {
        self.inner.transport.is_some()
    }

    /// Whether the last attempt failed before the request was sent.
    pub fn is_not_sent(&self) -> bool {
        self.inner.transport == Some(TransportError::NotSent)
    }

    /// Whether the credentials were missing or invalid, or do not permit the call.
    pub fn is_denied(&self) -> bool {
        matches!(self.inner.code, Code::Unauthenticated | Code::PermissionDenied)
    }

    pub(crate) fn is_lost(&self) -> bool {
        self.inner.transport == Some(TransportError::Lost)
    }

    /// The leader's endpoint, if the responding node knew it.
    pub fn leader_endpoint(&self) -> Option<&str> {
        self.inner.leader.as_deref()
    }

    /// The retry delay that the registry requested, if any.
    pub fn retry_after(&self) -> Option<Duration> {
        self.inner.retry_after
    }

    /// The fields that failed validation.
    pub fn bad_fields(&self) -> &[BadField] {
        &self.inner.fields
    }

    /// A value from the error metadata, such as `current_incarnation`, `oldest_revision` or `quota`.
    pub fn detail(&self, key: &str) -> Option<&str> {
        self.inner.metadata.iter().find(|(name, _)| name == key).map(|(_, value)| value.as_str())
    }

    /// The endpoint of the last attempt.
    pub fn endpoint(&self) -> Option<&str> {
        self.inner.endpoint.as_deref()
    }

    /// The human-readable message. Its wording may change between releases.
    pub fn message(&self) -> &str {
        &self.inner.message
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        Self::from_status(&status)
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.inner.reason {
            Some(reason) => write!(f, "{}", reason.as_str_name().trim_start_matches("ERROR_REASON_"))?,
            None => write!(f, "{:?}", self.inner.code)?,
        }
        write!(f, ": {}", self.inner.message)?;
        for bad in &self.inner.fields {
            if !self.inner.message.contains(&bad.field) {
                write!(f, "; {}: {}", bad.field, bad.description)?;
            }
        }
        if let Some(endpoint) = &self.inner.endpoint {
            write!(f, " (endpoint {endpoint})")?;
        }
        if self.inner.outcome_unknown {
            write!(f, " (the write may have taken effect: check before retrying)")?;
        }
        Ok(())
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Error({self}; retry {:?})", self.inner.retry)
    }
}

impl std::error::Error for Error {}

/// The retry class for responses that carry none (docs/reference/errors.md).
fn class_of(reason: ErrorReason) -> RetryClass {
    use ErrorReason as R;
    match reason {
        R::SessionUnknown
        | R::RegistrationGone
        | R::LeaseExpired
        | R::RevisionCompacted
        | R::EpochChanged
        | R::WatchResync => RetryClass::Restart,
        R::NotLeader | R::TooStale | R::NotReady | R::ShuttingDown => RetryClass::Elsewhere,
        R::NoQuorum | R::NotInitialized | R::Overloaded | R::RateLimited => RetryClass::Later,
        R::OutcomeUnknown => RetryClass::SameRequest,
        R::Unspecified
        | R::InvalidField
        | R::FeatureNotEnabled
        | R::RequestIdReused
        | R::RequestSuperseded
        | R::InstanceNotFound
        | R::StaleIncarnation
        | R::FutureRevision
        | R::QuotaExceeded
        | R::Unauthenticated
        | R::PermissionDenied
        | R::Internal => RetryClass::Never,
    }
}

/// The retry class of a status without a reason, which comes from a proxy or the HTTP/2 server itself.
fn class_of_code(code: Code) -> RetryClass {
    match code {
        Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded | Code::Aborted => RetryClass::Elsewhere,
        Code::ResourceExhausted => RetryClass::Later,
        _ => RetryClass::Never,
    }
}
