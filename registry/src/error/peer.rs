//! Errors of peer and admin calls.

use std::fmt;

use registry_proto::INTERNAL_ERROR_DOMAIN;
use registry_proto::internal::PeerErrorReason;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use super::truncated;

/// Maximum message length in bytes: enough to list every invalid setting with its rule. Trailers carry the
/// message twice, and some clients cap them at 8 KiB.
const MESSAGE_BYTES: usize = 1_536;

/// Maximum length in bytes of a metadata value or of a field's rule.
const DETAIL_BYTES: usize = 160;

/// Maximum fields listed individually: enough for all settings.
const MAX_FIELDS: usize = 20;

/// The error of a peer or admin call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerError {
    reason: PeerErrorReason,
    message: String,
    metadata: Vec<(&'static str, String)>,
    /// The invalid fields and the rules that they violate.
    fields: Vec<(String, String)>,
}

impl PeerError {
    /// Creates an error. The message is for humans and should say what to do next.
    pub fn new(reason: PeerErrorReason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into(), metadata: Vec::new(), fields: Vec::new() }
    }

    /// Adds a metadata entry. `PeerErrorReason` documents the keys of each reason.
    #[must_use]
    pub fn with(mut self, key: &'static str, value: impl ToString) -> Self {
        self.metadata.push((key, value.to_string()));
        self
    }

    /// INVALID_FIELD for one field.
    pub fn bad_field(field: &str, rule: impl Into<String>) -> Self {
        Self::new(PeerErrorReason::InvalidField, "invalid request").field(field, rule)
    }

    /// Adds an invalid field.
    #[must_use]
    pub fn field(mut self, field: &str, rule: impl Into<String>) -> Self {
        let rule = rule.into();
        self.message.push_str(&format!("; {field}: {rule}"));
        self.fields.push((field.to_owned(), rule));
        self
    }

    /// NOT_LEADER, with the leader's Raft ID and peer endpoint if they are known.
    pub fn not_leader(leader: Option<(u64, &str)>) -> Self {
        let error = Self::new(PeerErrorReason::NotLeader, "this node is not the leader");
        match leader {
            Some((raft_id, endpoint)) => {
                error.with("leader_raft_id", raft_id).with("leader_peer_endpoint", endpoint)
            }
            None => error,
        }
    }

    /// The reason.
    pub fn reason(&self) -> PeerErrorReason {
        self.reason
    }

    /// Extracts the leader's peer endpoint from another node's status.
    pub fn leader_in(status: &Status) -> Option<String> {
        let mut info = status.get_details_error_info()?;
        info.metadata.remove("leader_peer_endpoint").filter(|endpoint| !endpoint.is_empty())
    }

    /// If another node's status says that this node was removed, returns the log index of the removal, or 0
    /// if the status lacks it.
    pub fn removal_in(status: &Status) -> Option<u64> {
        let info = status.get_details_error_info()?;
        let is_removed = Self::reason_of(status) == Some(PeerErrorReason::Removed);
        is_removed.then(|| info.metadata.get("index").and_then(|index| index.parse().ok()).unwrap_or(0))
    }

    /// Extracts the reason from another node's status; `None` if it is missing or unknown.
    pub fn reason_of(status: &Status) -> Option<PeerErrorReason> {
        let info = status.get_details_error_info()?;
        if info.domain != INTERNAL_ERROR_DOMAIN {
            return None;
        }
        PeerErrorReason::from_str_name(&format!("PEER_ERROR_REASON_{}", info.reason))
    }
}

impl fmt::Display for PeerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.message, reason_name(self.reason))
    }
}

impl std::error::Error for PeerError {}

impl From<PeerError> for Status {
    fn from(error: PeerError) -> Self {
        // The values may echo the caller's input, which can be arbitrarily long.
        let truncate_detail = |value| truncated(value, DETAIL_BYTES);
        let metadata: std::collections::HashMap<String, String> =
            error.metadata.into_iter().map(|(key, value)| (key.to_owned(), truncate_detail(value))).collect();
        let mut details =
            ErrorDetails::with_error_info(reason_name(error.reason), INTERNAL_ERROR_DOMAIN, metadata);
        for (field, rule) in error.fields.into_iter().take(MAX_FIELDS) {
            details.add_bad_request_violation(field, truncate_detail(rule));
        }
        Self::with_error_details(code(error.reason), truncated(error.message, MESSAGE_BYTES), details)
    }
}

fn reason_name(reason: PeerErrorReason) -> &'static str {
    let name = reason.as_str_name();
    name.strip_prefix("PEER_ERROR_REASON_").unwrap_or(name)
}

/// The gRPC code of a reason, as documented on `PeerErrorReason`.
fn code(reason: PeerErrorReason) -> Code {
    use PeerErrorReason as R;
    match reason {
        R::Unspecified => Code::Internal,
        R::ClusterMismatch
        | R::TargetMismatch
        | R::NotInitialized
        | R::NotPristine
        | R::NotCaughtUp
        | R::WouldLoseQuorum
        | R::VersionUnsupported
        | R::Removed
        | R::DiskLost
        | R::MembershipOwned
        | R::LimitExceeded
        | R::ConfigMismatch => Code::FailedPrecondition,
        R::NotLeader | R::NoQuorum | R::PeerUnreachable | R::Quarantined | R::NotReady => Code::Unavailable,
        R::AlreadyInitialized | R::AlreadyMember | R::TokenExists => Code::AlreadyExists,
        R::MembershipChanged | R::SettingsChanged | R::TransferFailed => Code::Aborted,
        R::MemberUnknown => Code::NotFound,
        R::SnapshotRefused => Code::DataLoss,
        R::OutcomeUnknown => Code::Unknown,
        R::InvalidField => Code::InvalidArgument,
        R::Overloaded => Code::ResourceExhausted,
        R::PermissionDenied => Code::PermissionDenied,
        R::Unauthorized => Code::Unauthenticated,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reason_round_trips_through_a_status() {
        for number in 1..=27 {
            let reason = PeerErrorReason::try_from(number).unwrap();
            let status = Status::from(PeerError::new(reason, "try again").with("node_id", "a"));
            assert_eq!(PeerError::reason_of(&status), Some(reason));
            assert_eq!(status.get_details_error_info().unwrap().metadata["node_id"], "a");
        }
    }

    #[test]
    fn echoed_input_is_truncated() {
        let long = "\u{202e}".repeat(1 << 20);
        let reason = format!("the call is for cluster {long:?}");
        let error = PeerError::new(PeerErrorReason::ClusterMismatch, reason).with("cluster_id", &long);
        let status = Status::from(error.field("cluster_id", &long));
        assert!(status.message().len() + status.details().len() < 4 << 10, "{}", status.details().len());
    }

    #[test]
    fn a_status_of_another_domain_has_no_peer_reason() {
        let details =
            ErrorDetails::with_error_info("NOT_LEADER", "registry.dev", [("a".to_owned(), "b".to_owned())]);
        let status = Status::with_error_details(Code::Unavailable, "", details);
        assert_eq!(PeerError::reason_of(&status), None);
        assert_eq!(PeerError::reason_of(&Status::internal("x")), None);
    }
}
