//! Spaces out busy quorum rounds, so that more requests share each one.
//!
//! A round costs every node several thread switches regardless of its size, and a round of writes also an fsync.
//! Rounds that start back to back stay small, and that fixed cost dominates.

use std::ops::Range;
use std::time::Duration;

use tokio::time::sleep;

/// Smaller rounds indicate few clients, and larger ones already amortize the fixed cost.
const BUSY_ROUND: Range<usize> = 4..256;

/// A pause would add too much latency to a faster round.
const SLOW_ROUND: Duration = Duration::from_micros(500);

/// The timer rounds this up to its next millisecond.
const PAUSE: Duration = Duration::from_micros(250);

/// Pauses if a round of `requests` that lasted `took` was busy.
pub(super) async fn linger(requests: usize, took: Duration) {
    if BUSY_ROUND.contains(&requests) && took >= SLOW_ROUND {
        sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn pauses_only_after_a_slow_busy_round() {
        let pauses =
            |requests, micros| linger(requests, Duration::from_micros(micros)).now_or_never().is_none();
        assert!(pauses(16, 1_000));
        assert!(!pauses(1, 4_000) && !pauses(1_000, 4_000) && !pauses(16, 100));
    }
}
