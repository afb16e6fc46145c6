//! Services, their status and their instance counts.

use crate::ids::Revision;
use crate::instance::{InstanceRecord, InstanceState};
use crate::record_set::RecordSet;

/// Numbers of instances by effective state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Counts {
    /// All instances.
    pub total: u32,
    /// STARTING.
    pub starting: u32,
    /// UP.
    pub up: u32,
    /// DRAINING.
    pub draining: u32,
    /// DOWN.
    pub down: u32,
    /// Instances in any state that the mass-expiry guard protects.
    pub protected: u32,
}

impl Counts {
    pub(crate) fn add(&mut self, instance: &InstanceRecord) {
        self.total += 1;
        *self.of(instance.state()) += 1;
        self.protected += u32::from(instance.is_protected());
    }

    pub(crate) fn replace(&mut self, old: Option<&InstanceRecord>, new: Option<&InstanceRecord>) {
        old.inspect(|old| self.remove(old));
        new.inspect(|new| self.add(new));
    }

    fn remove(&mut self, instance: &InstanceRecord) {
        self.total = self.total.saturating_sub(1);
        let count = self.of(instance.state());
        *count = count.saturating_sub(1);
        self.protected = self.protected.saturating_sub(u32::from(instance.is_protected()));
    }

    fn of(&mut self, state: InstanceState) -> &mut u32 {
        match state {
            InstanceState::Starting => &mut self.starting,
            InstanceState::Up => &mut self.up,
            InstanceState::Draining => &mut self.draining,
            InstanceState::Down | InstanceState::Unspecified => &mut self.down,
        }
    }
}

/// The summary status of a service. The numbers are those of `registry.v1.ServiceStatus`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum ServiceStatus {
    /// Never produced.
    Unspecified = 0,
    /// It was never registered, or has been empty for longer than the history reaches.
    Unknown = 1,
    /// It is known, but has no instance.
    Empty = 2,
    /// The mass-expiry guard protects some of its instances.
    Protected = 3,
    /// It has instances, but none is UP.
    NoneUp = 4,
    /// At least one instance is UP.
    Available = 5,
}

impl ServiceStatus {
    /// The status of a known service with these counts. The first matching variant wins (API/Q1).
    pub fn of(counts: &Counts) -> Self {
        if counts.total == 0 {
            Self::Empty
        } else if counts.protected > 0 {
            Self::Protected
        } else if counts.up == 0 {
            Self::NoneUp
        } else {
            Self::Available
        }
    }
}

/// The mass-expiry guard of a service (P/L6).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum GuardState {
    /// Inactive, and able to activate.
    #[default]
    Armed,
    /// Protecting overdue leases.
    Holding {
        /// The remaining time that the leader last logged, in milliseconds of leader time.
        remaining_ms: u64,
    },
    /// Ended, and unable to activate until it is rearmed.
    Disarmed,
}

/// A service. It is stored while it has instances or the removal of its last one is in the history.
#[derive(Clone, Debug)]
pub(crate) struct Service {
    pub(crate) records: RecordSet,
    pub(crate) counts: Counts,
    /// Last change of the service or one of its instances.
    pub(crate) revision: Revision,
    pub(crate) guard: GuardState,
}

/// Totals of a namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) struct Namespace {
    pub(crate) counts: Counts,
    pub(crate) services: u32,
    pub(crate) user_data_bytes: u64,
}
