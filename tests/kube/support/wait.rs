//! Polling at a rate that leaves the CPU to the cluster: every probe is at least one API request.

use std::fmt::Debug;
use std::time::Duration;

use futures::FutureExt;

const BACKOFF: Duration = Duration::from_millis(200);

/// Polls until `probe` returns `Ok`; panics with its last error after `limit`.
pub async fn until<T, E: Debug, F: Future<Output = Result<T, E>>>(
    what: &str,
    limit: Duration,
    mut probe: impl FnMut() -> F,
) -> T {
    let back_off = |result: Result<T, E>| async {
        if result.is_err() {
            tokio::time::sleep(BACKOFF).await;
        }
        result
    };
    registry_tests::wait::until(what, limit, || probe().then(back_off)).await
}

/// Polls until `probe` returns true; panics after `limit`.
pub async fn until_true<F: Future<Output = bool>>(what: &str, limit: Duration, mut probe: impl FnMut() -> F) {
    until(what, limit, || probe().map(|holds| holds.then_some(()).ok_or("still false"))).await;
}
