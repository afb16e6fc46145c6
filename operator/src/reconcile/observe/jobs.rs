//! Observes Jobs and the objects that they need. Their pods are listed only to explain a problem.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobCondition};
use k8s_openapi::api::core::v1::{ContainerState, Pod};
use kube::ResourceExt as _;
use kube::api::ListParams;

use super::super::subject::Subject;
use super::optional;
use crate::crd::CLUSTER_LABEL;
use crate::crd::conditions::truncate;
use crate::crd::recovery::RECOVER;
use crate::desired::Profile;
use crate::desired::jobs::{BACKUP, COMPONENT, Jobs};
use crate::error::Error;
use crate::observed::{JobState, ObservedJob, ObservedJobs, ObservedObject, since};

/// Age at which a Job without a scheduled pod counts as stuck. It allows for a node autoscaler.
const SCHEDULING: Duration = Duration::from_secs(180);

/// Maximum number of pod lists per reconciliation.
const DIAGNOSED_MAX: usize = 3;

/// Schema limits of a failure message and of a refused recovery request.
const CAUSE_MAX: usize = 1024;
const REQUEST_MAX: usize = 64;

impl Subject<'_> {
    /// The renderer of this cluster's Jobs.
    pub(in crate::reconcile) fn jobs<'a>(&'a self, default_image: &'a str, profile: Profile) -> Jobs<'a> {
        Jobs {
            owner: &self.owner,
            spec: &self.cluster.spec,
            status: &self.status,
            image: self.cluster.spec.image.as_deref().unwrap_or(default_image),
            profile,
            cluster_domain: &self.context.defaults.cluster_domain,
        }
    }
}

/// Observes the Jobs, and adds the CronJob and the Jobs' NetworkPolicy to `objects`.
pub(super) async fn observe(
    subject: &Subject<'_>,
    desired: Jobs<'_>,
    objects: &mut Vec<ObservedObject>,
    now: Timestamp,
) -> Result<ObservedJobs, Error> {
    let Subject { cluster, owner, status, context, .. } = subject;
    let (stores, name) = (&context.stores, desired.name());
    objects.extend(optional(subject, &stores.cron_jobs, &name, desired.cron_job().as_ref()).await?);
    objects.extend(optional(subject, &stores.policies, &name, desired.network_policy().as_ref()).await?);
    let mut seen = ObservedJobs {
        namespace: owner.namespace.clone(),
        wants_backup: cluster.spec.backup.is_some(),
        backup_status: status.backup.clone().unwrap_or_default(),
        wants_restore: cluster.spec.bootstrap.is_some(),
        recovery_request: cluster.annotations().get(RECOVER).map(|id| truncate(id, REQUEST_MAX).to_owned()),
        recovery: status.recovery.clone(),
        ..ObservedJobs::default()
    };
    let seed = desired.seed().and_then(|job| job.metadata.name);
    let jobs = stores.jobs.filter(&owner.namespace, |job| {
        job.labels().get(CLUSTER_LABEL) == Some(&owner.name)
            && job.metadata.deletion_timestamp.is_none()
            && job.metadata.creation_timestamp >= cluster.metadata.creation_timestamp
    });
    for job in jobs {
        if job.labels().get(COMPONENT).is_some_and(|component| component == BACKUP) {
            seen.backups.push(summary(&job));
        } else if job.metadata.name == seed {
            seen.seed = Some(summary(&job));
        } else if owner.owns(&job.metadata) {
            seen.obsolete.push(summary(&job));
        }
    }
    seen.backups.sort_by(|one, other| (other.time, &other.name).cmp(&(one.time, &one.name)));
    let recorded = seen.backup_status.last_failure.as_ref().map(|failure| failure.time.0);
    let backups =
        seen.backups.iter_mut().filter(|job| job.state == JobState::Active || Some(job.time) > recorded);
    let unexplained = seen.seed.iter_mut().chain(backups).filter(|job| job.state != JobState::Succeeded);
    let unexplained: Vec<_> = unexplained.take(DIAGNOSED_MAX).collect();
    for job in unexplained {
        diagnose(subject, job, now).await?;
    }
    Ok(seen)
}

fn summary(job: &Job) -> ObservedJob {
    let mut conditions = job.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let end = conditions.find(|it| it.status == "True" && matches!(it.type_.as_str(), "Complete" | "Failed"));
    let state = match end {
        None => JobState::Active,
        Some(JobCondition { type_, .. }) if type_ == "Complete" => JobState::Succeeded,
        Some(JobCondition { message, .. }) => {
            JobState::Failed(one_line(message.as_deref().unwrap_or_default()))
        }
    };
    let time = end.and_then(|end| end.last_transition_time.clone()).or_else(|| job.creation_timestamp());
    let time = time.map(|time| time.0).unwrap_or_default();
    ObservedJob { name: job.name_any(), uid: job.uid().unwrap_or_default(), time, state }
}

/// Refines the state of `job` from its newest pod.
async fn diagnose(subject: &Subject<'_>, job: &mut ObservedJob, now: Timestamp) -> Result<(), Error> {
    let params = ListParams::default().labels(&format!("batch.kubernetes.io/controller-uid={}", job.uid));
    let pods = subject.api::<Pod>().list(&params).await;
    let pods = pods.map_err(Error::kube(format!("list the pods of Job {}", job.name)))?;
    let owned = pods.iter().filter(|pod| pod.owner_references().iter().any(|owner| owner.uid == job.uid));
    let pod = owned.max_by_key(|pod| pod.creation_timestamp());
    let state = match job.state {
        JobState::Failed(_) => pod.and_then(exit_cause).map(JobState::Failed),
        _ => start_problem(pod, since(now, job.time)).map(JobState::Stuck),
    };
    if let Some(state) = state {
        job.state = state;
    }
    Ok(())
}

fn container_state(pod: &Pod) -> Option<&ContainerState> {
    pod.status.as_ref()?.container_statuses.as_ref()?.first()?.state.as_ref()
}

/// The error in the log tail of a failed container, or else a reason such as `OOMKilled`.
fn exit_cause(pod: &Pod) -> Option<String> {
    let exit = container_state(pod)?.terminated.as_ref()?;
    let log = format!("\n{}", exit.message.as_deref().unwrap_or_default());
    let error = ["\nregistryctl: ", "\nerror: "].into_iter().find_map(|prefix| log.split_once(prefix));
    let reason = || format!("{} (exit code {})", exit.reason.as_deref().unwrap_or("Error"), exit.exit_code);
    Some(error.map_or_else(reason, |(_, error)| one_line(error)))
}

fn start_problem(pod: Option<&Pod>, age: Duration) -> Option<String> {
    let Some(pod) = pod else {
        return (age >= SCHEDULING).then(|| "it has no pod; see the events of the Job".into());
    };
    // The kubelet gives a message only for errors, not for ContainerCreating.
    if let Some(state) = container_state(pod) {
        return state.waiting.as_ref()?.message.as_deref().map(one_line);
    }
    let conditions = pod.status.as_ref()?.conditions.as_ref()?;
    let scheduled = conditions.iter().find(|it| it.type_ == "PodScheduled" && it.status == "False")?;
    scheduled.message.as_deref().filter(|_| age >= SCHEDULING).map(one_line)
}

fn one_line(text: &str) -> String {
    truncate(&text.split_whitespace().collect::<Vec<_>>().join(" "), CAUSE_MAX).to_owned()
}
