//! The backup CronJob, and the Jobs that seed one volume with a new cluster by restore or recovery.

use std::collections::BTreeMap;

use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, Job, JobSpec, JobTemplateSpec};
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::api::networking::v1::{
    NetworkPolicy, NetworkPolicyEgressRule, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::config_map::{CONFIG_DIR, DATA_DIR, FILE, TOKEN_FILE};
use super::names::{DATA, Owner, PEER_PORT};
use super::{Profile, security};
use crate::crd::backup::Restore;
use crate::crd::pod::EnvironmentVariable;
use crate::crd::recovery::Phase;
use crate::crd::{RegistryClusterSpec, RegistryClusterStatus};
use pod::JobPod;

mod pod;

/// Label of Jobs and their pods: [`BACKUP`], [`RESTORE`] or [`RECOVER`].
pub(crate) const COMPONENT: &str = "app.kubernetes.io/component";
pub(crate) const BACKUP: &str = "backup";
const RESTORE: &str = "restore";
const RECOVER: &str = "recover";

const IDENTITY_DIR: &str = "/etc/registry-identity";

/// A CronJob requires a schedule even if it is always suspended.
const UNUSED_SCHEDULE: &str = "@yearly";

/// Kubernetes deletes a failed seed Job after this time, and the operator creates it again.
const SEED_RETRY_SECONDS: i32 = 300;

/// The inputs from which a cluster's Jobs are rendered.
pub(crate) struct Jobs<'a> {
    pub owner: &'a Owner,
    pub spec: &'a RegistryClusterSpec,
    pub status: &'a RegistryClusterStatus,
    pub image: &'a str,
    pub profile: Profile,
    pub cluster_domain: &'a str,
}

impl Jobs<'_> {
    /// Name of the CronJob and of the Jobs' NetworkPolicy.
    pub(crate) fn name(&self) -> String {
        format!("{}-{BACKUP}", self.owner.name)
    }

    /// The CronJob, which is also the template for on-demand backups.
    pub(crate) fn cron_job(&self) -> Option<CronJob> {
        let backup = self.spec.backup.as_ref()?;
        let mut pod = JobPod::new(self, BACKUP, "/bin/registryctl");
        let target = pod.access(&backup.target, false);
        let peers: Vec<_> = (0..self.spec.replicas.unsigned_abs())
            .map(|ordinal| self.owner.peer_endpoint(ordinal, self.cluster_domain))
            .collect();
        pod.args(["backup", "save", &format!("{}/", target.trim_end_matches('/'))]);
        pod.args(["--keep", &backup.keep.to_string()]);
        pod.args(["--peer-endpoints", &peers.join(","), "--admin-token-file", TOKEN_FILE]);
        for recipient in &backup.recipients {
            pod.args(["--recipient", recipient]);
        }
        let mut template = pod.finish();
        security::admin_client(template.spec.as_mut()?, self.owner, self.profile.stage);
        Some(CronJob {
            metadata: self.owner.metadata(self.name()),
            spec: Some(CronJobSpec {
                schedule: backup.schedule.clone().unwrap_or_else(|| UNUSED_SCHEDULE.into()),
                time_zone: backup.time_zone.clone(),
                suspend: Some(backup.schedule.is_none() || !self.status.bootstrapped),
                concurrency_policy: Some("Forbid".into()),
                job_template: JobTemplateSpec {
                    metadata: Some(ObjectMeta { labels: Some(self.labels(BACKUP)), ..ObjectMeta::default() }),
                    spec: Some(JobSpec {
                        backoff_limit: Some(2),
                        active_deadline_seconds: Some(backup.timeout_seconds.into()),
                        template,
                        ..JobSpec::default()
                    }),
                },
                ..CronJobSpec::default()
            }),
            status: None,
        })
    }

    /// The restore or recovery Job, once the status holds the ID of the cluster that it creates.
    pub(crate) fn seed(&self) -> Option<Job> {
        if let Some(attempt) = self.status.recovery.in_phase(Phase::Rebuilding) {
            let ordinal = self.owner.ordinal(&attempt.offer.survivor)?;
            let mut pod = self.seed_pod(RECOVER, ordinal, &attempt.cluster_id);
            pod.args(["--yes"]);
            return Some(self.seed_job(RECOVER, pod.finish()));
        }
        let restore = self.pending_restore()?;
        let mut pod = self.seed_pod(RESTORE, 0, self.status.cluster_id.as_ref()?);
        let source = pod.access(&restore.source, true);
        pod.args([&source]);
        if let Some(secret) = &restore.identity_secret_name {
            pod.mount_secret("identity", secret, IDENTITY_DIR);
            pod.args(["--identity-file", &format!("{IDENTITY_DIR}/identity")]);
        }
        Some(self.seed_job(RESTORE, pod.finish()))
    }

    /// Lets Jobs work in a namespace that denies egress by default.
    pub(crate) fn network_policy(&self) -> Option<NetworkPolicy> {
        let policy = self.profile.apply(self.spec).network_policy;
        let target = self.spec.backup.as_ref().map(|backup| &backup.target);
        let source = self.pending_restore().map(|restore| &restore.source);
        if !policy.enabled || policy.egress != Some(true) || target.or(source).is_none() {
            return None;
        }
        // The addresses and ports of an object store, its token service and any proxy are unknown.
        let is_remote = target.into_iter().chain(source).any(|location| location.url.is_some());
        let ports = [(PEER_PORT, "TCP"), (53, "UDP"), (53, "TCP"), (5353, "UDP"), (5353, "TCP")];
        let ports = ports.map(|(port, protocol)| NetworkPolicyPort {
            port: Some(IntOrString::Int(port)),
            protocol: Some(protocol.into()),
            end_port: None,
        });
        Some(NetworkPolicy {
            metadata: self.owner.metadata(self.name()),
            spec: Some(NetworkPolicySpec {
                pod_selector: peer(self.owner).pod_selector,
                policy_types: Some(vec!["Egress".into()]),
                egress: Some(vec![NetworkPolicyEgressRule {
                    to: None,
                    ports: (!is_remote).then(|| ports.into()),
                }]),
                ingress: None,
            }),
        })
    }

    fn pending_restore(&self) -> Option<&Restore> {
        self.spec.bootstrap.as_ref().filter(|_| !self.status.bootstrapped).map(|bootstrap| &bootstrap.restore)
    }

    fn seed_pod(&self, command: &str, ordinal: u32, cluster_id: &str) -> JobPod {
        let mut pod = JobPod::new(self, command, "/bin/registry");
        pod.args([command, "--config", &format!("{CONFIG_DIR}/{FILE}"), "--cluster-id", cluster_id]);
        pod.env("REGISTRY_NODE_ID", &self.owner.pod(ordinal));
        pod.mount_claim(DATA, &self.owner.claim(ordinal), DATA_DIR, false);
        pod
    }

    /// A Job is immutable, so its name includes a hash of its pod: a corrected spec yields a new Job.
    fn seed_job(&self, component: &str, template: PodTemplateSpec) -> Job {
        let hash = blake3::hash(&serde_json::to_vec(&template).unwrap_or_default()).to_hex();
        let name = format!("{}-{component}-{:.8}", self.owner.name, hash.as_str());
        Job {
            metadata: ObjectMeta { labels: Some(self.labels(component)), ..self.owner.metadata(name) },
            spec: Some(JobSpec {
                backoff_limit: Some(1),
                ttl_seconds_after_finished: Some(SEED_RETRY_SECONDS),
                template,
                ..JobSpec::default()
            }),
            status: None,
        }
    }

    fn labels(&self, component: &str) -> BTreeMap<String, String> {
        let mut labels = self.owner.labels();
        labels.insert(COMPONENT.into(), component.into());
        labels
    }
}

/// Selects the pods of a cluster's Jobs.
pub(super) fn peer(owner: &Owner) -> NetworkPolicyPeer {
    let selector = LabelSelector { match_labels: Some(pod::labels(owner)), ..LabelSelector::default() };
    NetworkPolicyPeer { pod_selector: Some(selector), ..NetworkPolicyPeer::default() }
}

/// The variable that makes a server move its data aside if it belongs to one of these clusters.
pub(super) fn retirement(cluster_ids: &[String]) -> Option<EnvironmentVariable> {
    (!cluster_ids.is_empty()).then(|| EnvironmentVariable {
        name: "REGISTRY_RETIRED_CLUSTERS".into(),
        value: cluster_ids.join(","),
    })
}
