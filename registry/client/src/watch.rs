//! Watches that reconnect and resume when their stream ends.

mod progress;

use std::fmt;
use std::time::Duration;

use registry_proto::v1::{
    ErrorReason, Instance, Position, RetryClass, RevisionChanges, WatchRequest, WatchResponse,
};
use tokio::time::{Instant, sleep_until, timeout};
use tonic::{Code, Streaming};

use crate::backoff::{Backoff, jittered};
use crate::client::Client;
use crate::error::Error;
use crate::metrics::count;
use crate::transport::Token;
use progress::{Flow, Progress};

/// A watch switches nodes if the data is older than this, or of unknown age (P/V6).
pub(crate) const MAX_AGE: Duration = Duration::from_secs(10);
/// Backoff after streams that ended without delivering a message.
const INITIAL_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_secs(2);
/// How long a node is avoided after a watch left it, as long as another node is available.
const AVOID_DURATION: Duration = Duration::from_secs(30);

/// An event from a [`Watch`]. A revision is never split across events.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum WatchEvent {
    /// The watch connected to a node.
    Connected {
        /// The node's endpoint, as `HOST:PORT`.
        endpoint: String,
    },
    /// A full snapshot, which replaces the local view. Delivered initially, and after
    /// [`Compacted`](Self::Compacted) or [`EpochChanged`](Self::EpochChanged).
    Snapshot {
        /// All matching instances, in the order received.
        instances: Vec<Instance>,
        /// The position reached.
        position: Position,
        /// The age of the node's data, if known.
        staleness: Option<Duration>,
    },
    /// All changes missed while disconnected have been delivered.
    Resumed {
        /// The position reached.
        position: Position,
        /// The age of the node's data, if known.
        staleness: Option<Duration>,
    },
    /// All changes in one revision. Revisions strictly increase.
    Changes {
        /// The changes; `more` is always false.
        changes: RevisionChanges,
        /// The position after the changes.
        position: Position,
    },
    /// No matching changes occurred up to this position.
    Bookmark {
        /// The position reached.
        position: Position,
        /// The age of the node's data, if known.
        staleness: Option<Duration>,
    },
    /// The resume position was compacted. A snapshot follows.
    Compacted {
        /// The oldest revision from which a watch can resume.
        oldest_revision: u64,
    },
    /// The cluster's epoch changed. A snapshot follows.
    EpochChanged,
    /// The stream closed or could not be opened. The watch keeps reconnecting.
    Disconnected {
        /// The cause.
        error: Error,
    },
}

struct OpenStream {
    stream: Streaming<WatchResponse>,
    endpoint: String,
    /// At least one message has arrived.
    has_received: bool,
}

/// A watch that reconnects and resumes automatically. Created by [`Client::watch`].
///
/// ```no_run
/// # use registry_client::{Client, WatchEvent, v1};
/// # async fn example(client: Client) -> Result<(), registry_client::Error> {
/// let mut watch = client.watch(v1::WatchRequest { namespace: "shop".into(), ..Default::default() });
/// loop {
///     match watch.next().await? {
///         WatchEvent::Snapshot { instances, .. } => println!("{} instances", instances.len()),
///         WatchEvent::Changes { changes, .. } => println!("{} changes", changes.events.len()),
///         _ => {}
///     }
/// }
/// # }
/// ```
pub struct Watch {
    client: Client,
    progress: Progress,
    open: Option<OpenStream>,
    /// The nodes to avoid, each with an expiry time.
    avoid: Vec<(String, Instant)>,
    backoff: Backoff,
    /// The earliest time to open the next stream.
    not_before: Instant,
    fatal_error: Option<Error>,
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let endpoint = self.open.as_ref().map(|open| &open.endpoint);
        f.debug_struct("Watch").field("endpoint", &endpoint).field("position", &self.position()).finish()
    }
}

impl Watch {
    pub(crate) fn new(client: Client, request: WatchRequest, max_age: Duration) -> Self {
        Self {
            client,
            progress: Progress::new(request, max_age),
            open: None,
            avoid: Vec::new(),
            backoff: Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF),
            not_before: Instant::now(),
            fatal_error: None,
        }
    }

    /// Returns the next event. Cancel-safe.
    ///
    /// # Errors
    /// Only permanent errors, which stop the watch: INVALID_FIELD; FUTURE_REVISION or EPOCH_CHANGED for a
    /// `min_revision` from another history; and, with `changes_only`, REVISION_COMPACTED or EPOCH_CHANGED.
    /// PERMISSION_DENIED and UNAUTHENTICATED are permanent too, except for an expired token file.
    pub async fn next(&mut self) -> Result<WatchEvent, Error> {
        loop {
            if let Some(event) = self.progress.pop() {
                self.record(&event);
                return Ok(event);
            }
            if let Some(error) = &self.fatal_error {
                return Err(error.clone());
            }
            if self.open.is_some() {
                self.read().await;
            } else {
                self.connect().await;
            }
        }
    }

    /// Updates the metrics and the session, so that a later read from a lagging node cannot return older data
    /// than this event.
    fn record(&self, event: &WatchEvent) {
        let core = &self.client.core;
        let position = match event {
            WatchEvent::Snapshot { position, .. } => {
                count(&core.metrics.snapshots);
                position
            }
            WatchEvent::Changes { position, .. } => {
                count(&core.metrics.revisions);
                position
            }
            WatchEvent::Resumed { position, .. } | WatchEvent::Bookmark { position, .. } => position,
            _ => return,
        };
        core.session.reached(*position);
    }

    /// The position reached, or `None` before the first snapshot.
    pub fn position(&self) -> Option<Position> {
        self.progress.position()
    }

    /// The endpoint of the current stream, if connected.
    pub fn endpoint(&self) -> Option<&str> {
        self.open.as_ref().map(|open| open.endpoint.as_str())
    }

    async fn connect(&mut self) {
        sleep_until(self.not_before).await;
        let now = Instant::now();
        self.avoid.retain(|(_, until)| *until > now);
        let avoid: Vec<String> = self.avoid.iter().map(|(endpoint, _)| endpoint.clone()).collect();
        let request = self.progress.start_stream();
        let resumed = request.resume.is_some();
        match self.client.core.open_watch(&self.client.options, request, &avoid).await {
            Ok((stream, endpoint)) => {
                if resumed {
                    count(&self.client.core.metrics.watches_resumed);
                }
                self.progress.push(WatchEvent::Connected { endpoint: endpoint.clone() });
                self.open = Some(OpenStream { stream, endpoint, has_received: false });
            }
            Err(error) => self.handle_error(error),
        }
    }

    async fn read(&mut self) {
        let idle_timeout = self.progress.idle_timeout();
        let Some(open) = &mut self.open else { return };
        match timeout(idle_timeout, open.stream.message()).await {
            Ok(Ok(Some(message))) => {
                open.has_received = true;
                if let Some(header) = &message.header
                    && self.client.options.endpoint.is_none()
                    && !self.client.core.pool.observe(&open.endpoint, header)
                {
                    let error = Error::protocol("the node belongs to another cluster");
                    self.close(Duration::ZERO, true, error);
                    return;
                }
                match self.progress.receive(message) {
                    Flow::Continue => {}
                    Flow::Reopen { wait, elsewhere, error } => self.close(wait, elsewhere, error),
                }
            }
            Ok(Ok(None)) => {
                self.close(Duration::ZERO, false, Error::protocol("the node closed the stream"));
            }
            Ok(Err(status)) => {
                let error = Error::from_status(&status).at(&open.endpoint);
                self.handle_error(error);
            }
            Err(_) => {
                let endpoint = open.endpoint.clone();
                self.client.core.pool.penalize(&endpoint);
                self.close(Duration::ZERO, true, Error::timed_out(idle_timeout).at(&endpoint));
            }
        }
    }

    /// Handles a stream that ended with an error status or could not be opened.
    fn handle_error(&mut self, error: Error) {
        let recoverable = match error.reason() {
            Some(ErrorReason::FutureRevision) => self.progress.reset_position(),
            Some(ErrorReason::EpochChanged | ErrorReason::RevisionCompacted) => {
                !self.progress.changes_only() && self.progress.reset_position()
            }
            Some(ErrorReason::Unauthenticated) => self.may_reauthenticate(&error),
            _ => false,
        };
        if !recoverable && is_permanent(&error) {
            self.open = None;
            self.fatal_error = Some(error);
            return;
        }
        let elsewhere = error.retry_class() == RetryClass::Elsewhere;
        let wait = error.retry_after().unwrap_or_default();
        self.close(wait, elsewhere, error);
    }

    /// A stream outlives the token that opened it, and an expired token file is refreshed eventually.
    fn may_reauthenticate(&self, error: &Error) -> bool {
        self.open.as_ref().is_some_and(|open| open.has_received)
            || error.detail("cause") == Some("expired")
                && self.client.core.token().is_none_or(Token::is_reloadable)
    }

    fn close(&mut self, wait: Duration, elsewhere: bool, error: Error) {
        let now = Instant::now();
        // A node that shuts down requests the same delay from all its watches, so add jitter.
        let mut wait = wait + jittered(wait);
        match self.open.take() {
            Some(open) => {
                if open.has_received {
                    self.backoff.reset();
                } else {
                    wait = wait.max(self.backoff.next());
                }
                if elsewhere {
                    self.avoid.push((open.endpoint, now + AVOID_DURATION));
                }
            }
            None => wait = wait.max(self.backoff.next()),
        }
        self.not_before = now + wait;
        tracing::debug!(%error, position = ?self.position(), "watch stream ended; resuming");
        self.progress.push(WatchEvent::Disconnected { error });
    }
}

/// Whether retrying on any node would fail too.
fn is_permanent(error: &Error) -> bool {
    match error.reason() {
        Some(ErrorReason::Internal) => false,
        Some(ErrorReason::RevisionCompacted | ErrorReason::EpochChanged) => true,
        Some(_) => error.retry_class() == RetryClass::Never,
        None => matches!(
            error.code(),
            Code::InvalidArgument | Code::Unimplemented | Code::PermissionDenied | Code::Unauthenticated
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn watches_with_the_same_retry_delay_are_jittered() {
        let client = Client::builder().seed("127.0.0.1:1").build().unwrap();
        let requested = Duration::from_secs(3_600);
        let started = Instant::now();
        let waits: Vec<_> = (0..10)
            .map(|_| {
                let mut watch = client.watch(WatchRequest::default());
                watch.close(requested, true, Error::protocol("the node is closing the stream"));
                watch.not_before - started
            })
            .collect();
        let (Some(first), Some(last)) = (waits.iter().min(), waits.iter().max()) else { panic!("ten waits") };
        assert!(*first >= requested && *last - *first > Duration::from_secs(60), "{waits:?}");
    }
}
