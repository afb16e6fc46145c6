//! Retry decisions after a failed attempt (docs/reference/errors.md).

use std::time::Duration;

use registry_proto::v1::{ErrorReason as Reason, RetryClass};
use tonic::Code;

use crate::error::Error;
use crate::rpc::Kind;

/// The action to take after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Return the error to the caller.
    Return,
    /// Immediately try a node that has not been tried in this pass.
    Elsewhere,
    /// Wait at least this long, then try any node.
    Later(Duration),
    /// Retry with a new client ID.
    NewSession,
    /// The automatic `min_revision` belongs to another history, so retry without it.
    ForgetPosition,
}

/// The facts about a call that a retry decision needs in addition to the error.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CallState {
    pub(crate) kind: Kind,
    /// An earlier attempt may have been applied.
    pub(crate) uncertain: bool,
    /// The library assigned the request ID, not the caller.
    pub(crate) auto_request_id: bool,
    /// The library set `min_revision`, not the caller.
    pub(crate) auto_min_revision: bool,
}

/// Returns the next step, and whether the call may have been applied by now.
pub(crate) fn next_step(call: CallState, error: &Error) -> (Step, bool) {
    match call.kind {
        Kind::Write => after_write(call, error),
        Kind::Read | Kind::Renewal => (after_read(call, error), false),
    }
}

fn after_write(call: CallState, error: &Error) -> (Step, bool) {
    let uncertain = call.uncertain;
    if error.is_not_sent() {
        return (Step::Elsewhere, uncertain);
    }
    if error.is_lost() {
        return (Step::Elsewhere, true);
    }
    match error.reason() {
        Some(Reason::OutcomeUnknown) => (Step::Elsewhere, true),
        // On a retry, this means that the registry has forgotten the outcome of the first attempt.
        Some(Reason::SessionUnknown) if uncertain || !call.auto_request_id => (Step::Return, uncertain),
        Some(Reason::SessionUnknown) => (Step::NewSession, false),
        Some(Reason::RequestSuperseded | Reason::Internal) => (Step::Return, true),
        // Rejected before reaching the log, so the outcome of an earlier attempt stays unknown.
        Some(Reason::InvalidField | Reason::FeatureNotEnabled | Reason::QuotaExceeded)
            if error.retry_class() != RetryClass::Later =>
        {
            (Step::Return, uncertain)
        }
        Some(Reason::Unauthenticated | Reason::PermissionDenied) => (Step::Return, uncertain),
        Some(_) => match by_class(error) {
            // The registry looked up the outcome or decided it in the log, so it is now certain.
            Step::Return => (Step::Return, false),
            step => (step, uncertain),
        },
        // The status comes from a proxy or the HTTP/2 server, before or after the registry saw the write.
        None => match error.code() {
            Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded | Code::Unknown | Code::Aborted => {
                (Step::Elsewhere, true)
            }
            Code::ResourceExhausted => (by_class(error), uncertain),
            Code::Internal | Code::DataLoss => (Step::Return, true),
            _ => (Step::Return, uncertain),
        },
    }
}

fn after_read(call: CallState, error: &Error) -> Step {
    match error.reason() {
        Some(Reason::EpochChanged | Reason::FutureRevision) if call.auto_min_revision => Step::ForgetPosition,
        _ => by_class(error),
    }
}

fn by_class(error: &Error) -> Step {
    match error.retry_class() {
        RetryClass::Elsewhere | RetryClass::SameRequest => Step::Elsewhere,
        // This node may be partitioned, and another may have a quorum.
        RetryClass::Later if matches!(error.reason(), Some(Reason::NoQuorum | Reason::NotInitialized)) => {
            Step::Elsewhere
        }
        RetryClass::Later => Step::Later(error.retry_after().unwrap_or_default()),
        RetryClass::Never | RetryClass::Restart | RetryClass::Unspecified => Step::Return,
    }
}

/// Whether the write certainly did not reach the log, so that its serial can be reused (see
/// `RequestId.serial`).
pub(crate) fn frees_serial(error: &Error) -> bool {
    if error.is_not_sent() {
        return true;
    }
    // The retryable form means a full disk, which is detected before the log. Quotas are checked when the
    // entry is applied.
    if error.is(Reason::QuotaExceeded) {
        return error.retry_class() == RetryClass::Later;
    }
    // INVALID_FIELD is excluded, because a conflict with an open lease is detected only when the entry is
    // applied.
    matches!(
        error.reason(),
        Some(
            Reason::NotLeader
                | Reason::NoQuorum
                | Reason::NotReady
                | Reason::NotInitialized
                | Reason::Overloaded
                | Reason::RateLimited
                | Reason::Unauthenticated
        )
    )
}

#[cfg(test)]
mod tests {
    use registry_proto::ERROR_DOMAIN;
    use tonic::Status;
    use tonic_types::{ErrorDetails, StatusExt};

    use super::*;

    fn rejection(code: Code, reason: &str) -> Error {
        let details = ErrorDetails::with_error_info(reason, ERROR_DOMAIN, []);
        Error::from_status(&Status::with_error_details(code, "refused", details))
    }

    fn write(uncertain: bool) -> CallState {
        CallState { kind: Kind::Write, uncertain, auto_request_id: true, auto_min_revision: false }
    }

    fn read() -> CallState {
        CallState { kind: Kind::Read, uncertain: false, auto_request_id: false, auto_min_revision: true }
    }

    #[test]
    fn write_with_lost_response_is_retried_and_stays_uncertain() {
        let lost = Error::timed_out(Duration::from_secs(1));
        assert_eq!(next_step(write(false), &lost), (Step::Elsewhere, true));
        let no_quorum = rejection(Code::Unavailable, "NO_QUORUM");
        assert_eq!(next_step(write(true), &no_quorum), (Step::Elsewhere, true));
        assert_eq!(next_step(write(false), &no_quorum), (Step::Elsewhere, false));
    }

    #[test]
    fn unknown_session_restarts_only_if_nothing_was_applied() {
        let error = rejection(Code::FailedPrecondition, "SESSION_UNKNOWN");
        assert_eq!(next_step(write(false), &error), (Step::NewSession, false));
        assert_eq!(next_step(write(true), &error), (Step::Return, true));
        assert_eq!(
            next_step(CallState { auto_request_id: false, ..write(false) }, &error),
            (Step::Return, false)
        );
    }

    #[test]
    fn superseded_write_is_uncertain_and_decided_write_is_not() {
        let superseded = rejection(Code::FailedPrecondition, "REQUEST_SUPERSEDED");
        assert_eq!(next_step(write(true), &superseded), (Step::Return, true));
        let stale = rejection(Code::FailedPrecondition, "STALE_INCARNATION");
        assert_eq!(next_step(write(true), &stale), (Step::Return, false));
        let invalid = rejection(Code::InvalidArgument, "INVALID_FIELD");
        assert_eq!(next_step(write(true), &invalid), (Step::Return, true));
    }

    #[test]
    fn disabled_feature_and_unknown_reason_are_not_retried() {
        for reason in ["FEATURE_NOT_ENABLED", "ADDED_IN_A_LATER_RELEASE"] {
            let error = rejection(Code::FailedPrecondition, reason);
            assert_eq!(error.retry_class(), RetryClass::Never);
            assert_eq!(next_step(write(false), &error), (Step::Return, false));
            assert_eq!(next_step(write(true), &error), (Step::Return, true), "an earlier attempt may apply");
            assert!(!frees_serial(&error));
        }
    }

    #[test]
    fn denial_does_not_resolve_an_uncertain_write() {
        for (code, reason) in
            [(Code::Unauthenticated, "UNAUTHENTICATED"), (Code::PermissionDenied, "PERMISSION_DENIED")]
        {
            for uncertain in [false, true] {
                assert_eq!(next_step(write(uncertain), &rejection(code, reason)), (Step::Return, uncertain));
            }
        }
    }

    #[test]
    fn reads_are_retried_by_retry_class() {
        for (code, reason, expected) in [
            (Code::Unavailable, "NOT_READY", Step::Elsewhere),
            (Code::Unavailable, "SHUTTING_DOWN", Step::Elsewhere),
            (Code::Unavailable, "TOO_STALE", Step::Elsewhere),
            (Code::ResourceExhausted, "OVERLOADED", Step::Later(Duration::ZERO)),
            (Code::InvalidArgument, "INVALID_FIELD", Step::Return),
            (Code::OutOfRange, "EPOCH_CHANGED", Step::ForgetPosition),
            (Code::Internal, "INTERNAL", Step::Return),
        ] {
            assert_eq!(next_step(read(), &rejection(code, reason)).0, expected, "{reason}");
        }
        let epoch = rejection(Code::OutOfRange, "EPOCH_CHANGED");
        assert_eq!(next_step(CallState { auto_min_revision: false, ..read() }, &epoch).0, Step::Return);
    }

    #[test]
    fn overload_and_full_disk_use_the_requested_delay() {
        for (reason, wait) in [
            ("OVERLOADED", Duration::from_millis(750)),
            ("RATE_LIMITED", Duration::from_millis(40)),
            ("QUOTA_EXCEEDED", Duration::from_secs(30)),
        ] {
            let mut details = ErrorDetails::with_error_info(
                reason,
                ERROR_DOMAIN,
                [("retry".to_owned(), "LATER".to_owned())],
            );
            details.set_retry_info(Some(wait));
            let status = Status::with_error_details(Code::ResourceExhausted, "refused", details);
            let error = Error::from_status(&status);
            assert_eq!(next_step(write(false), &error), (Step::Later(wait), false), "{reason}");
            assert_eq!(next_step(write(true), &error), (Step::Later(wait), true), "{reason}");
        }
        let quota = rejection(Code::ResourceExhausted, "QUOTA_EXCEEDED");
        assert_eq!(next_step(write(false), &quota).0, Step::Return, "waiting does not raise a quota");
    }

    #[test]
    fn only_rejections_before_the_log_free_a_serial() {
        assert!(frees_serial(&rejection(Code::Unavailable, "NO_QUORUM")));
        assert!(!frees_serial(&rejection(Code::Unknown, "OUTCOME_UNKNOWN")));
        assert!(!frees_serial(&rejection(Code::ResourceExhausted, "QUOTA_EXCEEDED")), "checked on apply");
        assert!(
            !frees_serial(&rejection(Code::InvalidArgument, "INVALID_FIELD")),
            "may be detected on apply"
        );
        assert!(!frees_serial(&rejection(Code::FailedPrecondition, "STALE_INCARNATION")));
        assert!(!frees_serial(&Error::timed_out(Duration::from_secs(1))));
    }
}
