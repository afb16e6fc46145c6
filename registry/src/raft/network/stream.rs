//! Log replication on a bidirectional stream.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::task::AtomicWaker;
use futures::{Stream, StreamExt};
use openraft::OptionalSend;
use openraft::base::BoxStream;
use openraft::raft::{AppendEntriesRequest, StreamAppendError, StreamAppendResult};
use registry_proto::internal as pb;
use tokio::sync::Notify;
use tokio::time::timeout;
use tonic::Streaming;

use super::super::acknowledgements::Stamp;
use super::super::codec;
use super::super::types::TypeConfig as C;
use super::piggyback::piggyback;
use super::{Connection, Rpc, late, malformed, rpc_error, unreachable, within};

/// A log stream without an answer for so long is given up (P/O2). Not shorter: a disk that needs 40 ms
/// for a sync would tear streams down for ever if each answer had the deadline of a heartbeat.
const LOG_ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// Why a leader does not send its log (P/N8).
const NO_QUORUM: &str = "no quorum: log replication is paused";

/// The requests that await a response.
#[derive(Default)]
struct InFlight {
    /// Oldest first. Bounded by the flow control of the stream.
    stamps: Mutex<VecDeque<Stamp>>,
    sent: Notify,
}

impl InFlight {
    fn stamps(&self) -> MutexGuard<'_, VecDeque<Stamp>> {
        self.stamps.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Sends requests and yields their responses in order. The timeout runs only while a response is due.
///
/// A leader without quorum opens log streams only in send phases, and closes them (P/N8).
pub(super) async fn append<'s, S>(
    connection: &'s mut Connection,
    input: S,
) -> Rpc<BoxStream<'s, Rpc<StreamAppendResult<C>>>>
where
    S: Stream<Item = AppendEntriesRequest<C>> + OptionalSend + Unpin + 'static,
{
    let limit = LOG_ANSWER_LIMIT;
    let (mut source, owner) = source(input);
    // openraft sleeps its backoff inside `input`. Without this line a refused connection fails before
    // `input` is polled, and the leader dials in a hot loop.
    let Some(first) = source.next().await else {
        return Ok(Box::pin(futures::stream::empty()));
    };
    if !connection.links.quorum.may_open() {
        return Err(unreachable(NO_QUORUM));
    }
    let flight = Arc::new(InFlight::default());
    let mut header = Some(connection.header());
    let outgoing = {
        let (flight, acknowledgements) = (flight.clone(), connection.links.acknowledgements.clone());
        let reads = acknowledgements.clone();
        let later = piggyback(source, |request| !request.entries.is_empty(), move || reads.reads());
        futures::stream::iter([first]).chain(later).map(move |request| {
            flight.stamps().push_back(acknowledgements.stamp(&request.vote));
            flight.sent.notify_one();
            to_proto(request, header.take())
        })
    };
    let mut client = connection.client(connection.purpose)?;
    let (peers, links, target) =
        (connection.peers.clone(), Arc::new(connection.links.clone()), connection.target);
    let quorum = links.quorum.clone();
    // One timer for the life of the stream: not one for each answer.
    let mut lost = Box::pin(quorum.lost());
    let opened = tokio::select! {
        biased;
        opened = within(limit, "append", client.append(outgoing)) => opened,
        () = &mut lost => Err(unreachable(NO_QUORUM)),
    };
    let replies = opened.inspect_err(|error| peers.failed(target, error))?;
    peers.answered(target);
    let begun = (replies, lost, owner);
    let responses = futures::stream::try_unfold(begun, move |(mut replies, mut lost, owner)| {
        let (flight, links) = (flight.clone(), links.clone());
        async move {
            let reply = tokio::select! {
                biased;
                reply = next_answer(&mut replies, &flight, limit) => reply?,
                () = &mut lost => return Err(unreachable(NO_QUORUM)),
            };
            let Some(reply) = reply else { return Ok(None) };
            let stamp =
                flight.stamps().pop_front().ok_or_else(|| unreachable("append: unexpected response"))?;
            links.rooms.note(target, reply.disk_full);
            let result = from_proto(reply)?;
            links.acknowledgements.record(target, stamp, &result);
            Ok(Some((result, (replies, lost, owner))))
        }
    });
    Ok(Box::pin(responses))
}

/// The requests of openraft for as long as their [`Owner`] lives. A call keeps the stream of its requests even when its
/// answers are given up, as long as the other side reads none of them; but openraft waits for that stream, and meanwhile
/// purges nothing of the log.
struct Source<S>(Arc<Requests<S>>);

/// Ends the requests when it is dropped.
struct Owner<S>(Arc<Requests<S>>);

struct Requests<S> {
    input: Mutex<Option<S>>,
    /// The call that sends them.
    sender: AtomicWaker,
}

fn source<S>(input: S) -> (Source<S>, Owner<S>) {
    let shared = Arc::new(Requests { input: Mutex::new(Some(input)), sender: AtomicWaker::new() });
    (Source(shared.clone()), Owner(shared))
}

impl<S: Stream + Unpin> Stream for Source<S> {
    type Item = S::Item;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<S::Item>> {
        // Before it looks: an end in between wakes it.
        self.0.sender.register(context.waker());
        // Only one side polls, and a panic there ends the call.
        let mut input = self.0.input.lock().unwrap_or_else(PoisonError::into_inner);
        match &mut *input {
            Some(input) => input.poll_next_unpin(context),
            None => Poll::Ready(None),
        }
    }
}

impl<S> Drop for Owner<S> {
    fn drop(&mut self) {
        let input = self.0.input.lock().unwrap_or_else(PoisonError::into_inner).take();
        // Without the lock: it may wake whoever waits for it.
        drop(input);
        // Else the call would stay open, and the other side keep room for it.
        self.0.sender.wake();
    }
}

async fn next_answer(
    replies: &mut Streaming<pb::AppendResponse>,
    flight: &InFlight,
    limit: Duration,
) -> Rpc<Option<pb::AppendResponse>> {
    let next = loop {
        if !flight.stamps().is_empty() {
            break timeout(limit, replies.message()).await.map_err(|_| late("append", limit))?;
        }
        tokio::select! {
            biased;
            reply = replies.message() => break reply,
            () = flight.sent.notified() => {}
        }
    };
    next.map_err(rpc_error)
}

pub(super) fn to_proto(
    request: AppendEntriesRequest<C>,
    header: Option<pb::PeerHeader>,
) -> pb::AppendRequest {
    pb::AppendRequest {
        header,
        vote: Some(codec::vote_to_proto(&request.vote)),
        prev_log_id: request.prev_log_id.as_ref().map(codec::log_id_to_proto),
        entries: request.entries.iter().map(codec::entry_to_proto).collect(),
        leader_commit: request.leader_commit.as_ref().map(codec::log_id_to_proto),
    }
}

pub(super) fn from_proto(reply: pb::AppendResponse) -> Rpc<StreamAppendResult<C>> {
    use pb::append_response::Result as Answer;
    Ok(match reply.result {
        Some(Answer::Accepted(accepted)) => Ok(accepted.up_to.map(codec::log_id_from_proto)),
        Some(Answer::Conflict(at)) => Err(StreamAppendError::Conflict(codec::log_id_from_proto(at))),
        Some(Answer::HigherVote(vote)) => {
            Err(StreamAppendError::HigherVote(codec::vote_from_proto(Some(vote)).map_err(malformed)?))
        }
        None => return Err(unreachable("append: response has no result")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn requests_end_with_those_who_wait_for_their_answers() {
        let held = Arc::new(());
        let kept = held.clone();
        let numbers = futures::stream::once(async { 0 }).chain(futures::stream::pending());
        let (mut source, owner) = source(Box::pin(numbers.map(move |number| (number, kept.clone()).0)));
        assert_eq!(source.next().await, Some(0));
        let sender = tokio::spawn(async move { source.next().await });
        tokio::task::yield_now().await;
        drop(owner);
        assert_eq!(Arc::strong_count(&held), 1, "openraft has its stream back");
        assert_eq!(timeout(Duration::from_secs(10), sender).await.unwrap().unwrap(), None);
    }
}
