//! Renews all leases of a client over one stream, which fails over to another node when it ends.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use registry_proto::v1::{KeepAliveRequest, KeepAliveResponse};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use crate::backoff::{Backoff, jittered};
use crate::call::Core;
use crate::error::Error;
use crate::lease_table::{LeaseState, LeaseTable};
use crate::metrics::add;
use crate::options::CallOptions;

/// Timeout for finding a node and opening a stream, after which the search restarts.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);
/// Backoff after a stream that ended without renewing any lease.
const INITIAL_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// Minimum delay before resending a batch that a node rejected as a whole.
const MIN_REJECTION_DELAY: Duration = Duration::from_millis(50);
/// Wake-up interval while no lease is due.
const IDLE_INTERVAL: Duration = Duration::from_secs(3600);

/// Owns the lease table and the task that renews the leases.
pub(crate) struct LeaseRenewer {
    shared: Arc<Shared>,
    core: Weak<Core>,
    task: Mutex<Option<AbortHandle>>,
}

struct Shared {
    table: Mutex<LeaseTable>,
    changed: Notify,
}

/// Keeps a lease renewed until dropped.
pub(crate) struct HeldLease {
    shared: Arc<Shared>,
    lease: u64,
    pub(crate) state: watch::Receiver<LeaseState>,
}

impl HeldLease {
    /// Whether another registration of this client also holds the lease.
    pub(crate) fn is_shared(&self) -> bool {
        self.shared.table.lock().holders(self.lease) > 1
    }
}

impl Drop for HeldLease {
    fn drop(&mut self) {
        self.shared.table.lock().remove(self.lease);
    }
}

impl Drop for LeaseRenewer {
    fn drop(&mut self) {
        if let Some(task) = self.task.get_mut().take() {
            task.abort();
        }
    }
}

impl LeaseRenewer {
    pub(crate) fn new(core: Weak<Core>) -> Self {
        let shared = Arc::new(Shared { table: Mutex::default(), changed: Notify::new() });
        Self { shared, core, task: Mutex::default() }
    }

    /// Starts renewing a lease that was granted by a request sent at `sent_at`.
    pub(crate) fn hold(&self, lease: u64, ttl: Duration, sent_at: Instant) -> HeldLease {
        let state = self.shared.table.lock().add(lease, ttl, sent_at);
        self.shared.changed.notify_one();
        let mut task = self.task.lock();
        // The task starts with the first lease, so that clients without leases do not run it.
        task.get_or_insert_with(|| {
            tokio::spawn(keep_alive(self.core.clone(), self.shared.clone())).abort_handle()
        });
        HeldLease { shared: self.shared.clone(), lease, state }
    }
}

/// The outcome of a closed stream.
struct StreamEnd {
    endpoint: String,
    renewed: bool,
    /// The stream was closed because no leases remain, not because the node failed.
    idle: bool,
}

async fn keep_alive(core: Weak<Core>, shared: Arc<Shared>) {
    let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
    let mut avoid: Vec<String> = Vec::new();
    let mut denied = false;
    loop {
        wait_until_due(&shared).await;
        let Some(strong) = core.upgrade() else { return };
        let opened = open(&strong, &shared, &avoid).await;
        drop(strong);
        let denial = opened.as_ref().err().filter(|error| error.is_denied());
        if let Some(error) = denial.filter(|_| !denied) {
            tracing::warn!(%error, "lease renewals are denied; retrying");
        }
        denied = denial.is_some();
        match opened {
            Ok(stream) => {
                let Some(end) = stream.run(&core, &shared).await else { return };
                shared.table.lock().requeue_all(Instant::now());
                avoid.clear();
                if end.renewed {
                    backoff.reset();
                }
                if !end.idle {
                    tracing::debug!(endpoint = end.endpoint, "keep-alive stream closed; reconnecting");
                    avoid.push(end.endpoint);
                }
                if !end.renewed {
                    sleep(backoff.next()).await;
                }
            }
            Err(error) => {
                tracing::debug!(%error, "cannot open a keep-alive stream");
                shared.table.lock().requeue_all(Instant::now());
                avoid = error.endpoint().map(str::to_owned).into_iter().collect();
                sleep(backoff.next()).await;
            }
        }
    }
}

async fn wait_until_due(shared: &Shared) {
    loop {
        let next = shared.table.lock().next_event();
        let now = Instant::now();
        if next.is_some_and(|next| next <= now) {
            return;
        }
        tokio::select! {
            () = sleep_until(next.unwrap_or(now + IDLE_INTERVAL)) => {}
            () = shared.changed.notified() => {}
        }
    }
}

struct Stream {
    endpoint: String,
    requests: mpsc::Sender<KeepAliveRequest>,
    responses: Streaming<KeepAliveResponse>,
}

/// Opens a stream and queues the due renewals first, because a node may not respond before its first message.
async fn open(core: &Arc<Core>, shared: &Shared, avoid: &[String]) -> Result<Stream, Error> {
    // Matches the lease table's limit on batches in flight.
    let (requests, receiver) = mpsc::channel(16);
    send_due(shared, &requests);
    let options = CallOptions::new().deadline(OPEN_TIMEOUT).attempt_timeout(OPEN_TIMEOUT);
    let (responses, endpoint) = core.open_keep_alive(&options, ReceiverStream::new(receiver), avoid).await?;
    Ok(Stream { endpoint, requests, responses })
}

/// Sends the due renewals. Returns false if the stream is closed.
fn send_due(shared: &Shared, requests: &mpsc::Sender<KeepAliveRequest>) -> bool {
    loop {
        let Ok(permit) = requests.try_reserve() else { return !requests.is_closed() };
        let Some((sequence, lease_ids)) = shared.table.lock().take_due(Instant::now()) else { return true };
        permit.send(KeepAliveRequest { sequence, lease_ids });
    }
}

impl Stream {
    /// Renews leases until the stream ends or the node should be replaced. Returns `None` if the client was
    /// dropped.
    async fn run(mut self, core: &Weak<Core>, shared: &Shared) -> Option<StreamEnd> {
        let mut renewed = false;
        loop {
            let (next, empty) = {
                let table = shared.table.lock();
                (table.next_event(), table.is_empty())
            };
            if empty {
                return Some(StreamEnd { endpoint: self.endpoint, renewed: true, idle: true });
            }
            tokio::select! {
                response = self.responses.message() => {
                    let core = core.upgrade()?;
                    match response {
                        Ok(Some(response)) => {
                            if !self.handle_response(&core, shared, &response) {
                                return Some(self.end(renewed));
                            }
                            renewed = true;
                        }
                        Ok(None) => return Some(self.end(renewed)),
                        Err(status) => {
                            tracing::debug!(endpoint = self.endpoint, %status, "keep-alive stream failed");
                            return Some(self.end(renewed));
                        }
                    }
                }
                () = sleep_until(next.unwrap_or_else(|| Instant::now() + IDLE_INTERVAL)) => {}
                () = shared.changed.notified() => {}
            }
            let overdue =
                shared.table.lock().response_deadline().is_some_and(|deadline| deadline <= Instant::now());
            if overdue {
                core.upgrade()?.pool.penalize(&self.endpoint);
                return Some(self.end(renewed));
            }
            if !send_due(shared, &self.requests) {
                return Some(self.end(renewed));
            }
        }
    }

    fn end(self, renewed: bool) -> StreamEnd {
        StreamEnd { endpoint: self.endpoint, renewed, idle: false }
    }

    /// Handles a response. Returns false if this node currently cannot renew leases.
    fn handle_response(&self, core: &Core, shared: &Shared, response: &KeepAliveResponse) -> bool {
        if let Some(header) = &response.header
            && !core.pool.observe(&self.endpoint, header)
        {
            return false;
        }
        if response.error != 0 {
            let requested =
                response.retry_after.and_then(|wait| wait.try_into().ok()).unwrap_or(MIN_REJECTION_DELAY);
            let retry_at = Instant::now() + jittered(requested.clamp(MIN_REJECTION_DELAY, MAX_BACKOFF) * 2);
            shared.table.lock().requeue(response.sequence, retry_at);
            tracing::debug!(endpoint = self.endpoint, reason = ?response.error(), "renewals refused");
            return false;
        }
        let failed: BTreeSet<u64> = response.failures.iter().map(|failure| failure.lease_id).collect();
        let lost = failed.len();
        let renewed = shared.table.lock().complete_batch(response.sequence, &failed);
        add(&core.metrics.renewals, renewed);
        add(&core.metrics.leases_lost, lost);
        core.hooks.leases_renewed(renewed);
        true
    }
}
