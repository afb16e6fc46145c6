//! The state of backups, restore and recovery.

use jiff::Timestamp;

use crate::crd::backup::BackupStatus;
use crate::crd::recovery::RecoveryStatus;

/// Jobs of a cluster, the requests for them and their recorded results.
#[derive(Debug, Clone, Default)]
pub struct ObservedJobs {
    /// Namespace of the cluster.
    pub namespace: String,
    /// Whether `spec.backup` is set.
    pub wants_backup: bool,
    /// Scheduled and on-demand backup Jobs.
    pub backups: Vec<ObservedJob>,
    /// `status.backup`.
    pub backup_status: BackupStatus,
    /// Whether `spec.bootstrap.restore` is set.
    pub wants_restore: bool,
    /// The value of the recovery annotation.
    pub recovery_request: Option<String>,
    /// `status.recovery`.
    pub recovery: RecoveryStatus,
    /// The restore or recovery Job for the current spec and status.
    pub seed: Option<ObservedJob>,
    /// All other restore and recovery Jobs.
    pub obsolete: Vec<ObservedJob>,
}

/// A Job that is not being deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedJob {
    /// Job name.
    pub name: String,
    /// Job UID.
    pub uid: String,
    /// Completion time, or creation time if the Job has not finished.
    pub time: Timestamp,
    /// Progress.
    pub state: JobState,
}

/// Progress of a Job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JobState {
    /// Starting or running.
    Active,
    /// Its pod cannot start, for this reason.
    Stuck(String),
    /// Finished successfully.
    Succeeded,
    /// Out of retries or time, for this reason.
    Failed(String),
}

impl ObservedJob {
    /// A message that names the Job and the cause, if it is stuck or has failed.
    pub(crate) fn problem(&self) -> Option<String> {
        match &self.state {
            JobState::Active | JobState::Succeeded => None,
            JobState::Stuck(cause) => Some(format!("Job {} cannot start: {cause}", self.name)),
            JobState::Failed(cause) => Some(format!("Job {} failed: {cause}", self.name)),
        }
    }
}
