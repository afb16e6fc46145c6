//! State read from the API server.

use std::time::Duration;

use super::{Role, StatusResult};

/// Whether a named object exists, and who owns it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Presence<T> {
    /// No object has that name.
    Absent,
    /// The object's controller reference holds this cluster's UID.
    Ours(T),
    /// The object is not owned by this cluster and is never modified. Holds a description of its owner.
    Foreign(String),
    /// The object is owned by this cluster but has a `deletionTimestamp`. The operator waits, because changes
    /// applied now would be lost.
    Deleting,
}

/// The StatefulSet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedStatefulSet {
    /// UID, used as a deletion precondition.
    pub uid: String,
    /// `spec.replicas`.
    pub replicas: u32,
    /// `status.updateRevision`, or `None` if `status.observedGeneration` is out of date. Pod revisions are
    /// compared with it. `currentRevision` is ignored because it never advances under `OnDelete`.
    pub update_revision: Option<String>,
    /// Annotation `registry.dev/spec-hash` of its pod template.
    pub spec_hash: Option<String>,
    /// Annotation `kubectl.kubernetes.io/restartedAt` of its pod template.
    pub restarted_at: Option<String>,
    /// Size in the claim template, in bytes.
    pub volume_bytes: u64,
    /// The size as written in the claim template.
    pub volume_size: String,
}

/// A pod of the StatefulSet.
#[derive(Debug, Clone, PartialEq)]
pub struct ObservedPod {
    /// Pod name.
    pub name: String,
    /// The numeric suffix of the name.
    pub ordinal: u32,
    /// UID, used as a deletion precondition.
    pub uid: String,
    /// Whether the pod has a `deletionTimestamp`.
    pub deleting: bool,
    /// `status.phase`.
    pub phase: PodPhase,
    /// Whether the `Ready` condition is true.
    pub ready: bool,
    /// How long the pod has been ready, or zero if it is not.
    pub ready_for: Duration,
    /// The Kubernetes node that the pod is scheduled on.
    pub host: Option<String>,
    /// Health of that node.
    pub host_health: HostHealth,
    /// Label `registry.dev/role`.
    pub role: Option<Role>,
    /// Label `controller-revision-hash`.
    pub revision: Option<String>,
    /// Annotation `registry.dev/spec-hash`.
    pub spec_hash: Option<String>,
    /// Annotation `kubectl.kubernetes.io/restartedAt`.
    pub restarted_at: Option<String>,
    /// Why the container is waiting, if it is.
    pub waiting: Option<Waiting>,
    /// Why the pod cannot be scheduled, from its `PodScheduled` condition.
    pub unschedulable: Option<String>,
    /// The container's restart count.
    pub restarts: u32,
    /// Time since the pod was created.
    pub age: Duration,
    /// Reason of the `DisruptionTarget` condition, if it is true.
    pub disruption: Option<String>,
    /// The registry node's response to a status request.
    pub answer: StatusResult,
}

/// A pod's lifecycle phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodPhase {
    /// Not all containers have been started.
    Pending,
    /// All containers have been started.
    Running,
    /// Succeeded or failed. The StatefulSet recreates the pod.
    Ended,
    /// The kubelet is not reporting.
    Unknown,
}

/// Health of the Kubernetes node that hosts a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostHealth {
    /// The pod is not scheduled yet.
    None,
    /// The node's `Ready` condition is true.
    Ready,
    /// The node's `Ready` condition is not true.
    Unreachable,
    /// The node no longer exists.
    Gone,
    /// The operator lacks permission to read nodes.
    NotKnown,
}

/// Why a container is waiting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Waiting {
    /// Such as `ImagePullBackOff`, `ErrImagePull`, `CrashLoopBackOff`, `CreateContainerConfigError`.
    pub reason: String,
    /// Human-readable details. They may contain changing numbers, so do not copy them into a condition.
    pub message: String,
}

/// A claim created from the StatefulSet's claim template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedClaim {
    /// Name: `data-NAME-ORDINAL`.
    pub name: String,
    /// The numeric suffix of the name.
    pub ordinal: u32,
    /// UID, used as a deletion precondition.
    pub uid: String,
    /// Whether the claim has a `deletionTimestamp`. It is removed once its pod is gone.
    pub deleting: bool,
    /// UIDs of the owning registry clusters, including deleted ones. Kubernetes deletes the claim after its
    /// last owner.
    pub owners: Vec<String>,
    /// Whether the claim has the annotations that stop Argo CD from pruning it.
    pub prune_protected: bool,
    /// State of the bound volume.
    pub volume: Volume,
    /// Requested size in bytes.
    pub asked_bytes: u64,
    /// Actual capacity in bytes, or 0 if the claim is unbound.
    pub actual_bytes: u64,
    /// Whether the storage class allows expansion. `None` if there is no class or the operator cannot read
    /// it.
    pub can_grow: Option<bool>,
    /// Time since the API server rejected an expansion, for example because of a quota. `None` if this
    /// process has seen no rejection.
    pub growth_refused: Option<Duration>,
    /// Why the last expansion failed, from the claim's conditions.
    pub resize_trouble: Option<String>,
}

/// State of a claim's volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Volume {
    /// No volume is bound yet.
    Unbound,
    /// The volume exists, as far as Kubernetes knows.
    Bound,
    /// The claim's phase is Lost, or its PersistentVolume is gone.
    Lost,
    /// The PersistentVolume's node affinity has matched no existing node for a minute. The delay allows a
    /// node to re-register.
    HostGone,
}

/// Disruption budgets that select the pods.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ObservedBudget {
    /// Whether this cluster owns the budget that is named after it.
    pub is_ours: bool,
    /// Whether the cluster's own budget is being deleted.
    pub deleting: bool,
    /// Whether a budget with that name exists but is not owned by this cluster.
    pub is_foreign: bool,
    /// `spec.minAvailable` of the cluster's own budget, if it is a number.
    pub min_available: Option<u32>,
    /// The `registry.dev/learners` annotation: the sorted, comma-separated UIDs of the pods labeled as
    /// learners when the budget was last written. The disruption controller does not notice that a pod has
    /// left the selector until the budget is written again.
    pub learners: Option<String>,
    /// Names of other budgets that select this cluster's pods. Evictions fail if two budgets select a pod.
    pub others: Vec<String>,
}

/// One of the objects that are applied together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedObject {
    /// Kind and name, such as `Service a-peers`.
    pub label: String,
    /// Whether the object exists. `Ours(true)` means that it is up to date, and `Ours(false)` that applying
    /// it would change it. For the StatefulSet, the comparison ignores `replicas`, `restartedAt` and the
    /// claim template, which have their own steps.
    pub presence: Presence<bool>,
}

/// A write that the API server rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedRefusal {
    /// The API server's message.
    pub why: String,
    /// Time since the rejection.
    pub ago: Duration,
}

impl ObservedRefusal {
    /// Delay before a rejected write is retried. No event signals that a policy or permission has changed.
    const RETRY_DELAY: Duration = Duration::from_secs(30);

    /// How long a rejection is reported unless it recurs. This covers one retry and its response, so an older
    /// rejection concerns an object that is no longer wanted.
    pub const TOLD_FOR: Duration = Duration::from_secs(90);

    /// Whether the write must not be retried yet.
    pub fn holds(&self) -> bool {
        self.ago < Self::RETRY_DELAY
    }
}
