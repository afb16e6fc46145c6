//! Errors of calls to nodes, classified for retries and metrics.

use std::time::Duration;

use registry_client::transport::TransportError;
use registry_proto::INTERNAL_ERROR_DOMAIN;
use registry_proto::internal::PeerErrorReason;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

/// A failed call to a node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct CallError {
    kind: Kind,
    message: String,
    leader_raft_id: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// The node rejected the call with a reason.
    Refused(PeerErrorReason),
    /// The request was not sent.
    Unreachable,
    /// The request may have been sent, but no response arrived.
    Lost,
    /// The response came from something other than a node, or had no reason.
    Other,
}

impl CallError {
    /// Classifies a gRPC status.
    pub fn of(status: &Status) -> Self {
        let info = status.get_details_error_info().filter(|info| info.domain == INTERNAL_ERROR_DOMAIN);
        let reason = info
            .as_ref()
            .and_then(|info| PeerErrorReason::from_str_name(&format!("PEER_ERROR_REASON_{}", info.reason)));
        let kind = match (reason, TransportError::of(status)) {
            (Some(reason), _) => Kind::Refused(reason),
            (None, Some(TransportError::NotSent)) => Kind::Unreachable,
            (None, Some(TransportError::Lost)) => Kind::Lost,
            (None, None) if matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled) => Kind::Lost,
            (None, None) => Kind::Other,
        };
        let leader = info.as_ref().and_then(|info| info.metadata.get("leader_raft_id")?.parse().ok());
        let message = match status.message() {
            "" => status.code().description().to_owned(),
            message => message.to_owned(),
        };
        Self { kind, message, leader_raft_id: leader.filter(|id| *id != 0) }
    }

    /// A call that timed out.
    pub fn late(after: Duration) -> Self {
        Self {
            kind: Kind::Lost,
            message: format!("no response within {} s", after.as_secs()),
            leader_raft_id: None,
        }
    }

    /// A response that violates the protocol.
    pub fn unexpected(message: &str) -> Self {
        Self { kind: Kind::Other, message: message.to_owned(), leader_raft_id: None }
    }

    /// The reason that the node gave for rejecting the call.
    pub fn refusal(&self) -> Option<PeerErrorReason> {
        match self.kind {
            Kind::Refused(reason) => Some(reason),
            _ => None,
        }
    }

    /// The leader's Raft ID, if the node is not the leader but knows it.
    pub fn leader(&self) -> Option<u64> {
        self.leader_raft_id.filter(|_| self.refusal() == Some(PeerErrorReason::NotLeader))
    }

    /// Whether the error is transient: the cluster changed since it was observed, or is electing a leader.
    pub fn is_transient(&self) -> bool {
        use PeerErrorReason as R;
        matches!(
            self.refusal(),
            Some(
                R::NotLeader
                    | R::MembershipChanged
                    | R::SettingsChanged
                    | R::NotCaughtUp
                    | R::TransferFailed
                    | R::NotReady
                    | R::NoQuorum
                    | R::Overloaded
                    | R::PeerUnreachable
                    | R::OutcomeUnknown
            )
        )
    }

    /// A stable identifier for metrics.
    pub fn reason(&self) -> &'static str {
        match self.kind {
            Kind::Refused(reason) => reason.as_str_name().trim_start_matches("PEER_ERROR_REASON_"),
            Kind::Unreachable => "UNREACHABLE",
            Kind::Lost => "NO_ANSWER",
            Kind::Other => "OTHER",
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic_types::ErrorDetails;

    use super::*;

    fn refused(reason: &str, metadata: &[(&str, &str)]) -> CallError {
        let metadata = metadata.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let details = ErrorDetails::with_error_info(
            reason,
            INTERNAL_ERROR_DOMAIN,
            metadata.collect::<std::collections::HashMap<_, _>>(),
        );
        CallError::of(&Status::with_error_details(Code::Unavailable, "rejected", details))
    }

    #[test]
    fn not_leader_error_names_the_leader() {
        let error = refused("NOT_LEADER", &[("leader_raft_id", "7")]);
        assert_eq!(error.leader(), Some(7));
        assert!(error.is_transient());
        assert_eq!(refused("NOT_LEADER", &[("leader_raft_id", "0")]).leader(), None);
        assert_eq!(refused("NO_QUORUM", &[("leader_raft_id", "7")]).leader(), None);
    }

    #[test]
    fn rejections_and_timeouts_have_reasons() {
        assert_eq!(refused("WOULD_LOSE_QUORUM", &[]).reason(), "WOULD_LOSE_QUORUM");
        assert!(!refused("WOULD_LOSE_QUORUM", &[]).is_transient());
        assert_eq!(CallError::late(Duration::from_secs(2)).reason(), "NO_ANSWER");
        assert_eq!(CallError::of(&Status::deadline_exceeded("late")).reason(), "NO_ANSWER");
        assert_eq!(CallError::of(&Status::unimplemented("")).reason(), "OTHER");
    }
}
