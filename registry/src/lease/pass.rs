//! The context of one pass of the leader over leases and overrides, and the state kept between passes.

use std::sync::Arc;
use std::time::Duration;

use registry_state::{Operation, Reply, ServiceKey, State};
use tokio::time::Instant;

use super::guard::Recent;
use super::guard::hold::Holds;
use super::overrides::Timers;
use super::replication::Replication;
use super::{LeaseTime, Leases};
use crate::raft::{Leadership, ProposeError, Published};

/// Timeout of a proposal. If its outcome is still unknown by then, renewals of its leases stay blocked.
const ENTRY_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum entries of a pass in flight. If they were sequential, a mass expiry would wait for one disk sync
/// per entry and be late (API/H2). The limit is low enough to delay client writes only briefly.
pub(crate) const MAX_ENTRIES_IN_FLIGHT: usize = 8;

/// Interval between guard updates.
const GUARD_INTERVAL: Duration = Duration::from_secs(1);

/// The handles that a pass needs, bound to one leadership.
pub(crate) struct Pass {
    pub(crate) leases: Leases,
    pub(crate) replication: Arc<dyn Replication>,
    pub(crate) leadership: Leadership,
}

impl Pass {
    /// Proposes an operation once, and only under this leadership.
    pub(crate) async fn propose(&self, operation: Operation) -> Result<Reply, ProposeError> {
        let started = Instant::now();
        let reply = self.replication.propose(self.leadership, operation, started + ENTRY_TIMEOUT).await?;
        self.leases.record_quorum(self.leadership, started);
        Ok(reply)
    }

    /// The latest published state.
    pub(crate) fn published(&self) -> Arc<Published> {
        self.replication.published()
    }

    /// Reads the lease clock of this leadership.
    pub(crate) fn time(&self) -> Option<LeaseTime> {
        self.leases.time(self.leadership)
    }

    /// The number of instances attached to a lease.
    pub(crate) fn instances(state: &State, id: u64) -> usize {
        let instances = state.lease(id).map_or(0, |lease| lease.instances);
        usize::try_from(instances).unwrap_or(usize::MAX)
    }
}

/// The state that the leader keeps between passes, besides the deadlines. Belongs to one leadership.
pub(crate) struct PassState {
    pub(crate) leadership: Leadership,
    /// Recently expired leases.
    pub(crate) recent: Recent,
    /// The timers of the holding guards.
    pub(crate) holds: Holds,
    /// The last disarmed guard that was checked for rearming. The next check continues after it.
    pub(crate) rearm_cursor: Option<Arc<ServiceKey>>,
    /// The lease time of the next guard update.
    next_guard_update: Duration,
    /// The timers of overrides that have a TTL.
    pub(crate) timers: Timers,
}

impl PassState {
    pub(crate) fn new(leadership: Leadership) -> Self {
        Self {
            leadership,
            recent: Recent::default(),
            holds: Holds::default(),
            rearm_cursor: None,
            next_guard_update: Duration::ZERO,
            timers: Timers::default(),
        }
    }

    /// Whether guards or overrides need a pass. `now` is lease time.
    pub(crate) fn is_due(&self, state: &State, now: Duration) -> bool {
        self.guards_are_due(state, now) || self.timers.is_due(state, now)
    }

    pub(crate) fn guards_are_due(&self, state: &State, now: Duration) -> bool {
        now >= self.next_guard_update && (self.holds.wants_step() || state.guards().next().is_some())
    }

    /// Schedules the next guard update one interval after `now`.
    pub(crate) fn schedule_guard_update(&mut self, now: Duration) {
        self.next_guard_update = now + GUARD_INTERVAL;
    }
}
