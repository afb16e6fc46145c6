//! `RegistryPolicy`: grants access to the services in a cluster.

#![allow(clippy::duplicated_attributes, reason = "printer columns share a type")]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::CustomResource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::security::NAMESPACE_OR_ALL;
use super::status::conditions_schema;

const DNS_LABEL: &str = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$";
const SUBJECT: &str =
    r"^(serviceaccount:[-a-z0-9]+/(\*|[-a-z0-9.]+)|spiffe://.+|cn:.+|token:.+|authenticated|anonymous)$";

/// Grants every rule to every subject.
#[derive(CustomResource, JsonSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[kube(
    group = "registry.dev",
    version = "v1alpha1",
    kind = "RegistryPolicy",
    plural = "registrypolicies",
    shortname = "rpol",
    category = "registry",
    namespaced,
    status = "RegistryPolicyStatus",
    doc = "Grants access to the services in a RegistryCluster.",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].status"#
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = r#".status.conditions[?(@.type=="Ready")].reason"#
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct RegistryPolicySpec {
    /// The RegistryCluster that enforces this policy.
    pub cluster_ref: ClusterRef,
    /// Callers that receive access: `serviceaccount:NAMESPACE/NAME`, `serviceaccount:NAMESPACE/*`,
    /// `spiffe://DOMAIN/PATH`, `cn:NAME`, `token:NAME`, `authenticated` or `anonymous`.
    #[schemars(length(min = 1, max = 64), inner(length(max = 512), regex(pattern = SUBJECT)))]
    pub subjects: Vec<String>,
    /// Permissions to grant.
    #[schemars(length(min = 1, max = 64))]
    pub rules: Vec<PolicyRule>,
}

/// Reference to a RegistryCluster.
#[derive(JsonSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
pub struct ClusterRef {
    /// Cluster name.
    #[schemars(length(max = 40), regex(pattern = DNS_LABEL))]
    pub name: String,
    /// Cluster namespace. Defaults to the policy's namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63), regex(pattern = DNS_LABEL))]
    pub namespace: Option<String>,
}

/// Allows verbs on a set of services.
#[derive(JsonSchema, Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct PolicyRule {
    /// Any of read, register, operate and admin.
    #[schemars(length(min = 1, max = 4))]
    pub verbs: Vec<Verb>,
    /// Registry namespace. Defaults to the policy's namespace. Only a policy in the cluster's namespace may
    /// name another one, or `*` for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63), regex(pattern = NAMESPACE_OR_ALL))]
    pub namespace: Option<String>,
    /// Limits the rule to services whose name starts with this text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub service_prefix: Option<String>,
}

/// A class of operations.
#[derive(JsonSchema, Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum Verb {
    /// Discover, list and watch.
    Read,
    /// Register, renew, update and deregister.
    Register,
    /// Manage overrides and mass-expiry protection.
    Operate,
    /// All of the above. On all namespaces, also the admin API.
    Admin,
}

/// Observed state of the policy.
#[derive(JsonSchema, Clone, Debug, Default, Deserialize, Serialize, PartialEq)]
#[serde(rename_all = "camelCase")]
// kstatus treats an object without a status as ready.
#[schemars(extend("default" = { "observedGeneration": -1 }))]
pub struct RegistryPolicyStatus {
    /// Generation that this status describes, or -1 before the first reconciliation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Ready, which is true once the cluster has stored the policy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "conditions_schema")]
    pub conditions: Vec<Condition>,
}

impl RegistryPolicy {
    /// Namespace and name of the referenced cluster.
    pub(crate) fn cluster(&self) -> (&str, &str) {
        let ClusterRef { name, namespace } = &self.spec.cluster_ref;
        (namespace.as_deref().or(self.metadata.namespace.as_deref()).unwrap_or_default(), name)
    }

    pub(crate) fn conditions(&self) -> &[Condition] {
        self.status.as_ref().map_or(&[], |status| &status.conditions)
    }
}
