//! Looks up objects by name, checks their ownership, compares them with the desired state and applies them.

use std::collections::BTreeMap;
use std::fmt::Debug;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Secret, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Patch, PatchParams};
use kube::core::NamespaceResourceScope;
use kube::{Resource, ResourceExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::subject::Subject;
use crate::context::{Applied, SEEN_TIMEOUT, version_of};
use crate::crd::MANAGER;
use crate::error::Error;
use crate::observed::{ObservedObject, ObservedRefusal, Presence};
use crate::stores::Seen;

/// A namespaced kind that clusters own.
pub(super) trait Owned:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Clone
    + Debug
    + DeserializeOwned
    + Serialize
    + Send
    + Sync
    + 'static
{
}

impl Owned for ConfigMap {}
impl Owned for CronJob {}
impl Owned for Job {}
impl Owned for NetworkPolicy {}
impl Owned for PersistentVolumeClaim {}
impl Owned for Pod {}
impl Owned for PodDisruptionBudget {}
impl Owned for Secret {}
impl Owned for Service {}
impl Owned for ServiceAccount {}
impl Owned for StatefulSet {}

/// An object's kind and name, used in messages and as a key.
pub(super) fn label<K: Owned>(name: &str) -> String {
    format!("{} {name}", K::kind(&()))
}

impl Subject<'_> {
    /// Looks up an object in the cache, then on the API server. An object without the cluster label is not
    /// cached, but would be a name conflict.
    pub(super) async fn find<K: Owned>(&self, seen: &Seen<K>, name: &str) -> Result<Presence<K>, Error> {
        let found = match seen.get(&self.owner.namespace, name) {
            Some(object) => Some((*object).clone()),
            None => {
                let fetched = self.api::<K>().get_opt(name).await;
                fetched.map_err(Error::kube(format!("read the {}", label::<K>(name))))?
            }
        };
        Ok(match found {
            None => Presence::Absent,
            Some(object) => self.presence(object),
        })
    }

    /// Classifies an object by its ownership.
    pub(super) fn presence<K: Owned>(&self, object: K) -> Presence<K> {
        if !self.owner.owns(object.meta()) {
            Presence::Foreign(owner_of(object.meta()))
        } else if object.meta().deletion_timestamp.is_some() {
            Presence::Deleting
        } else {
            Presence::Ours(object)
        }
    }

    /// Looks up an object and compares it with `desired`.
    pub(super) async fn observe<K: Owned>(
        &self,
        seen: &Seen<K>,
        desired: &K,
    ) -> Result<ObservedObject, Error> {
        let name = desired.name_any();
        let presence = self.find(seen, &name).await?;
        Ok(ObservedObject { label: label::<K>(&name), presence: self.compare(presence, desired).await? })
    }

    /// `Ours(true)` means that applying `desired` would change nothing.
    pub(super) async fn compare<K: Owned>(
        &self,
        presence: Presence<K>,
        desired: &K,
    ) -> Result<Presence<bool>, Error> {
        Ok(match presence {
            Presence::Absent => Presence::Absent,
            Presence::Foreign(owner) => Presence::Foreign(owner),
            Presence::Deleting => Presence::Deleting,
            // Boxed because the future holds two large objects and is nested in most of a reconcile's
            // futures.
            Presence::Ours(object) => Presence::Ours(Box::pin(self.is_up_to_date(&object, desired)).await?),
        })
    }

    /// Whether applying `desired` would change nothing. An object that is unchanged since the last match
    /// needs no request. Otherwise this uses a dry run, because only the API server knows the defaults and
    /// the other field managers. A rejected dry run counts as a difference and is left to the apply step, so
    /// that it does not fail the observation.
    async fn is_up_to_date<K: Owned>(&self, object: &K, desired: &K) -> Result<bool, Error> {
        let label = label::<K>(&object.name_any());
        let current = Applied { content: content_hash(desired), version: version_of(object) };
        // A difference would not be acted on.
        let idle = self.cluster.spec.paused
            || self.cluster.metadata.deletion_timestamp.is_some()
            || self.refusals().get(&label).is_some_and(ObservedRefusal::holds);
        if idle || self.memory.applied(&label).as_ref() == Some(&current) {
            return Ok(true);
        }
        let params = PatchParams::apply(MANAGER).force().dry_run();
        let dry_run_result =
            match self.api::<K>().patch(&object.name_any(), &params, &Patch::Apply(desired)).await {
                Ok(dry_run_result) => dry_run_result,
                Err(kube::Error::Api(_)) => return Ok(false),
                Err(error) => return Err(Error::kube(format!("compare the {label}"))(error)),
            };
        let same = comparable(&dry_run_result) == comparable(object);
        if same {
            self.memory.keep_applied(&label, current);
        }
        Ok(same)
    }

    /// Applies an object that is missing or differs, unless it has another owner or is being deleted.
    pub(super) async fn ensure<K: Owned>(&self, seen: &Seen<K>, desired: &K) -> Result<(), Error> {
        match self.observe(seen, desired).await?.presence {
            Presence::Ours(true) | Presence::Foreign(_) | Presence::Deleting => Ok(()),
            Presence::Absent | Presence::Ours(false) => self.apply(seen, desired).await,
        }
    }

    /// Recently rejected writes, keyed by label.
    pub(super) fn refusals(&self) -> BTreeMap<String, ObservedRefusal> {
        self.memory.refusals(self.cluster.metadata.generation)
    }

    /// Records the outcome of a write; see [`Self::record_failure`].
    pub(super) fn record_outcome(&self, label: &str, outcome: Result<(), Error>) -> Result<(), Error> {
        match outcome {
            Ok(()) => {
                self.memory.forget_refusal(label);
                Ok(())
            }
            Err(error) => self.record_failure(label, error),
        }
    }

    /// Handles a failed write. A permanent rejection is recorded for a condition instead of being returned,
    /// because retrying it indefinitely would block all other work.
    pub(super) fn record_failure(&self, label: &str, error: Error) -> Result<(), Error> {
        let Some(why) = error.refusal() else { return Err(error) };
        tracing::warn!(object = label, refusal = why, "the API server rejected an object");
        self.memory.keep_refusal(label, self.cluster.metadata.generation, why);
        Ok(())
    }

    /// Force-applies the object and waits until the cache reflects it.
    pub(super) async fn apply<K: Owned>(&self, seen: &Seen<K>, desired: &K) -> Result<(), Error> {
        let name = desired.name_any();
        let label = label::<K>(&name);
        let params = PatchParams::apply(MANAGER).force();
        let applied = self.api::<K>().patch(&name, &params, &Patch::Apply(desired)).await;
        let applied = match applied.map_err(Error::kube(format!("apply the {label}"))) {
            Ok(applied) => applied,
            Err(error) => return self.record_failure(&label, error),
        };
        let version = version_of(&applied);
        self.memory
            .keep_applied(&label, Applied { content: content_hash(desired), version: version.clone() });
        let is_current = |object: Option<&K>| object.is_some_and(|object| version_of(object) == version);
        self.wait_for_cache(seen, &name, is_current).await;
        Ok(())
    }

    /// Waits until the cache reflects a write, so that the next reconcile does not decide from stale state.
    pub(super) async fn wait_for_cache<K: Owned>(
        &self,
        seen: &Seen<K>,
        name: &str,
        expected: impl Fn(Option<&K>) -> bool,
    ) {
        if !seen.wait_for(&self.owner.namespace, name, SEEN_TIMEOUT, expected).await {
            tracing::warn!(object = label::<K>(name), "timed out waiting for the cache to reflect a write");
        }
    }
}

/// The object without its status and the metadata that every write changes.
fn comparable<K: Serialize>(object: &K) -> Value {
    let mut value = serde_json::to_value(object).unwrap_or_default();
    if let Some(object) = value.as_object_mut() {
        object.remove("status");
    }
    if let Some(meta) = value.get_mut("metadata").and_then(Value::as_object_mut) {
        for field in ["managedFields", "resourceVersion", "generation"] {
            meta.remove(field);
        }
    }
    value
}

/// Hash of a desired object.
fn content_hash<K: Serialize>(object: &K) -> String {
    // Kubernetes objects always serialize. An empty fallback would cost at most one needless apply.
    blake3::hash(&serde_json::to_vec(object).unwrap_or_default()).to_hex().to_string()
}

/// A description of the object's controller.
fn owner_of(meta: &ObjectMeta) -> String {
    let references = meta.owner_references.as_deref().unwrap_or_default();
    match references.iter().find(|reference| reference.controller == Some(true)) {
        Some(owner) => format!("{} {}", owner.kind, owner.name),
        None => "no controller".to_owned(),
    }
}
