//! The leader's membership controller: admission, promotion, replacement and removal (P/N4 to P/N7).
//!
//! `plan` derives the next step from durable state, and [`Membership::run`] executes one step at a time.
//! Administrative requests take the same lock, so a leader has at most one change in flight. Raft's
//! compare-and-set excludes other leaders.
//!
//! Adding a member takes four durable steps: allocate an ID, persist it on the node, add a learner, promote
//! it. Removal takes three: demote, tombstone the ID, remove the learner. A new leader can resume after any
//! of them.

mod access;
pub(crate) mod admit;
mod change;
mod client;
mod observe;
mod plan;
mod reconcile;
mod steps;
mod target;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use registry_proto::internal::PeerErrorReason as R;
use registry_state::{Command, MembershipOwner, Operation, Quota, Reason, Reply};
use tokio::time::{Instant, timeout_at};

pub use self::admit::Admitted;
pub use self::change::{Changed, Promotion, TransferRequest};
pub use self::client::{AdmissionClient, LocalIdentity};
use self::observe::{Observations, Sample};
pub use self::plan::{Step, StepReason, View};
use crate::cluster::health::MemberHealth;
use crate::error::peer::PeerError;
use crate::metrics::Metrics;
use crate::process::crash_point::CrashPoint;
use crate::process::environment::{Clock, Environment};
use crate::raft::{
    ChangeError, Consensus, Leadership, LogPosition, Membership as RaftMembership, ProposeError, Published,
    ReadIndexError,
};
use crate::thread_safe::ThreadSafe;

/// Timeout of one change. A joint change commits two entries.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The membership controller, shared by all clones.
#[derive(Clone)]
pub struct Membership {
    shared: Arc<ThreadSafe<Shared>>,
}

struct Shared {
    consensus: Consensus,
    health: MemberHealth,
    client: AdmissionClient,
    clock: Arc<dyn Clock>,
    crash: CrashPoint,
    metrics: Metrics,
    /// Serializes changes of the Raft membership.
    change_lock: tokio::sync::Mutex<()>,
    /// Serializes the name check and ID allocation.
    admission: tokio::sync::Mutex<()>,
    observations: Mutex<Observations>,
    progress: Mutex<Progress>,
}

/// The controller's activity, as shown in status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// The step in progress; empty when idle.
    pub step: String,
    /// The last failure under the current leadership; empty if none.
    pub trouble: String,
}

/// A leadership that a quorum has just confirmed, with the state at that point.
struct ConfirmedLeadership {
    leadership: Leadership,
    published: Arc<Published>,
}

impl fmt::Debug for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Membership").field("progress", &self.progress()).finish_non_exhaustive()
    }
}

impl Membership {
    /// Creates the controller. It is idle until [`run`](Self::run).
    pub fn new(
        consensus: Consensus,
        health: MemberHealth,
        client: AdmissionClient,
        environment: &Environment,
        metrics: Metrics,
    ) -> Self {
        let shared = Shared {
            consensus,
            health,
            client,
            clock: environment.clock.clone(),
            crash: environment.crash.clone(),
            metrics,
            change_lock: tokio::sync::Mutex::default(),
            admission: tokio::sync::Mutex::default(),
            observations: Mutex::default(),
            progress: Mutex::default(),
        };
        Self { shared: Arc::new(ThreadSafe::new(shared)) }
    }

    /// The current step and the last failure.
    pub fn progress(&self) -> Progress {
        self.shared.progress.lock().clone()
    }

    /// How long this leader has seen a member caught up. `None` if it is not caught up.
    pub fn caught_up_for(&self, raft_id: u64) -> Option<Duration> {
        self.shared.observations.lock().caught_up_for(raft_id)
    }

    /// The Raft handle.
    pub fn consensus(&self) -> &Consensus {
        &self.shared.consensus
    }

    /// The leader's probe results.
    pub fn health(&self) -> &MemberHealth {
        &self.shared.health
    }

    /// Builds the planner's input.
    fn view(&self, leadership: Leadership) -> View {
        let published = self.shared.consensus.published();
        let sample = Sample {
            status: &self.shared.consensus.status(),
            state: &published.state,
            reports: &self.shared.health.reports(),
            lease: self.shared.consensus.lease(),
            now: Instant::now(),
        };
        self.shared.observations.lock().view(leadership, sample)
    }

    /// A NOT_LEADER error that names the leader, if one is known.
    fn not_leader(&self) -> PeerError {
        let status = self.shared.consensus.status();
        let leader =
            status.leader.and_then(|id| status.membership.members.get(&id).map(|member| (id, member)));
        PeerError::not_leader(leader.map(|(id, member)| (id, member.peer_endpoint.as_str())))
    }

    /// Confirms this node's leadership with a quorum, and waits until its state includes all committed
    /// entries.
    async fn confirm_leadership(&self, deadline: Instant) -> Result<ConfirmedLeadership, PeerError> {
        let confirmed = self.shared.consensus.read_index(deadline).await;
        let index = confirmed.map_err(|error| match error {
            ReadIndexError::NotLeader { .. } => self.not_leader(),
            ReadIndexError::NoQuorum => no_quorum(),
            ReadIndexError::Stopped => stopped(),
        })?;
        let published = self.shared.consensus.published();
        if published.state.cluster_id().is_none() {
            return Err(PeerError::new(
                R::NotInitialized,
                "cluster bootstrap is in progress; retry the request",
            ));
        }
        Ok(ConfirmedLeadership { leadership: index.leadership, published })
    }

    /// Acquires the lock that serializes membership changes.
    async fn lock_changes(&self, deadline: Instant) -> Result<tokio::sync::MutexGuard<'_, ()>, PeerError> {
        let change_lock = timeout_at(deadline, self.shared.change_lock.lock()).await;
        change_lock.map_err(|_| {
            PeerError::new(R::Overloaded, "another membership change is in progress; retry the request")
        })
    }

    /// Proposes a command, fenced by `leadership`.
    async fn write(&self, leadership: Leadership, operation: Operation) -> Result<Reply, PeerError> {
        let proposed_at_unix_ms = self.shared.clock.unix_ms();
        let command = Command { proposed_at_unix_ms, request: None, operation };
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let outcome = self.shared.consensus.propose_as(leadership, &command, deadline).await;
        let outcome = outcome.map_err(|error| match error {
            ProposeError::NotLeader { .. } => self.not_leader(),
            ProposeError::NoQuorum => no_quorum(),
            ProposeError::Overloaded => {
                PeerError::new(R::Overloaded, "too many pending proposals; retry the request")
            }
            ProposeError::OutcomeUnknown => unknown(),
            ProposeError::Stopped => stopped(),
        })?;
        match &outcome.applied.reply {
            Reply::Rejected(rejection) => Err(rejected(&rejection.reason)),
            reply => Ok(reply.clone()),
        }
    }

    fn change_error(&self, error: ChangeError) -> PeerError {
        match error {
            ChangeError::NotLeader { .. } => self.not_leader(),
            ChangeError::Changed { now } => changed(now),
            ChangeError::InProgress => PeerError::new(R::Overloaded, error.to_string()),
            ChangeError::UnknownMember(raft_id) => unknown_member(raft_id),
            ChangeError::Refused(reason) => PeerError::new(R::InvalidField, reason),
            ChangeError::OutcomeUnknown => unknown(),
            ChangeError::Stopped => stopped(),
        }
    }

    /// The newest membership that this node knows.
    fn raft_membership(&self) -> Arc<RaftMembership> {
        self.shared.consensus.status().membership
    }

    /// Rejects a request with a stale membership log ID or the wrong membership owner.
    fn check(
        &self,
        leader: &ConfirmedLeadership,
        expected: Option<LogPosition>,
        owner: Option<MembershipOwner>,
    ) -> Result<(), PeerError> {
        let current = leader.published.state.settings().owner();
        if owner.is_some_and(|owner| owner != current) {
            return Err(owned(current));
        }
        let now = self.raft_membership().position;
        if expected.is_some() && expected != now { Err(changed(now)) } else { Ok(()) }
    }
}

fn no_quorum() -> PeerError {
    PeerError::new(R::NoQuorum, "the leader cannot reach a majority of voters; start the unavailable nodes")
}

fn unknown() -> PeerError {
    PeerError::new(
        R::OutcomeUnknown,
        "outcome unknown: the change may still take effect; check the current state before retrying",
    )
}

fn stopped() -> PeerError {
    PeerError::new(R::NotReady, "Raft has stopped on this node; try another node")
}

fn changed(now: Option<LogPosition>) -> PeerError {
    let index = now.map_or(0, |position| position.index);
    PeerError::new(R::MembershipChanged, "the membership has changed; read it again and retry")
        .with("index", index)
}

fn owned(owner: MembershipOwner) -> PeerError {
    let owner = format!("{owner:?}").to_lowercase();
    PeerError::new(
        R::MembershipOwned,
        format!("membership_owner is {owner}; changes on behalf of other owners are rejected"),
    )
    .with("owner", owner)
}

fn unknown_member(raft_id: u64) -> PeerError {
    PeerError::new(R::MemberUnknown, format!("member {raft_id} not found")).with("raft_id", raft_id)
}

fn rejected(reason: &Reason) -> PeerError {
    match reason {
        Reason::MembershipOwned { owner } => owned(*owner),
        Reason::SettingsChanged { version } => {
            PeerError::new(R::SettingsChanged, reason.to_string()).with("version", version)
        }
        Reason::NotInitialized => PeerError::new(R::NotInitialized, reason.to_string()),
        Reason::TokenExists => PeerError::new(R::TokenExists, reason.to_string()),
        Reason::QuotaExceeded { quota, .. } if *quota != Quota::Members => {
            PeerError::new(R::LimitExceeded, reason.to_string())
        }
        other => PeerError::new(R::InvalidField, other.to_string()),
    }
}

/// Formats Raft IDs for a message.
fn list(raft_ids: &BTreeSet<u64>) -> String {
    let ids: Vec<String> = raft_ids.iter().map(u64::to_string).collect();
    ids.join(", ")
}
