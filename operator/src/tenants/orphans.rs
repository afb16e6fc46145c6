//! Handles policies and CA ConfigMaps whose cluster does not exist. This needs no finalizer.

use std::time::Duration;

use kube::Client;
use kube::runtime::reflector::{ObjectRef, Store};

use super::{Tenants, is_listed, writes};
use crate::crd::reason::Ready;
use crate::crd::status::Explanation;
use crate::stores::{Guarded, Scope};

/// A pass reads only caches unless it finds an orphan.
const INTERVAL: Duration = Duration::from_secs(5);

/// Runs until dropped. References that leave `scope` may belong to another operator and are ignored.
pub(crate) async fn sweep(client: Client, tenants: Tenants, scope: Scope, clusters: Store<Guarded>) {
    let is_missing = |(namespace, name): (&str, &str)| {
        scope.contains(namespace)
            && is_listed(&clusters)
            && clusters.get(&ObjectRef::new(name).within(namespace)).is_none()
    };
    loop {
        tokio::time::sleep(INTERVAL).await;
        for bundle in tenants.bundles(is_missing) {
            writes::delete_bundle(&client, &bundle).await;
        }
        for policy in tenants.policies(is_missing) {
            let (namespace, name) = policy.cluster();
            let message = format!("RegistryCluster {name} does not exist in namespace {namespace}");
            writes::report(&client, &policy, &Explanation::new(Ready::ClusterNotFound, message)).await;
        }
    }
}
