//! The cluster being reconciled, with its context.

use std::sync::Arc;

use kube::core::NamespaceResourceScope;
use kube::{Api, Resource};

use crate::context::{ClusterMemory, Context};
use crate::crd::{RegistryCluster, RegistryClusterStatus};
use crate::desired::Owner;
use crate::error::Error;

pub(super) struct Subject<'a> {
    pub cluster: &'a RegistryCluster,
    pub context: &'a Context,
    /// The cluster's identity as the owner of its objects.
    pub owner: Owner,
    pub memory: Arc<ClusterMemory>,
    /// The cached status, or a newer one that this process wrote.
    pub status: RegistryClusterStatus,
    /// The `resourceVersion` that belongs to `status`.
    pub version: String,
}

impl<'a> Subject<'a> {
    pub(super) fn new(cluster: &'a RegistryCluster, context: &'a Context) -> Result<Self, Error> {
        let owner = Owner::of(cluster).ok_or_else(|| {
            Error::BrokenObject("the RegistryCluster has no name, namespace or UID".to_owned())
        })?;
        let memory = context.memory.of(cluster);
        let seen = cluster.status.clone().unwrap_or_default();
        let version = cluster.metadata.resource_version.clone().unwrap_or_default();
        let (version, status) = memory.status_written_over(&version).unwrap_or((version, seen));
        Ok(Self { cluster, context, owner, memory, status, version })
    }

    /// The API of a kind in the cluster's namespace.
    pub(super) fn api<K>(&self) -> Api<K>
    where
        K: Resource<Scope = NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        Api::namespaced(self.context.client.clone(), &self.owner.namespace)
    }
}
