//! Names, labels and owner references of a cluster's objects.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, OwnerReference};
use kube::Resource as _;

use crate::crd::{CLUSTER_LABEL, MANAGER, RegistryCluster};

/// Name of the registry container and of its binary.
pub const CONTAINER: &str = "registry";
/// Name of the data volume and of its claim template.
pub const DATA: &str = "data";
/// Port for clients.
pub const CLIENT_PORT: i32 = 8080;
/// Port for peers and the admin API.
pub const PEER_PORT: i32 = 9080;
/// Port of `/livez`, `/readyz` and `/metrics`.
pub const HTTP_PORT: i32 = 9180;

/// The identity of the cluster that owns the objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// Name of the cluster.
    pub name: String,
    /// Namespace of the cluster.
    pub namespace: String,
    /// UID of the cluster. A recreated cluster with the same name does not own the old objects.
    pub uid: String,
}

impl Owner {
    /// The identity of `cluster`, or `None` if it lacks a name, namespace or UID.
    pub fn of(cluster: &RegistryCluster) -> Option<Self> {
        Some(Self {
            name: cluster.metadata.name.clone()?,
            namespace: cluster.metadata.namespace.clone()?,
            uid: cluster.metadata.uid.clone()?,
        })
    }

    /// Name of the headless Service.
    pub fn peers(&self) -> String {
        format!("{}-peers", self.name)
    }

    /// Name of the ConfigMap.
    pub fn config(&self) -> String {
        format!("{}-config", self.name)
    }

    /// Name of the admin token's Secret.
    pub fn token(&self) -> String {
        format!("{}-admin", self.name)
    }

    /// Name of a pod, which is also its node ID.
    pub fn pod(&self, ordinal: u32) -> String {
        format!("{}-{ordinal}", self.name)
    }

    /// Name of a pod's claim.
    pub fn claim(&self, ordinal: u32) -> String {
        format!("{DATA}-{}-{ordinal}", self.name)
    }

    /// Ordinal of a pod of this cluster; `None` for any other name.
    pub fn ordinal(&self, pod: &str) -> Option<u32> {
        let digits = pod.strip_prefix(&self.name)?.strip_prefix('-')?;
        let ordinal = digits.parse::<u32>().ok()?;
        // Rejects `01` and `+1`.
        (self.pod(ordinal) == pod).then_some(ordinal)
    }

    /// DNS domain of the pods.
    pub fn domain(&self, cluster_domain: &str) -> String {
        format!("{}.{}.svc.{cluster_domain}", self.peers(), self.namespace)
    }

    /// The stable DNS name of a pod.
    pub fn host(&self, ordinal: u32, cluster_domain: &str) -> String {
        format!("{}.{}", self.pod(ordinal), self.domain(cluster_domain))
    }

    /// Raft address of a pod.
    pub fn peer_endpoint(&self, ordinal: u32, cluster_domain: &str) -> String {
        format!("{}:{PEER_PORT}", self.host(ordinal, cluster_domain))
    }

    /// Labels that select the pods and never change.
    pub fn pod_labels(&self) -> BTreeMap<String, String> {
        [
            ("app.kubernetes.io/name", "registry"),
            ("app.kubernetes.io/instance", self.name.as_str()),
            (CLUSTER_LABEL, self.name.as_str()),
        ]
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .into()
    }

    /// Labels of all objects.
    pub fn labels(&self) -> BTreeMap<String, String> {
        let mut labels = self.pod_labels();
        labels.insert("app.kubernetes.io/managed-by".into(), MANAGER.into());
        labels
    }

    /// Selects the pods.
    pub fn selector(&self) -> LabelSelector {
        LabelSelector { match_labels: Some(self.pod_labels()), ..LabelSelector::default() }
    }

    /// The pod selector in the string form that the scale subresource needs.
    pub fn selector_text(&self) -> String {
        let pairs: Vec<_> =
            self.pod_labels().into_iter().map(|(key, value)| format!("{key}={value}")).collect();
        pairs.join(",")
    }

    /// The controller reference, which makes Kubernetes delete an object with its cluster.
    pub fn reference(&self) -> OwnerReference {
        OwnerReference {
            api_version: RegistryCluster::api_version(&()).into_owned(),
            kind: RegistryCluster::kind(&()).into_owned(),
            name: self.name.clone(),
            uid: self.uid.clone(),
            controller: Some(true),
            block_owner_deletion: Some(true),
        }
    }

    /// An owner reference that makes Kubernetes delete a claim with its cluster, without blocking the
    /// cluster's deletion.
    pub fn claim_reference(&self) -> OwnerReference {
        OwnerReference { controller: None, block_owner_deletion: None, ..self.reference() }
    }

    /// Metadata of an object of this cluster.
    pub fn metadata(&self, name: impl Into<String>) -> ObjectMeta {
        ObjectMeta {
            name: Some(name.into()),
            namespace: Some(self.namespace.clone()),
            labels: Some(self.labels()),
            owner_references: Some(vec![self.reference()]),
            ..ObjectMeta::default()
        }
    }

    /// Whether this cluster is the object's controller. The operator never modifies other objects.
    pub fn owns(&self, metadata: &ObjectMeta) -> bool {
        let references = metadata.owner_references.as_deref().unwrap_or_default();
        references.iter().any(|reference| reference.uid == self.uid && reference.controller == Some(true))
    }
}

/// Whether the reference is to any registry cluster, including a deleted one.
pub fn is_cluster(owner: &OwnerReference) -> bool {
    owner.kind == RegistryCluster::kind(&())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::desired::testing::owner;

    #[test]
    fn ordinal_is_parsed_only_from_this_clusters_pod_names() {
        let owner = owner();
        assert_eq!(owner.ordinal("orders-10"), Some(10));
        for other in
            ["orders", "orders-", "orders-01", "orders-+1", "orders--1", "orders-1-0", "order-1", "xorders-1"]
        {
            assert_eq!(owner.ordinal(other), None, "{other}");
        }
    }

    #[test]
    fn object_of_a_previous_cluster_is_not_owned() {
        let owner = owner();
        let mut metadata = owner.metadata("orders");
        assert!(owner.owns(&metadata));
        assert!(!Owner { uid: "other".into(), ..owner.clone() }.owns(&metadata));
        metadata.owner_references = None;
        assert!(!owner.owns(&metadata));
    }

    #[test]
    fn derived_names_fit_for_the_longest_cluster_name() {
        let owner = Owner { name: "a".repeat(40), ..owner() };
        let longest = owner.labels().into_values().chain([owner.peers(), owner.pod(999), owner.claim(999)]);
        // A pod's revision label is the StatefulSet's name, a dash and ten characters.
        for name in longest.chain([format!("{}-0123456789", owner.name)]) {
            assert!(name.len() <= 63, "{name}");
        }
    }
}
