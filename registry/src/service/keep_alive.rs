//! Heartbeat and KeepAlive: owners renew their leases (API/H1 to H5, K1 to K4).

use std::sync::Arc;
use std::time::Duration;

use futures::future::{FutureExt, RemoteHandle, TryFutureExt};
use futures::stream::{BoxStream, Stream, StreamExt, unfold};
use registry_proto::v1;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio::time::Instant;
use tonic::Status;

use super::access::{RenewalGate, Screened};
use super::memory_budget::MemoryBudget;
use crate::error::Error;
use crate::lease::renewals::{Received, Renewals};
use crate::model::convert;
use crate::model::limits::{KEEP_ALIVES, UNARY_DEADLINE};
use crate::service::Caller;

/// Requests of one stream that may be unanswered; with more the server reads no further.
const UNANSWERED: usize = 64;

/// Leases in one request.
const LEASES: usize = 4_096;

/// Leases of all requests of a node that are unanswered: 8 MiB of ids. When all are taken no request is
/// read until others have been answered.
const PENDING_LEASES: usize = 1 << 20;

/// A request counts as so many leases at least, which bounds the requests.
const REQUEST_LEASES: usize = PENDING_LEASES / KEEP_ALIVES;

/// Bytes of responses that nobody has read, for the leases that they name: a million that have ended. Beyond it a
/// stream that would be told of more is ended.
const UNREAD_BYTES: usize = 16 << 20;

/// Time after which renewals that failed for a common reason are to be sent again.
const RETRY_AFTER: Duration = Duration::from_millis(250);

/// What a service needs to head its responses.
pub trait HeaderSource: Send + Sync + 'static {
    /// A header with this revision.
    fn at(&self, revision: u64) -> v1::ResponseHeader;

    /// A header with the revision of now.
    fn now(&self) -> v1::ResponseHeader;

    /// The status that tells a client of an error.
    fn status(&self, error: Error) -> Status;
}

/// Answers Heartbeat and KeepAlive.
#[derive(Clone)]
pub struct KeepAlive {
    renewals: Renewals,
    pub(crate) heads: Arc<dyn HeaderSource>,
    closing: watch::Receiver<bool>,
    room: Arc<Semaphore>,
    unread: MemoryBudget,
    gate: Option<Arc<RenewalGate>>,
}

impl KeepAlive {
    /// Answers by `renewals`, until `closing` is true.
    pub fn new(renewals: Renewals, heads: Arc<dyn HeaderSource>, closing: watch::Receiver<bool>) -> Self {
        let room = Arc::new(Semaphore::new(PENDING_LEASES));
        Self {
            renewals,
            heads,
            closing,
            room,
            unread: MemoryBudget::new(UNREAD_BYTES, "unread renewal responses"),
            gate: None,
        }
    }

    /// A handle whose streams renew only the leases that `gate` allows.
    pub(super) fn with_gate(&self, gate: Option<RenewalGate>) -> Self {
        Self { gate: gate.map(Arc::new), ..self.clone() }
    }

    /// Answers Heartbeat.
    ///
    /// # Errors
    /// INVALID_FIELD, LEASE_EXPIRED, STALE_INCARNATION, NOT_LEADER, NO_QUORUM.
    pub async fn heartbeat(
        &self,
        request: v1::HeartbeatRequest,
        caller: &Caller,
    ) -> Result<v1::HeartbeatResponse, Error> {
        let beat = self.renewals.heartbeat(request, caller.arrived, caller.deadline).await?;
        let header = v1::ResponseHeader { forwarded: beat.forwarded, ..self.heads.at(beat.revision) };
        Ok(v1::HeartbeatResponse { header: Some(header), ..beat.response })
    }

    /// Serves KeepAlive: one response per request, in order. Up to 64 requests are in flight, so that they
    /// share quorum rounds. `fail` converts errors to the error type of the request stream.
    pub fn stream<E: Send + 'static>(
        &self,
        requests: impl Stream<Item = Result<v1::KeepAliveRequest, E>> + Send + 'static,
        fail: impl Fn(Error) -> E + Clone + Send + Sync + 'static,
    ) -> BoxStream<'static, Result<v1::KeepAliveResponse, E>> {
        let service = self.clone();
        let answers = until(requests.boxed(), self.closing.clone())
            .then(move |request| {
                let (service, fail) = (service.clone(), fail.clone());
                // Outside the future, so that deadlines are extended as soon as the request is decoded.
                let taken = match request {
                    Ok(request) => service.take(request).map_err(&fail),
                    Err(End::Closing) => Err(fail(Error::ShuttingDown)),
                    Err(End::Broken(error)) => Err(error),
                };
                async move { Ok::<_, E>(service.begin(taken?).await.map_err(fail)) }
            })
            .map(|answer| async move { answer?.await })
            .buffered(UNANSWERED);
        let heads = self.heads.clone();
        let mut told = None;
        answers
            .map(move |answer| answer.map(|(answer, _)| with_header(answer, heads.as_ref(), &mut told)))
            .boxed()
    }

    /// Takes a request the moment it was decoded: the deadlines of its leases move now, the response follows.
    fn take(&self, mut request: v1::KeepAliveRequest) -> Result<Taken, Error> {
        check(&request)?;
        let count = request.lease_ids.len();
        request.lease_ids.sort_unstable();
        request.lease_ids.dedup();
        let screened = self.gate.as_ref().map(|gate| gate.screen(&mut request.lease_ids)).unwrap_or_default();
        let received = self.renewals.receive(&request.lease_ids);
        Ok(Taken { request, count, received, screened })
    }

    /// Returns when the node has room for the leases of a request and works on it. A task does both: a stream
    /// that nobody reads is not asked for more, and would keep the room and its place in the line.
    async fn begin(&self, taken: Taken) -> RemoteHandle<Result<Unread, Error>> {
        let service = self.clone();
        let count = u32::try_from(taken.count.max(REQUEST_LEASES)).unwrap_or(u32::MAX);
        let available = self.room.clone().try_acquire_many_owned(count);
        let (begins, begun) = available.is_err().then(oneshot::channel::<()>).unzip();
        let (task, answer) = async move {
            let room = match available {
                Ok(room) => Ok(room),
                // The semaphore is never closed.
                Err(_) => service.room.clone().acquire_many_owned(count).await,
            };
            drop(begins);
            let answer = service.answer(taken).await;
            drop(room);
            let unread = service.unread.take(answer.failures.len() * size_of::<v1::KeepAliveFailure>())?;
            Ok::<_, Error>((answer, unread))
        }
        .remote_handle();
        tokio::spawn(task);
        if let Some(begun) = begun {
            let _ = begun.await;
        }
        answer
    }

    async fn answer(&self, taken: Taken) -> v1::KeepAliveResponse {
        let sequence = taken.request.sequence;
        match self.renew(taken).await {
            Ok(response) => v1::KeepAliveResponse { sequence, ..response },
            Err(error) => v1::KeepAliveResponse {
                sequence,
                error: error.reason().unwrap_or(v1::ErrorReason::Internal) as i32,
                retry_after: Some(convert::duration(RETRY_AFTER)),
                ..v1::KeepAliveResponse::default()
            },
        }
    }

    async fn renew(&self, taken: Taken) -> Result<v1::KeepAliveResponse, Error> {
        let Taken { request, received, mut screened, .. } = taken;
        let deadline = Instant::now() + UNARY_DEADLINE;
        let mut allowed = request.lease_ids.len();
        let mut expired = Vec::new();
        if allowed > 0 {
            expired = self.renewals.renew(&request.lease_ids, received, deadline).await?;
        }
        if let Some(gate) = self.gate.as_ref().filter(|_| !screened.undecided.is_empty()) {
            let ids = Box::pin(gate.resolve(&mut screened, deadline)).await?;
            allowed += ids.len();
            if !ids.is_empty() {
                expired.extend(self.renewals.renew(&ids, self.renewals.receive(&ids), deadline).await?);
            }
        }
        Ok(v1::KeepAliveResponse {
            renewed: u32::try_from(allowed.saturating_sub(expired.len())).unwrap_or(u32::MAX),
            failures: failures(expired, v1::ErrorReason::LeaseExpired)
                .chain(failures(screened.denied, v1::ErrorReason::PermissionDenied))
                .collect(),
            ..Default::default()
        })
    }
}

/// Checks the shape of a request.
pub(crate) fn check(request: &v1::KeepAliveRequest) -> Result<(), Error> {
    let count = request.lease_ids.len();
    if (1..=LEASES).contains(&count) {
        return Ok(());
    }
    Err(Error::field("lease_ids", format!("must be 1 to {LEASES} leases, not {count}")))
}

/// A request that is worked on.
struct Taken {
    request: v1::KeepAliveRequest,
    /// The number of leases in the original request.
    count: usize,
    received: Received,
    screened: Screened,
}

/// A response, with its room until its stream is asked for it.
type Unread = (v1::KeepAliveResponse, OwnedSemaphorePermit);

/// Why no further request is read.
enum End<E> {
    Closing,
    Broken(E),
}

/// Passes requests on until the stream ends or breaks, or the node closes.
fn until<E: Send + 'static>(
    requests: BoxStream<'static, Result<v1::KeepAliveRequest, E>>,
    closing: watch::Receiver<bool>,
) -> impl Stream<Item = Result<v1::KeepAliveRequest, End<E>>> + Send {
    unfold(Some((requests, closing)), |state| async move {
        let (mut requests, mut closing) = state?;
        let next = tokio::select! {
            biased;
            _ = closing.wait_for(|closing| *closing) => None,
            request = requests.next() => Some(request?),
        };
        match next {
            None => Some((Err(End::Closing), None)),
            Some(Ok(request)) => Some((Ok(request), Some((requests, closing)))),
            Some(Err(error)) => Some((Err(End::Broken(error)), None)),
        }
    })
}

fn failures(ids: Vec<u64>, reason: v1::ErrorReason) -> impl Iterator<Item = v1::KeepAliveFailure> {
    ids.into_iter().map(move |lease_id| v1::KeepAliveFailure { lease_id, reason: reason.into() })
}

/// Adds the header to the first response, and wherever role, term, leader or epoch changed (API/G3).
fn with_header(
    mut answer: v1::KeepAliveResponse,
    heads: &dyn HeaderSource,
    told: &mut Option<(i32, u64, String, u64)>,
) -> v1::KeepAliveResponse {
    let header = heads.now();
    let now = (header.role, header.term, header.leader_endpoint.clone(), header.epoch);
    if told.as_ref() != Some(&now) {
        *told = Some(now);
        answer.header = Some(header);
    }
    answer
}

#[cfg(test)]
#[path = "keep_alive_test.rs"]
mod tests;
