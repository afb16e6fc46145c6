//! Backup status and health. The CronJob does the scheduling, so there is nothing to decide.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::crd::backup::{BackupResult, BackupStatus};
use crate::crd::reason::BackupHealthy;
use crate::crd::status::Explanation;
use crate::observed::{JobState, ObservedJob, ObservedJobs};

/// The latest results, which outlive their Jobs, and the condition. `None` without `spec.backup`.
pub(super) fn report(jobs: &ObservedJobs) -> Option<(BackupStatus, Explanation<BackupHealthy>)> {
    if !jobs.wants_backup {
        return None;
    }
    let mut status = jobs.backup_status.clone();
    for job in &jobs.backups {
        let (last, message) = match &job.state {
            JobState::Succeeded => (&mut status.last_success, None),
            JobState::Failed(cause) => (&mut status.last_failure, Some(cause.clone())),
            JobState::Active | JobState::Stuck(_) => continue,
        };
        if last.as_ref().is_none_or(|last| last.time.0 < job.time) {
            *last = Some(BackupResult { job: job.name.clone(), time: Time(job.time), message });
        }
    }
    let health = health(&status, &jobs.backups);
    Some((status, health))
}

fn health(status: &BackupStatus, jobs: &[ObservedJob]) -> Explanation<BackupHealthy> {
    let success = status.last_success.as_ref();
    let is_current = |time| success.is_none_or(|success| success.time.0 <= time);
    let stuck = jobs.iter().filter(|job| matches!(job.state, JobState::Stuck(_)) && is_current(job.time));
    if let Some(problem) = stuck.max_by_key(|job| job.time).and_then(ObservedJob::problem) {
        return Explanation::new(BackupHealthy::BackupFailed, problem);
    }
    match (&status.last_failure, success) {
        (Some(BackupResult { job, time, message }), _) if is_current(time.0) => {
            let cause = message.as_deref().unwrap_or_default();
            Explanation::new(BackupHealthy::BackupFailed, format!("Job {job} failed: {cause}"))
        }
        (_, Some(BackupResult { job, .. })) => {
            Explanation::new(BackupHealthy::BackupSucceeded, format!("Job {job} saved and verified a backup"))
        }
        _ => Explanation::new(BackupHealthy::NoBackupYet, "no backup has finished yet"),
    }
}
