//! Converts AdminService errors to messages, hints and exit codes.

use registry_client::transport::TransportError;
use registry_proto::internal::{PeerErrorReason, StatusResponse};
use registry_proto::{INTERNAL_ERROR_DOMAIN, code_name};
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use super::{Effect, settings};
use crate::error::{CREDENTIALS_HINT, Error, Report, TLS_HINT};
use crate::exit::Exit;
use crate::output::text::clean;

/// The hint for a change with an unknown outcome.
const UNKNOWN_OUTCOME_HINT: &str = "the change may have been applied: check `member list`, `settings get` or `upgrade status` before retrying";

/// The error reason, or `None` if the status has none that this version recognizes.
pub(crate) fn reason(status: &Status) -> Option<PeerErrorReason> {
    let info = status.get_details_error_info()?;
    (info.domain == INTERNAL_ERROR_DOMAIN)
        .then(|| PeerErrorReason::from_str_name(&format!("PEER_ERROR_REASON_{}", info.reason)))?
}

/// The leader's peer endpoint, if the node knows it.
pub(crate) fn leader_endpoint(status: &Status) -> Option<String> {
    let info = status.get_details_error_info()?;
    info.metadata.get("leader_peer_endpoint").filter(|endpoint| !endpoint.is_empty()).cloned()
}

/// Converts the status of a failed call.
pub(crate) fn from_status(action: &str, effect: Effect, endpoint: &str, status: &Status) -> Error {
    let reason = reason(status);
    let lost = reason.is_none() && TransportError::of(status) == Some(TransportError::Lost);
    let unknown = reason == Some(PeerErrorReason::OutcomeUnknown)
        || effect == Effect::Changes && (lost || status.code() == Code::DeadlineExceeded);
    let exit =
        if unknown { Exit::Unknown } else { reason.map_or_else(|| Exit::from_code(status.code()), exit_for) };
    let details = status.get_error_details();
    let fields = details.bad_request().into_iter().flat_map(|bad| &bad.field_violations);
    let metadata = details.error_info().into_iter().flat_map(|info| &info.metadata);
    let text = match status.message() {
        "" => status.code().description().to_owned(),
        text => clean(text),
    };
    Error::reported(Report {
        action: action.to_owned(),
        code: code_name(status.code()),
        reason: reason.map(reason_name).unwrap_or_default(),
        message: if text.contains(endpoint) { text } else { format!("{text} (endpoint {endpoint})") },
        fields: fields.map(|bad| (settings::key_of(&bad.field), clean(&bad.description))).collect(),
        metadata: metadata.map(|(key, value)| (clean(key), clean(value))).collect(),
        hint: if unknown { UNKNOWN_OUTCOME_HINT.to_owned() } else { hint(reason, status).to_owned() },
        exit,
    })
}

/// Like [`from_status`], for a call to one of `--peer-endpoints`, where redirects are not followed.
pub(super) fn from_fixed_status(action: &str, effect: Effect, endpoint: &str, status: &Status) -> Error {
    let error = from_status(action, effect, endpoint, status);
    match leader_endpoint(status).filter(|_| reason(status) == Some(PeerErrorReason::NotLeader)) {
        Some(leader) => error.with_hint(forward_to(&leader)),
        None => error,
    }
}

/// None of `--peer-endpoints` is the leader; `follower` is the status of one of them.
pub(super) fn only_followers(action: &str, follower: &StatusResponse) -> Error {
    let leader_id = follower.raft.as_ref().map_or(0, |raft| raft.leader_raft_id);
    let mut members =
        follower.membership.iter().flat_map(|view| &view.membership).flat_map(|all| &all.members);
    let Some(leader) = members.find(|member| member.raft_id == leader_id) else { return no_leader(action) };
    let message = "--peer-endpoints does not include the leader";
    Error::new(Exit::Unavailable, action, message, forward_to(&leader.peer_endpoint))
}

fn forward_to(leader: &str) -> String {
    format!("forward the leader's peer port ({}), or use `kubectl registry`", clean(leader))
}

/// The error for a call that got no response within `--timeout`.
pub(crate) fn timed_out(action: &str, effect: Effect, endpoint: &str) -> Error {
    let message = format!("request timed out (endpoint {endpoint})");
    match effect {
        Effect::Reads => Error::new(Exit::Timeout, action, message, "increase --timeout"),
        Effect::Changes => Error::new(Exit::Unknown, action, message, UNKNOWN_OUTCOME_HINT),
    }
}

/// The error for a cluster whose nodes respond but have no leader.
pub(crate) fn no_leader(action: &str) -> Error {
    let hint = "run `status` to see which members are unavailable";
    Error::new(Exit::Unavailable, action, "the cluster has no leader", hint)
}

fn reason_name(reason: PeerErrorReason) -> &'static str {
    reason.as_str_name().trim_start_matches("PEER_ERROR_REASON_")
}

fn exit_for(reason: PeerErrorReason) -> Exit {
    use PeerErrorReason as R;
    match reason {
        R::InvalidField => Exit::Usage,
        R::MemberUnknown => Exit::NotFound,
        R::NotLeader
        | R::NoQuorum
        | R::NotInitialized
        | R::PeerUnreachable
        | R::Quarantined
        | R::NotReady
        | R::Overloaded => Exit::Unavailable,
        R::OutcomeUnknown => Exit::Unknown,
        R::Unspecified => Exit::Failure,
        R::ClusterMismatch
        | R::TargetMismatch
        | R::AlreadyInitialized
        | R::NotPristine
        | R::MembershipChanged
        | R::NotCaughtUp
        | R::WouldLoseQuorum
        | R::VersionUnsupported
        | R::SnapshotRefused
        | R::TransferFailed
        | R::Removed
        | R::DiskLost
        | R::AlreadyMember
        | R::ConfigMismatch
        | R::MembershipOwned
        | R::SettingsChanged
        | R::PermissionDenied
        | R::TokenExists
        | R::LimitExceeded
        | R::Unauthorized => Exit::Refused,
    }
}

/// Suggests the next step, which the node's message cannot know.
fn hint(reason: Option<PeerErrorReason>, status: &Status) -> &'static str {
    use PeerErrorReason as R;
    match reason {
        Some(R::Unauthorized) => {
            "provide the admin token with --admin-token-file or REGISTRY_ADMIN_TOKEN_FILE"
        }
        Some(R::MembershipChanged) => "the membership changed concurrently: check `member list` and retry",
        Some(R::SettingsChanged) => "the settings changed concurrently: check `settings get` and retry",
        Some(R::NotLeader | R::NoQuorum | R::NotReady | R::Overloaded) => {
            "try again, or check the cluster with `status`"
        }
        Some(R::NotInitialized) => "wait for the cluster to bootstrap; `status` shows its members",
        Some(R::NotCaughtUp) => "wait, or increase --max-lag; `member list` shows the replication lag",
        Some(R::MemberUnknown) => "`member list` shows names and IDs",
        Some(R::PeerUnreachable) => "check that the node is running, and inspect its log",
        Some(R::MembershipOwned) => "`settings get membership_owner` shows how membership is managed",
        Some(R::VersionUnsupported) => "`upgrade status` shows the level that each member supports",
        Some(R::PermissionDenied) => {
            "use the admin token, or an identity with the admin verb on all namespaces"
        }
        Some(R::TokenExists) => "choose another name, or run `token revoke` first",
        Some(_) => "",
        None if status.code() == Code::Unauthenticated => CREDENTIALS_HINT,
        None if status.message().contains("TLS") => TLS_HINT,
        None if TransportError::of(status) == Some(TransportError::NotSent) => {
            "peer ports must be reachable for administration: use `kubectl registry` on Kubernetes, or forward \
             the leader's peer port (see `members -o wide`) and pass --peer-endpoints"
        }
        None if status.code() == Code::Unimplemented => {
            "the node does not support this request and may need an upgrade"
        }
        None => "",
    }
}

#[cfg(test)]
mod tests {
    use tonic_types::ErrorDetails;

    use super::*;

    fn rejection(code: Code, reason: &str) -> Status {
        let mut details = ErrorDetails::with_error_info(
            reason,
            INTERNAL_ERROR_DOMAIN,
            [("lag".to_owned(), "7".to_owned())],
        );
        details.add_bad_request_violation("settings.history.max_events", "0 is not in 1..=1000000");
        Status::with_error_details(code, "rejected", details)
    }

    #[test]
    fn every_reason_has_a_specific_exit_code() {
        for number in 1..=30 {
            let reason = PeerErrorReason::try_from(number).unwrap();
            assert_ne!(exit_for(reason), Exit::Success);
            assert_ne!(exit_for(reason), Exit::Failure, "{reason:?}");
        }
        assert!(PeerErrorReason::try_from(31).is_err(), "a reason is missing above");
    }

    #[test]
    fn error_includes_reason_fields_and_hint() {
        let error =
            from_status("set", Effect::Changes, "h:1", &rejection(Code::InvalidArgument, "INVALID_FIELD"));
        assert_eq!(error.exit, Exit::Usage);
        assert_eq!(error.fields["history.events"], "0 is not in 1..=1000000");
        assert_eq!(error.metadata["lag"], "7");
        let error = from_status("set", Effect::Changes, "h:1", &rejection(Code::Aborted, "SETTINGS_CHANGED"));
        assert_eq!((error.exit, error.reason), (Exit::Refused, "SETTINGS_CHANGED"));
        assert!(error.to_string().contains("settings get"), "{error}");
    }

    #[test]
    fn timeout_leaves_the_outcome_unknown_only_for_changes() {
        assert_eq!(timed_out("x", Effect::Changes, "h:1").exit, Exit::Unknown);
        assert_eq!(timed_out("x", Effect::Reads, "h:1").exit, Exit::Timeout);
        let late = Status::deadline_exceeded("late");
        assert_eq!(from_status("x", Effect::Changes, "h:1", &late).exit, Exit::Unknown);
        assert_eq!(from_status("x", Effect::Reads, "h:1", &late).exit, Exit::Timeout);
        let unknown = rejection(Code::Unknown, "OUTCOME_UNKNOWN");
        assert_eq!(from_status("x", Effect::Changes, "h:1", &unknown).exit, Exit::Unknown);
    }
}
