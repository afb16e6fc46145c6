//! Measures how late lease ticks run, which reveals any stall of the node.

use std::time::Duration;

use tokio::time::Instant;

/// The reported maximum covers the current window and the previous one.
const WINDOW: Duration = Duration::from_secs(30);

/// The maximum tick lateness over a sliding period.
#[derive(Debug, Default)]
pub(crate) struct Lateness {
    window_start: Option<Instant>,
    current: Duration,
    previous: Duration,
}

impl Lateness {
    /// Records a tick that was due at `due` and ran at `now`. Returns its lateness and the maximum of the
    /// last 30 to 60 s.
    pub(crate) fn record(&mut self, due: Instant, now: Instant) -> (Duration, Duration) {
        let late = now.saturating_duration_since(due);
        let window_start = *self.window_start.get_or_insert(now);
        if now.saturating_duration_since(window_start) >= WINDOW {
            *self = Self { window_start: Some(now), current: Duration::ZERO, previous: self.current };
        }
        self.current = self.current.max(late);
        (late, self.current.max(self.previous))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stall_is_reported_for_one_to_two_windows() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut lateness = Lateness::default();
        assert_eq!(lateness.record(at(0), at(1)), (Duration::from_secs(1), Duration::from_secs(1)));
        assert_eq!(lateness.record(at(40), at(40)), (Duration::ZERO, Duration::from_secs(1)));
        assert_eq!(lateness.record(at(60), at(60)), (Duration::ZERO, Duration::from_secs(1)));
        assert_eq!(lateness.record(at(71), at(71)), (Duration::ZERO, Duration::ZERO));
    }
}
