//! Creates and deletes Jobs and the objects that they need.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;
use kube::api::{PostParams, PropagationPolicy};

use super::super::objects::{Owned, label};
use super::super::observe::View;
use super::super::subject::Subject;
use crate::crd::MANAGER;
use crate::crd::recovery::Phase;
use crate::desired::stateful_set::stateful_set;
use crate::error::{Error, status_code};
use crate::plan::{SEED_LABEL, SetShape};
use crate::stores::Seen;

/// Applies or deletes the CronJob and the Jobs' NetworkPolicy.
pub(super) async fn apply(subject: &Subject<'_>, view: &View) -> Result<(), Error> {
    let (stores, jobs) = (&subject.context.stores, subject.jobs(&view.default_image, view.profile));
    super::apply_optional(subject, &stores.policies, &jobs.name(), jobs.network_policy().as_ref()).await?;
    super::apply_optional(subject, &stores.cron_jobs, &jobs.name(), jobs.cron_job().as_ref()).await
}

/// Creates the seed Job and, for a restore, the claim that it writes to.
pub(super) async fn create_seed(subject: &Subject<'_>, view: &View) -> Result<(), Error> {
    let stores = &subject.context.stores;
    let Some(job) = subject.jobs(&view.default_image, view.profile).seed() else { return Ok(()) };
    let is_restore = subject.status.recovery.in_phase(Phase::Rebuilding).is_none();
    if is_restore
        && view.observed.claim(0).is_none()
        && let Some(claim) = first_claim(subject, view)
        && let Err(error) = create(subject, &stores.claims, &claim).await
    {
        return subject.record_failure(SEED_LABEL, error);
    }
    subject.record_outcome(SEED_LABEL, create(subject, &stores.jobs, &job).await)
}

pub(super) async fn delete_seed(subject: &Subject<'_>, name: &str, uid: &str) -> Result<(), Error> {
    let jobs = &subject.context.stores.jobs;
    subject.record_outcome(
        SEED_LABEL,
        super::delete(subject, jobs, name, uid, PropagationPolicy::Background).await,
    )
}

/// The claim that the StatefulSet would create for its first pod.
fn first_claim(subject: &Subject<'_>, view: &View) -> Option<PersistentVolumeClaim> {
    let shape =
        SetShape { replicas: 0, volume_size: view.observed.spec.volume_size.clone(), restarted_at: None };
    let set = stateful_set(&subject.owner, &subject.cluster.spec, &super::set::shape(view, &shape));
    let mut claim = set.spec?.volume_claim_templates?.pop()?;
    claim.metadata.name = Some(subject.owner.claim(0));
    Some(claim)
}

async fn create<K: Owned>(subject: &Subject<'_>, store: &Seen<K>, object: &K) -> Result<(), Error> {
    let name = object.name_any();
    let params = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
    if let Err(error) = subject.api::<K>().create(&params, object).await
        && status_code(&error) != Some(409)
    {
        return Err(Error::kube(format!("create the {}", label::<K>(&name)))(error));
    }
    subject.wait_for_cache(store, &name, |object| object.is_some()).await;
    Ok(())
}
