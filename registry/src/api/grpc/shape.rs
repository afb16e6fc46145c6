//! Decodes and validates any request without a running node, for fuzzing.

use bytes::Bytes;
use futures::FutureExt as _;
use http_body_util::Full;
use prost::Message;
use registry_proto::codec::Codec;
use registry_proto::{internal as pb, v1};
use registry_state::ClusterSettings;
use tonic::codec::Codec as _;
use tonic::{Status, Streaming};

use super::admin::{access, convert as admin};
use super::peer::raft::{HasHeader, check_header};
use super::peer::{Own, renewals};
use crate::cluster::membership::admit;
use crate::error::peer::PeerError;
use crate::error::{Error, LeaderHint};
use crate::model::convert::{self, Checked};
use crate::model::limits;
use crate::raft::reread;
use crate::service::keep_alive;
use crate::service::write::{Write, forwarded};

/// A valid request.
#[derive(Debug, Clone)]
pub struct Shape {
    /// The re-encoded request.
    pub message: Vec<u8>,
    /// The operation, if the request is a client write.
    pub write: Option<Checked>,
}

/// Decodes and checks the request of a method as the node `own` does; `None` unless it is one of the registry's
/// [`METHODS`](super::observe::METHODS).
pub fn check(method: &str, message: &[u8], own: &Own) -> Option<Result<Shape, Status>> {
    let (service, method) = method.split_once('/')?;
    match service {
        "registry.v1.RegistryService" => registry(method, message),
        "registry.v1.DiscoveryService" => match method {
            "Discover" => Some(client(message, convert::discover)),
            "ListServices" => Some(client(message, convert::list_services)),
            "Watch" => Some(client(message, |request: v1::WatchRequest| convert::watch(&request))),
            _ => None,
        },
        "registry.v1.ClusterService" => {
            (method == "ClusterStatus").then(|| client(message, |_: v1::ClusterStatusRequest| Ok(())))
        }
        "registry.v1.AccessService" => match method {
            "WhoAmI" => Some(decode_only::<v1::WhoAmIRequest>(message)),
            "CanI" => Some(client(message, |request: v1::CanIRequest| convert::can_i(&request))),
            _ => None,
        },
        "registry.v1.CheckService" => match method {
            "ReportCheck" => Some(write::<v1::ReportCheckRequest>(message)),
            "SetMaintenance" => Some(write::<v1::SetMaintenanceRequest>(message)),
            "PutCheck" => Some(write::<v1::PutCheckRequest>(message)),
            "DeleteCheck" => Some(write::<v1::DeleteCheckRequest>(message)),
            _ => None,
        },
        "registry.v1.HistoryService" => {
            (method == "ListChanges").then(|| client(message, convert::list_changes))
        }
        "registry.internal.v1.PeerService" => {
            member(method, message, own).or_else(|| non_member(method, message))
        }
        "registry.internal.v1.AdminService" => cluster_admin(method, message),
        "registry.internal.v1.AccessAdminService" => access_admin(method, message),
        "registry.internal.v1.BackupService" => {
            (method == "Save").then(|| decode_only::<pb::SaveRequest>(message))
        }
        _ => None,
    }
}

fn registry(method: &str, message: &[u8]) -> Option<Result<Shape, Status>> {
    Some(match method {
        "Register" => write::<v1::ServiceRegisterRequest>(message),
        "BatchRegister" => write::<v1::BatchRegisterRequest>(message),
        "Deregister" => write::<v1::ServiceDeregisterRequest>(message),
        "SetInstanceState" => write::<v1::SetInstanceStateRequest>(message),
        "SetInstanceOverride" => write::<v1::SetInstanceOverrideRequest>(message),
        "ClearInstanceOverride" => write::<v1::ClearInstanceOverrideRequest>(message),
        "EndProtection" => write::<v1::EndProtectionRequest>(message),
        "Drain" => write::<v1::DrainRequest>(message),
        "Heartbeat" => client(message, |request: v1::HeartbeatRequest| convert::heartbeat(&request)),
        "KeepAlive" => client(message, |request: v1::KeepAliveRequest| keep_alive::validate(&request)),
        "ListInstanceOverrides" => client(message, convert::list_overrides),
        _ => return None,
    })
}

/// Peer RPCs whose header must name this cluster and this member.
fn member(method: &str, message: &[u8], own: &Own) -> Option<Result<Shape, Status>> {
    Some(match method {
        "Append" => peer(message, own, reread::append),
        "Vote" => peer(message, own, |request: pb::VoteRequest| reread::vote(request.vote)),
        "PreVote" => peer(message, own, |request: pb::PreVoteRequest| reread::vote(request.vote)),
        "TimeoutNow" => peer(message, own, |request: pb::TimeoutNowRequest| reread::vote(request.vote)),
        "InstallSnapshot" => peer(message, own, |_: pb::InstallSnapshotRequest| Ok(())),
        "ReadIndex" => peer(message, own, |_: pb::ReadIndexRequest| Ok(())),
        "Goodbye" => peer(message, own, |_: pb::GoodbyeRequest| Ok(())),
        "ClusterView" => peer(message, own, |_: pb::ClusterViewRequest| Ok(())),
        "AwaitWatches" => {
            peer(message, own, |request: pb::AwaitWatchesRequest| renewals::validate_await_watches(&request))
        }
        "ForwardRenewals" => peer(message, own, forwarded_renewals),
        "ForwardWrites" => peer(message, own, |request: pb::ForwardWritesRequest| {
            request.writes.into_iter().try_for_each(forwarded_write)
        }),
        _ => return None,
    })
}

/// Peer RPCs that a node serves before it is a member.
fn non_member(method: &str, message: &[u8]) -> Option<Result<Shape, Status>> {
    Some(match method {
        "Hello" => decode_only::<pb::HelloRequest>(message),
        "Probe" => decode_only::<pb::ProbeRequest>(message),
        "Prepare" => decode_only::<pb::PrepareRequest>(message),
        "Adopt" => decode_only::<pb::AdoptRequest>(message),
        "Renew" => decode_only::<pb::RenewRequest>(message),
        "Join" => validated(message, limits::PEER_MESSAGE_BYTES, |request: pb::JoinRequest| {
            let identity = request.identity.unwrap_or_default();
            Ok(admit::check(&identity, request.compatibility.as_ref())?)
        }),
        _ => return None,
    })
}

fn cluster_admin(method: &str, message: &[u8]) -> Option<Result<Shape, Status>> {
    Some(match method {
        "Initialize" => decode_only::<pb::InitializeRequest>(message),
        "Status" => decode_only::<pb::StatusRequest>(message),
        "TriggerSnapshot" => decode_only::<pb::TriggerSnapshotRequest>(message),
        "FinalizeUpgrade" => decode_only::<pb::FinalizeUpgradeRequest>(message),
        "GetSettings" => decode_only::<pb::GetSettingsRequest>(message),
        "AdmitMember" => {
            admin_request(message, |request: pb::AdmitMemberRequest| admin::owner("owner", request.owner))
        }
        "PromoteMember" => {
            admin_request(message, |request: pb::PromoteMemberRequest| admin::promotion(&request))
        }
        "RemoveMember" => admin_request(message, |request: pb::RemoveMemberRequest| {
            admin::ids("raft_ids", &request.raft_ids, 1)?;
            admin::owner("owner", request.owner)
        }),
        "TransferLeadership" => {
            admin_request(message, |request: pb::TransferLeadershipRequest| admin::transfer(&request))
        }
        "UpdateSettings" => admin_request(message, |request: pb::UpdateSettingsRequest| {
            admin::update(&request, &ClusterSettings::DEFAULT)
        }),
        _ => return None,
    })
}

fn access_admin(method: &str, message: &[u8]) -> Option<Result<Shape, Status>> {
    Some(match method {
        "PutPolicy" => admin_request(message, access::put_policy),
        "DeletePolicy" => admin_request(message, access::delete_policy),
        "ListPolicies" => decode_only::<pb::ListPoliciesRequest>(message),
        "CreateToken" => admin_request(message, |request| access::create_token(request, 0)),
        "ListTokens" => decode_only::<pb::ListTokensRequest>(message),
        "RevokeToken" => admin_request(message, access::revoke_token),
        "SetQuota" => admin_request(message, access::set_quota),
        "ListQuotas" => decode_only::<pb::ListQuotasRequest>(message),
        _ => return None,
    })
}

fn forwarded_renewals(request: pb::ForwardRenewalsRequest) -> Result<(), Status> {
    renewals::validate_renewals(&request)?;
    for heartbeat in request.heartbeats {
        renewals::heartbeat(heartbeat).map_err(into_status)?;
    }
    Ok(())
}

fn forwarded_write(write: pb::ForwardedWrite) -> Result<(), Status> {
    let bytes = write.request.clone();
    let checked = match write.method() {
        pb::WriteMethod::Register => forwarded::<v1::ServiceRegisterRequest>(bytes),
        pb::WriteMethod::BatchRegister => forwarded::<v1::BatchRegisterRequest>(bytes),
        pb::WriteMethod::Deregister => forwarded::<v1::ServiceDeregisterRequest>(bytes),
        pb::WriteMethod::SetInstanceState => forwarded::<v1::SetInstanceStateRequest>(bytes),
        pb::WriteMethod::SetInstanceOverride => forwarded::<v1::SetInstanceOverrideRequest>(bytes),
        pb::WriteMethod::ClearInstanceOverride => forwarded::<v1::ClearInstanceOverrideRequest>(bytes),
        pb::WriteMethod::EndProtection => forwarded::<v1::EndProtectionRequest>(bytes),
        pb::WriteMethod::Drain => forwarded::<v1::DrainRequest>(bytes),
        pb::WriteMethod::ReportCheck => forwarded::<v1::ReportCheckRequest>(bytes),
        pb::WriteMethod::SetMaintenance => forwarded::<v1::SetMaintenanceRequest>(bytes),
        pb::WriteMethod::PutCheck => forwarded::<v1::PutCheckRequest>(bytes),
        pb::WriteMethod::DeleteCheck => forwarded::<v1::DeleteCheckRequest>(bytes),
        pb::WriteMethod::AgentRegister => forwarded::<pb::AgentRegisterRequest>(bytes),
        pb::WriteMethod::Unspecified => return Err(Status::unimplemented("unknown method")),
    };
    checked.map(drop).map_err(into_status)
}

fn into_status(error: Error) -> Status {
    error.into_status(&LeaderHint::default())
}

fn write<W: Write + Send + 'static>(message: &[u8]) -> Result<Shape, Status> {
    let request: W = decode(message, limits::REQUEST_BYTES)?;
    let message = request.encode_to_vec();
    let write = request.validate().map_err(into_status)?;
    Ok(Shape { message, write: Some(write) })
}

fn client<M, T>(message: &[u8], check: impl FnOnce(M) -> Result<T, Error>) -> Result<Shape, Status>
where
    M: Message + Default + Send + 'static,
{
    validated(message, limits::REQUEST_BYTES, |request| check(request).map_err(into_status))
}

fn admin_request<M, T>(message: &[u8], check: impl FnOnce(M) -> Result<T, PeerError>) -> Result<Shape, Status>
where
    M: Message + Default + Send + 'static,
{
    validated(message, limits::REQUEST_BYTES, |request| Ok(check(request)?))
}

fn peer<M, T>(message: &[u8], own: &Own, check: impl FnOnce(M) -> Result<T, Status>) -> Result<Shape, Status>
where
    M: HasHeader + Message + Default + Send + 'static,
{
    validated(message, limits::PEER_MESSAGE_BYTES, |request| {
        check_header(own, &request)?;
        check(request)
    })
}

fn decode_only<M: Message + Default + Send + 'static>(message: &[u8]) -> Result<Shape, Status> {
    validated(message, limits::REQUEST_BYTES, |_: M| Ok(()))
}

fn validated<M, T>(
    message: &[u8],
    max_bytes: usize,
    check: impl FnOnce(M) -> Result<T, Status>,
) -> Result<Shape, Status>
where
    M: Message + Default + Send + 'static,
{
    let request: M = decode(message, max_bytes)?;
    let message = request.encode_to_vec();
    check(request)?;
    Ok(Shape { message, write: None })
}

/// Decodes a message with the codec that the listeners use.
fn decode<M: Message + Default + Send + 'static>(message: &[u8], max_bytes: usize) -> Result<M, Status> {
    let mut frame = vec![0];
    frame.extend(u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes());
    frame.extend(message);
    let decoder = Codec::<(), M>::default().decoder();
    let mut stream = Streaming::new_request(decoder, Full::new(Bytes::from(frame)), None, Some(max_bytes));
    let decoded = stream.message().now_or_never().transpose()?.flatten();
    decoded.ok_or_else(|| Status::internal("failed to decode a complete message"))
}
