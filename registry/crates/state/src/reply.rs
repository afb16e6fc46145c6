//! What a command answers: one variant per operation, or a rejection.

use std::sync::Arc;

use smol_str::SmolStr;

use crate::ids::{LeaseId, RaftId, Revision, ServiceKey};
use crate::instance::InstanceRecord;
use crate::overrides::Override;
use crate::validate::Violation;

/// What Register did. The numbers are those of `registry.v1.RegisterOutcome`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum RegisterOutcome {
    /// Not known; never made.
    Unspecified = 0,
    /// The instance was not there and is now.
    Created = 1,
    /// Same owner, other content.
    Updated = 2,
    /// Same owner, same content.
    Renewed = 3,
    /// Another owner held the instance and has been fenced off.
    Replaced = 4,
}

/// What became of one registration of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchEntry {
    /// Its id.
    pub instance_id: SmolStr,
    /// Its fencing token.
    pub incarnation: u64,
    /// What the call did to it.
    pub outcome: RegisterOutcome,
}

/// The answer of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// InitCluster.
    Initialized {
        /// True if the cluster had been founded before, with the same id.
        already: bool,
    },
    /// Register.
    Registered {
        /// The instance as it stands.
        instance: Arc<InstanceRecord>,
        /// The lease to renew.
        lease_id: LeaseId,
        /// The fencing token.
        incarnation: u64,
        /// What the call did.
        outcome: RegisterOutcome,
    },
    /// BatchRegister.
    BatchRegistered {
        /// One per registration, in the order of the request.
        results: Vec<BatchEntry>,
        /// The lease that keeps them all.
        lease_id: LeaseId,
    },
    /// Deregister.
    Deregistered {
        /// Number of instances removed.
        removed: u32,
    },
    /// SetState, ReportCheck, SetMaintenance, PutCheck and DeleteCheck.
    StateSet {
        /// Number of instances that changed.
        changed: u32,
        /// For SetState, the number of the instances named whose state an override hides.
        overridden: u32,
    },
    /// Drain.
    Drained {
        /// The revision for which watches have to be awaited: that of the change.
        revision: Revision,
        /// Services of the instances, for AwaitWatches; sorted.
        services: Vec<Arc<ServiceKey>>,
    },
    /// SetOverride.
    OverrideSet {
        /// The override as it stands.
        operator_override: Arc<Override>,
        /// True if the instance is registered now.
        registered: bool,
    },
    /// ClearOverride.
    OverrideCleared {
        /// False = there was none.
        cleared: bool,
    },
    /// TickOverrides.
    OverridesTicked {
        /// Number of overrides whose remaining time was taken over.
        updated: u32,
    },
    /// EndOverrides.
    OverridesEnded {
        /// Number of overrides that ended.
        ended: u32,
    },
    /// Protect.
    Protected {
        /// Number of leases that the guard keeps from now on.
        leases: u32,
        /// Number of their instances.
        instances: u32,
    },
    /// Unprotect.
    Unprotected {
        /// Number of leases that the guard no longer keeps.
        leases: u32,
        /// Number of their instances.
        instances: u32,
    },
    /// EndProtection.
    ProtectionEnded {
        /// Number of instances that the guard no longer keeps.
        ended: u32,
    },
    /// GuardTick.
    GuardTicked {
        /// Number of instances that the guard no longer keeps.
        ended: u32,
    },
    /// Expire.
    Expired {
        /// Number of leases that ended.
        leases: u32,
        /// Number of instances removed.
        instances: u32,
        /// Number of leases left alone: because of another version, the guard that keeps them, or the bound of an entry.
        skipped: u32,
    },
    /// UpdateChecks.
    ChecksUpdated {
        /// Number of checks that changed.
        updated: u32,
        /// Number of instances removed.
        removed: u32,
    },
    /// AddMember.
    MemberAdded {
        /// The id of the member.
        raft_id: RaftId,
        /// True if the disk was known and nothing changed.
        already: bool,
    },
    /// RemoveMembers.
    MembersRemoved {
        /// Ids that were members and are no more.
        removed: Vec<RaftId>,
    },
    /// UpdateSettings.
    SettingsUpdated {
        /// Version of the settings now.
        version: u64,
    },
    /// RaiseFeatureLevel.
    FeatureLevelRaised {
        /// The level after the command.
        level: u32,
    },
    /// ChangeAccess.
    AccessChanged {
        /// False if the command had no effect.
        changed: bool,
    },
    /// Nothing was changed.
    Rejected(Rejection),
}

/// Why a command changed nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejection {
    /// Why.
    pub reason: Reason,
    /// Position of the entry of a batch that was refused.
    pub index: Option<u32>,
}

impl From<Reason> for Rejection {
    fn from(reason: Reason) -> Self {
        Self { reason, index: None }
    }
}

/// A quota or fixed bound that is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum Quota {
    /// Not known; never made.
    Unspecified = 0,
    /// Instances of the cluster.
    Instances = 1,
    /// Services of the cluster that have instances.
    Services = 2,
    /// Instances of one service.
    InstancesPerService = 3,
    /// Overrides of the cluster.
    Overrides = 4,
    /// Bytes of user data of the cluster.
    UserDataBytes = 5,
    /// Instances of one lease.
    InstancesPerLease = 6,
    /// Members of the cluster.
    Members = 7,
    /// Instances of one namespace.
    NamespaceInstances = 8,
    /// Bytes of user data of one namespace.
    NamespaceBytes = 9,
    /// Policies of the cluster.
    Policies = 10,
    /// Total size of all policies.
    PolicyBytes = 11,
    /// Static tokens of the cluster.
    Tokens = 12,
    /// Configured namespace quotas.
    NamespaceQuotas = 13,
}

impl Quota {
    /// Its name in errors: the key in `ClusterSettings.quotas`, or that of the fixed bound.
    pub fn name(self) -> &'static str {
        match self {
            Quota::Unspecified => "unspecified",
            Quota::Instances => "instances",
            Quota::Services => "services",
            Quota::InstancesPerService => "instances_per_service",
            Quota::Overrides => "overrides",
            Quota::UserDataBytes => "user_data_bytes",
            Quota::InstancesPerLease => "instances_per_lease",
            Quota::Members => "members",
            Quota::NamespaceInstances => "namespace_instances",
            Quota::NamespaceBytes => "namespace_bytes",
            Quota::Policies => "policies",
            Quota::PolicyBytes => "policy_bytes",
            Quota::Tokens => "tokens",
            Quota::NamespaceQuotas => "namespace_quotas",
        }
    }
}

/// Why a command was refused. The names are those of `registry.v1.ErrorReason` and
/// `registry.internal.v1.PeerErrorReason`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    /// Fields break a rule.
    #[error("{}", crate::validate::join(.0))]
    InvalidField(Vec<Violation>),
    /// The request id was used before with other content.
    #[error("request_id was already used for a different request; use a new serial for each write")]
    RequestIdReused,
    /// The serial is older than what is remembered of the client.
    #[error(
        "results for serials below {floor} are no longer stored; check the current state and use a new serial"
    )]
    RequestSuperseded {
        /// Lowest serial that can be told.
        floor: u64,
    },
    /// The client is not known and the serial is not 1.
    #[error("unknown client session; use a new client ID and start at serial 1")]
    SessionUnknown,
    /// The write took effect earlier, and what it registered has gone or been replaced since.
    #[error(
        "the registration succeeded but has since been removed or replaced; register again with a new serial"
    )]
    RegistrationGone,
    /// No such instance is registered.
    #[error("instance not found")]
    InstanceNotFound,
    /// The lease is not open.
    #[error("lease expired or not found; register again")]
    LeaseExpired,
    /// Another owner registered the instance since.
    #[error("instance was replaced by another owner (incarnation {current})")]
    StaleIncarnation {
        /// Incarnation of the present owner.
        current: u64,
    },
    /// A quota is full.
    #[error("quota `{}` exceeded (limit {limit})", .quota.name())]
    QuotaExceeded {
        /// Which.
        quota: Quota,
        /// Its value.
        limit: u64,
    },
    /// The cluster has not been founded.
    #[error("the cluster is not initialized")]
    NotInitialized,
    /// The cluster was founded under another id.
    #[error("the cluster is already initialized with ID {cluster_id}")]
    AlreadyInitialized {
        /// Its id.
        cluster_id: SmolStr,
    },
    /// The settings are not of the version that the caller expected.
    #[error("the settings have changed (now version {version}); read them and retry")]
    SettingsChanged {
        /// Their version.
        version: u64,
    },
    /// Somebody else decides about members.
    #[error("members are managed by {owner:?}")]
    MembershipOwned {
        /// Who.
        owner: crate::settings::MembershipOwner,
    },
    /// The disk was a member and has been removed for good.
    #[error("the data directory belongs to removed member {raft_id}; start with an empty directory")]
    MemberRemoved {
        /// The id that it had.
        raft_id: RaftId,
    },
    /// A static token has the same name or hash.
    #[error("the token already exists; revoke it first or choose another name")]
    TokenExists,
}
