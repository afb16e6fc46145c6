//! The state observed in one reconcile, as plain data. It is the only input of [`plan`](crate::plan).
//!
//! Little of it is carried over between reconciles. [`PreviousStatus`] supplies timestamps and the cluster ID
//! chosen at bootstrap, but never the membership. Rejected writes, and how long a volume has had no host, are
//! tracked in memory only: after a restart, the operator retries the writes and restarts the timers.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;

mod compat;
mod jobs;
mod kubernetes;
mod members;

#[doc(hidden)]
pub use compat::*;
pub use jobs::{JobState, ObservedJob, ObservedJobs};
pub use kubernetes::{
    HostHealth, ObservedBudget, ObservedClaim, ObservedObject, ObservedPod, ObservedRefusal,
    ObservedStatefulSet, PodPhase, Presence, Volume, Waiting,
};
pub use members::{
    LeaderReport, LogId, MemberPhase, NodeReport, NodeState, ObservedMember, ObservedMembership,
    ObservedSettings, StatusResult,
};

/// A member's role, which is also the value of its pod's `registry.dev/role` label.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// A voter. The disruption budget covers its pod.
    Voter,
    /// A non-voter. Its pod may always be evicted.
    Learner,
}

impl Role {
    /// The label value.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::Learner => "learner",
        }
    }
}

/// The state of one cluster, as observed in one reconcile.
#[derive(Debug, Clone)]
pub struct Observed {
    /// Time of the observation.
    pub now: Timestamp,
    /// The desired state.
    pub spec: DesiredSpec,
    /// The StatefulSet.
    pub set: Presence<ObservedStatefulSet>,
    /// Pods of the StatefulSet, including those orphaned by recreating it. Unordered.
    pub pods: Vec<ObservedPod>,
    /// Claims created from the claim template, including those without a pod.
    pub claims: Vec<ObservedClaim>,
    /// Disruption budgets that select the pods.
    pub budget: ObservedBudget,
    /// The objects that are applied together: Services, ConfigMap, token, ServiceAccount, NetworkPolicy and
    /// the StatefulSet. Excludes the disruption budget.
    pub objects: Vec<ObservedObject>,
    /// Messages of the StatefulSet's recent `FailedCreate` events, newest first. Each names the pod or claim.
    /// Empty once all pods exist.
    pub failed_creates: Vec<String>,
    /// Writes that the API server rejected, keyed by [`ObservedObject::label`].
    pub refusals: BTreeMap<String, ObservedRefusal>,
    /// Backups, restore and recovery.
    pub jobs: ObservedJobs,
    /// The status stored by the previous reconcile.
    pub before: PreviousStatus,
    /// A UUID generated for this reconcile. It becomes the cluster ID if bootstrap starts now.
    pub new_cluster_id: String,
}

/// The validated spec, with defaults applied.
#[derive(Debug, Clone)]
pub struct DesiredSpec {
    /// `metadata.generation` of the spec.
    pub generation: i64,
    /// Cluster name. Pods are named `NAME-ORDINAL`.
    pub name: String,
    /// The validation error, if any, which suspends all changes. CEL rejects invalid specs, but an old object
    /// may violate a newer rule.
    pub invalid: Option<String>,
    /// Whether the object is being deleted, in which case no new work starts.
    pub deleting: bool,
    /// Whether changes are suspended.
    pub paused: bool,
    /// Number of voters: 1, 3, 5 or 7.
    pub replicas: u32,
    /// Size of each volume in bytes.
    pub volume_bytes: u64,
    /// The volume size as written in the spec.
    pub volume_size: String,
    /// Whether scaling down deletes the claims of the removed pods.
    pub deletes_claims: bool,
    /// The cluster's UID if its claims are deleted with it. `None` if they are retained.
    pub claim_owner: Option<String>,
    /// Whether a disruption budget is wanted.
    pub wants_budget: bool,
    /// How long all members must be continuously caught up and ready before the next pod is deleted.
    pub settle: Duration,
    /// How long a step may make no progress before it is reported (`update.progressDeadlineSeconds`).
    pub progress_deadline: Duration,
    /// `raft.electionTimeoutMax`, which determines how recent the leader's quorum contact must be.
    pub election_timeout: Duration,
    /// Whether `image` is unset and this operator's default differs from the recorded image.
    pub newer_default_image: bool,
}

/// The stored status, used for reporting and timestamps. The plan must be correct without it, except that a
/// bootstrap in progress continues with the recorded cluster ID.
#[derive(Debug, Clone, Default)]
pub struct PreviousStatus {
    /// `status.clusterID`.
    pub cluster_id: Option<String>,
    /// `status.bootstrapped`.
    pub bootstrapped: bool,
    /// Status of the `Available` condition, or `None` if it was absent.
    pub available: Option<bool>,
    /// The reason of each condition, keyed by condition type. A changed reason emits an event.
    pub reasons: BTreeMap<String, String>,
    /// `status.operation`.
    pub operation: Option<PreviousOperation>,
}

/// An operation in progress, as stored in the status.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreviousOperation {
    /// A reason of the `Progressing` condition.
    pub kind: String,
    /// The affected pod.
    pub target: Option<String>,
    /// The kind of the current step, or `wait`.
    pub step: String,
    /// When the current step started.
    pub started_at: Timestamp,
}

impl Observed {
    /// The existing pods, sorted by ordinal.
    pub fn pods_in_order(&self) -> Vec<&ObservedPod> {
        let mut pods: Vec<&ObservedPod> = self.pods.iter().collect();
        pods.sort_by_key(|pod| pod.ordinal);
        pods
    }

    /// The pod with this ordinal.
    pub fn pod(&self, ordinal: u32) -> Option<&ObservedPod> {
        self.pods.iter().find(|pod| pod.ordinal == ordinal)
    }

    /// The claim with this ordinal.
    pub fn claim(&self, ordinal: u32) -> Option<&ObservedClaim> {
        self.claims.iter().find(|claim| claim.ordinal == ordinal)
    }

    /// The name of the pod with this ordinal, which is also its member name.
    pub fn pod_name(&self, ordinal: u32) -> String {
        format!("{}-{ordinal}", self.spec.name)
    }

    /// Parses the ordinal from the name of one of this cluster's pods or members.
    pub fn ordinal_of(&self, pod_name: &str) -> Option<u32> {
        let digits = pod_name.strip_prefix(&self.spec.name)?.strip_prefix('-')?;
        let ordinal: u32 = digits.parse().ok()?;
        (self.pod_name(ordinal) == pod_name).then_some(ordinal)
    }

    /// Whether writes to the labeled object are backing off after a rejection by the API server.
    pub fn is_refused(&self, label: &str) -> bool {
        self.refusals.get(label).is_some_and(ObservedRefusal::holds)
    }

    /// The label of the object of this kind that is named after the cluster.
    pub fn label(&self, kind: &str) -> String {
        format!("{kind} {}", self.spec.name)
    }

    /// The StatefulSet, if this cluster owns it and it is not being deleted.
    pub fn own_set(&self) -> Option<&ObservedStatefulSet> {
        match &self.set {
            Presence::Ours(set) => Some(set),
            _ => None,
        }
    }
}

/// Time elapsed since `then`, or zero if the clock went backwards.
pub fn since(now: Timestamp, then: Timestamp) -> Duration {
    Duration::try_from(now.duration_since(then)).unwrap_or_default()
}
