//! Exponential backoff with jitter.

use std::time::Duration;

use rand::RngExt as _;

use crate::transport::choices;

/// Delays that double from `initial` to `max`. Each is jittered to between 50% and 100% of its value, so that
/// clients that fail together do not retry together.
#[derive(Debug, Clone)]
pub(crate) struct Backoff {
    initial: Duration,
    max: Duration,
    attempts: u32,
}

impl Backoff {
    pub(crate) fn new(initial: Duration, max: Duration) -> Self {
        Self { initial, max, attempts: 0 }
    }

    pub(crate) fn next(&mut self) -> Duration {
        // 2^16 times the initial delay exceeds every `max` in use.
        let delay = self.initial.saturating_mul(1 << self.attempts.min(16)).min(self.max);
        self.attempts = self.attempts.saturating_add(1);
        jittered(delay)
    }

    pub(crate) fn reset(&mut self) {
        self.attempts = 0;
    }
}

/// A random duration between 50% and 100% of `delay`.
pub(crate) fn jittered(delay: Duration) -> Duration {
    delay.mul_f64(choices().random_range(0.5..=1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_up_to_the_maximum_with_jitter() {
        let mut backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(100));
        for delay in [10, 20, 40, 80, 100, 100] {
            let wait = backoff.next();
            assert!(wait <= Duration::from_millis(delay) && wait >= Duration::from_millis(delay / 2));
        }
        backoff.reset();
        assert!(backoff.next() <= Duration::from_millis(10));
    }
}
