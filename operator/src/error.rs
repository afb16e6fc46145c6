//! Reconcile errors. Each has a stable reason for metrics and a severity for logging and retries.

use crate::members::CallError;

/// Why a reconcile failed. Failed reconciles are retried.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request to the API server failed.
    #[error("cannot {action}: {source}")]
    Kube {
        /// The attempted action, such as `apply the StatefulSet demo`.
        action: String,
        /// The API or transport error.
        source: Box<kube::Error>,
    },
    /// A call to a node failed.
    #[error("cannot {action}: {source}")]
    Member {
        /// The attempted action, such as `promote demo-1`.
        action: String,
        /// The node's or transport's error.
        source: CallError,
    },
    /// An object that the operator created lacks required content.
    #[error("{0}")]
    BrokenObject(String),
    /// The watches have not received their initial lists.
    #[error("caches are not synced yet")]
    NotSynced,
    /// The reconcile timed out.
    #[error("reconciliation timed out after {} s", .0.as_secs())]
    Late(std::time::Duration),
    /// The object cannot be decoded, because it predates a validation rule or is newer than this operator.
    #[error("cannot decode the RegistryCluster: {0}")]
    InvalidObject(String),
}

/// How serious an error is. This selects its log level and retry delay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Severity {
    /// The state changed since it was observed. A prompt retry should succeed.
    Transient,
    /// A dependency is unavailable, but is expected to return.
    Unavailable,
    /// The error persists until an administrator intervenes.
    Permanent,
}

/// The released classification of errors.
// Not hidden: rustdoc lists no auto traits for a hidden type, so the semver check would fail.
#[allow(missing_docs, reason = "deprecated")]
#[deprecated(note = "use `Error::reason` or `Error::refusal` to classify an error")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Weight {
    Passing,
    Away,
    Wrong,
}

impl Error {
    /// Returns a function that wraps the error of an API server request for `action`.
    pub fn kube(action: impl Into<String>) -> impl FnOnce(kube::Error) -> Self {
        let action = action.into();
        move |source| Self::Kube { action, source: Box::new(source) }
    }

    /// Returns a function that wraps the error of a node call for `action`.
    pub fn member(action: impl Into<String>) -> impl FnOnce(CallError) -> Self {
        let action = action.into();
        move |source| Self::Member { action, source }
    }

    /// A stable identifier for metrics.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Kube { source, .. } => match status_code(source) {
                Some(409) => "kube_conflict",
                Some(404) => "kube_not_found",
                Some(401 | 403) => "kube_forbidden",
                Some(400 | 422) => "kube_invalid",
                Some(_) => "kube_refused",
                None => "kube_unreachable",
            },
            Self::Member { source, .. } => source.reason(),
            Self::BrokenObject(_) => "broken_object",
            Self::NotSynced => "not_synced",
            Self::Late(_) => "late",
            Self::InvalidObject(_) => "invalid_object",
        }
    }

    /// The API server's message if it rejected the request permanently, because of a permission, validation
    /// rule or policy.
    pub fn refusal(&self) -> Option<&str> {
        match self {
            Self::Kube { source, .. } if self.severity() == Severity::Permanent => match source.as_ref() {
                kube::Error::Api(status) => Some(status.message.as_str()),
                _ => None,
            },
            _ => None,
        }
    }

    /// The error's severity.
    pub(crate) fn severity(&self) -> Severity {
        match self {
            Self::Kube { source, .. } if is_namespace_terminating(source) => Severity::Transient,
            Self::Kube { source, .. } => match status_code(source) {
                Some(404 | 409) => Severity::Transient,
                Some(400 | 401 | 403 | 422) => Severity::Permanent,
                Some(_) | None => Severity::Unavailable,
            },
            Self::Member { source, .. } if source.is_transient() => Severity::Transient,
            Self::Member { .. } | Self::NotSynced | Self::Late(_) => Severity::Unavailable,
            Self::BrokenObject(_) | Self::InvalidObject(_) => Severity::Permanent,
        }
    }
}

/// The HTTP status of an API error, or `None` if the API server did not respond.
pub fn status_code(error: &kube::Error) -> Option<u16> {
    match error {
        kube::Error::Api(status) => Some(status.code),
        _ => None,
    }
}

/// Whether the request failed because the namespace is being deleted, which is expected.
fn is_namespace_terminating(error: &kube::Error) -> bool {
    matches!(error, kube::Error::Api(status)
        if status.code == 403 && status.message.contains("because it is being terminated"))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kube::core::Status;

    use super::*;

    fn refused(code: u16, message: &str) -> Error {
        let status = Status::failure(message, "Reason").with_code(code);
        Error::kube("apply the Service demo")(kube::Error::Api(Box::new(status)))
    }

    #[test]
    fn reasons_are_stable() {
        assert_eq!(refused(409, "").reason(), "kube_conflict");
        assert_eq!(refused(403, "").reason(), "kube_forbidden");
        assert_eq!(refused(422, "").reason(), "kube_invalid");
        assert_eq!(refused(503, "").reason(), "kube_refused");
        let late = Error::member("admit demo-3")(CallError::late(Duration::from_secs(2)));
        assert_eq!(late.reason(), "NO_ANSWER");
        assert_eq!(late.to_string(), "cannot admit demo-3: no response within 2 s");
    }

    #[test]
    fn conflicts_are_transient_and_rejections_are_permanent() {
        assert_eq!(refused(409, "").severity(), Severity::Transient);
        assert_eq!(refused(503, "").severity(), Severity::Unavailable);
        assert_eq!(refused(403, "").severity(), Severity::Permanent);
        assert_eq!(
            refused(403, "in namespace x because it is being terminated").severity(),
            Severity::Transient
        );
        assert_eq!(Error::NotSynced.severity(), Severity::Unavailable);
    }
}
