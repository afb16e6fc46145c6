//! Forwards renewals from a follower to the leader over one persistent stream (P/L2).
//!
//! The stream carries only renewals, so writes never delay them (API/M8). While two messages are in flight,
//! new renewals accumulate for the next one.

pub mod batch;

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use registry_proto::internal::{
    ForwardRenewalsRequest, ForwardRenewalsResponse, ForwardedReply, PeerErrorReason, PeerHeader,
};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tracing::debug;

#[doc(hidden)]
#[allow(deprecated, reason = "re-exports a released name")]
pub use self::batch::passed_on;
use self::batch::{Batch, Pending, RenewalRequest};
pub use self::batch::{LONGEST_WAIT, relayed_error};
use crate::error::Error;
use crate::error::peer::PeerError;
use crate::metrics::{ForwardOutcome, Metrics};
use crate::raft::Consensus;
use crate::raft::peers::{Peers, Purpose};

/// Capacity of the queue of requests to forward. Each has at most 4,096 leases (32 KiB), so the queue holds
/// at most 32 MiB. Callers wait while it is full.
const QUEUE_CAPACITY: usize = 1_024;

/// Maximum messages in flight. With only one, the leader would wait for the network between messages.
const MAX_IN_FLIGHT: usize = 2;

/// Maximum leases per request, which is the limit of a `KeepAliveRequest`.
const MAX_REQUEST_LEASES: usize = 4_096;

/// The stream is abandoned if a response takes longer than this (P/O2).
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Delay before reconnecting to an unreachable leader.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// A cloneable handle for forwarding renewals to the leader.
#[derive(Debug, Clone)]
pub struct Forwarder {
    queue: mpsc::Sender<Pending>,
}

/// The task behind a [`Forwarder`]. It runs until the node stops.
#[derive(Debug)]
pub struct ForwarderTask {
    queue: mpsc::Receiver<Pending>,
    consensus: Consensus,
    peers: Peers,
    metrics: Metrics,
}

/// Creates a forwarder and the task that serves it.
pub fn forwarder(consensus: Consensus, peers: Peers, metrics: Metrics) -> (Forwarder, ForwarderTask) {
    let (sender, receiver) = mpsc::channel(QUEUE_CAPACITY);
    (Forwarder { queue: sender }, ForwarderTask { queue: receiver, consensus, peers, metrics })
}

impl Forwarder {
    /// A forwarder without a task, for tests of a leader.
    #[cfg(test)]
    pub(crate) fn disconnected() -> Self {
        Self { queue: mpsc::channel(1).0 }
    }

    /// Renews leases on the leader. Returns the IDs of those that are not open.
    ///
    /// # Errors
    /// `NotLeader` or `NoQuorum`. The state of the leases is then unknown.
    pub async fn renew(&self, ids: Vec<u64>, arrived: Instant, deadline: Instant) -> Result<Vec<u64>, Error> {
        self.submit(|waiter| RenewalRequest::Leases(ids, waiter), arrived, deadline).await
    }

    /// Forwards an encoded `HeartbeatRequest` to the leader.
    ///
    /// # Errors
    /// See [`Forwarder::renew`].
    pub async fn heartbeat(
        &self,
        request: Bytes,
        arrived: Instant,
        deadline: Instant,
    ) -> Result<ForwardedReply, Error> {
        self.submit(|waiter| RenewalRequest::Heartbeat(request, waiter), arrived, deadline).await
    }

    async fn submit<T>(
        &self,
        ask: impl FnOnce(oneshot::Sender<Result<T, Error>>) -> RenewalRequest,
        arrived: Instant,
        deadline: Instant,
    ) -> Result<T, Error> {
        let (sender, response) = oneshot::channel();
        let pending = Pending { ask: ask(sender), arrived };
        // A renewal older than `LONGEST_WAIT` is never sent, so waiting longer for queue space is pointless.
        let enqueue_deadline = deadline.min(arrived + LONGEST_WAIT);
        match timeout_at(enqueue_deadline, self.queue.send(pending)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Err(Error::ShuttingDown),
            Err(_) => return Err(Error::NoQuorum),
        }
        match timeout_at(deadline, response).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) => Err(Error::ShuttingDown),
            Err(_) => Err(Error::NoQuorum),
        }
    }
}

impl ForwarderTask {
    /// Serves the queue until all [`Forwarder`]s are dropped.
    pub async fn run(mut self) {
        while let Some(first) = self.queue.recv().await {
            if Instant::now() >= first.arrived + LONGEST_WAIT {
                first.fail(Error::NoQuorum);
                continue;
            }
            let Some(leader) = self.consensus.known_leader(first.arrived + LONGEST_WAIT).await else {
                first.fail(Error::NoQuorum);
                continue;
            };
            if leader == self.peers.raft_id() {
                // This node was just elected and will handle the next renewal locally.
                first.fail(Error::NotLeader);
                continue;
            }
            if let Err(status) = self.serve(leader, first).await {
                debug!(leader, %status, "renewal stream to the leader closed");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Runs one stream to one leader, and fails the batches still in flight when it ends. An error gives the
    /// reason.
    async fn serve(&mut self, leader: u64, first: Pending) -> Result<(), Status> {
        let (sender, messages) = mpsc::channel::<ForwardRenewalsRequest>(MAX_IN_FLIGHT);
        let Some(mut client) = self.peers.client(leader, Purpose::Renewals) else {
            first.fail(Error::NotLeader);
            return Err(Status::unavailable("leader address is unknown"));
        };
        let header = Some(self.peers.header(leader));
        let mut stream = Stream { sender, in_flight: VecDeque::new(), sequence: 0, header };
        stream.send(first, &mut self.queue, &self.consensus);
        if stream.in_flight.is_empty() {
            return Ok(()); // no caller is still waiting
        }
        let opening = timeout(RESPONSE_TIMEOUT, client.forward_renewals(ReceiverStream::new(messages)));
        let result = match opening.await {
            Ok(Ok(response)) => self.exchange(leader, &mut stream, response.into_inner()).await,
            Ok(Err(status)) => Err(status),
            Err(_) => Err(Status::deadline_exceeded("timed out waiting for the leader")),
        };
        let outcome = match &result {
            Err(status) if PeerError::reason_of(status) == Some(PeerErrorReason::NoQuorum) => Error::NoQuorum,
            _ => Error::NotLeader,
        };
        for (_, batch, _) in stream.in_flight {
            self.metrics.forwarded("renewal", ForwardOutcome::Unknown);
            batch.fail(&outcome);
        }
        result
    }

    async fn exchange(
        &mut self,
        leader: u64,
        stream: &mut Stream,
        mut responses: tonic::Streaming<ForwardRenewalsResponse>,
    ) -> Result<(), Status> {
        let mut status = self.consensus.watch_leader();
        loop {
            let response_deadline = stream.in_flight.front().map(|(_, _, sent)| *sent + RESPONSE_TIMEOUT);
            tokio::select! {
                response = responses.next() => match response {
                    Some(response) => {
                        stream.on_response(response?)?;
                        self.metrics.forwarded("renewal", ForwardOutcome::Answered);
                    }
                    None => return Err(Status::unavailable("the leader closed the stream")),
                },
                pending = self.queue.recv(), if stream.in_flight.len() < MAX_IN_FLIGHT => match pending {
                    Some(pending) => stream.send(pending, &mut self.queue, &self.consensus),
                    None => return Ok(()),
                },
                changed = status.changed() => {
                    if changed.is_err() || status.borrow_and_update().leader != Some(leader) {
                        return Ok(());
                    }
                }
                () = async { match response_deadline {
                    Some(at) => sleep_until(at).await,
                    None => std::future::pending().await,
                } } => return Err(Status::deadline_exceeded("timed out waiting for the leader")),
            }
        }
    }
}

/// The sending side of one stream.
struct Stream {
    sender: mpsc::Sender<ForwardRenewalsRequest>,
    /// The sequence number, batch and send time of each message that awaits its response.
    in_flight: VecDeque<(u64, Batch, Instant)>,
    sequence: u64,
    /// Sent with the first message only.
    header: Option<PeerHeader>,
}

impl Stream {
    /// Sends one message with `first` and as many queued requests as fit.
    fn send(&mut self, first: Pending, queue: &mut mpsc::Receiver<Pending>, consensus: &Consensus) {
        let now = Instant::now();
        let mut batch = Batch::default();
        batch.add(first, now);
        while batch.has_room(MAX_REQUEST_LEASES)
            && let Ok(pending) = queue.try_recv()
        {
            batch.add(pending, now);
        }
        if batch.is_empty() {
            return;
        }
        self.sequence += 1;
        let message = ForwardRenewalsRequest {
            header: self.header.take(),
            sequence: self.sequence,
            vote: consensus.stored_vote(),
            ..batch.message(now)
        };
        match self.sender.try_send(message) {
            Ok(()) => self.in_flight.push_back((self.sequence, batch, now)),
            // The stream has closed. The caller detects this next.
            Err(_) => batch.fail(&Error::NotLeader),
        }
    }

    fn on_response(&mut self, response: ForwardRenewalsResponse) -> Result<(), Status> {
        match self.in_flight.pop_front() {
            Some((sequence, batch, _)) if sequence == response.sequence => batch.answer(response),
            Some((_, batch, _)) => {
                batch.fail(&Error::NotLeader);
                return Err(Status::internal("leader sent a renewal response out of order"));
            }
            None => return Err(Status::internal("leader sent an unexpected renewal response")),
        }
        Ok(())
    }
}
