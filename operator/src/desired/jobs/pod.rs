//! The pod of a Job: a member's image, resources, placement and security context with another command.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    Container, EnvFromSource, EnvVar, PersistentVolumeClaimVolumeSource, PodSpec, PodTemplateSpec,
    SecretEnvSource, SecretVolumeSource, Volume, VolumeMount,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::{COMPONENT, Jobs};
use crate::crd::backup::Location;
use crate::crd::pod::PodTemplate;
use crate::desired::mesh;
use crate::desired::names::{DATA, Owner};
use crate::desired::pod::pod_spec;

const BACKUP_DIR: &str = "/var/lib/registry-backups";
const CREDENTIALS_DIR: &str = "/etc/registry-credentials";

/// Labels of all Job pods. They omit the cluster label, which selects members.
pub(super) fn labels(owner: &Owner) -> BTreeMap<String, String> {
    BTreeMap::from([
        ("app.kubernetes.io/name".into(), "registry-job".into()),
        ("app.kubernetes.io/instance".into(), owner.name.clone()),
    ])
}

/// Builds a pod template with one container.
pub(super) struct JobPod {
    /// Labels that the user cannot override.
    fixed_labels: BTreeMap<String, String>,
    template: PodTemplate,
    pod: PodSpec,
    container: Container,
}

impl JobPod {
    pub(super) fn new(jobs: &Jobs<'_>, component: &str, program: &str) -> Self {
        let spec = jobs.profile.apply(jobs.spec);
        let mut pod = PodSpec {
            restart_policy: Some("Never".into()),
            affinity: None,
            topology_spread_constraints: None,
            ..pod_spec(jobs.owner, &spec, jobs.image)
        };
        let mut container = Container {
            command: Some(vec![program.into()]),
            args: None,
            env: None,
            ports: None,
            startup_probe: None,
            liveness_probe: None,
            readiness_probe: None,
            ..pod.containers.pop().unwrap_or_default()
        };
        container.volume_mounts.get_or_insert_default().retain(|mount| mount.name != DATA);
        // Even if the members are in a mesh: a sidecar would keep the Job from completing.
        let mut unmeshed = PodTemplate::default();
        mesh::opt_out(&mut unmeshed);
        let mut template = spec.pod_template;
        template.labels.extend(unmeshed.labels);
        template.annotations.extend(unmeshed.annotations);
        let mut fixed_labels = labels(jobs.owner);
        fixed_labels.insert(COMPONENT.into(), component.into());
        Self { fixed_labels, template, pod, container }
    }

    /// Appends arguments, escaped so that the kubelet does not expand `$(VARIABLE)`.
    pub(super) fn args<const N: usize>(&mut self, args: [&str; N]) {
        self.container.args.get_or_insert_default().extend(args.map(|arg| arg.replace('$', "$$")));
    }

    /// Sets a variable unless it is already set.
    pub(super) fn env(&mut self, name: &str, value: &str) {
        let env = self.container.env.get_or_insert_default();
        if env.iter().all(|variable| variable.name != name) {
            env.push(EnvVar { name: name.into(), value: Some(value.into()), value_from: None });
        }
    }

    /// Gives the pod access to `location` and returns its URL or path.
    pub(super) fn access(&mut self, location: &Location, read_only: bool) -> String {
        self.template.labels.extend(location.pod_labels.clone());
        for variable in &location.env {
            self.env(&variable.name, &variable.value);
        }
        if let Some(account) = &location.service_account_name {
            self.pod.service_account_name = Some(account.clone());
        }
        if let Some(secret) = &location.credentials_secret_name {
            let secret_ref = Some(SecretEnvSource { name: secret.clone(), optional: None });
            self.container.env_from = Some(vec![EnvFromSource { secret_ref, ..EnvFromSource::default() }]);
            self.mount_secret("credentials", secret, CREDENTIALS_DIR);
        }
        let Some(claim) = &location.persistent_volume_claim else {
            return location.url.clone().unwrap_or_default();
        };
        self.mount_claim("backups", &claim.claim_name, BACKUP_DIR, read_only);
        format!("{BACKUP_DIR}/{}", claim.path.as_deref().unwrap_or_default().trim_start_matches('/'))
    }

    pub(super) fn mount_claim(&mut self, name: &str, claim: &str, path: &str, read_only: bool) {
        let source = PersistentVolumeClaimVolumeSource { claim_name: claim.into(), read_only: None };
        let volume = Volume { name: name.into(), persistent_volume_claim: Some(source), ..Volume::default() };
        self.mount(volume, path, read_only);
    }

    pub(super) fn mount_secret(&mut self, name: &str, secret: &str, path: &str) {
        let source = SecretVolumeSource {
            secret_name: Some(secret.into()),
            default_mode: Some(0o440),
            // A missing Secret then fails the container. A failed mount would not show in the pod's status.
            optional: Some(true),
            items: None,
        };
        self.mount(Volume { name: name.into(), secret: Some(source), ..Volume::default() }, path, true);
    }

    fn mount(&mut self, volume: Volume, path: &str, read_only: bool) {
        self.container.volume_mounts.get_or_insert_default().push(VolumeMount {
            name: volume.name.clone(),
            mount_path: path.into(),
            read_only: read_only.then_some(true),
            ..VolumeMount::default()
        });
        self.pod.volumes.get_or_insert_default().push(volume);
    }

    pub(super) fn finish(mut self) -> PodTemplateSpec {
        self.template.labels.extend(self.fixed_labels);
        PodTemplateSpec {
            metadata: Some(ObjectMeta {
                labels: Some(self.template.labels),
                annotations: Some(self.template.annotations),
                ..ObjectMeta::default()
            }),
            spec: Some(PodSpec { containers: vec![self.container], ..self.pod }),
        }
    }
}
