//! Runs one controller per scope, which turns changes into reconciles and retries failures.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{FutureExt as _, StreamExt as _};
use kube::ResourceExt as _;
use kube::runtime::Controller;
use kube::runtime::controller::{Action, Config, Error as ControllerError};
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

use crate::context::Context;
use crate::error::{Error, Severity};
use crate::metrics::ClusterConditions;
use crate::reconcile;
use crate::stores::{Guarded, Watches};

/// Maximum number of concurrent reconciles. Each mostly waits for member responses.
const CONCURRENCY: u16 = 8;

/// Changes within this interval trigger one reconcile. A pod often updates its status several times in a row.
const DEBOUNCE: Duration = Duration::from_millis(200);

/// Timeout for the initial lists of all watches.
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for one reconcile. Each request has its own timeout, and their sum is lower unless the API server
/// is extremely slow: at most 30 s for bootstrap, 40 s for a change that is retried on a new leader, and 5 s
/// for each of eight objects to appear in its cache. The next reconcile resumes interrupted work, as after a
/// crash.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(120);

/// Initial and maximum backoff after consecutive failures of one cluster.
const BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// Runs the controller until `stop` is cancelled and the reconciles in flight have finished.
pub async fn run(watches: Watches, context: Arc<Context>, stop: CancellationToken) {
    let (store, clusters) = watches.clusters;
    let (known, listed) = (store.clone(), store.clone());
    context.metrics.show_clusters(move || known.state().iter().filter_map(|it| conditions_of(it)).collect());
    context.metrics.show_backups(store.clone());
    let stopped = stop.clone();
    let controller = Controller::for_stream(clusters, store)
        .reconcile_on(watches.touched)
        .reconcile_all_on(context.tenants.changes())
        .with_config(Config::default().debounce(DEBOUNCE).concurrency(CONCURRENCY))
        .graceful_shutdown_on(stop.cancelled_owned())
        .run(reconcile, retry, context)
        .for_each(|outcome| async { log(outcome) });
    // A controller that never received its initial list does not stop on its own, and has no work in flight.
    let unlisted = async {
        stopped.cancelled().await;
        if listed.wait_until_ready().now_or_never().is_some() {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        () = controller => {}
        () = unlisted => {}
    }
}

/// `None` if the object cannot be decoded or has no status.
fn conditions_of(cluster: &Guarded) -> Option<ClusterConditions> {
    let cluster = cluster.0.as_ref().ok()?;
    Some(ClusterConditions {
        namespace: cluster.namespace().unwrap_or_default(),
        name: cluster.name_any(),
        conditions: cluster.status.as_ref()?.conditions.clone(),
    })
}

async fn reconcile(cluster: Arc<Guarded>, context: Arc<Context>) -> Result<Action, Error> {
    let span = tracing::info_span!(
        "reconcile",
        namespace = cluster.namespace().unwrap_or_default(),
        cluster = cluster.name_any()
    );
    let started = Instant::now();
    let outcome = async {
        if !context.stores.synced(SYNC_TIMEOUT).await {
            return Err(Error::NotSynced);
        }
        reconcile::reconcile(&cluster, &context).await
    };
    let outcome = with_timeout(Box::pin(outcome)).instrument(span).await;
    context.metrics.reconciled(started.elapsed(), outcome.as_ref().err().map(Error::reason));
    if outcome.is_ok() {
        context.memory.of(&*cluster).forget_failures();
    }
    outcome
}

async fn with_timeout<T>(outcome: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    tokio::time::timeout(RECONCILE_TIMEOUT, outcome).await.unwrap_or(Err(Error::Late(RECONCILE_TIMEOUT)))
}

/// Schedules the retry of a failed reconcile. Non-transient errors back off exponentially.
fn retry(cluster: Arc<Guarded>, error: &Error, context: Arc<Context>) -> Action {
    let failures = context.memory.of(&*cluster).count_failure();
    match error.severity() {
        Severity::Transient => Action::requeue(BACKOFF.0),
        Severity::Unavailable | Severity::Permanent => Action::requeue(backoff(failures)),
    }
}

fn backoff(failures: u32) -> Duration {
    BACKOFF.0.saturating_mul(1 << failures.saturating_sub(1).min(16)).min(BACKOFF.1)
}

/// Logs a failed reconcile at a level that matches its severity.
fn log<T>(outcome: Result<T, ControllerError<Error, kube::runtime::watcher::Error>>) {
    match outcome {
        Ok(_) => {}
        // Triggered by a pod of a deleted cluster, or by a label that names no cluster.
        Err(ControllerError::ObjectNotFound(cluster)) => {
            tracing::debug!(%cluster, "cluster not found")
        }
        Err(ControllerError::ReconcilerFailed(error, cluster)) => match error.severity() {
            Severity::Transient => {
                tracing::info!(%cluster, reason = error.reason(), %error, "state changed during reconciliation; retrying")
            }
            Severity::Unavailable => {
                tracing::warn!(%cluster, reason = error.reason(), %error, "reconciliation failed; retrying")
            }
            Severity::Permanent => {
                tracing::error!(%cluster, reason = error.reason(), %error, "reconciliation failed and needs intervention")
            }
        },
        Err(error) => tracing::error!(%error, "the controller failed"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn hung_reconcile_times_out() {
        let error = with_timeout(std::future::pending::<Result<(), Error>>()).await.unwrap_err();
        assert_eq!((error.reason(), error.severity()), ("late", Severity::Unavailable));
        assert_eq!(error.to_string(), "reconciliation timed out after 120 s");
    }

    #[test]
    fn backoff_doubles_up_to_a_limit() {
        let seconds: Vec<u64> = [1, 2, 3, 4, 5, 6, 99].map(|failures| backoff(failures).as_secs()).to_vec();
        assert_eq!(seconds, [1, 2, 4, 8, 16, 30, 30]);
    }
}
