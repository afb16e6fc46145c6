//! Forwards writes to the leader over a persistent stream.
//!
//! Queued writes are batched, and responses are matched by sequence number. A write is never resent: it fails
//! with NOT_LEADER if it was not sent, and with OUTCOME_UNKNOWN if it got no response (P/R4).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use registry_proto::internal::forwarded_reply::Outcome;
use registry_proto::internal::{
    ForwardWritesRequest, ForwardWritesResponse, ForwardedReply, ForwardedWrite, WriteMethod,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::error::{Error, decode_status, encode_status};
use crate::model::convert::duration;
use crate::model::limits;
use crate::raft::peers::{Peers, Purpose};

/// Messages that can wait for the stream's flow-control window: one ready to send and one being built.
const BUFFERED_MESSAGES: usize = 2;

/// Timeout for opening the stream.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);

/// The leader's response to a forwarded write.
#[derive(Debug, Clone, PartialEq)]
pub struct Forwarded {
    /// The encoded response, without a header.
    pub response: Bytes,
    /// The revision for the response header.
    pub revision: u64,
    /// Whether the request was a retry that got its recorded outcome.
    pub replayed: bool,
}

/// Forwards writes to the leader. Clones share the stream.
#[derive(Debug, Clone)]
pub struct Forwarder {
    peers: Peers,
    stream: Arc<Mutex<Option<LeaderStream>>>,
}

/// The persistent stream to one leader.
#[derive(Debug, Clone)]
struct LeaderStream {
    leader: u64,
    queue: mpsc::Sender<Job>,
}

#[derive(Debug)]
struct Job {
    method: WriteMethod,
    request: Bytes,
    deadline: Instant,
    send_state: Arc<SendState>,
    responder: oneshot::Sender<Result<Forwarded, Error>>,
}

/// Whether a write has been passed to the stream. The caller's cancellation and the stream race for it, and
/// exactly one wins.
#[derive(Debug, Default)]
struct SendState(AtomicU8);

const QUEUED: u8 = 0;
const SENT: u8 = 1;
const CANCELLED: u8 = 2;

impl SendState {
    /// Returns true if the write will never be sent.
    fn cancel(&self) -> bool {
        self.0.compare_exchange(QUEUED, CANCELLED, Ordering::AcqRel, Ordering::Acquire) != Err(SENT)
    }

    /// Returns true if the write may be sent.
    fn mark_sent(&self) -> bool {
        self.0.compare_exchange(QUEUED, SENT, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }
}

impl Forwarder {
    /// Creates a forwarder. The first write opens the stream.
    pub fn new(peers: Peers) -> Self {
        Self { peers, stream: Arc::default() }
    }

    /// Forwards a write to `leader` and waits for its response.
    ///
    /// # Errors
    /// The leader's error; NOT_LEADER if the write was not sent; OUTCOME_UNKNOWN if it may have arrived;
    /// OVERLOADED if the queue is full.
    pub async fn forward(
        &self,
        leader: u64,
        method: WriteMethod,
        request: Bytes,
        deadline: Instant,
    ) -> Result<Forwarded, Error> {
        let (responder, receiver) = oneshot::channel();
        let send_state = Arc::<SendState>::default();
        let job = Job { method, request, deadline, send_state: send_state.clone(), responder };
        self.stream(leader).queue.try_send(job).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => {
                Error::Overloaded { what: "writes waiting for the leader", retry_after: limits::SHED_RETRY }
            }
            mpsc::error::TrySendError::Closed(_) => Error::NotLeader,
        })?;
        match timeout_at(deadline, receiver).await {
            Ok(Ok(result)) => result,
            // The stream ended or the deadline passed.
            Ok(Err(_)) | Err(_) if send_state.cancel() => Err(Error::NotLeader),
            Ok(Err(_)) | Err(_) => Err(Error::OutcomeUnknown),
        }
    }

    fn stream(&self, leader: u64) -> LeaderStream {
        let mut stream = self.stream.lock();
        match &*stream {
            Some(open) if open.leader == leader && !open.queue.is_closed() => open.clone(),
            _ => {
                let (queue, jobs) = mpsc::channel(limits::FORWARD_QUEUE);
                // The previous stream ends after its last outstanding response.
                self.peers.spawn(run(self.peers.clone(), leader, jobs));
                stream.insert(LeaderStream { leader, queue }).clone()
            }
        }
    }
}

/// Runs one stream until its queue is closed or it fails. Dropping a job wakes its caller.
async fn run(peers: Peers, leader: u64, mut jobs: mpsc::Receiver<Job>) {
    let (messages, outgoing) = mpsc::channel(BUFFERED_MESSAGES);
    let mut responses = match timeout(OPEN_TIMEOUT, open(&peers, leader, &messages, outgoing)).await {
        Ok(Ok(responses)) => responses,
        Ok(Err(status)) => {
            tracing::debug!(leader, %status, "cannot open the write forwarding stream");
            return;
        }
        Err(_) => return,
    };
    let mut in_flight = InFlight::default();
    let mut is_open = true;
    let mut closed_at = Instant::now();
    while is_open || !in_flight.is_empty() {
        tokio::select! {
            // The queue is closed, and no caller waits longer than this.
            () = sleep_until(closed_at + limits::UNARY_DEADLINE), if !is_open => return,
            permit = next_batch(&messages, &mut jobs), if is_open => match permit {
                Some((permit, first)) => permit.send(batch(first, &mut jobs, &mut in_flight)),
                None => (is_open, closed_at) = (false, Instant::now()),
            },
            message = responses.message() => match message {
                Ok(Some(message)) => in_flight.complete(message),
                Ok(None) => return,
                Err(status) => {
                    tracing::debug!(leader, %status, "write forwarding stream failed");
                    return;
                }
            },
        }
    }
}

/// Opens the stream. The first message has only the header, so that no write is lost if the leader rejects
/// it.
async fn open(
    peers: &Peers,
    leader: u64,
    messages: &mpsc::Sender<ForwardWritesRequest>,
    outgoing: mpsc::Receiver<ForwardWritesRequest>,
) -> Result<Streaming<ForwardWritesResponse>, Status> {
    let unknown = || Status::unavailable("the leader's endpoint is not known");
    let mut client = peers.client(leader, Purpose::Forward).ok_or_else(unknown)?;
    let header = ForwardWritesRequest { header: Some(peers.header(leader)), writes: Vec::new() };
    let _ = messages.send(header).await;
    Ok(client.forward_writes(ReceiverStream::new(outgoing)).await?.into_inner())
}

/// Waits for capacity on the stream and for the first write of a batch. Returns `None` once either is closed.
async fn next_batch<'a>(
    messages: &'a mpsc::Sender<ForwardWritesRequest>,
    jobs: &mut mpsc::Receiver<Job>,
) -> Option<(mpsc::Permit<'a, ForwardWritesRequest>, Job)> {
    // Reserve first, so that a waiting write stays in the queue, where its caller can still cancel it.
    let permit = messages.reserve().await.ok()?;
    Some((permit, jobs.recv().await?))
}

/// Builds a message from the queued writes, up to the batch limits.
fn batch(first: Job, jobs: &mut mpsc::Receiver<Job>, in_flight: &mut InFlight) -> ForwardWritesRequest {
    let mut writes = Vec::new();
    let mut bytes = 0;
    let mut next = Some(first);
    while let Some(job) = next {
        bytes += job.request.len();
        writes.extend(in_flight.add(job));
        if writes.len() >= limits::FORWARD_BATCH || bytes >= limits::FORWARD_BATCH_BYTES {
            break;
        }
        next = jobs.try_recv().ok();
    }
    ForwardWritesRequest { header: None, writes }
}

/// Writes that were sent and have no response yet, by sequence number.
#[derive(Debug, Default)]
struct InFlight {
    last_sequence: u64,
    responders: BTreeMap<u64, oneshot::Sender<Result<Forwarded, Error>>>,
}

impl InFlight {
    fn is_empty(&self) -> bool {
        self.responders.is_empty()
    }

    /// Returns the write to send for a job, unless it has expired or was cancelled.
    fn add(&mut self, job: Job) -> Option<ForwardedWrite> {
        let remaining = job.deadline.saturating_duration_since(Instant::now());
        if remaining.is_zero() || job.responder.is_closed() || !job.send_state.mark_sent() {
            return None;
        }
        self.last_sequence += 1;
        self.responders.insert(self.last_sequence, job.responder);
        Some(ForwardedWrite {
            sequence: self.last_sequence,
            method: job.method.into(),
            request: job.request,
            // Rounded down to milliseconds, so that the leader times out first.
            timeout: Some(duration(Duration::from_millis(u64::try_from(remaining.as_millis()).unwrap_or(0)))),
        })
    }

    fn complete(&mut self, message: ForwardWritesResponse) {
        for reply in message.replies {
            if let Some(responder) = self.responders.remove(&reply.sequence) {
                // The caller may have timed out.
                let _ = responder.send(read_reply(reply));
            }
        }
        if self.responders.len() > limits::FORWARD_QUEUE {
            self.responders.retain(|_, responder| !responder.is_closed());
        }
    }
}

/// Converts the leader's reply to the result of the write.
pub fn read_reply(reply: ForwardedReply) -> Result<Forwarded, Error> {
    match reply.outcome {
        Some(Outcome::Response(response)) => {
            Ok(Forwarded { response, revision: reply.revision, replayed: reply.replayed })
        }
        Some(Outcome::Status(status)) => Err(Error::Answered(Box::new(decode_status(&status)))),
        None => Err(Error::OutcomeUnknown),
    }
}

/// Encodes the result of a write for the node that forwarded it.
pub fn write_reply(sequence: u64, result: Result<Forwarded, Status>) -> ForwardedReply {
    match result {
        Ok(forwarded) => ForwardedReply {
            sequence,
            outcome: Some(Outcome::Response(forwarded.response)),
            revision: forwarded.revision,
            replayed: forwarded.replayed,
        },
        Err(status) => ForwardedReply {
            sequence,
            outcome: Some(Outcome::Status(encode_status(&status))),
            revision: 0,
            replayed: false,
        },
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;
    use crate::error::{LeaderHint, reason_of};

    fn job(deadline: Instant) -> (Job, oneshot::Receiver<Result<Forwarded, Error>>, Arc<SendState>) {
        let (responder, receiver) = oneshot::channel();
        let send_state = Arc::<SendState>::default();
        let (method, request) = (WriteMethod::Register, Bytes::from_static(b"request"));
        (Job { method, request, deadline, send_state: send_state.clone(), responder }, receiver, send_state)
    }

    fn far_deadline() -> Instant {
        Instant::now() + Duration::from_secs(60)
    }

    #[tokio::test]
    async fn write_is_either_sent_or_cancelled() {
        let (cancelled, _receiver, send_state) = job(far_deadline());
        assert!(send_state.cancel());
        assert!(InFlight::default().add(cancelled).is_none(), "a cancelled write is never sent");

        let (sent, _receiver, send_state) = job(far_deadline());
        assert!(InFlight::default().add(sent).is_some());
        assert!(!send_state.cancel(), "a sent write cannot be cancelled");
    }

    #[tokio::test]
    async fn expired_and_abandoned_writes_are_not_sent() {
        let (expired, _receiver, _) = job(Instant::now());
        assert!(InFlight::default().add(expired).is_none());
        let (abandoned, receiver, _) = job(far_deadline());
        drop(receiver);
        assert!(InFlight::default().add(abandoned).is_none());
    }

    #[tokio::test]
    async fn replies_match_their_writes_in_any_order() {
        let mut in_flight = InFlight::default();
        let (first, mut first_result, _) = job(far_deadline());
        let (second, mut second_result, _) = job(far_deadline());
        let first = in_flight.add(first).unwrap().sequence;
        let second = in_flight.add(second).unwrap().sequence;
        let forwarded = |text: &'static str| Forwarded {
            response: Bytes::from_static(text.as_bytes()),
            revision: 7,
            replayed: true,
        };
        let replies =
            vec![write_reply(second, Ok(forwarded("second"))), write_reply(99, Ok(forwarded("unknown")))];
        in_flight.complete(ForwardWritesResponse { replies });
        assert_eq!(second_result.try_recv().unwrap().unwrap(), forwarded("second"));
        assert!(first_result.try_recv().is_err());
        in_flight
            .complete(ForwardWritesResponse { replies: vec![write_reply(first, Ok(forwarded("first")))] });
        assert_eq!(first_result.try_recv().unwrap().unwrap(), forwarded("first"));
        assert!(in_flight.is_empty());
    }

    #[tokio::test]
    async fn batch_stops_at_its_limit() {
        let (queue, mut jobs) = mpsc::channel(limits::FORWARD_QUEUE);
        let mut receivers = Vec::new();
        for _ in 0..limits::FORWARD_BATCH + 10 {
            let (job, receiver, _) = job(far_deadline());
            receivers.push(receiver);
            queue.try_send(job).unwrap();
        }
        let mut in_flight = InFlight::default();
        let first = jobs.recv().await.unwrap();
        assert_eq!(batch(first, &mut jobs, &mut in_flight).writes.len(), limits::FORWARD_BATCH);
        let first = jobs.recv().await.unwrap();
        assert_eq!(batch(first, &mut jobs, &mut in_flight).writes.len(), 10);
    }

    #[test]
    fn leader_error_is_passed_on_unchanged() {
        let status = Error::StaleIncarnation { current: 9 }.into_status(&LeaderHint::default());
        let Err(Error::Answered(passed)) = read_reply(write_reply(1, Err(status.clone()))) else { panic!() };
        assert_eq!((passed.code(), passed.message()), (status.code(), status.message()));
        assert_eq!(passed.details(), status.details());
        assert_eq!(reason_of(&passed), Some(registry_proto::v1::ErrorReason::StaleIncarnation));

        let Err(Error::Answered(plain)) = read_reply(write_reply(1, Err(Status::unimplemented("no")))) else {
            panic!()
        };
        assert_eq!((plain.code(), plain.message()), (Code::Unimplemented, "no"));
    }

    #[test]
    fn reply_without_an_outcome_is_outcome_unknown() {
        assert!(matches!(read_reply(ForwardedReply::default()), Err(Error::OutcomeUnknown)));
    }
}
