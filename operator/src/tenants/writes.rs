//! Writes to objects in client namespaces.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::{Api, Client, ResourceExt as _};
use serde_json::json;

use crate::crd::STATUS_MANAGER;
use crate::crd::conditions::condition;
use crate::crd::policy::{RegistryPolicy, RegistryPolicyStatus};
use crate::crd::reason::Ready;
use crate::crd::status::Explanation;
use crate::error::status_code;

/// Updates the status of a policy if it differs. The next pass retries a failure.
pub(crate) async fn report(client: &Client, policy: &RegistryPolicy, ready: &Explanation<Ready>) {
    let generation = policy.metadata.generation;
    let ready = condition(ready, (policy.conditions(), generation.unwrap_or_default(), Timestamp::now()));
    let status = RegistryPolicyStatus { observed_generation: generation, conditions: vec![ready] };
    if policy.status.as_ref() == Some(&status) {
        return;
    }
    let api = Api::<RegistryPolicy>::namespaced(client.clone(), &policy.namespace().unwrap_or_default());
    let patch = json!({ "metadata": { "resourceVersion": policy.resource_version() }, "status": status });
    let params = PatchParams { field_manager: Some(STATUS_MANAGER.to_owned()), ..PatchParams::default() };
    log_failure(
        api.patch_status(&policy.name_any(), &params, &Patch::Merge(patch)).await,
        "write a policy status",
    );
}

/// Deletes a CA ConfigMap unless it has changed. The next pass retries a failure.
pub(crate) async fn delete_bundle(client: &Client, bundle: &ConfigMap) {
    let api = Api::<ConfigMap>::namespaced(client.clone(), &bundle.namespace().unwrap_or_default());
    let unchanged = Preconditions { uid: bundle.uid(), resource_version: bundle.resource_version() };
    let params = DeleteParams::default().preconditions(unchanged);
    log_failure(api.delete(&bundle.name_any(), &params).await, "delete a CA ConfigMap");
}

/// Logs a failure, unless the object was merely changed or deleted concurrently.
pub(crate) fn log_failure<T>(result: kube::Result<T>, action: &str) {
    if let Err(error) = result
        && !matches!(status_code(&error), Some(404 | 409))
    {
        tracing::warn!(%error, "cannot {action}");
    }
}
