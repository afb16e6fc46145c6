//! Timing assertions. Lower bounds are strict, and upper bounds allow for a busy machine.

use std::time::Duration;

/// The delay that a stalling disk may add.
const STALL: Duration = Duration::from_secs(10);

/// The enforced limit: five times the target plus a disk stall, or exactly the target with `STRICT_TIMING=1`.
fn bound(target: Duration) -> Duration {
    let is_strict = std::env::var("STRICT_TIMING").is_ok_and(|value| value == "1");
    if is_strict { target } else { target * 5 + STALL }
}

/// Asserts that `took` is within the limit for `target`, and prints both.
pub fn assert_within(what: &str, took: Duration, target: Duration) {
    println!("{what}: {} ms (target {} ms)", took.as_millis(), target.as_millis());
    let bound = bound(target);
    assert!(took <= bound, "{what} took {took:?}, the bound is {bound:?}");
}

/// Like [`assert_within`], but first subtracts the nodes' measured `lateness`, which the machine's scheduling
/// causes.
pub fn assert_expired_within(what: &str, took: Duration, target: Duration, lateness: Duration) {
    println!("{what}: the nodes' own lateness was up to {} ms", lateness.as_millis());
    assert_within(what, took.saturating_sub(lateness), target);
}

/// Asserts that `took` is at least `least`.
pub fn assert_not_before(what: &str, took: Duration, least: Duration) {
    assert!(took >= least, "{what} came after {took:?}, which is before {least:?}");
}

/// Minimum, median and maximum.
pub fn spread(values: &[Duration]) -> (Duration, Duration, Duration) {
    let mut sorted = values.to_vec();
    sorted.sort();
    (sorted[0], sorted[sorted.len() / 2], sorted[sorted.len() - 1])
}
