//! Defaults that depend on when and where a cluster was created.

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt as _;

use super::{argo_cd, memory, mesh};
use crate::crd::{RegistryClusterSpec, RegistryClusterStatus};
use crate::security::Stage;

/// The set of defaults that a cluster was created with.
///
/// A cluster keeps its version for life: the claim template is immutable, and a pod that restarted outside
/// its peers' service mesh could not rejoin them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TemplateVersion {
    /// The first release.
    V1 = 1,
    /// Adds an annotated claim template, mesh opt-out, egress rules, platform-assigned user IDs and quotas
    /// that fit the memory limit.
    #[default]
    V2 = 2,
}

impl TemplateVersion {
    /// Reads the version from the StatefulSet or, while there is none, from the status.
    pub(crate) fn detect(set: Option<&StatefulSet>, status: &RegistryClusterStatus) -> Self {
        let claim = set.and_then(|set| set.spec.as_ref()?.volume_claim_templates.as_ref()?.first());
        let is_v1 = match (claim, status.template_version) {
            (Some(claim), _) => !claim.annotations().contains_key(argo_cd::SYNC_OPTIONS),
            (None, Some(version)) => version == Self::V1 as i32,
            // Only the first release writes a status without a version.
            (None, None) => status.image.is_some(),
        };
        if is_v1 { Self::V1 } else { Self::V2 }
    }
}

/// Selects the defaults for one cluster. Only a change of the stage restarts pods.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    /// The cluster's template version.
    pub version: TemplateVersion,
    /// Whether an admission controller assigns user and group IDs, as on OpenShift.
    pub platform_assigns_ids: bool,
    /// The security stage of the pod template.
    pub stage: Stage,
}

/// User and group ID of the image.
const IMAGE_USER: i64 = 65_532;

impl Profile {
    /// Returns the effective spec: `spec` with this profile's defaults applied.
    pub(crate) fn apply(self, spec: &RegistryClusterSpec) -> RegistryClusterSpec {
        let mut spec = spec.clone();
        if self.version >= TemplateVersion::V2 {
            // A mesh proxy has to reach its control plane.
            spec.network_policy.egress.get_or_insert(!mesh::is_requested(&spec.pod_template));
            mesh::opt_out(&mut spec.pod_template);
            memory::fit_quotas(&mut spec);
        }
        if self.version == TemplateVersion::V1 || !self.platform_assigns_ids {
            let ids = &mut spec.pod_template.security_context;
            for id in [&mut ids.run_as_user, &mut ids.run_as_group, &mut ids.fs_group] {
                id.get_or_insert(IMAGE_USER);
            }
        }
        spec
    }
}
