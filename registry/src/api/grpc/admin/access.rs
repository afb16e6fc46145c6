//! The AccessAdminService: policies, static tokens and namespace quotas.

use std::ops::RangeInclusive;
use std::sync::Arc;

use registry_proto::internal::PeerErrorReason as R;
use registry_proto::internal::access_admin_service_server::{AccessAdminService, AccessAdminServiceServer};
use registry_proto::{internal as pb, v1};
use registry_state::access::{NamespaceLimits, NamespaceQuota, Policy, Rule, StaticToken, TOKEN_PREFIX};
use registry_state::{AccessChange, Operation};
use tonic::{Request, Response, Status};

use super::{AdminService, RpcResult};
use crate::error::peer::PeerError;
use crate::model::convert::{duration_ms, timestamp_ms};
use crate::model::limits;
use crate::raft::Published;

const TOKEN_TTL_MS: RangeInclusive<u64> = 1_000..=3_650 * 24 * 3_600_000;

/// Keeps an error within the trailer size limit of common clients.
const VIOLATIONS_SHOWN: usize = 6;

impl AdminService {
    /// The AccessAdminService for the peer listener.
    pub fn access_server(&self) -> AccessAdminServiceServer<Self> {
        AccessAdminServiceServer::new(self.clone())
            .max_decoding_message_size(limits::REQUEST_BYTES)
            .max_encoding_message_size(limits::RESPONSE_BYTES)
    }

    async fn read_access<M: Sync>(
        &self,
        request: &Request<M>,
        method: &'static str,
    ) -> Result<Arc<Published>, Status> {
        self.parts.token.authorize(request, method).await?;
        let _slot = self.slots.query().await?;
        Ok(self.membership()?.confirmed_state(super::deadline(request)).await?)
    }

    async fn change_access<M: Send + Sync + 'static>(
        &self,
        request: Request<M>,
        method: &'static str,
        target: fn(&M) -> String,
        convert: fn(M) -> Result<Operation, PeerError>,
    ) -> RpcResult<bool> {
        self.change(request, method, target, move |service, message, deadline| async move {
            let operation = convert(message)?;
            service.membership()?.change_access(operation, deadline).await
        })
        .await
    }
}

#[tonic::async_trait]
impl AccessAdminService for AdminService {
    async fn put_policy(&self, request: Request<pb::PutPolicyRequest>) -> RpcResult<pb::PutPolicyResponse> {
        let target =
            |message: &pb::PutPolicyRequest| message.policy.as_ref().map(describe_policy).unwrap_or_default();
        let response = self.change_access(request, "PutPolicy", target, put_policy).await?;
        Ok(response.map(|changed| pb::PutPolicyResponse { changed }))
    }

    async fn delete_policy(
        &self,
        request: Request<pb::DeletePolicyRequest>,
    ) -> RpcResult<pb::DeletePolicyResponse> {
        let response =
            self.change_access(request, "DeletePolicy", |message| message.name.clone(), delete_policy);
        Ok(response.await?.map(|deleted| pb::DeletePolicyResponse { deleted }))
    }

    async fn list_policies(
        &self,
        request: Request<pb::ListPoliciesRequest>,
    ) -> RpcResult<pb::ListPoliciesResponse> {
        let published = self.read_access(&request, "ListPolicies").await?;
        let prefix = &request.get_ref().name_prefix;
        let policies = published.state.access().policies().filter(|policy| policy.name.starts_with(prefix));
        let policies = policies.map(|policy| policy_to_proto(policy)).collect();
        Ok(Response::new(pb::ListPoliciesResponse { policies }))
    }

    async fn create_token(
        &self,
        request: Request<pb::CreateTokenRequest>,
    ) -> RpcResult<pb::CreateTokenResponse> {
        let target = |message: &pb::CreateTokenRequest| message.name.clone();
        self.change(request, "CreateToken", target, |service, message, deadline| async move {
            let membership = service.membership()?;
            let (operation, response) = create_token(message, membership.unix_ms())?;
            membership.change_access(operation, deadline).await?;
            Ok(response)
        })
        .await
    }

    async fn list_tokens(
        &self,
        request: Request<pb::ListTokensRequest>,
    ) -> RpcResult<pb::ListTokensResponse> {
        let published = self.read_access(&request, "ListTokens").await?;
        let tokens = published.state.access().tokens().map(|token| token_info(token)).collect();
        Ok(Response::new(pb::ListTokensResponse { tokens }))
    }

    async fn revoke_token(
        &self,
        request: Request<pb::RevokeTokenRequest>,
    ) -> RpcResult<pb::RevokeTokenResponse> {
        let response =
            self.change_access(request, "RevokeToken", |message| message.name.clone(), revoke_token);
        Ok(response.await?.map(|revoked| pb::RevokeTokenResponse { revoked }))
    }

    async fn set_quota(&self, request: Request<pb::SetQuotaRequest>) -> RpcResult<pb::SetQuotaResponse> {
        let target =
            |message: &pb::SetQuotaRequest| message.quota.as_ref().map(describe_quota).unwrap_or_default();
        let response = self.change_access(request, "SetQuota", target, set_quota).await?;
        Ok(response.map(|changed| pb::SetQuotaResponse { changed }))
    }

    async fn list_quotas(
        &self,
        request: Request<pb::ListQuotasRequest>,
    ) -> RpcResult<pb::ListQuotasResponse> {
        let published = self.read_access(&request, "ListQuotas").await?;
        let state = &published.state;
        let quotas = state.access().quotas().map(|NamespaceQuota { namespace, limits }| {
            let NamespaceLimits { instances, bytes, watches } = *limits;
            pb::QuotaUsage {
                quota: Some(pb::NamespaceQuota { namespace: namespace.clone(), instances, bytes, watches }),
                used_instances: state.namespace_counts(namespace).total.into(),
                used_bytes: state.namespace_bytes(namespace),
            }
        });
        Ok(Response::new(pb::ListQuotasResponse { quotas: quotas.collect() }))
    }
}

pub(crate) fn put_policy(request: pb::PutPolicyRequest) -> Result<Operation, PeerError> {
    let pb::Policy { name, subjects, rules } = request.policy.unwrap_or_default();
    let rule =
        |v1::PolicyRule { verbs, namespace, service_prefix }| Rule { verbs, namespace, service_prefix };
    validate(AccessChange::PutPolicy(Policy { name, subjects, rules: rules.into_iter().map(rule).collect() }))
}

pub(crate) fn delete_policy(request: pb::DeletePolicyRequest) -> Result<Operation, PeerError> {
    validate(AccessChange::DeletePolicy(request.name))
}

/// Generates a secret. The operation contains only its hash.
pub(crate) fn create_token(
    request: pb::CreateTokenRequest,
    now_unix_ms: u64,
) -> Result<(Operation, pb::CreateTokenResponse), PeerError> {
    let ttl_ms = request.ttl.map(|ttl| {
        let valid = duration_ms(ttl).filter(|ms| TOKEN_TTL_MS.contains(ms));
        valid.ok_or_else(|| PeerError::bad_field("ttl", "must be 1 s to 3650 d, in whole milliseconds"))
    });
    // 256 bits from a cryptographically secure generator that the operating system seeds.
    let secret = format!("{TOKEN_PREFIX}{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>());
    let token = StaticToken {
        name: request.name,
        hash: blake3::hash(secret.as_bytes()).as_bytes().to_vec(),
        created_at_unix_ms: now_unix_ms,
        expires_at_unix_ms: ttl_ms.transpose()?.map(|ttl_ms| now_unix_ms.saturating_add(ttl_ms)),
    };
    let response = pb::CreateTokenResponse { token: Some(token_info(&token)), secret };
    Ok((validate(AccessChange::CreateToken(token))?, response))
}

pub(crate) fn revoke_token(request: pb::RevokeTokenRequest) -> Result<Operation, PeerError> {
    validate(AccessChange::RevokeToken(request.name))
}

pub(crate) fn set_quota(request: pb::SetQuotaRequest) -> Result<Operation, PeerError> {
    let pb::NamespaceQuota { namespace, instances, bytes, watches } = request.quota.unwrap_or_default();
    let limits = NamespaceLimits { instances, bytes, watches };
    validate(AccessChange::SetQuota(NamespaceQuota { namespace, limits }))
}

fn validate(change: AccessChange) -> Result<Operation, PeerError> {
    let operation = Operation::from(change);
    let Err(violations) = operation.check() else { return Ok(operation) };
    let error = PeerError::new(R::InvalidField, "invalid request");
    let shown = violations.into_iter().take(VIOLATIONS_SHOWN);
    Err(shown.fold(error, |error, violation| error.field(&violation.field, violation.description)))
}

fn policy_to_proto(policy: &Policy) -> pb::Policy {
    let Policy { name, subjects, rules } = policy.clone();
    let rule =
        |Rule { verbs, namespace, service_prefix }| v1::PolicyRule { verbs, namespace, service_prefix };
    pb::Policy { name, subjects, rules: rules.into_iter().map(rule).collect() }
}

fn token_info(token: &StaticToken) -> pb::TokenInfo {
    pb::TokenInfo {
        name: token.name.clone(),
        created_at: Some(timestamp_ms(token.created_at_unix_ms)),
        expires_at: token.expires_at_unix_ms.map(timestamp_ms),
    }
}

/// The audit log's summary of a policy.
fn describe_policy(policy: &pb::Policy) -> String {
    let rule = |rule: &v1::PolicyRule| {
        format!("{:?} on {}/{}*", rule.verbs().collect::<Vec<_>>(), rule.namespace, rule.service_prefix)
    };
    let rules: Vec<_> = policy.rules.iter().map(rule).collect();
    format!("{}: {} for {}", policy.name, rules.join(", "), policy.subjects.join(", "))
}

/// The audit log's summary of a quota.
fn describe_quota(quota: &pb::NamespaceQuota) -> String {
    let [instances, bytes, watches] = [quota.instances, quota.bytes, quota.watches]
        .map(|limit| limit.map_or_else(|| "unset".to_owned(), |limit| limit.to_string()));
    format!("{}: instances {instances}, bytes {bytes}, watches {watches}", quota.namespace)
}
