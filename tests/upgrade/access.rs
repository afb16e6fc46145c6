//! The policies, tokens and quotas in the fixtures of feature level 3 and later.

use std::sync::Arc;

use registry_client::transport::{Channel, ConnectionOptions, TcpDial};
use registry_proto::internal::access_admin_service_client::AccessAdminServiceClient;
use registry_proto::{internal as pb, v1};
use registry_tests::api::{reason, retry_transient};
use registry_tests::cluster::Cluster;
use tonic::Status;

use crate::support::permanent;

fn client(cluster: &Cluster) -> AccessAdminServiceClient<Channel> {
    let endpoint = cluster.nodes[0].peer_endpoint();
    AccessAdminServiceClient::new(Channel::new(
        Arc::new(TcpDial::default()),
        &endpoint,
        ConnectionOptions::default(),
    ))
}

fn policy(name: &str) -> pb::Policy {
    let verbs = vec![v1::Verb::Register.into(), v1::Verb::Read.into()];
    let rule = v1::PolicyRule { verbs, namespace: "shop".into(), service_prefix: "web-".into() };
    pb::Policy { name: name.into(), subjects: vec![format!("token:{name}")], rules: vec![rule] }
}

fn quota(namespace: &str) -> pb::NamespaceQuota {
    pb::NamespaceQuota { namespace: namespace.into(), instances: Some(1), bytes: None, watches: Some(0) }
}

fn token(name: &str) -> pb::CreateTokenRequest {
    pb::CreateTokenRequest { name: name.into(), ttl: Some(prost_types::Duration { seconds: 60, nanos: 0 }) }
}

fn instance(namespace: &str, host: &str) -> v1::ServiceRegisterRequest {
    v1::ServiceRegisterRequest { namespace: namespace.into(), ..permanent("web", host) }
}

pub async fn put_policy(cluster: &Cluster, name: &str) -> Result<(), Status> {
    let request = pb::PutPolicyRequest { policy: Some(policy(name)) };
    retry_transient("a response", || async { client(cluster).put_policy(request.clone()).await.map(drop) })
        .await
}

/// Creates a policy, a token and a full namespace, all called `name`.
pub async fn populate(cluster: &Cluster, name: &str) {
    let (mut client, removed) = (client(cluster), format!("{name}-removed"));
    for name in [name, &removed] {
        put_policy(cluster, name).await.unwrap();
        client.create_token(token(name)).await.unwrap();
    }
    client.delete_policy(pb::DeletePolicyRequest { name: removed.clone() }).await.unwrap();
    client.revoke_token(pb::RevokeTokenRequest { name: removed }).await.unwrap();
    client.set_quota(pb::SetQuotaRequest { quota: Some(quota(name)) }).await.unwrap();
    cluster.api(0).register_with_retries(&instance(name, "a")).await;
}

pub async fn verify(cluster: &Cluster, name: &str) {
    let mut client = client(cluster);
    let policies = client.list_policies(pb::ListPoliciesRequest { name_prefix: name.into() }).await.unwrap();
    assert_eq!(policies.into_inner().policies, [policy(name)]);

    let mut tokens = client.list_tokens(pb::ListTokensRequest {}).await.unwrap().into_inner().tokens;
    tokens.retain(|token| token.name.starts_with(name));
    assert_eq!(tokens.len(), 1);
    assert_eq!(tokens[0].expires_at.unwrap().seconds - tokens[0].created_at.unwrap().seconds, 60);
    assert_eq!(reason(&client.create_token(token(name)).await.unwrap_err()), "TOKEN_EXISTS");

    let quotas = client.list_quotas(pb::ListQuotasRequest {}).await.unwrap().into_inner().quotas;
    assert!(quotas.contains(&pb::QuotaUsage { quota: Some(quota(name)), used_instances: 1, used_bytes: 5 }));
    assert_eq!(reason(&cluster.api(0).register(instance(name, "b")).await.unwrap_err()), "QUOTA_EXCEEDED");
}
