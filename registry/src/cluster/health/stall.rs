//! Detects pauses of this process, during which missed responses say nothing about other members.

use std::time::Duration;

/// Interval between clock checks.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A check that is late by more than this indicates a stall (P/N6).
const STALL_THRESHOLD: Duration = Duration::from_secs(1);

/// Measures the gaps between checks on CLOCK_BOOTTIME, which keeps running while the machine is suspended.
#[derive(Debug)]
pub(super) struct StallDetector {
    last: Duration,
}

impl StallDetector {
    pub(super) fn new(boot: Duration) -> Self {
        Self { last: boot }
    }

    /// Records a check. Returns true if it is more than a second late.
    pub(super) fn check(&mut self, boot: Duration) -> bool {
        let gap = boot.saturating_sub(self.last);
        self.last = boot;
        gap > CHECK_INTERVAL + STALL_THRESHOLD
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_check_over_a_second_late_is_a_stall() {
        let at = Duration::from_millis;
        let mut stall = StallDetector::new(at(0));
        assert!(!stall.check(at(250)));
        assert!(!stall.check(at(1_500)), "exactly one second late");
        assert!(stall.check(at(2_751)));
        assert!(!stall.check(at(2_800)), "the gap counts from the previous check");
        assert!(stall.check(at(62_800)));
    }

    #[test]
    fn clock_going_backwards_is_not_a_stall() {
        let mut stall = StallDetector::new(Duration::from_secs(100));
        assert!(!stall.check(Duration::from_secs(1)));
    }
}
