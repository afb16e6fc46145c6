//! Runs one task per job, so that its passes never overlap and the changes during a pass coalesce.
//!
//! A kube `Controller` needs a live object for each key, but leftover instances have none.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::binding::Target;
use super::report::Reports;
use super::{Name, Syncer};

/// The pause after a pass, which limits the load that one changing service causes.
const PAUSE: Duration = Duration::from_millis(50);
const FIRST_RETRY: Duration = Duration::from_millis(250);
const LONGEST_RETRY: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Job {
    /// Maintains the exported instances of a registry service, to which several Services may contribute.
    Export(Target),
    /// Maintains the imported slices of a Kubernetes Service, and reports its invalid annotations.
    Service(Name),
}

pub(super) type Jobs = Mutex<BTreeMap<Job, Arc<Notify>>>;

impl Syncer {
    /// Ensures that a pass of `job` starts after this call.
    pub(super) fn wake(self: &Arc<Self>, job: Job) {
        self.jobs.lock().entry(job).and_modify(|woken| woken.notify_one()).or_insert_with_key(|job| {
            let woken = Arc::new(Notify::new());
            self.spawn(self.clone().work(job.clone(), woken.clone()));
            woken
        });
    }

    async fn work(self: Arc<Self>, job: Job, woken: Arc<Notify>) {
        let (mut reports, mut delay) = (Reports::default(), FIRST_RETRY);
        loop {
            let outcome = Box::pin(self.pass(&job)).await;
            Box::pin(reports.update(&self.setup, &outcome)).await;
            sleep(PAUSE).await;
            if outcome.needs_retry {
                let _ = timeout(delay, woken.notified()).await;
                delay = LONGEST_RETRY.min(delay * 2);
                continue;
            }
            delay = FIRST_RETRY;
            if !outcome.services.is_empty() {
                woken.notified().await;
                continue;
            }
            // `wake` holds this lock too, so no notification is lost.
            let mut jobs = self.jobs.lock();
            if woken.notified().now_or_never().is_none() {
                jobs.remove(&job);
                return;
            }
        }
    }
}
