//! The StatefulSet: it keeps names and disks; when a pod goes and which, the operator decides.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::{
    StatefulSet, StatefulSetPersistentVolumeClaimRetentionPolicy, StatefulSetSpec, StatefulSetUpdateStrategy,
};
use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, PersistentVolumeClaimSpec, PodTemplateSpec, VolumeResourceRequirements,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::names::{DATA, Owner};
use super::pod::pod_spec;
use super::spec_hash::staged_hash;
use super::{Profile, TemplateVersion, argo_cd, listeners, security};
use crate::crd::{DEFAULT_IMAGE, RESTARTED_AT, ROLE_LABEL, RegistryClusterSpec, SPEC_HASH, VOTER};
use crate::security::stage::{STAGE, Stage};

/// What of the set does not follow from the spec alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shape {
    /// Pods: lags `spec.replicas` while members are removed or added.
    pub replicas: u32,
    /// Size in the claim template, such as `10Gi`: that of the set that exists, which cannot be changed there.
    pub volume_size: String,
    /// Image for a spec that names none: annotation [`DEFAULT_IMAGE`] of the set that exists, else the
    /// operator's. So a newer operator rolls nothing.
    pub default_image: String,
    /// Annotation [`RESTARTED_AT`] to carry over when the set is made anew; else `None`, since the annotation
    /// belongs to `kubectl rollout restart`.
    pub restarted_at: Option<String>,
    /// The defaults that apply to this cluster.
    pub profile: Profile,
    /// Cluster IDs replaced by a recovery, which restarts all pods.
    pub retired_clusters: Vec<String>,
}

impl Shape {
    /// The image that pods are to run.
    pub fn image<'a>(&'a self, spec: &'a RegistryClusterSpec) -> &'a str {
        spec.image.as_deref().unwrap_or(&self.default_image)
    }
}

/// Old templates kept for `kubectl rollout history`; nobody rolls back to them here.
const REVISIONS: i32 = 3;

/// The set.
pub fn stateful_set(owner: &Owner, spec: &RegistryClusterSpec, shape: &Shape) -> StatefulSet {
    let mut metadata = owner.metadata(&owner.name);
    metadata.annotations = Some(BTreeMap::from([(DEFAULT_IMAGE.to_owned(), shape.default_image.clone())]));
    StatefulSet {
        metadata,
        spec: Some(StatefulSetSpec {
            replicas: Some(i32::try_from(shape.replicas).unwrap_or(i32::MAX)),
            service_name: Some(owner.peers()),
            selector: owner.selector(),
            // In order, the first pod that does not start would keep a majority from starting.
            pod_management_policy: Some("Parallel".into()),
            // Kubernetes would go by readiness, which says nothing about the quorum.
            update_strategy: Some(StatefulSetUpdateStrategy {
                type_: Some("OnDelete".into()),
                ..StatefulSetUpdateStrategy::default()
            }),
            // No disk goes with the set, which people delete by mistake. The operator deletes those of members that
            // have left; those that go with the cluster are owned by it.
            persistent_volume_claim_retention_policy: Some(StatefulSetPersistentVolumeClaimRetentionPolicy {
                when_deleted: Some("Retain".into()),
                when_scaled: Some("Retain".into()),
            }),
            min_ready_seconds: Some(0),
            revision_history_limit: Some(REVISIONS),
            template: template(owner, spec, shape),
            volume_claim_templates: Some(vec![claim(owner, spec, shape)]),
            ..StatefulSetSpec::default()
        }),
        ..StatefulSet::default()
    }
}

fn template(owner: &Owner, spec: &RegistryClusterSpec, shape: &Shape) -> PodTemplateSpec {
    let mut effective = shape.profile.apply(spec);
    effective.pod_template.env.extend(super::jobs::retirement(&shape.retired_clusters));
    // What is ours comes last: it wins over what the user gives.
    let mut labels = effective.pod_template.labels.clone();
    labels.extend(owner.labels());
    labels.insert(ROLE_LABEL.into(), VOTER.into());
    let mut annotations = argo_cd::protected(effective.pod_template.annotations.clone());
    let stage = shape.profile.stage;
    annotations.insert(SPEC_HASH.into(), staged_hash(spec, shape.image(spec), stage));
    if stage != Stage::Disabled {
        annotations.insert(STAGE.into(), stage.as_str().into());
    }
    if let Some(restarted_at) = &shape.restarted_at {
        annotations.insert(RESTARTED_AT.into(), restarted_at.clone());
    }
    let mut pod = pod_spec(owner, &effective, shape.image(spec));
    listeners::configure_node(&mut pod, spec);
    security::configure_node(&mut pod, owner, &spec.security, stage);
    PodTemplateSpec {
        metadata: Some(ObjectMeta {
            labels: Some(labels),
            annotations: Some(annotations),
            ..ObjectMeta::default()
        }),
        spec: Some(pod),
    }
}

fn claim(owner: &Owner, spec: &RegistryClusterSpec, shape: &Shape) -> PersistentVolumeClaim {
    PersistentVolumeClaim {
        // Only what never changes: the claim template is immutable.
        metadata: ObjectMeta {
            name: Some(DATA.into()),
            labels: Some(owner.pod_labels()),
            annotations: (shape.profile.version >= TemplateVersion::V2)
                .then(|| argo_cd::protected(BTreeMap::new())),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".into()]),
            storage_class_name: spec.storage.storage_class_name.clone(),
            resources: Some(VolumeResourceRequirements {
                requests: Some(BTreeMap::from([("storage".to_owned(), Quantity(shape.volume_size.clone()))])),
                ..VolumeResourceRequirements::default()
            }),
            ..PersistentVolumeClaimSpec::default()
        }),
        ..PersistentVolumeClaim::default()
    }
}
