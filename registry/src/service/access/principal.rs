//! The identity on whose behalf a request runs.

use std::sync::Arc;
use std::time::SystemTime;

use registry_auth::ServiceAccount;
use registry_state::access::ANONYMOUS;
use registry_state::limits::CLIENT_BYTES_MAX;
use smol_str::SmolStr;

/// Marks a client ID that belongs to one principal.
const SCOPED_PREFIX: &str = "~p~";

#[derive(Clone)]
pub(super) struct Principal {
    /// The name in policies and in the audit log.
    pub(super) subject: SmolStr,
    pub(super) proof: Proof,
    pub(super) expires_at: Option<SystemTime>,
}

/// How a principal authenticated, with enough detail to detect revocation.
#[derive(Clone)]
pub(super) enum Proof {
    None,
    /// A local caller of the admin API on a node without an admin token.
    Loopback,
    AdminToken(blake3::Hash),
    NodeCertificate,
    ClientCertificate,
    StaticToken(blake3::Hash),
    ServiceAccount(Arc<ServiceAccount>),
}

impl Principal {
    pub(super) fn anonymous() -> Self {
        Self::builtin(ANONYMOUS, Proof::None)
    }

    pub(super) fn builtin(subject: &'static str, proof: Proof) -> Self {
        Self { subject: SmolStr::new_static(subject), proof, expires_at: None }
    }

    pub(super) fn is_anonymous(&self) -> bool {
        matches!(self.proof, Proof::None)
    }

    pub(super) fn is_superuser(&self) -> bool {
        matches!(self.proof, Proof::Loopback | Proof::AdminToken(_) | Proof::NodeCertificate)
    }

    pub(super) fn service_account(&self) -> Option<&ServiceAccount> {
        match &self.proof {
            Proof::ServiceAccount(account) => Some(account),
            _ => None,
        }
    }

    /// Makes a client ID private to this principal, so that no other can replay its writes or use up its
    /// serials. Retries reach other nodes, so every version must compute the same result.
    ///
    /// Anonymous IDs keep their meaning from Disabled mode. Invalid IDs are left for validation to report.
    pub(super) fn scope_client_id(&self, client: &mut String) {
        let is_valid = (1..=CLIENT_BYTES_MAX).contains(&client.len())
            && client.bytes().all(|byte| byte.is_ascii_graphic());
        if !is_valid || (self.is_anonymous() && !client.starts_with(SCOPED_PREFIX)) {
            return;
        }
        let mut hasher = blake3::Hasher::new();
        hasher.update(client.as_bytes()).update(b" ").update(self.subject.as_bytes());
        client.clear();
        client.extend([SCOPED_PREFIX, &hasher.finalize().to_hex()[..32]]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scoped(principal: &Principal, client: &str) -> String {
        let mut client = client.to_owned();
        principal.scope_client_id(&mut client);
        client
    }

    #[test]
    fn no_other_principal_can_produce_a_scoped_client_id() {
        let [owner, other] = ["cn:a", "cn:b"].map(|name| Principal::builtin(name, Proof::ClientCertificate));
        let id = scoped(&owner, "client");
        assert_eq!(id, format!("~p~{}", &blake3::hash(b"client cn:a").to_hex()[..32]));
        for principal in [other, Principal::anonymous()] {
            assert_ne!(scoped(&principal, "client"), id);
            assert_ne!(scoped(&principal, &id), id);
        }
    }

    #[test]
    fn anonymous_and_invalid_client_ids_are_unchanged() {
        assert_eq!(scoped(&Principal::anonymous(), "client"), "client");
        for invalid in ["", "a b", &"c".repeat(65)] {
            assert_eq!(scoped(&Principal::builtin("cn:a", Proof::ClientCertificate), invalid), invalid);
        }
    }
}
