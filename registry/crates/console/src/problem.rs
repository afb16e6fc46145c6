//! Failures, and their page.

use askama::Template;
use http::StatusCode;
use registry_proto::v1::ErrorReason;

use crate::widgets::Icon;

/// A failure to show to the user.
#[derive(Debug, Clone, Template)]
#[template(path = "problem.html")]
pub struct Problem {
    pub(crate) status: StatusCode,
    pub(crate) title: &'static str,
    pub(crate) message: String,
}

impl Problem {
    /// Describes an error of the registry's API.
    pub fn from_api(reason: Option<ErrorReason>, message: String) -> Self {
        use ErrorReason as R;
        let (status, title) = match reason.unwrap_or_default() {
            R::InvalidField => (StatusCode::BAD_REQUEST, "Invalid input"),
            R::Unauthenticated => (StatusCode::UNAUTHORIZED, "Authentication failed"),
            R::PermissionDenied => (StatusCode::FORBIDDEN, "Permission denied"),
            R::InstanceNotFound | R::LeaseExpired => (StatusCode::NOT_FOUND, "The instance is gone"),
            R::StaleIncarnation => (StatusCode::CONFLICT, "The instance was replaced"),
            R::FeatureNotEnabled => (StatusCode::CONFLICT, "Upgrade required"),
            R::QuotaExceeded => (StatusCode::CONFLICT, "Quota exceeded"),
            R::Overloaded | R::RateLimited => (StatusCode::TOO_MANY_REQUESTS, "Too many requests"),
            R::NoQuorum | R::NotLeader => (StatusCode::SERVICE_UNAVAILABLE, "No quorum"),
            R::OutcomeUnknown => (StatusCode::GATEWAY_TIMEOUT, "The change may have been applied"),
            R::NotInitialized | R::NotReady | R::TooStale | R::ShuttingDown => {
                (StatusCode::SERVICE_UNAVAILABLE, "This node is not ready")
            }
            _ => (StatusCode::INTERNAL_SERVER_ERROR, "Internal error"),
        };
        // The API's advice for these errors is meant for programs.
        let message = match reason {
            Some(R::NoQuorum | R::NotLeader) => {
                "This node cannot reach a quorum. Nothing was changed.".into()
            }
            Some(R::OutcomeUnknown) => "Check the service's history before you try again.".into(),
            _ => message,
        };
        Self { status, title, message }
    }

    pub(crate) fn new(status: StatusCode, title: &'static str, message: &str) -> Self {
        Self { status, title, message: message.to_owned() }
    }

    pub(crate) fn invalid(message: impl ToString) -> Self {
        Self::from_api(Some(ErrorReason::InvalidField), message.to_string())
    }

    pub(crate) fn internal(message: impl ToString) -> Self {
        Self::from_api(None, message.to_string())
    }

    /// Whether the same request may succeed later.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self.status, StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS)
    }
}
