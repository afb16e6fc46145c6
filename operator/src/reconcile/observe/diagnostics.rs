//! API requests that are made only to diagnose a problem.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::ListParams;
use kube::{Api, Resource};
use serde::de::DeserializeOwned;

use super::super::subject::Subject;
use super::claims;
use crate::error::{Error, status_code};
use crate::observed::{ObservedPod, ObservedStatefulSet, Presence, Volume, since};

/// Older events concern a different problem.
const EVENT_MAX_AGE_SECONDS: u64 = 600;

/// Maximum number of events to list.
const EVENTS_MAX: u32 = 100;

/// Maximum number of messages to report. The newest are kept.
const MESSAGES_MAX: usize = 5;

/// Why the StatefulSet recently failed to create pods, newest first. Empty if no pod is missing.
pub(super) async fn failed_creates(
    subject: &Subject<'_>,
    set: &Presence<ObservedStatefulSet>,
    pods: &[ObservedPod],
    now: Timestamp,
) -> Result<Vec<String>, Error> {
    let Presence::Ours(set) = set else { return Ok(Vec::new()) };
    let missing = (0..set.replicas).any(|ordinal| !pods.iter().any(|pod| pod.ordinal == ordinal));
    if !missing {
        return Ok(Vec::new());
    }
    let selector = format!(
        "involvedObject.kind=StatefulSet,involvedObject.name={},reason=FailedCreate",
        subject.owner.name
    );
    let params = ListParams::default().fields(&selector).limit(EVENTS_MAX);
    let events = subject.api::<Event>().list(&params).await;
    let events =
        events.map_err(Error::kube(format!("list events of the StatefulSet {}", subject.owner.name)))?;
    let mut failures: Vec<(Timestamp, String)> = events
        .into_iter()
        .filter(|event| event.involved_object.uid.as_deref() == Some(&set.uid))
        .filter_map(|event| Some((time_of(&event)?, event.message?)))
        .filter(|(time, _)| since(now, *time).as_secs() <= EVENT_MAX_AGE_SECONDS)
        // A pod created since the failure shows that its cause is gone.
        .filter(|(time, _)| pods.iter().all(|pod| pod.age >= since(now, *time)))
        .collect();
    failures.sort_by(|one, other| other.cmp(one));
    Ok(failures.into_iter().map(|(_, message)| message).take(MESSAGES_MAX).collect())
}

fn time_of(event: &Event) -> Option<Timestamp> {
    let series = event.series.as_ref().and_then(|series| series.last_observed_time.as_ref());
    let last = event.last_timestamp.as_ref().map(|time| time.0);
    series.map(|time| time.0).or(last).or_else(|| event.event_time.as_ref().map(|time| time.0))
}

/// The state of a claim's volume. The PersistentVolume is read only while the pod is unschedulable.
pub(super) async fn volume(
    subject: &Subject<'_>,
    claim: &PersistentVolumeClaim,
    pod: Option<&ObservedPod>,
) -> Result<Volume, Error> {
    if let Some(volume) = claims::volume(claim) {
        return Ok(volume);
    }
    let is_unschedulable = pod.is_some_and(|pod| pod.unschedulable.is_some());
    let (Some(name), Some(nodes), true) =
        (claims::volume_name(claim), subject.context.stores.nodes.as_ref(), is_unschedulable)
    else {
        return Ok(Volume::Bound);
    };
    let exists = |host: &str| nodes.find(|node| claims::is_host(node, host)).is_some();
    match cluster_wide::<PersistentVolume>(subject, name).await? {
        Lookup::Object(volume) => Ok(claims::reachable(Some(&volume), exists)),
        Lookup::Missing => Ok(Volume::Lost),
        Lookup::Forbidden => Ok(Volume::Bound),
    }
}

/// Whether the claim's storage class allows expansion, or `None` if that is unknown.
pub(super) async fn can_grow(
    subject: &Subject<'_>,
    claim: &PersistentVolumeClaim,
) -> Result<Option<bool>, Error> {
    let class = claim.spec.as_ref().and_then(|spec| spec.storage_class_name.as_deref());
    let Some(class) = class.filter(|class| !class.is_empty()) else { return Ok(None) };
    Ok(match cluster_wide::<StorageClass>(subject, class).await? {
        Lookup::Object(class) => Some(class.allow_volume_expansion.unwrap_or_default()),
        Lookup::Missing | Lookup::Forbidden => None,
    })
}

enum Lookup<K> {
    Object(Box<K>),
    Missing,
    Forbidden,
}

async fn cluster_wide<K>(subject: &Subject<'_>, name: &str) -> Result<Lookup<K>, Error>
where
    K: Resource<DynamicType = ()> + Clone + std::fmt::Debug + DeserializeOwned,
{
    let api: Api<K> = Api::all(subject.context.client.clone());
    match api.get_opt(name).await {
        Ok(Some(object)) => Ok(Lookup::Object(Box::new(object))),
        Ok(None) => Ok(Lookup::Missing),
        // The operator has only namespaced permissions.
        Err(error) if status_code(&error) == Some(403) => Ok(Lookup::Forbidden),
        Err(error) => Err(Error::kube(format!("read the {} {name}", K::kind(&())))(error)),
    }
}
