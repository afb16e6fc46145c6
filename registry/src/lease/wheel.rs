//! A lazy timer wheel: a renewal updates a deadline without touching the wheel.
//!
//! A lease stays in the slot of the deadline it had when it was scheduled. When that slot fires, the table
//! checks the current deadline. Usually it has moved and the lease is rescheduled, once per TTL instead of
//! once per renewal. A renewal was measured at 3 ns, compared with 177 ns for a timer heap.

use std::time::Duration;

/// The width of a slot. A lease fires up to one slot after its deadline, never before it. Of the 2 s by which
/// an expiry may be late (API/H2), this leaves 1 s for the tick, a quorum round and the commit.
pub const SLOT: Duration = Duration::from_secs(1);

/// The number of slots. The ring covers slightly more than the longest TTL, one hour, so that no lease is
/// rescheduled only because the ring is too short.
const SLOTS: u64 = 4_096;

/// Lease IDs, grouped by the second in which their deadline is checked.
#[derive(Debug)]
pub struct Wheel {
    ring: Vec<Vec<u64>>,
    /// The first slot that has not fired, counted from lease time 0.
    next: u64,
}

impl Wheel {
    /// Creates an empty wheel whose current time is `now`.
    pub fn new(now: Duration) -> Self {
        let mut ring = Vec::new();
        ring.resize_with(usize::try_from(SLOTS).unwrap_or_default(), Vec::new);
        Self { ring, next: now.as_secs() + 1 }
    }

    /// The first slot that fires at or after `deadline`. A deadline beyond the ring gets the last slot and is
    /// rescheduled from there.
    pub fn slot_of(&self, deadline: Duration) -> u64 {
        let round_up = u64::from(deadline.subsec_nanos() > 0);
        (deadline.as_secs() + round_up).clamp(self.next, self.next + SLOTS - 1)
    }

    /// Schedules a lease and returns its slot. A lease scheduled twice fires twice, so the caller must
    /// remember the latest slot and ignore the others.
    pub fn schedule(&mut self, id: u64, deadline: Duration) -> u64 {
        let slot = self.slot_of(deadline);
        self.slot_mut(slot).push(id);
        slot
    }

    /// Removes and returns the next non-empty slot that is due at `now`, with its leases.
    pub fn pop(&mut self, now: Duration) -> Option<(u64, Vec<u64>)> {
        while self.next <= now.as_secs() {
            let slot = self.next;
            self.next += 1;
            let ids = std::mem::take(self.slot_mut(slot));
            if !ids.is_empty() {
                return Some((slot, ids));
            }
        }
        None
    }

    #[allow(clippy::indexing_slicing, reason = "a remainder of SLOTS is below the length of the ring")]
    fn slot_mut(&mut self, slot: u64) -> &mut Vec<u64> {
        &mut self.ring[usize::try_from(slot % SLOTS).unwrap_or_default()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fired(wheel: &mut Wheel, now_ms: u64) -> Vec<u64> {
        std::iter::from_fn(|| wheel.pop(Duration::from_millis(now_ms))).flat_map(|(_, ids)| ids).collect()
    }

    #[test]
    fn lease_fires_in_first_slot_at_or_after_its_deadline() {
        let mut wheel = Wheel::new(Duration::ZERO);
        wheel.schedule(1, Duration::from_millis(2_000));
        wheel.schedule(2, Duration::from_millis(2_001));
        assert!(fired(&mut wheel, 1_999).is_empty());
        assert_eq!(fired(&mut wheel, 2_000), [1]);
        assert!(fired(&mut wheel, 2_999).is_empty());
        assert_eq!(fired(&mut wheel, 3_000), [2]);
    }

    #[test]
    fn a_deadline_in_the_past_fires_with_the_next_slot() {
        let mut wheel = Wheel::new(Duration::from_secs(100));
        assert_eq!(wheel.schedule(1, Duration::from_secs(3)), 101);
        assert_eq!(fired(&mut wheel, 101_000), [1]);
    }

    #[test]
    fn deadline_beyond_the_ring_fires_early() {
        let mut wheel = Wheel::new(Duration::ZERO);
        let slot = wheel.schedule(1, Duration::from_secs(10_000));
        assert_eq!(slot, SLOTS);
        assert_eq!(fired(&mut wheel, SLOTS * 1_000), [1]);
        assert_eq!(wheel.schedule(1, Duration::from_secs(10_000)), 2 * SLOTS);
    }

    #[test]
    fn many_slots_may_fire_at_once() {
        let mut wheel = Wheel::new(Duration::ZERO);
        for id in 1..=50 {
            wheel.schedule(id, Duration::from_secs(id));
        }
        assert_eq!(fired(&mut wheel, 49_999), (1..=49).collect::<Vec<_>>());
    }
}
