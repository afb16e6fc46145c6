//! The operator's actions. Each step makes one durable change, after which the cluster is observed again.

use std::fmt;

use registry_proto::internal::ClusterSettings;

use crate::crd::recovery::Phase;
use crate::observed::{LogId, Role};

/// The StatefulSet fields that a step chooses. All others are derived from the spec.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetShape {
    /// `spec.replicas`.
    pub replicas: u32,
    /// Size in the claim template. The template is immutable, so an existing StatefulSet keeps its size.
    pub volume_size: String,
    /// The `kubectl.kubernetes.io/restartedAt` annotation to carry over to a recreated StatefulSet. A
    /// separate field manager writes it once. `None` leaves it unchanged.
    pub restarted_at: Option<String>,
}

/// A single action.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// Apply all objects except the budget, using forced server-side apply. This is idempotent, so it counts
    /// as one step.
    ApplyObjects {
        /// The shape of the StatefulSet.
        set: SetShape,
    },
    /// Record the cluster ID and the initial members in the status, before bootstrapping with that ID.
    RecordBootstrap {
        /// UUID.
        cluster_id: String,
        /// Names of all voters, sorted by ordinal.
        pods: Vec<String>,
    },
    /// Bootstrap the cluster with these pods as voters. The request goes to the pod with ordinal 0.
    Initialize {
        /// UUID, as recorded.
        cluster_id: String,
        /// Names of all voters, sorted by ordinal.
        pods: Vec<String>,
    },
    /// Assign a Raft ID to a pod's node and add it as a learner.
    Admit {
        /// The leader's pod, which receives the request.
        leader: String,
        /// The pod to admit.
        pod: String,
        /// The observed membership, as a precondition.
        expected: LogId,
    },
    /// Promote learners and remove the voters that they replace, in one change.
    Promote {
        /// The leader's pod, which receives the request.
        leader: String,
        /// Raft IDs to promote.
        raft_ids: Vec<u64>,
        /// Raft IDs to remove.
        replaced: Vec<u64>,
        /// The observed membership, as a precondition.
        expected: LogId,
    },
    /// Permanently remove members, in one change.
    Remove {
        /// The leader's pod, which receives the request.
        leader: String,
        /// Raft IDs to remove.
        raft_ids: Vec<u64>,
        /// The observed membership, as a precondition.
        expected: LogId,
    },
    /// Transfer leadership to another voter.
    Transfer {
        /// The leader's pod, which receives the request.
        leader: String,
        /// Raft ID of the new leader.
        to: u64,
        /// The observed membership, as a precondition.
        expected: LogId,
    },
    /// Replace the replicated settings.
    UpdateSettings {
        /// The leader's pod, which receives the request.
        leader: String,
        /// The observed settings version, as a precondition.
        expected_version: u64,
        /// The complete new settings.
        settings: Box<ClusterSettings>,
    },
    /// Set the label `registry.dev/role` of a pod (field manager `registry-operator-role`).
    RelabelPod {
        /// Pod name.
        name: String,
        /// Pod UID. A different pod with the same name is not modified.
        uid: String,
        /// The new label value.
        role: Role,
    },
    /// Write the disruption budget, which also makes the disruption controller recount.
    WriteBudget {
        /// `spec.minAvailable`. The budget selects this cluster's voters.
        min_available: u32,
        /// Annotation `registry.dev/learners`.
        learners: String,
    },
    /// Delete the cluster's own disruption budget.
    DeleteBudget,
    /// Delete a pod gracefully, with its UID as precondition. Uses an eviction if the disruption budget
    /// allows one.
    DeletePod {
        /// Pod name.
        name: String,
        /// Pod UID.
        uid: String,
    },
    /// Delete a claim with its UID as precondition.
    DeleteClaim {
        /// Claim name.
        name: String,
        /// Claim UID.
        uid: String,
    },
    /// Make the cluster a claim's owner, so that Kubernetes deletes the claim with it, or remove all cluster
    /// owners.
    OwnClaim {
        /// Claim name.
        name: String,
        /// Claim UID.
        uid: String,
        /// Whether the cluster should own the claim.
        owned: bool,
    },
    /// Annotate a claim so that Argo CD does not prune it.
    ProtectClaim {
        /// Claim name.
        name: String,
        /// Claim UID.
        uid: String,
    },
    /// Request a larger volume.
    GrowClaim {
        /// Claim name.
        name: String,
        /// Claim UID.
        uid: String,
        /// The new size.
        size: String,
    },
    /// Delete the StatefulSet, with its UID as precondition, and orphan its pods. It is applied again
    /// immediately or by the next reconcile.
    RecreateSet {
        /// StatefulSet UID.
        uid: String,
        /// The shape of the new StatefulSet.
        set: SetShape,
    },
    /// Write the next phase of a recovery to the status, before acting on it.
    RecordRecovery {
        /// The new phase.
        phase: Phase,
    },
    /// Create the restore or recovery Job.
    CreateJob {
        /// The pod whose volume the Job writes.
        pod: String,
    },
    /// Delete a restore or recovery Job, with its UID as precondition.
    DeleteJob {
        /// Job name.
        name: String,
        /// Job UID.
        uid: String,
    },
    /// Change the number of pods.
    Scale {
        /// The shape with the new replica count.
        set: SetShape,
    },
}

impl Step {
    /// A stable identifier for metrics, logs, events and crash points.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::ApplyObjects { .. } => "apply-objects",
            Self::RecordBootstrap { .. } => "record-bootstrap",
            Self::Initialize { .. } => "initialize",
            Self::Admit { .. } => "admit",
            Self::Promote { .. } => "promote",
            Self::Remove { .. } => "remove",
            Self::Transfer { .. } => "transfer",
            Self::UpdateSettings { .. } => "update-settings",
            Self::RelabelPod { .. } => "relabel-pod",
            Self::WriteBudget { .. } => "write-budget",
            Self::DeleteBudget => "delete-budget",
            Self::DeletePod { .. } => "delete-pod",
            Self::DeleteClaim { .. } => "delete-claim",
            Self::OwnClaim { .. } => "own-claim",
            Self::ProtectClaim { .. } => "protect-claim",
            Self::GrowClaim { .. } => "grow-claim",
            Self::RecreateSet { .. } => "recreate-set",
            Self::RecordRecovery { .. } => "record-recovery",
            Self::CreateJob { .. } => "create-job",
            Self::DeleteJob { .. } => "delete-job",
            Self::Scale { .. } => "scale",
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ApplyObjects { set } => write!(f, "apply all objects, with {} pods", set.replicas),
            Self::RecordBootstrap { cluster_id, .. } => write!(f, "record cluster ID {cluster_id}"),
            Self::Initialize { cluster_id, pods } => {
                write!(f, "bootstrap cluster {cluster_id} with {}", pods.join(", "))
            }
            Self::Admit { pod, .. } => write!(f, "admit {pod} as a learner"),
            Self::Promote { raft_ids, replaced, .. } if replaced.is_empty() => {
                write!(f, "promote members {raft_ids:?} to voters")
            }
            Self::Promote { raft_ids, replaced, .. } => {
                write!(f, "promote members {raft_ids:?} to replace {replaced:?}")
            }
            Self::Remove { raft_ids, .. } => write!(f, "remove members {raft_ids:?}"),
            Self::Transfer { to, .. } => write!(f, "transfer leadership to member {to}"),
            Self::UpdateSettings { .. } => write!(f, "update the cluster settings"),
            Self::RelabelPod { name, role, .. } => write!(f, "label pod {name} as {}", role.as_str()),
            Self::WriteBudget { min_available, .. } => {
                write!(f, "write the disruption budget with minAvailable {min_available}")
            }
            Self::DeleteBudget => write!(f, "delete the disruption budget"),
            Self::DeletePod { name, .. } => write!(f, "delete pod {name}"),
            Self::DeleteClaim { name, .. } => write!(f, "delete claim {name}"),
            Self::OwnClaim { name, owned: true, .. } => {
                write!(f, "mark claim {name} for deletion with the cluster")
            }
            Self::OwnClaim { name, .. } => write!(f, "mark claim {name} as retained"),
            Self::ProtectClaim { name, .. } => write!(f, "protect claim {name} from pruning"),
            Self::GrowClaim { name, size, .. } => write!(f, "expand claim {name} to {size}"),
            Self::RecreateSet { .. } => write!(f, "recreate the StatefulSet without restarting its pods"),
            Self::RecordRecovery { phase } => write!(f, "record recovery phase {phase:?}"),
            Self::CreateJob { pod } => write!(f, "create a Job that prepares the volume of {pod}"),
            Self::DeleteJob { name, .. } => write!(f, "delete Job {name}"),
            Self::Scale { set } => write!(f, "scale to {} pods", set.replicas),
        }
    }
}
