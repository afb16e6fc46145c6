//! Waiting for a condition with a deadline.

use std::fmt::Debug;
use std::future::Future;
use std::time::Duration;

use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The default timeout: long enough for anything on a busy machine, so reaching it is a failure.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Polls `probe` until it returns `Ok`. Panics with its last error after `limit`.
pub async fn until<T, E: Debug, F: Future<Output = Result<T, E>>>(
    what: &str,
    limit: Duration,
    mut probe: impl FnMut() -> F,
) -> T {
    let deadline = Instant::now() + limit;
    loop {
        match probe().await {
            Ok(value) => return value,
            Err(error) if Instant::now() > deadline => {
                panic!("waited {limit:?} for {what}; last error: {error:?}")
            }
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// Polls `probe` until it returns true. Panics after `limit`.
pub async fn until_true<F: Future<Output = bool>>(what: &str, limit: Duration, mut probe: impl FnMut() -> F) {
    until(what, limit, || {
        let holds = probe();
        async move { if holds.await { Ok(()) } else { Err("the condition is false") } }
    })
    .await;
}
