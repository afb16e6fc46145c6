//! The `status` endpoints.

use axum::response::Response;
use registry_proto::v1;

use super::failure::needs_credentials;
use super::{Call, Result, json};

pub(super) async fn leader(call: &Call<'_>) -> Result<Response> {
    let status = status(call).await?;
    let leader = status.members.iter().find(|member| member.node_id == status.leader_id);
    let leader = leader.filter(|_| call.api.service.knows_leader());
    Ok(json(call.encoder().json(leader.map_or("", |leader| &leader.peer_endpoint))?))
}

pub(super) async fn peers(call: &Call<'_>) -> Result<Response> {
    let voters =
        status(call).await?.members.into_iter().filter(|member| member.kind() == v1::MemberKind::Voter);
    Ok(json(call.encoder().json(voters.map(|member| member.peer_endpoint).collect::<Vec<_>>())?))
}

async fn status(call: &Call<'_>) -> Result<v1::ClusterStatusResponse> {
    match call.api.service.cluster_status(&call.context(), v1::ClusterStatusRequest { local: true }).await {
        // Spring's health indicator sends no token, and an error would mark its application as down.
        Err(error) if needs_credentials(&error) => Ok(Default::default()),
        status => Ok(status?),
    }
}
