//! Limits warnings that remote callers can trigger.

use parking_lot::Mutex;
use tokio::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(10);

/// Allows one message every ten seconds.
#[derive(Debug, Default)]
pub(super) struct LogThrottle(Mutex<Option<Instant>>);

impl LogThrottle {
    pub(super) fn allow(&self) -> bool {
        let mut last = self.0.lock();
        let allowed = last.is_none_or(|at| at.elapsed() >= INTERVAL);
        if allowed {
            *last = Some(Instant::now());
        }
        allowed
    }
}
