//! Publishes the CA bundle as a ConfigMap in the cluster's namespace and in client namespaces.

use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Patch, PatchParams};
use kube::{Api, ResourceExt as _};

use super::BATCH_TIME;
use super::secrets::describe;
use crate::crd::MANAGER;
use crate::desired::security::{CA_BUNDLE, ca_config_map, cluster_of};
use crate::error::{Error, Severity};
use crate::reconcile::subject::Subject;
use crate::tenants::writes::delete_bundle;

/// Delay before retrying a namespace that rejected the ConfigMap.
const RETRY_AFTER: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Publication {
    /// Every namespace has the bundle or rejects it. A tenant must not be able to block a rotation.
    pub complete: bool,
    pub failure: Option<String>,
}

pub(super) async fn publish(subject: &Subject<'_>, pem: &str) -> Publication {
    let rejections = &subject.memory.rejected_bundles;
    rejections.lock().retain(|_, (at, _)| at.elapsed() < RETRY_AFTER);
    let complete = tokio::time::timeout(BATCH_TIME, Box::pin(write_all(subject, pem))).await.unwrap_or(false);
    let failure = rejections
        .lock()
        .first_key_value()
        .map(|(namespace, (_, why))| format!("cannot publish the CA bundle in namespace {namespace}: {why}"));
    Publication { complete, failure }
}

async fn write_all(subject: &Subject<'_>, pem: &str) -> bool {
    let (owner, tenants) = (&subject.owner, &subject.context.tenants);
    let selected = tenants.namespaces(&subject.cluster.spec.network_policy.client_namespaces);
    let mut complete = selected.is_some();
    let mut missing = selected.unwrap_or_default();
    missing.insert(owner.namespace.clone());
    let mut deselected = Vec::new();
    for bundle in tenants.bundles(|cluster| cluster == (&owner.namespace, &owner.name)) {
        let namespace = bundle.namespace().unwrap_or_default();
        if complete && !missing.contains(&namespace) {
            deselected.push(bundle);
        } else if bundle.data.as_ref().and_then(|data| data.get(CA_BUNDLE)).is_some_and(|it| it == pem) {
            missing.remove(&namespace);
        }
    }
    let rejections = &subject.memory.rejected_bundles;
    missing.retain(|namespace| !rejections.lock().contains_key(namespace));
    for namespace in missing {
        match write(subject, &namespace, pem).await {
            Ok(()) => {}
            Err(error) if error.severity() == Severity::Permanent => {
                tracing::warn!(namespace, %error, "cannot publish the CA bundle");
                rejections.lock().insert(namespace, (Instant::now(), describe(&error)));
            }
            Err(error) => {
                tracing::info!(namespace, %error, "cannot publish the CA bundle; retrying");
                complete = false;
            }
        }
    }
    for bundle in deselected {
        delete_bundle(&subject.context.client, &bundle).await;
    }
    complete
}

async fn write(subject: &Subject<'_>, namespace: &str, pem: &str) -> Result<(), Error> {
    let api = Api::<ConfigMap>::namespaced(subject.context.client.clone(), namespace);
    let desired = ca_config_map(&subject.owner, namespace, pem);
    let name = desired.name_any();
    let existing = api.get_opt(&name).await.map_err(Error::kube(format!("read ConfigMap {name}")))?;
    if existing.is_some_and(|existing| cluster_of(&existing).is_none()) {
        return Err(Error::BrokenObject(format!(
            "ConfigMap {name} exists but was not created by the operator"
        )));
    }
    let applied = api.patch(&name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(&desired)).await;
    applied.map(drop).map_err(Error::kube(format!("apply ConfigMap {name}")))
}
