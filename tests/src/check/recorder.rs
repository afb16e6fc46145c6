//! Records a history from many concurrent tasks.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use registry_proto::v1;
use tonic::Status;

use super::history::{Call, History, Operation, Outcome, Response, StateHash, Time, Watch};
use crate::api::reason;

/// Records calls and watches. Clones write to the same history.
#[derive(Clone)]
pub struct Recorder {
    history: Arc<Mutex<History>>,
    now: Arc<dyn Fn() -> Time + Send + Sync>,
}

/// A call in flight. If it is never ended, for example because the caller is dropped, its outcome stays
/// unknown.
#[derive(Debug)]
#[must_use = "pass it to `Recorder::end`"]
pub struct PendingCall(usize);

/// A handle to a recorded watch stream.
#[derive(Debug, Clone, Copy)]
pub struct OpenWatch(usize);

/// Error reasons that guarantee that a write never takes effect (API/G1). After any other error, the outcome
/// is unknown.
const WITHOUT_EFFECT: &[&str] = &[
    "INVALID_FIELD",
    "INSTANCE_NOT_FOUND",
    "LEASE_EXPIRED",
    "STALE_INCARNATION",
    "NOT_LEADER",
    "NO_QUORUM",
    "NOT_INITIALIZED",
    "NOT_READY",
    "SHUTTING_DOWN",
    "QUOTA_EXCEEDED",
    "OVERLOADED",
    "RATE_LIMITED",
];

impl Recorder {
    /// Creates a recorder. `now` returns the real or virtual time since the start of the run.
    pub fn new(now: impl Fn() -> Time + Send + Sync + 'static) -> Self {
        Self { history: Arc::default(), now: Arc::new(now) }
    }

    /// The current time of the run.
    pub fn now(&self) -> Time {
        (self.now)()
    }

    /// Makes a call and records it. For `session`, see [`Operation::session`].
    ///
    /// # Errors
    /// The error of the call.
    pub async fn call<T: Clone + Into<Response>>(
        &self,
        client: &str,
        session: Option<u32>,
        call: Call,
        response: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let pending = self.begin(client, session, call);
        let response = response.await;
        match &response {
            Ok(response) => self.end(pending, Outcome::Succeeded(response.clone().into())),
            Err(status) => self.end(pending, outcome_of(status)),
        }
        response
    }

    /// Records the start of a call. Call this just before sending the request.
    pub fn begin(&self, client: &str, session: Option<u32>, call: Call) -> PendingCall {
        let mut history = self.history.lock();
        history.operations.push(Operation {
            client: client.to_owned(),
            session,
            invoked: self.now(),
            ended: None,
            call,
            outcome: Outcome::Unknown("never ended".into()),
        });
        PendingCall(history.operations.len() - 1)
    }

    /// Records the end of a call. Call this just after it returns.
    pub fn end(&self, pending: PendingCall, outcome: Outcome) {
        let ended = self.now();
        let mut history = self.history.lock();
        let operation = &mut history.operations[pending.0];
        operation.ended = Some(ended);
        operation.outcome = outcome;
    }

    /// Records a new watch stream. Call this just before sending the request.
    pub fn open_watch(&self, watcher: &str, node: &str, request: v1::WatchRequest) -> OpenWatch {
        let opened = self.now();
        let mut history = self.history.lock();
        let (watcher, node) = (watcher.to_owned(), node.to_owned());
        let (messages, closed, error) = (Vec::new(), None, None);
        history.watches.push(Watch { watcher, node, request, opened, messages, closed, error });
        OpenWatch(history.watches.len() - 1)
    }

    /// Records a watch message.
    pub fn received(&self, watch: OpenWatch, message: v1::WatchResponse) {
        let now = self.now();
        self.history.lock().watches[watch.0].messages.push((now, message));
    }

    /// Records that a watch stream has ended or was abandoned.
    pub fn closed(&self, watch: OpenWatch) {
        let now = self.now();
        self.history.lock().watches[watch.0].closed = Some(now);
    }

    /// Records the error that rejected or ended a watch.
    pub fn failed(&self, watch: OpenWatch, error: &Status) {
        self.history.lock().watches[watch.0].error = Some(format!("{} {}", reason(error), error.message()));
    }

    /// Records the start of a node process. Call this just before starting it.
    pub fn starts(&self, node: &str) {
        let now = self.now();
        self.history.lock().starts.entry(node.to_owned()).or_default().push(now);
    }

    /// Records the state hash of a node.
    pub fn hash(&self, node: &str, index: u64, hash: Vec<u8>) {
        let at = self.now();
        self.history.lock().hashes.push(StateHash { node: node.to_owned(), at, index, hash });
    }

    /// Records that no node ran for the last `time`.
    pub fn record_freeze(&self, time: Duration) {
        let now = self.now();
        self.history.lock().frozen.push(now.saturating_sub(time)..now);
    }

    /// Records that from now on all nodes run, are connected and have a leader.
    pub fn mark_stable(&self) {
        let now = self.now();
        self.history.lock().stable_from = Some(now);
    }

    /// Whether [`mark_stable`](Self::mark_stable) has been called.
    pub fn is_stable(&self) -> bool {
        self.history.lock().stable_from.is_some()
    }

    /// The history so far.
    pub fn history(&self) -> History {
        let end = self.now();
        History { end, ..self.history.lock().clone() }
    }
}

impl fmt::Debug for Recorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recorder")
            .field("operations", &self.history.lock().operations.len())
            .finish_non_exhaustive()
    }
}

/// Classifies the error of a raw call.
pub fn outcome_of(status: &Status) -> Outcome {
    let reason = reason(status);
    if WITHOUT_EFFECT.contains(&reason.as_str()) {
        Outcome::Rejected(reason)
    } else if reason.is_empty() {
        Outcome::Unknown(format!("{:?}: {}", status.code(), status.message()))
    } else {
        Outcome::Unknown(reason)
    }
}

/// Classifies an error of the client library.
pub fn outcome_of_library(error: &registry_client::Error) -> Outcome {
    let reason = error.reason().map_or("", |reason| reason.as_str_name());
    let reason = reason.trim_start_matches("ERROR_REASON_");
    if WITHOUT_EFFECT.contains(&reason) && !error.is_outcome_unknown() {
        Outcome::Rejected(reason.to_owned())
    } else {
        Outcome::Unknown(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    #[test]
    fn unfinished_call_has_unknown_outcome() {
        let recorder = Recorder::new(|| Time::from_secs(1));
        drop(recorder.begin("a", None, Call::Discover(v1::ServiceDiscoveryRequest::default())));
        let history = recorder.history();
        assert_eq!(history.operations[0].ended, None);
        assert!(matches!(history.operations[0].outcome, Outcome::Unknown(_)));
    }

    #[test]
    fn error_without_reason_has_unknown_outcome() {
        let outcome = outcome_of(&Status::new(Code::Unavailable, "connection reset"));
        assert!(matches!(outcome, Outcome::Unknown(_)), "{outcome:?}");
    }
}
