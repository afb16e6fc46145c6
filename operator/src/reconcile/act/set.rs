//! Writes the StatefulSet. The operator applies all of it except the `kubectl rollout restart` annotation.

use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::api::{Patch, PatchParams, PostParams, PropagationPolicy};
use kube::{Resource as _, ResourceExt as _};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::super::objects::label;
use super::super::observe::View;
use super::super::subject::Subject;
use crate::context::SEEN_TIMEOUT;
use crate::crd::{MANAGER, RESTARTED_AT};
use crate::desired::Shape;
use crate::desired::stateful_set::stateful_set;
use crate::error::{Error, status_code};
use crate::observed::Presence;
use crate::plan::SetShape;

/// Interval between checks of whether a quota has noticed that the StatefulSet was deleted.
const QUOTA_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Field manager that owns only the restart annotation of a recreated StatefulSet.
const RESTART_MANAGER: &str = "registry-operator-restart";

pub(super) fn shape(view: &View, set: &SetShape) -> Shape {
    Shape {
        replicas: set.replicas,
        volume_size: set.volume_size.clone(),
        default_image: view.default_image.clone(),
        restarted_at: None,
        profile: view.profile,
        retired_clusters: view.observed.jobs.recovery.retired_cluster_ids.clone(),
    }
}

/// Applies the StatefulSet. If it is recreated after a `kubectl rollout restart`, it must have the old
/// annotation from the start, or all pods would look outdated.
pub(super) async fn apply(subject: &Subject<'_>, view: &View, set: &SetShape) -> Result<(), Error> {
    let sets = &subject.context.stores.sets;
    let shape = shape(view, set);
    let desired = |shape: &Shape| stateful_set(&subject.owner, &subject.cluster.spec, shape);
    match subject.find(sets, &subject.owner.name).await? {
        Presence::Foreign(_) | Presence::Deleting => Ok(()),
        // The next reconcile finds that the operator owns the annotation, and takes the branch below.
        Presence::Absent => {
            let with_restart = Shape { restarted_at: set.restarted_at.clone(), ..shape };
            subject.apply(sets, &desired(&with_restart)).await
        }
        Presence::Ours(found) if restarted_at(&found).is_some() => {
            match release_restart_annotation(subject).await {
                Ok(true) => subject.apply(sets, &desired(&shape)).await,
                Ok(false) => subject.ensure(sets, &desired(&shape)).await,
                Err(error) => subject.record_failure(&label::<StatefulSet>(&subject.owner.name), error),
            }
        }
        Presence::Ours(_) => subject.ensure(sets, &desired(&shape)).await,
    }
}

/// Deletes the StatefulSet with this UID and recreates it, keeping its pods.
pub(super) async fn recreate(
    subject: &Subject<'_>,
    view: &View,
    uid: &str,
    set: &SetShape,
) -> Result<(), Error> {
    let (sets, name) = (&subject.context.stores.sets, &subject.owner.name);
    let with_restart = Shape { restarted_at: set.restarted_at.clone(), ..shape(view, set) };
    let replacement = stateful_set(&subject.owner, &subject.cluster.spec, &with_restart);
    let label = label::<StatefulSet>(name);
    // Pods that die while there is no StatefulSet are not replaced, so first check that the new one would be
    // accepted. The API server runs validation and admission before it detects the name conflict.
    if let Err(error) = dry_run_create(subject, &replacement).await
        && status_code(&error) != Some(409)
        && !is_quota_used_by_old_set(&error)
    {
        return subject.record_failure(&label, Error::kube(format!("recreate the {label}"))(error));
    }
    if let Err(error) = super::delete(subject, sets, name, uid, PropagationPolicy::Orphan).await {
        return subject.record_failure(&label, error);
    }
    subject.wait_for_cache(sets, name, |set| set.is_none()).await;
    subject.context.crash.pass("orphan-set");
    // A quota keeps counting the old StatefulSet for a moment.
    let deadline = Instant::now() + SEEN_TIMEOUT;
    while dry_run_create(subject, &replacement).await.is_err_and(|error| is_quota_used_by_old_set(&error))
        && Instant::now() < deadline
    {
        sleep(QUOTA_POLL_INTERVAL).await;
    }
    Box::pin(apply(subject, view, set)).await
}

/// Checks whether the StatefulSet could be created.
async fn dry_run_create(subject: &Subject<'_>, set: &StatefulSet) -> Result<(), kube::Error> {
    let params = PostParams { dry_run: true, field_manager: Some(MANAGER.to_owned()) };
    subject.api::<StatefulSet>().create(&params, set).await.map(|_| ())
}

/// Whether the only obstacle is a StatefulSet count quota that deleting the old StatefulSet will satisfy.
fn is_quota_used_by_old_set(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else { return false };
    let count = |word: &str| -> Option<u64> {
        let (_, after) = status.message.split_once(word)?;
        let digits = after.strip_prefix("count/statefulsets.apps=")?.split(|c: char| !c.is_ascii_digit());
        digits.take(1).find_map(|digits| digits.parse().ok())
    };
    status.message.contains("exceeded quota")
        && matches!((count("used: "), count("limited: ")), (Some(used), Some(limited)) if used <= limited)
}

fn restarted_at(set: &StatefulSet) -> Option<&str> {
    let template = &set.spec.as_ref()?.template;
    template.metadata.as_ref()?.annotations.as_ref()?.get(RESTARTED_AT).map(String::as_str)
}

/// Hands the restart annotation to [`RESTART_MANAGER`] if the main field manager owns it, because the next
/// apply omits the annotation and would otherwise remove it. Returns whether ownership changed.
async fn release_restart_annotation(subject: &Subject<'_>) -> Result<bool, Error> {
    let (api, name) = (subject.api::<StatefulSet>(), &subject.owner.name);
    let failed = || Error::kube(format!("apply the {}", label::<StatefulSet>(name)));
    // The cache omits managed fields.
    let set = api.get(name).await.map_err(failed())?;
    let Some(restarted_at) = restarted_at(&set).filter(|_| owns_restart(&set)) else { return Ok(false) };
    let restart = json!({
        "apiVersion": StatefulSet::api_version(&()),
        "kind": StatefulSet::kind(&()),
        // The version guards against a concurrent restart request.
        "metadata": { "name": name, "resourceVersion": set.resource_version() },
        "spec": { "template": { "metadata": { "annotations": { RESTARTED_AT: restarted_at } } } },
    });
    let params = PatchParams::apply(RESTART_MANAGER).force();
    api.patch(name, &params, &Patch::Apply(&restart)).await.map(|_| true).map_err(failed())
}

fn owns_restart(set: &StatefulSet) -> bool {
    let annotation = format!("f:{RESTARTED_AT}");
    let path = ["f:spec", "f:template", "f:metadata", "f:annotations", &annotation];
    let ours = set.managed_fields().iter().filter(|entry| entry.manager.as_deref() == Some(MANAGER));
    ours.filter_map(|entry| entry.fields_v1.as_ref())
        .any(|fields| path.iter().try_fold(&fields.0, |field, key| field.get(key)).is_some())
}
