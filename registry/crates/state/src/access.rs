//! Replicated access control: policies, static tokens and namespace quotas.

mod policy;

use std::collections::BTreeSet;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use prost::Message;

pub use self::policy::{ANONYMOUS, AUTHENTICATED, Policy, Rule, Verb};
pub use crate::command::AccessChange;
use crate::digest::{self, Digest};
use crate::limits::{ACCESS_ENTRIES_MAX, POLICIES_TOTAL_BYTES_MAX};
use crate::reply::{Quota, Reason};
use crate::validate::{Violations, fields};

/// In a rule, matches every namespace. In a quota, names the default for each namespace.
pub const ALL_NAMESPACES: &str = "*";

/// The start of every static token's secret.
pub const TOKEN_PREFIX: &str = "regtok_";

/// A bearer token that authenticates as `token:NAME`. The secret never enters the log.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct StaticToken {
    /// Unique name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// BLAKE3 of the whole secret. Secrets are random, so they need no salt or key stretching.
    #[prost(bytes = "vec", tag = "2")]
    pub hash: Vec<u8>,
    /// Creation time.
    #[prost(uint64, tag = "3")]
    pub created_at_unix_ms: u64,
    /// Expiry time, which each node compares with its own clock. Expired tokens stay until revoked.
    #[prost(uint64, optional, tag = "4")]
    pub expires_at_unix_ms: Option<u64>,
}

/// The limits configured for a namespace.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct NamespaceQuota {
    /// A namespace, or [`ALL_NAMESPACES`] for the default.
    #[prost(string, tag = "1")]
    pub namespace: String,
    /// Unset limits are inherited from the default.
    #[prost(message, required, tag = "2")]
    pub limits: NamespaceLimits,
}

/// Limits of one namespace.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct NamespaceLimits {
    /// Registered instances.
    #[prost(uint64, optional, tag = "1")]
    pub instances: Option<u64>,
    /// Bytes of user data.
    #[prost(uint64, optional, tag = "2")]
    pub bytes: Option<u64>,
    /// Open watches per node. Enforced by the service layer.
    #[prost(uint64, optional, tag = "3")]
    pub watches: Option<u64>,
}

/// The access control data of a state. Cloned in constant time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Access {
    policies: OrdMap<String, Arc<Policy>>,
    tokens: OrdMap<String, Arc<StaticToken>>,
    quotas: OrdMap<String, NamespaceQuota>,
    /// Policy names by subject.
    subjects: OrdSet<(String, Arc<str>)>,
    token_hashes: OrdMap<Vec<u8>, Arc<StaticToken>>,
    policy_bytes: usize,
    digest: Digest,
}

impl Access {
    /// A hash of the content, for cache invalidation; 0 if there is none. Compare it only for equality.
    pub fn version(&self) -> u64 {
        self.digest.sum()
    }

    /// All policies, sorted by name.
    pub fn policies(&self) -> impl Iterator<Item = &Arc<Policy>> {
        self.policies.values()
    }

    /// The policies that apply to a caller, directly or through a wildcard subject, sorted by name.
    pub fn policies_for<'a>(&'a self, subject: &str) -> impl Iterator<Item = &'a Arc<Policy>> + use<'a> {
        let mut names = BTreeSet::new();
        for subject in policy::matching_subjects(subject) {
            let entries = self.subjects.range((subject.clone(), Arc::<str>::default())..);
            names.extend(entries.take_while(|entry| entry.0 == subject).map(|entry| &*entry.1));
        }
        names.into_iter().filter_map(|name| self.policies.get(name))
    }

    /// Whether a policy allows the request; see [`Rule::allows`].
    pub fn allows(&self, subject: &str, verb: Verb, namespace: &str, service: &str) -> bool {
        let mut rules = self.policies_for(subject).flat_map(|policy| &policy.rules);
        rules.any(|rule| rule.allows(verb, namespace, service))
    }

    /// All tokens, sorted by name.
    pub fn tokens(&self) -> impl Iterator<Item = &Arc<StaticToken>> {
        self.tokens.values()
    }

    /// The token with this hash. The caller must check its expiry.
    pub fn token(&self, hash: &[u8; blake3::OUT_LEN]) -> Option<&Arc<StaticToken>> {
        self.token_hashes.get(hash.as_slice())
    }

    /// All configured quotas, sorted by namespace.
    pub fn quotas(&self) -> impl Iterator<Item = &NamespaceQuota> {
        self.quotas.values()
    }

    /// The effective limits of a namespace. `None` means unlimited.
    pub fn quota(&self, namespace: &str) -> NamespaceLimits {
        let configured = |name: &str| self.quotas.get(name).map(|quota| quota.limits).unwrap_or_default();
        let (own, default) = (configured(namespace), configured(ALL_NAMESPACES));
        NamespaceLimits {
            instances: own.instances.or(default.instances),
            bytes: own.bytes.or(default.bytes),
            watches: own.watches.or(default.watches),
        }
    }

    /// The changes that rebuild this value from an empty one. Snapshots store them.
    pub(crate) fn as_changes(&self) -> impl Iterator<Item = AccessChange> {
        let policies = self.policies().map(|policy| AccessChange::PutPolicy((**policy).clone()));
        let tokens = self.tokens().map(|token| AccessChange::CreateToken((**token).clone()));
        policies.chain(tokens).chain(self.quotas().cloned().map(AccessChange::SetQuota))
    }

    /// Applies a validated change, and returns whether it had an effect.
    pub(crate) fn apply(&mut self, change: &AccessChange) -> Result<bool, Reason> {
        match change {
            AccessChange::PutPolicy(policy) => self.put_policy(policy),
            AccessChange::DeletePolicy(name) => Ok(self.delete_policy(name)),
            AccessChange::CreateToken(token) => self.create_token(token).map(|()| true),
            AccessChange::RevokeToken(name) => Ok(self.revoke_token(name)),
            AccessChange::SetQuota(quota) => self.set_quota(quota),
        }
    }

    fn put_policy(&mut self, policy: &Policy) -> Result<bool, Reason> {
        let previous = self.policies.get(&policy.name).map(Arc::as_ref);
        if previous == Some(policy) {
            return Ok(false);
        }
        let count = self.policies.len() + usize::from(previous.is_none());
        check_limit(Quota::Policies, count, ACCESS_ENTRIES_MAX)?;
        let bytes = self.policy_bytes - previous.map_or(0, Policy::encoded_len) + policy.encoded_len();
        check_limit(Quota::PolicyBytes, bytes, POLICIES_TOTAL_BYTES_MAX)?;

        self.delete_policy(&policy.name);
        self.policy_bytes = bytes;
        self.digest.add(digest::of_message(digest::POLICY, policy));
        self.subjects.extend(subject_entries(policy));
        self.policies.insert(policy.name.clone(), Arc::new(policy.clone()));
        Ok(true)
    }

    fn delete_policy(&mut self, name: &str) -> bool {
        let Some(policy) = self.policies.remove(name) else { return false };
        self.policy_bytes -= policy.encoded_len();
        self.digest.remove(digest::of_message(digest::POLICY, &*policy));
        for entry in subject_entries(&policy) {
            self.subjects.remove(&entry);
        }
        true
    }

    fn create_token(&mut self, token: &StaticToken) -> Result<(), Reason> {
        if self.tokens.contains_key(&token.name) || self.token_hashes.contains_key(&token.hash) {
            return Err(Reason::TokenExists);
        }
        check_limit(Quota::Tokens, self.tokens.len() + 1, ACCESS_ENTRIES_MAX)?;
        self.digest.add(digest::of_message(digest::TOKEN, token));
        let token = Arc::new(token.clone());
        self.token_hashes.insert(token.hash.clone(), token.clone());
        self.tokens.insert(token.name.clone(), token);
        Ok(())
    }

    fn revoke_token(&mut self, name: &str) -> bool {
        let Some(token) = self.tokens.remove(name) else { return false };
        self.digest.remove(digest::of_message(digest::TOKEN, &*token));
        self.token_hashes.remove(&token.hash);
        true
    }

    fn set_quota(&mut self, quota: &NamespaceQuota) -> Result<bool, Reason> {
        let wanted = Some(quota).filter(|quota| quota.limits != NamespaceLimits::default());
        if self.quotas.get(&quota.namespace) == wanted {
            return Ok(false);
        }
        match self.quotas.remove(&quota.namespace) {
            Some(previous) => self.digest.remove(digest::of_message(digest::QUOTA, &previous)),
            None => check_limit(Quota::NamespaceQuotas, self.quotas.len() + 1, ACCESS_ENTRIES_MAX)?,
        }
        if let Some(quota) = wanted {
            self.digest.add(digest::of_message(digest::QUOTA, quota));
            self.quotas.insert(quota.namespace.clone(), quota.clone());
        }
        Ok(true)
    }
}

fn subject_entries(policy: &Policy) -> impl Iterator<Item = (String, Arc<str>)> {
    let name = Arc::<str>::from(policy.name.as_str());
    policy.subjects.iter().map(move |subject| (subject.clone(), name.clone()))
}

fn check_limit(quota: Quota, value: usize, limit: usize) -> Result<(), Reason> {
    if value <= limit { Ok(()) } else { Err(Reason::QuotaExceeded { quota, limit: limit as u64 }) }
}

fn check_namespace(found: &mut Violations, field: &str, namespace: &str) {
    if namespace != ALL_NAMESPACES {
        fields::name(found, field, namespace);
    }
}

impl AccessChange {
    pub(crate) fn check(&self, found: &mut Violations) {
        match self {
            Self::PutPolicy(policy) => policy.check(found),
            Self::DeletePolicy(name) => policy::check_name(found, name),
            Self::CreateToken(token) => {
                fields::name(found, "name", &token.name);
                found.require(token.hash.len() == blake3::OUT_LEN, "hash", || "must be 32 bytes".into());
            }
            Self::RevokeToken(name) => fields::name(found, "name", name),
            Self::SetQuota(quota) => check_namespace(found, "namespace", &quota.namespace),
        }
    }
}
