//! Decides which RegistryPolicies a cluster stores.

use std::collections::HashMap;

use kube::ResourceExt as _;
use prost::Message as _;
use registry_proto::{internal as api, v1};

use crate::crd::policy::{RegistryPolicy, Verb};
use crate::crd::reason::{Ready, Reason as _};
use crate::crd::status::Explanation;

/// Name prefix of the stored policies that the operator manages.
pub(crate) const PREFIX: &str = "k8s/";

/// A number of policies and their encoded size.
#[derive(Clone, Copy)]
struct Budget {
    policies: usize,
    bytes: usize,
}

const PER_TENANT: Budget = Budget { policies: 32, bytes: 32 << 10 };
/// Below the server's limits, which reserves capacity for the cluster's namespace and for registryctl.
const ALL_TENANTS: Budget = Budget { policies: 3072, bytes: 2 << 20 };

impl Budget {
    fn without(self, policy: &api::Policy) -> Option<Self> {
        Some(Self {
            policies: self.policies.checked_sub(1)?,
            bytes: self.bytes.checked_sub(policy.encoded_len())?,
        })
    }
}

/// The policy to store, or the reason why the resource grants nothing.
pub(crate) type Verdict = Result<api::Policy, Explanation<Ready>>;

/// Evaluates the policies of one cluster: those in its namespace first, then the oldest.
pub(crate) fn admit(mut resources: Vec<RegistryPolicy>) -> Vec<(RegistryPolicy, Verdict)> {
    resources
        .sort_by_cached_key(|it| (is_tenant(it), it.creation_timestamp(), it.namespace(), it.name_any()));
    let (mut shared, mut tenants) = (ALL_TENANTS, HashMap::new());
    let mut evaluate = |resource: &RegistryPolicy| -> Verdict {
        let policy = convert(resource)?;
        if is_tenant(resource) {
            let exceeded = |scope: &str, Budget { policies, bytes }| {
                let message = format!("{scope} may have at most {policies} policies and {} KiB", bytes >> 10);
                Explanation::new(Ready::LimitExceeded, message)
            };
            let own = tenants.entry(resource.namespace()).or_insert(PER_TENANT);
            (*own, shared) = (
                own.without(&policy).ok_or_else(|| exceeded("a namespace", PER_TENANT))?,
                shared
                    .without(&policy)
                    .ok_or_else(|| exceeded("all client namespaces together", ALL_TENANTS))?,
            );
        }
        Ok(policy)
    };
    let verdicts: Vec<_> = resources.iter().map(&mut evaluate).collect();
    resources.into_iter().zip(verdicts).collect()
}

/// The Kubernetes namespace of the resource behind a stored policy.
pub(crate) fn source_namespace(name: &str) -> Option<&str> {
    Some(name.strip_prefix(PREFIX)?.split_once('/')?.0)
}

fn is_tenant(resource: &RegistryPolicy) -> bool {
    resource.metadata.namespace.as_deref() != Some(resource.cluster().0)
}

fn convert(resource: &RegistryPolicy) -> Verdict {
    // The cluster already rejected this generation. Resending it would delay other tenants' policies.
    let mut current =
        resource.conditions().iter().filter(|it| it.observed_generation == resource.metadata.generation);
    if let Some(rejection) = current.find(|condition| condition.reason == Ready::Invalid.as_str()) {
        return Err(Explanation::new(Ready::Invalid, &rejection.message));
    }
    let own = resource.namespace().unwrap_or_default();
    let mut rules = Vec::new();
    for (index, rule) in resource.spec.rules.iter().enumerate() {
        let namespace = rule.namespace.clone().unwrap_or_else(|| own.clone());
        if namespace != own && is_tenant(resource) {
            let message = format!(
                "rules[{index}] names namespace {namespace}, but a policy outside the cluster's namespace can \
                 grant access only to its own"
            );
            return Err(Explanation::new(Ready::NamespaceNotAllowed, message));
        }
        let verbs = rule.verbs.iter().map(|verb| match verb {
            Verb::Read => v1::Verb::Read,
            Verb::Register => v1::Verb::Register,
            Verb::Operate => v1::Verb::Operate,
            Verb::Admin => v1::Verb::Admin,
        });
        let service_prefix = rule.service_prefix.clone().unwrap_or_default();
        rules.push(v1::PolicyRule { verbs: verbs.map(i32::from).collect(), namespace, service_prefix });
    }
    let name = format!("{PREFIX}{own}/{}", resource.name_any());
    Ok(api::Policy { name, subjects: resource.spec.subjects.clone(), rules })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn policy(namespace: &str, granted: Option<&str>) -> RegistryPolicy {
        let spec = json!({
            "clusterRef": { "name": "demo", "namespace": "platform" },
            "subjects": ["authenticated"],
            "rules": [{ "verbs": ["admin"], "namespace": granted }],
        });
        serde_json::from_value(json!({ "metadata": { "name": "a", "namespace": namespace }, "spec": spec }))
            .unwrap()
    }

    #[test]
    fn only_the_cluster_namespace_grants_access_elsewhere() {
        for (namespace, granted, expected) in [
            ("shop", None, Ok("shop")),
            ("shop", Some("shop"), Ok("shop")),
            ("shop", Some("platform"), Err(Ready::NamespaceNotAllowed)),
            ("shop", Some("*"), Err(Ready::NamespaceNotAllowed)),
            ("platform", None, Ok("platform")),
            ("platform", Some("*"), Ok("*")),
        ] {
            let verdict = convert(&policy(namespace, granted));
            assert_eq!(verdict.as_ref().map(|it| &*it.rules[0].namespace).map_err(|it| it.reason), expected);
        }
    }

    #[test]
    fn tenant_over_its_budget_does_not_affect_others() {
        let mut large = policy("large", None);
        large.spec.subjects = vec![format!("cn:{}", "x".repeat(200)); 64];
        let many = |namespace| vec![policy(namespace, None); 5000];
        let verdicts =
            admit([vec![large; 9], many("many"), many("platform"), vec![policy("shop", None)]].concat());
        let admitted = ["large", "many", "platform", "shop"].map(|namespace| {
            verdicts
                .iter()
                .filter(|(it, verdict)| verdict.is_ok() && it.namespace().unwrap() == namespace)
                .count()
        });
        assert_eq!(admitted, [2, 32, 5000, 1]);
    }
}
