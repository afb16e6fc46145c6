//! Calls to a member's AccessAdminService.

use registry_client::transport::{Channel, ConnectionOptions};
use registry_proto::internal as api;
use registry_proto::internal::access_admin_service_client::AccessAdminServiceClient;
use tonic::Code;

use super::{CHANGE_TIMEOUT, CallError, Members, STATUS_TIMEOUT, Token, endpoint, with_timeout};

/// A connection to the leader for one reconciliation.
pub(crate) struct Access {
    client: AccessAdminServiceClient<Channel>,
    token: Token,
}

impl Members {
    pub(crate) fn access(&self, ip: &str, token: &Token) -> Result<Access, CallError> {
        Ok(Access { client: AccessAdminServiceClient::new(self.channel(ip, token)?), token: token.clone() })
    }

    /// Whether a member that fails TLS calls predates security. The probe is plaintext and has no token.
    pub(crate) async fn lacks_security(&self, ip: &str) -> bool {
        let channel = Channel::new(self.dial.clone(), endpoint(ip), ConnectionOptions::default());
        let mut client = AccessAdminServiceClient::new(channel);
        let response =
            tokio::time::timeout(STATUS_TIMEOUT, client.list_quotas(api::ListQuotasRequest {})).await;
        matches!(response, Ok(Err(status)) if status.code() == Code::Unimplemented)
    }
}

impl Access {
    pub(crate) async fn policies(&mut self, prefix: &str) -> Result<Vec<api::Policy>, CallError> {
        let request =
            self.token.request(api::ListPoliciesRequest { name_prefix: prefix.into() }, STATUS_TIMEOUT);
        Ok(with_timeout(STATUS_TIMEOUT, self.client.list_policies(request)).await?.into_inner().policies)
    }

    pub(crate) async fn put_policy(&mut self, policy: &api::Policy) -> Result<(), CallError> {
        let request =
            self.token.request(api::PutPolicyRequest { policy: Some(policy.clone()) }, CHANGE_TIMEOUT);
        with_timeout(CHANGE_TIMEOUT, self.client.put_policy(request)).await.map(drop)
    }

    pub(crate) async fn delete_policy(&mut self, name: &str) -> Result<(), CallError> {
        let request = self.token.request(api::DeletePolicyRequest { name: name.into() }, CHANGE_TIMEOUT);
        with_timeout(CHANGE_TIMEOUT, self.client.delete_policy(request)).await.map(drop)
    }

    pub(crate) async fn quotas(&mut self) -> Result<Vec<api::NamespaceQuota>, CallError> {
        let request = self.token.request(api::ListQuotasRequest {}, STATUS_TIMEOUT);
        let response = with_timeout(STATUS_TIMEOUT, self.client.list_quotas(request)).await?;
        Ok(response.into_inner().quotas.into_iter().filter_map(|usage| usage.quota).collect())
    }

    pub(crate) async fn set_quota(&mut self, quota: api::NamespaceQuota) -> Result<(), CallError> {
        let request = self.token.request(api::SetQuotaRequest { quota: Some(quota) }, CHANGE_TIMEOUT);
        with_timeout(CHANGE_TIMEOUT, self.client.set_quota(request)).await.map(drop)
    }
}
