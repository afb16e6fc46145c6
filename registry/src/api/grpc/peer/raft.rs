//! Header checks for peer RPCs (P/N2).

use std::sync::Arc;

use futures::StreamExt;
use futures::stream::BoxStream;
use registry_bug::bug;
use registry_proto::internal::{PeerErrorReason, PeerHeader};
use tokio::time::{Duration, timeout};
use tonic::{Request, Status, Streaming};

use super::{IdentityCalls, Incoming, OwnIdentity};
use crate::api::grpc::admin::Caller;
use crate::error::peer::PeerError;

/// Timeout for the first message of a stream, which carries the header.
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Messages that begin with a [`PeerHeader`].
pub(in crate::api::grpc) trait HasHeader {
    fn header(&self) -> Option<&PeerHeader>;
}

macro_rules! has_header {
    ($($message:ident),* $(,)?) => {
        $(impl HasHeader for registry_proto::internal::$message {
            fn header(&self) -> Option<&PeerHeader> {
                self.header.as_ref()
            }
        })*
    };
}

has_header!(
    AppendRequest,
    AwaitWatchesRequest,
    ClusterViewRequest,
    ForwardRenewalsRequest,
    ForwardWritesRequest,
    GoodbyeRequest,
    InstallSnapshotRequest,
    PreVoteRequest,
    ProbeRequest,
    ReadIndexRequest,
    TimeoutNowRequest,
    VoteRequest,
);

/// Rejects a request for a different cluster or node; a node without an identity rejects all. Returns the
/// sender's Raft ID.
pub(in crate::api::grpc) fn check_header(own: &OwnIdentity, message: &impl HasHeader) -> Result<u64, Status> {
    let header = message.header().ok_or_else(|| Status::invalid_argument("the header is missing"))?;
    let is_foreign = header.cluster_id != own.cluster_id && !bug("foreign-cluster-accepted");
    if own.cluster_id.is_empty() || is_foreign {
        let reason = format!(
            "request is for cluster {:?}, but this node belongs to {:?}",
            header.cluster_id, own.cluster_id
        );
        return Err(PeerError::new(PeerErrorReason::ClusterMismatch, reason).into());
    }
    let is_for_another = header.to_raft_id != own.raft_id && !bug("foreign-node-accepted");
    if own.raft_id == 0 || is_for_another {
        let reason =
            format!("request is for member {}, but this node is member {}", header.to_raft_id, own.raft_id);
        return Err(PeerError::new(PeerErrorReason::TargetMismatch, reason).into());
    }
    if header.from_raft_id == 0 || header.from_raft_id == own.raft_id {
        let reason = format!("invalid sender ID {}", header.from_raft_id);
        return Err(PeerError::new(PeerErrorReason::TargetMismatch, reason).into());
    }
    Ok(header.from_raft_id)
}

/// Like [`check_header`], but also rejects removed members (P/N5) and records the source address.
pub(super) fn check_caller(
    identity: &dyn IdentityCalls,
    message: &impl HasHeader,
    caller: Option<Caller>,
) -> Result<u64, Status> {
    let from = check_header(&identity.own(), message)?;
    check_not_removed(identity, from)?;
    if let Some(Caller(address)) = caller {
        identity.heard(from, address.ip());
    }
    Ok(from)
}

/// Returns REMOVED if the sender was removed.
fn check_not_removed(identity: &dyn IdentityCalls, from: u64) -> Result<(), Status> {
    let Some(index) = identity.removed_at(from) else { return Ok(()) };
    let reason = format!("member {from} was permanently removed from the cluster");
    Err(PeerError::new(PeerErrorReason::Removed, reason).with("index", index).into())
}

/// Checks the header of the first message and returns the whole stream, which fails once its sender is
/// removed.
pub(super) async fn open_stream<T: HasHeader + Send + 'static>(
    identity: &Arc<dyn IdentityCalls>,
    request: Request<Streaming<T>>,
) -> Result<(u64, Incoming<T>), Status> {
    let caller = request.extensions().get::<Caller>().copied();
    let mut messages = request.into_inner();
    let first = timeout(FIRST_MESSAGE_TIMEOUT, messages.message())
        .await
        .map_err(|_| Status::deadline_exceeded("timed out waiting for the first stream message"))??
        .ok_or_else(|| Status::invalid_argument("the stream is empty"))?;
    let from = check_caller(identity.as_ref(), &first, caller)?;
    let identity = identity.clone();
    let rest = messages.map(move |message| check_not_removed(identity.as_ref(), from).and(message));
    let whole: BoxStream<'static, Result<T, Status>> = futures::stream::iter([Ok(first)]).chain(rest).boxed();
    Ok((from, whole))
}

#[cfg(test)]
mod tests {
    use registry_proto::internal::ProbeRequest;

    use super::*;

    fn call(cluster: &str, from: u64, to: u64) -> ProbeRequest {
        let header =
            PeerHeader { cluster_id: cluster.into(), from_raft_id: from, to_raft_id: to, process_nonce: 1 };
        ProbeRequest { header: Some(header) }
    }

    fn reason(own: &OwnIdentity, message: &ProbeRequest) -> Option<PeerErrorReason> {
        PeerError::reason_of(&check_header(own, message).unwrap_err())
    }

    #[test]
    fn matching_header_is_accepted() {
        let own = OwnIdentity { cluster_id: "a".into(), raft_id: 2 };
        assert_eq!(check_header(&own, &call("a", 1, 2)).unwrap(), 1);
    }

    #[test]
    fn wrong_cluster_target_or_sender_is_rejected() {
        let own = OwnIdentity { cluster_id: "a".into(), raft_id: 2 };
        assert_eq!(reason(&own, &call("b", 1, 2)), Some(PeerErrorReason::ClusterMismatch));
        assert_eq!(reason(&own, &call("", 1, 2)), Some(PeerErrorReason::ClusterMismatch));
        assert_eq!(reason(&own, &call("a", 1, 3)), Some(PeerErrorReason::TargetMismatch));
        assert_eq!(reason(&own, &call("a", 2, 2)), Some(PeerErrorReason::TargetMismatch));
        assert_eq!(reason(&own, &call("a", 0, 2)), Some(PeerErrorReason::TargetMismatch));
        let without = check_header(&own, &ProbeRequest::default()).unwrap_err();
        assert_eq!(without.code(), tonic::Code::InvalidArgument);
    }

    #[test]
    fn node_without_identity_rejects_every_call() {
        let own = OwnIdentity { cluster_id: String::new(), raft_id: 0 };
        assert_eq!(reason(&own, &call("", 1, 0)), Some(PeerErrorReason::ClusterMismatch));
        assert_eq!(reason(&own, &call("a", 1, 2)), Some(PeerErrorReason::ClusterMismatch));
    }
}
