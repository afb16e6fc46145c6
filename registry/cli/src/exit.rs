//! Exit codes, which are stable for scripts.

use std::process::ExitCode;

use registry_proto::v1::ErrorReason;
use tonic::Code;

/// The outcome of a command. Documented in `--help` and `docs/reference/cli.md`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    /// The command succeeded.
    Success,
    /// An error without a more specific code.
    Failure,
    /// The command line or one of its values is invalid.
    Usage,
    /// The instance, lease, service or member does not exist.
    NotFound,
    /// The registry is unavailable. The same call may succeed later or on another node.
    Unavailable,
    /// The registry rejected the request.
    Refused,
    /// A write may or may not have been applied.
    Unknown,
    /// The change was applied, but some watchers may not have been notified.
    Incomplete,
    /// No response arrived within `--timeout`.
    Timeout,
    /// The exit code of the program that `run` started.
    Child(u8),
}

/// The table of `--help`.
pub(crate) const HELP: &str = "\
Exit codes:
  0    success
  1    other error, or \"no\" from `auth can-i`
  2    usage error: invalid flag or value
  3    not found: no such instance, lease, service, member, policy, token or backup
  4    unavailable: no connection, no quorum, or overloaded; safe to retry
  5    rejected: conflict, failed precondition, quota exceeded, or unauthorized
  6    outcome unknown: the write may have been applied; check before retrying
  7    incomplete: the instance is DRAINING, but some watchers may not have been notified
  124  timed out
`run` returns the exit code of the program; see `run --help`.";

/// The table of `run --help`.
pub(crate) const RUN_HELP: &str = "\
On SIGTERM or SIGINT, `run` drains the instance, forwards the signal, waits for the program to exit
and deregisters the instance. A second signal kills the program immediately.

Exit codes:
  the program's exit code, or 128 + N if it was terminated by signal N
  126, 127   the program is not executable (126) or was not found (127)
  124        the program did not accept connections within --start-timeout
  1 to 6     the registration was refused; the program was not started";

impl Exit {
    pub(crate) fn code(self) -> u8 {
        match self {
            Self::Success => 0,
            Self::Failure => 1,
            Self::Usage => 2,
            Self::NotFound => 3,
            Self::Unavailable => 4,
            Self::Refused => 5,
            Self::Unknown => 6,
            Self::Incomplete => 7,
            Self::Timeout => 124,
            Self::Child(code) => code,
        }
    }

    /// The exit code for an error reason.
    pub(crate) fn from_reason(reason: ErrorReason) -> Self {
        use ErrorReason::*;
        match reason {
            InvalidField => Self::Usage,
            InstanceNotFound | LeaseExpired => Self::NotFound,
            NotLeader | NoQuorum | TooStale | NotInitialized | NotReady | ShuttingDown | Overloaded
            | RateLimited => Self::Unavailable,
            RequestIdReused | RequestSuperseded | SessionUnknown | RegistrationGone | StaleIncarnation
            | RevisionCompacted | FutureRevision | EpochChanged | WatchResync | QuotaExceeded
            | FeatureNotEnabled | Unauthenticated | PermissionDenied => Self::Refused,
            OutcomeUnknown => Self::Unknown,
            Internal | Unspecified => Self::Failure,
        }
    }

    /// The exit code for an error without a known reason.
    pub(crate) fn from_code(code: Code) -> Self {
        match code {
            Code::Ok => Self::Success,
            Code::InvalidArgument => Self::Usage,
            Code::NotFound => Self::NotFound,
            Code::Unavailable | Code::ResourceExhausted => Self::Unavailable,
            Code::FailedPrecondition
            | Code::OutOfRange
            | Code::Aborted
            | Code::AlreadyExists
            | Code::PermissionDenied
            | Code::Unauthenticated => Self::Refused,
            Code::Unknown => Self::Unknown,
            Code::DeadlineExceeded => Self::Timeout,
            Code::Cancelled | Code::Internal | Code::Unimplemented | Code::DataLoss => Self::Failure,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        exit.code().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_has_its_exit_code() {
        let expected = [
            ("INVALID_FIELD", 2),
            ("REQUEST_ID_REUSED", 5),
            ("REQUEST_SUPERSEDED", 5),
            ("SESSION_UNKNOWN", 5),
            ("REGISTRATION_GONE", 5),
            ("INSTANCE_NOT_FOUND", 3),
            ("LEASE_EXPIRED", 3),
            ("STALE_INCARNATION", 5),
            ("REVISION_COMPACTED", 5),
            ("FUTURE_REVISION", 5),
            ("EPOCH_CHANGED", 5),
            ("WATCH_RESYNC", 5),
            ("NOT_LEADER", 4),
            ("NO_QUORUM", 4),
            ("OUTCOME_UNKNOWN", 6),
            ("TOO_STALE", 4),
            ("NOT_INITIALIZED", 4),
            ("NOT_READY", 4),
            ("SHUTTING_DOWN", 4),
            ("QUOTA_EXCEEDED", 5),
            ("FEATURE_NOT_ENABLED", 5),
            ("UNAUTHENTICATED", 5),
            ("PERMISSION_DENIED", 5),
            ("OVERLOADED", 4),
            ("RATE_LIMITED", 4),
            ("INTERNAL", 1),
        ];
        for (name, code) in expected {
            let reason = ErrorReason::from_str_name(&format!("ERROR_REASON_{name}")).unwrap();
            assert_eq!(Exit::from_reason(reason).code(), code, "{name}");
        }
        let known = (1..=100).filter(|number| ErrorReason::try_from(*number).is_ok()).count();
        assert_eq!(expected.len(), known, "a reason is missing above");
    }

    #[test]
    fn grpc_codes_map_to_exit_codes() {
        let expected = [
            (Code::Ok, 0),
            (Code::Internal, 1),
            (Code::Unimplemented, 1),
            (Code::InvalidArgument, 2),
            (Code::NotFound, 3),
            (Code::Unavailable, 4),
            (Code::ResourceExhausted, 4),
            (Code::FailedPrecondition, 5),
            (Code::PermissionDenied, 5),
            (Code::Unknown, 6),
            (Code::DeadlineExceeded, 124),
        ];
        for (code, exit) in expected {
            assert_eq!(Exit::from_code(code).code(), exit, "{code:?}");
        }
    }

    #[test]
    fn child_exit_code_is_passed_through() {
        assert_eq!(Exit::Child(143).code(), 143);
    }
}
