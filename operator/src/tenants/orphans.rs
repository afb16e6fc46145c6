//! Handles policies and CA ConfigMaps whose cluster does not exist. This needs no finalizer.

use std::sync::Arc;
use std::time::Duration;

use kube::runtime::reflector::{ObjectRef, Store};

use super::{is_listed, writes};
use crate::context::Context;
use crate::crd::reason::Ready;
use crate::crd::status::Because;
use crate::stores::{Guarded, Scope};

/// A pass reads only caches unless it finds an orphan.
const INTERVAL: Duration = Duration::from_secs(5);

/// Runs until dropped. References that leave `scope` may belong to another operator and are ignored.
pub(crate) async fn sweep(context: Arc<Context>, scope: Scope, clusters: Store<Guarded>) {
    let is_missing = |(namespace, name): (&str, &str)| {
        scope.contains(namespace)
            && is_listed(&clusters)
            && clusters.get(&ObjectRef::new(name).within(namespace)).is_none()
    };
    loop {
        tokio::time::sleep(INTERVAL).await;
        for bundle in context.tenants.bundles(is_missing) {
            writes::delete_bundle(&context.client, &bundle).await;
        }
        for policy in context.tenants.policies(is_missing) {
            let (namespace, name) = policy.cluster();
            let message = format!("RegistryCluster {name} does not exist in namespace {namespace}");
            writes::report(&context.client, &policy, &Because::new(Ready::ClusterNotFound, message)).await;
        }
    }
}
