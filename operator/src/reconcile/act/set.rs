//! The StatefulSet: applied as a whole, but for the annotation that `kubectl rollout restart` writes.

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

/// Between two questions whether a quota has noticed that a set is gone.
const BETWEEN_TRIALS: Duration = Duration::from_millis(100);

/// Field manager that holds the restart annotation of a set that was made anew, and nothing else.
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

/// Makes the set as it shall be. One that is made anew after `kubectl rollout restart` gets the annotation of the old
/// one in the same moment, or all its pods would look outdated.
pub(super) async fn apply(subject: &Subject<'_>, view: &View, set: &SetShape) -> Result<(), Error> {
    let sets = &subject.context.stores.sets;
    let shape = shape(view, set);
    let desired = |shape: &Shape| stateful_set(&subject.owner, &subject.cluster.spec, shape);
    match subject.find(sets, &subject.owner.name).await? {
        Presence::Foreign(_) | Presence::Deleting => Ok(()),
        // The next look finds that the annotation is ours, and comes here again.
        Presence::Absent => {
            let carrying = Shape { restarted_at: set.restarted_at.clone(), ..shape };
            subject.apply(sets, &desired(&carrying)).await
        }
        Presence::Ours(found) if restarted_at(&found).is_some() => match give_restart_away(subject).await {
            Ok(true) => subject.apply(sets, &desired(&shape)).await,
            Ok(false) => subject.ensure(sets, &desired(&shape)).await,
            Err(error) => subject.unwritten(&label::<StatefulSet>(&subject.owner.name), error),
        },
        Presence::Ours(_) => subject.ensure(sets, &desired(&shape)).await,
    }
}

/// Takes the set with this UID away and makes it anew, around its pods.
pub(super) async fn make_anew(
    subject: &Subject<'_>,
    view: &View,
    uid: &str,
    set: &SetShape,
) -> Result<(), Error> {
    let (sets, name) = (&subject.context.stores.sets, &subject.owner.name);
    let carrying = Shape { restarted_at: set.restarted_at.clone(), ..shape(view, set) };
    let anew = stateful_set(&subject.owner, &subject.cluster.spec, &carrying);
    let label = label::<StatefulSet>(name);
    // Without a set no pod that dies is made anew, so nothing may be against the next one. The API server asks rules
    // and policies first, and finds only then that the name is taken.
    if let Err(error) = try_out(subject, &anew).await
        && status_code(&error) != Some(409)
        && !frees_its_room(&error)
    {
        return subject.unwritten(&label, Error::kube(format!("recreate the {label}"))(error));
    }
    if let Err(error) = super::delete(subject, sets, name, uid, PropagationPolicy::Orphan).await {
        return subject.unwritten(&label, error);
    }
    subject.until_seen(sets, name, |set| set.is_none()).await;
    subject.context.crash.pass("orphan-set");
    // A quota counts the old set for a moment more.
    let patience = Instant::now() + SEEN_TIMEOUT;
    while try_out(subject, &anew).await.is_err_and(|error| frees_its_room(&error))
        && Instant::now() < patience
    {
        sleep(BETWEEN_TRIALS).await;
    }
    Box::pin(apply(subject, view, set)).await
}

/// Asks whether a set could be made, without making it.
async fn try_out(subject: &Subject<'_>, set: &StatefulSet) -> Result<(), kube::Error> {
    let trial = PostParams { dry_run: true, field_manager: Some(MANAGER.to_owned()) };
    subject.api::<StatefulSet>().create(&trial, set).await.map(|_| ())
}

/// Whether only a quota on sets is against another one, whose room the old set has: it goes first.
fn frees_its_room(error: &kube::Error) -> bool {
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

/// What the operator has applied once it takes away when it applies without: the annotation that it has given a new set
/// needs another owner before. True if it was so.
async fn give_restart_away(subject: &Subject<'_>) -> Result<bool, Error> {
    let (api, name) = (subject.api::<StatefulSet>(), &subject.owner.name);
    let failed = || Error::kube(format!("apply the {}", label::<StatefulSet>(name)));
    // The watch leaves out who owns what.
    let set = api.get(name).await.map_err(failed())?;
    let Some(restarted_at) = restarted_at(&set).filter(|_| owns_restart(&set)) else { return Ok(false) };
    let restart = json!({
        "apiVersion": StatefulSet::api_version(&()),
        "kind": StatefulSet::kind(&()),
        // With the version: somebody may ask for another restart at this moment.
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
