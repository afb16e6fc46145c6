//! Error messages, hints and exit codes.

use std::collections::HashMap;
use std::time::Duration;

use tonic::Status;
use tonic_types::{ErrorDetails, StatusExt as _};

use super::*;

fn rejection(code: Code, reason: &str, message: &str, metadata: &[(&str, &str)]) -> registry_client::Error {
    let metadata: HashMap<String, String> =
        metadata.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    let details = ErrorDetails::with_error_info(reason, "registry.dev", metadata);
    registry_client::Error::from_status(&Status::with_error_details(code, message, details))
}

/// The code, reason, metadata and expected hint.
type Case = (Code, &'static str, &'static [(&'static str, &'static str)], &'static str);

/// Pins the line that users see for each reason.
#[test]
fn every_reason_has_the_expected_hint() {
    use Code::*;
    let cases: [Case; 24] = [
        (FailedPrecondition, "FEATURE_NOT_ENABLED", &[], "`upgrade status` shows the next step"),
        (InvalidArgument, "INVALID_FIELD", &[], ""),
        (InvalidArgument, "REQUEST_ID_REUSED", &[], "run the command again"),
        (FailedPrecondition, "REQUEST_SUPERSEDED", &[], "run the command again"),
        (FailedPrecondition, "SESSION_UNKNOWN", &[], "run the command again"),
        (FailedPrecondition, "REGISTRATION_GONE", &[], "run the command again"),
        (NotFound, "INSTANCE_NOT_FOUND", &[], "register it first, or check the name and namespace"),
        (
            NotFound,
            "LEASE_EXPIRED",
            &[],
            "check the name, ID and namespace; if the lease has expired, register again",
        ),
        (
            FailedPrecondition,
            "STALE_INCARNATION",
            &[("current_incarnation", "14")],
            "`discover -o wide` shows the current incarnation",
        ),
        (
            OutOfRange,
            "REVISION_COMPACTED",
            &[("oldest_revision", "9")],
            "start at revision 9 or later, or omit --from",
        ),
        (
            OutOfRange,
            "FUTURE_REVISION",
            &[],
            "the cluster has not reached this revision: omit --min-revision or --from",
        ),
        (
            OutOfRange,
            "EPOCH_CHANGED",
            &[],
            "the revision belongs to a different epoch: omit --min-revision or --from",
        ),
        (Aborted, "WATCH_RESYNC", &[], "resume from the last revision and read faster"),
        (
            Unavailable,
            "NOT_LEADER",
            &[("leader_endpoint", "h:8081")],
            "connect to the leader: --endpoints h:8081",
        ),
        (Unavailable, "NO_QUORUM", &[], "try again later, or read the node's local state with --stale"),
        (
            Unknown,
            "OUTCOME_UNKNOWN",
            &[],
            "the write may have been applied: check `discover` before retrying",
        ),
        (
            Unavailable,
            "TOO_STALE",
            &[],
            "select another node with --endpoints, or allow older data with --max-staleness",
        ),
        (
            Unavailable,
            "NOT_INITIALIZED",
            &[],
            "wait for the cluster to bootstrap; `status` shows its members",
        ),
        (Unavailable, "NOT_READY", &[], "select another node with --endpoints, or try again"),
        (Unavailable, "SHUTTING_DOWN", &[], "select another node with --endpoints, or try again"),
        (ResourceExhausted, "QUOTA_EXCEEDED", &[], "remove unused entries, or raise the quota"),
        (ResourceExhausted, "OVERLOADED", &[], "try again later"),
        (ResourceExhausted, "RATE_LIMITED", &[], "try again later"),
        (Internal, "INTERNAL", &[], "please report it and include the node's log"),
    ];
    for (code, reason, metadata, hint) in cases {
        let error = Error::from_call("try", &rejection(code, reason, "server message", metadata));
        let tail = if hint.is_empty() { String::new() } else { format!("; {hint}") };
        assert_eq!(error.to_string(), format!("cannot try: server message ({reason}){tail}"));
        assert_eq!(error.code, code_name(code));
        let known = ErrorReason::from_str_name(&format!("ERROR_REASON_{reason}")).unwrap();
        assert_eq!(error.exit, Exit::from_reason(known), "{reason}");
    }
}

#[test]
fn hint_includes_the_retry_delay() {
    let mut details =
        ErrorDetails::with_error_info("OVERLOADED", "registry.dev", HashMap::<String, String>::new());
    details.set_retry_info(Some(Duration::from_millis(250)));
    let status = Status::with_error_details(Code::ResourceExhausted, "overloaded", details);
    let error = Error::from_call("try", &registry_client::Error::from_status(&status));
    assert_eq!(error.to_string(), "cannot try: overloaded (OVERLOADED); try again in 250 ms");
}

#[test]
fn invalid_fields_appear_in_text_and_json() {
    let mut details =
        ErrorDetails::with_error_info("INVALID_FIELD", "registry.dev", HashMap::<String, String>::new());
    details.add_bad_request_violation("port", "must be 1 to 65535");
    details.add_bad_request_violation("ports[grpc].port", "must not be 0");
    let status = Status::with_error_details(Code::InvalidArgument, "2 fields are not valid", details);
    let error = Error::from_call("register orders/h:0", &registry_client::Error::from_status(&status));
    assert_eq!(
        error.to_string(),
        "cannot register orders/h:0: 2 fields are not valid: port: must be 1 to 65535, ports[grpc].port: \
         must not be 0 (INVALID_FIELD)"
    );
    assert_eq!(error.exit.code(), 2);
    let object: serde_json::Value = serde_json::from_str(&error.json()).unwrap();
    let expected = serde_json::json!({"error": {
        "action": "register orders/h:0",
        "code": "INVALID_ARGUMENT",
        "reason": "INVALID_FIELD",
        "message": "2 fields are not valid",
        "fields": {"port": "must be 1 to 65535", "ports[grpc].port": "must not be 0"},
        "exitCode": 2
    }});
    assert_eq!(object, expected);
}

#[test]
fn unimplemented_call_suggests_an_upgrade() {
    let error =
        Error::from_call("try", &registry_client::Error::from_status(&Status::unimplemented("no such call")));
    assert_eq!(
        error.to_string(),
        "cannot try: no such call; the node does not support this request and may need an upgrade"
    );
    assert_eq!(error.exit.code(), 1);
}

#[test]
fn control_characters_from_the_server_are_escaped() {
    let status = Status::internal("a\nb\x1b[2Jc");
    let error = Error::from_call("try", &registry_client::Error::from_status(&status));
    assert!(!error.to_string().chars().any(char::is_control), "{error:?}");
}

#[test]
fn broken_pipe_is_not_a_failure() {
    let gone = Error::output(&io::Error::from(io::ErrorKind::BrokenPipe));
    assert_eq!(gone.exit.code(), 0);
    let full = Error::output(&io::Error::from(io::ErrorKind::StorageFull));
    assert_eq!(full.exit.code(), 1);
}
