//! The lease deadlines of one leader (P/L1, P/L3).
//!
//! A table belongs to one leadership and is dropped with it. It reads no clock: callers pass monotonic time,
//! measured from an origin of their choice. Deadlines are in *lease time*, which never runs faster than
//! monotonic time, so a lease may outlive its TTL but never expires early.

use std::collections::HashMap;
use std::time::Duration;

use super::guard::activity::Activity;
use super::guard::{Vitals, is_overdue};
use super::wheel::Wheel;

/// The most that lease time advances in one tick (P/L3). A stall of the leader also stalls renewals.
pub const LARGEST_STEP: Duration = Duration::from_secs(2);

/// Lease time stops when the last successful quorum round is older than this (P/L3).
pub const QUORUM_FRESH: Duration = Duration::from_secs(1);

/// Maximum leases per `Expire` entry (P/L4). This keeps the entry below 4 KiB and quick to apply.
pub const EXPIRE_LEASES: usize = 256;

/// Maximum instances per `Expire` entry (P/L4), so that its events fit in a watch queue.
pub const EXPIRE_INSTANCES: usize = 1_024;

/// The clock that measures lease time.
#[derive(Debug, Clone, Copy)]
pub struct LeaseClock {
    now: Duration,
    ticked_at: Duration,
}

impl LeaseClock {
    /// Creates a clock that starts at the monotonic time `at`. Lease time starts at one hour, so that earlier
    /// moments can be represented.
    pub fn new(at: Duration) -> Self {
        Self { now: Duration::from_secs(3_600), ticked_at: at }
    }

    /// The lease time of the last tick.
    pub fn now(&self) -> Duration {
        self.now
    }

    /// Advances to the monotonic time `at`. `quorum_at` is the start of the last successful quorum round.
    pub fn tick(&mut self, at: Duration, quorum_at: Duration) {
        let step = at.saturating_sub(self.ticked_at).min(LARGEST_STEP);
        if at.saturating_sub(quorum_at) <= QUORUM_FRESH {
            self.now += step;
        }
        self.ticked_at = self.ticked_at.max(at);
    }

    /// Converts the monotonic time `at` to lease time. The result is never less than the clock showed or will
    /// show at that moment, so a deadline based on it is never early. The clock is assumed to run after the
    /// last tick, although it may turn out to have stopped, and to have run without pause before it.
    pub fn at(&self, at: Duration) -> Duration {
        match at.checked_sub(self.ticked_at) {
            Some(since) => self.now + since.min(LARGEST_STEP),
            None => self.now.saturating_sub(self.ticked_at - at),
        }
    }
}

/// The effect of a renewal on the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renewal {
    /// The deadline moved, or the lease is protected and has none.
    Moved,
    /// The renewal must wait for a log entry: the lease is in an in-flight `Expire` (P/L4), or the guard has
    /// released it and its `Unprotect` must be applied first (P/L6).
    Expiring,
    /// The lease is not in the table: it has ended, is permanent or is not applied yet. Consult the state.
    Unknown,
}

/// A lease to expire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Overdue {
    /// The lease ID.
    pub id: u64,
    /// The version at which the lease was found overdue. An `Expire` has no effect on any other version
    /// (P/L4).
    pub version: u64,
    /// How far past its deadline the lease was when it was taken.
    pub late: Duration,
    /// Whether this is a retry of an `Expire` whose outcome is unknown and that may still be applied.
    pub again: bool,
}

/// The outcome of an `Expire` proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The entry was applied, or is certainly not in the log.
    Certain,
    /// The entry may still be applied. Renewals of its leases stay blocked, and the next pass proposes them
    /// again.
    Unknown,
}

#[derive(Debug)]
struct Lease {
    version: u64,
    ttl: Duration,
    deadline: Duration,
    /// The deadline that the lease had when it was protected.
    original_deadline: Duration,
    /// The wheel slot it was last scheduled in. Entries in other slots are ignored.
    slot: u64,
    phase: Phase,
    /// Whether the lease is in `Table::overdue`, even if it is no longer overdue.
    listed: bool,
    /// Whether the guard has released the lease and the log does not show that its owner is back.
    released: bool,
    /// Whether the lease was renewed while protected or released, and needs an `Unprotect`.
    recovering: bool,
    activity: Activity,
}

impl Lease {
    fn running(version: u64, ttl: Duration, deadline: Duration, slot: u64) -> Self {
        let (phase, listed, released, recovering) = (Phase::Running, false, false, false);
        let (original_deadline, activity) = (Duration::ZERO, Activity::new(ttl));
        Self {
            version,
            ttl,
            deadline,
            original_deadline,
            slot,
            phase,
            listed,
            released,
            recovering,
            activity,
        }
    }

    /// The lease time since the last renewal.
    fn silent(&self, now: Duration) -> Duration {
        (now + self.ttl).saturating_sub(self.deadline)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// Scheduled in the wheel.
    Running,
    /// Listed in `Table::overdue`, because its slot has fired or the guard has released it.
    Overdue,
    /// In an `Expire` that is in flight or whose outcome is unknown.
    Expiring,
    /// Protected by the mass-expiry guard, and without a deadline (P/L6).
    Held,
}

/// The lease deadlines of one leadership.
#[derive(Debug)]
pub struct Table {
    clock: LeaseClock,
    wheel: Wheel,
    leases: HashMap<u64, Lease>,
    /// Leases whose slot has fired, that the guard has released, or whose `Expire` must be retried. No
    /// duplicates.
    overdue: Vec<u64>,
    /// Leases that have become `recovering`.
    recovered: Vec<u64>,
    /// Whether a guard is about to end. Renewals of protected leases then wait for their `Unprotect`, because
    /// the next leader may find the leases released.
    releasing: bool,
    /// The lease time at which the leadership began.
    started_at: Duration,
}

impl Table {
    /// Creates an empty table for a leadership whose no-op entry was applied by the monotonic time `at`.
    pub fn new(at: Duration) -> Self {
        let clock = LeaseClock::new(at);
        Self {
            clock,
            wheel: Wheel::new(clock.now()),
            leases: HashMap::new(),
            overdue: Vec::new(),
            recovered: Vec::new(),
            releasing: false,
            started_at: clock.now(),
        }
    }

    /// The lease clock.
    pub fn clock(&self) -> &LeaseClock {
        &self.clock
    }

    /// The number of leases, including protected ones. Permanent leases are not in the table.
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// Whether the table has no leases.
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Records that an owner's write opened or touched a lease, which counts as a renewal (P/L4). A TTL of
    /// zero means permanent.
    pub fn opened(&mut self, id: u64, version: u64, ttl: Duration, at: Duration) {
        if ttl.is_zero() {
            return self.closed(id);
        }
        let deadline = self.clock.at(at) + ttl;
        if let Some(lease) = self.leases.get_mut(&id) {
            if lease.version >= version {
                return; // already seen in the state that the table was loaded from
            }
            // Any in-flight `Expire` names an older version and can no longer end this lease.
            let is_scheduled = lease.phase == Phase::Running && lease.slot <= self.wheel.slot_of(deadline);
            let slot = if is_scheduled { lease.slot } else { self.wheel.schedule(id, deadline) };
            let activity =
                lease.activity.renewed((deadline + lease.ttl - ttl).saturating_sub(lease.deadline));
            *lease = Lease { listed: lease.listed, activity, ..Lease::running(version, ttl, deadline, slot) };
            return;
        }
        let slot = self.wheel.schedule(id, deadline);
        self.leases.insert(id, Lease::running(version, ttl, deadline, slot));
    }

    /// Adds a lease that was opened under an earlier leader.
    pub(crate) fn inherited(&mut self, id: u64, version: u64, ttl: Duration, at: Duration) {
        self.opened(id, version, ttl, at);
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.activity = Activity::Inherited;
        }
    }

    /// Records that the guard protects a lease. It has no deadline until its owner writes or the guard
    /// releases it (P/L6). `ttl` is used only if the lease is not in the table yet.
    pub fn held(&mut self, id: u64, version: u64, ttl: Duration) {
        let now = self.clock.now();
        let fresh = Lease::running(version, ttl, Duration::MAX, 0);
        let lease = self.leases.entry(id).or_insert(fresh);
        // If the lease was renewed while the `Protect` was in flight, that renewal is already acknowledged.
        let renewed = lease.deadline != Duration::MAX && !is_overdue(lease.silent(now), lease.ttl);
        let recovering = lease.recovering || renewed;
        if recovering && !lease.recovering {
            self.recovered.push(id);
        }
        let original_deadline =
            if lease.deadline == Duration::MAX { lease.original_deadline } else { lease.deadline };
        let (phase, released, deadline) = (Phase::Held, false, Duration::MAX);
        *lease =
            Lease { version, deadline, original_deadline, slot: 0, phase, released, recovering, ..*lease };
        lease.activity = Activity::Interrupted;
    }

    /// Records that the guard has released a lease, under this leadership or an earlier one (P/L6).
    ///
    /// The lease is due immediately, with two lower bounds: one TTL since its last renewal, and one TTL under
    /// this leadership, because a renewal may have been acknowledged before this table existed (P/L3). `ttl`
    /// is used as in [`Table::held`].
    pub fn released(&mut self, id: u64, version: u64, ttl: Duration) {
        let now = self.clock.now();
        let lease = self.leases.entry(id).or_insert(Lease::running(version, ttl, now, 0));
        lease.activity = Activity::Interrupted;
        let deadline = now.max(lease.original_deadline).max(self.started_at + lease.ttl);
        if lease.phase != Phase::Expiring {
            *lease = Lease { version, deadline, slot: 0, phase: Phase::Overdue, released: true, ..*lease };
            self.list_overdue(id);
        }
    }

    fn list_overdue(&mut self, id: u64) {
        if let Some(lease) = self.leases.get_mut(&id)
            && !lease.listed
        {
            lease.listed = true;
            self.overdue.push(id);
        }
    }

    /// Removes a lease that has ended.
    pub fn closed(&mut self, id: u64) {
        self.leases.remove(&id);
    }

    /// Moves the deadline of a lease for a renewal that was decoded at the monotonic time `arrived`.
    pub fn renew(&mut self, id: u64, arrived: Duration) -> Renewal {
        let now = self.clock.at(arrived);
        match self.leases.get_mut(&id) {
            None => Renewal::Unknown,
            Some(lease) if lease.phase == Phase::Expiring => Renewal::Expiring,
            Some(lease) => {
                let held = lease.phase == Phase::Held;
                if !held {
                    lease.activity = lease.activity.renewed((now + lease.ttl).saturating_sub(lease.deadline));
                    lease.deadline = lease.deadline.max(now + lease.ttl);
                }
                if (held || lease.released) && !lease.recovering {
                    lease.recovering = true;
                    self.recovered.push(id);
                }
                let must_wait = lease.released || (held && self.releasing);
                if must_wait { Renewal::Expiring } else { Renewal::Moved }
            }
        }
    }

    /// Takes the IDs and versions of recovering leases for one `Unprotect` entry, within the same limits as
    /// an `Expire`. Call [`Table::unprotected`] when the proposal completes.
    pub fn take_recovered(&mut self, instances: impl Fn(u64) -> usize) -> Vec<(u64, u64)> {
        let (mut taken, mut capacity) = (Vec::new(), EXPIRE_INSTANCES);
        while let Some(&id) = self.recovered.last() {
            if let Some(lease) = self.leases.get(&id).filter(|lease| lease.recovering) {
                let size = instances(id).max(1);
                if taken.len() == EXPIRE_LEASES || (size > capacity && !taken.is_empty()) {
                    break;
                }
                capacity = capacity.saturating_sub(size);
                taken.push((id, lease.version));
            }
            self.recovered.pop();
        }
        taken
    }

    /// Records that an `Unprotect` proposal has completed. Leases that are still recovering are queued again.
    pub fn unprotected(&mut self, leases: &[(u64, u64)]) {
        let is_recovering = |id: &u64| self.leases.get(id).is_some_and(|lease| lease.recovering);
        self.recovered.extend(leases.iter().map(|(id, _)| *id).filter(is_recovering));
    }

    /// Whether any leases are queued for an `Unprotect`.
    pub fn has_recovered(&self) -> bool {
        !self.recovered.is_empty()
    }

    /// Call with `true` before proposing the end of a guard, and with `false` afterward, whatever the
    /// outcome. In between, renewals of protected leases wait for their `Unprotect`.
    pub fn set_releasing(&mut self, releasing: bool) {
        self.releasing = releasing;
    }

    /// The vitals of a lease; `None` if it is permanent or closed.
    pub fn vitals(&self, id: u64) -> Option<Vitals> {
        let lease = self.leases.get(&id)?;
        let silent = lease.silent(self.clock.now());
        let kept = lease.phase == Phase::Held || lease.released;
        let overdue = !lease.recovering && (kept || is_overdue(silent, lease.ttl));
        Some(Vitals { id, version: lease.version, ttl: lease.ttl, silent, kept, overdue })
    }

    /// The renewal history of a lease; `None` if it is permanent or closed.
    pub(crate) fn activity(&self, id: u64) -> Option<Activity> {
        self.leases.get(&id).map(|lease| lease.activity)
    }

    /// Advances lease time and processes the wheel slots that have fired. `quorum_at` is the start of the
    /// last successful quorum round. Returns whether any lease appears overdue.
    pub fn tick(&mut self, at: Duration, quorum_at: Duration) -> bool {
        self.clock.tick(at, quorum_at);
        let now = self.clock.now();
        while let Some((slot, ids)) = self.wheel.pop(now) {
            for id in ids {
                let Some(lease) = self.leases.get_mut(&id) else { continue };
                if lease.slot != slot || lease.phase != Phase::Running {
                    continue;
                }
                if lease.deadline > now {
                    lease.slot = self.wheel.schedule(id, lease.deadline);
                } else {
                    lease.phase = Phase::Overdue;
                    if !std::mem::replace(&mut lease.listed, true) {
                        self.overdue.push(id);
                    }
                }
            }
        }
        !self.overdue.is_empty()
    }

    /// Takes the leases for one `Expire` entry and blocks their renewals until [`Table::settled`]. Call this
    /// repeatedly until the result is empty. Leases renewed since their slot fired return to the wheel.
    ///
    /// `instances` returns the number of instances of a lease.
    pub fn take_overdue(&mut self, instances: impl Fn(u64) -> usize) -> Vec<Overdue> {
        let now = self.clock.now();
        let mut taken = Vec::new();
        let mut capacity = EXPIRE_INSTANCES;
        while let Some(&id) = self.overdue.last() {
            if let Some(lease) = self.leases.get_mut(&id) {
                let is_due = match lease.phase {
                    Phase::Overdue => lease.deadline <= now && !lease.recovering,
                    // An earlier `Expire` has an unknown outcome. No renewal was acknowledged since, so it is
                    // safe to propose the lease again.
                    Phase::Expiring => true,
                    Phase::Running | Phase::Held => false,
                };
                if is_due {
                    let size = instances(id).max(1);
                    if taken.len() == EXPIRE_LEASES || (size > capacity && !taken.is_empty()) {
                        break;
                    }
                    capacity = capacity.saturating_sub(size);
                    let again = lease.phase == Phase::Expiring;
                    lease.phase = Phase::Expiring;
                    let late = now.saturating_sub(lease.deadline);
                    taken.push(Overdue { id, version: lease.version, late, again });
                } else if lease.phase == Phase::Overdue {
                    lease.phase = Phase::Running;
                    lease.slot = self.wheel.schedule(id, lease.deadline);
                }
                lease.listed = false;
            }
            self.overdue.pop();
        }
        taken
    }

    /// Records the outcome of an `Expire` under this leadership. [`Table::closed`] has already removed the
    /// leases that it ended.
    pub fn settled(&mut self, leases: &[Overdue], outcome: Outcome) {
        for overdue in leases {
            let Some(lease) = self.leases.get_mut(&overdue.id) else { continue };
            if lease.phase != Phase::Expiring || lease.version != overdue.version {
                continue;
            }
            if outcome == Outcome::Certain {
                lease.phase = Phase::Overdue;
            }
            self.list_overdue(overdue.id);
        }
    }
}

#[cfg(test)]
#[path = "table_test.rs"]
mod tests;
