//! Bounds the memory held by unread responses.
//!
//! A client that stops reading could pin a 3 MiB page per stream. Large frames therefore share the listener's
//! [`MemoryBudget`] and have a timeout. Small frames need neither.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::HeaderMap;
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tonic::Status;

use super::abortable::this_stream;
use crate::error::LeaderHint;
use crate::model::limits;
use crate::service::memory_budget::MemoryBudget;

/// The largest frame that needs no budget.
const SMALL_BYTES: usize = 16 << 10;

/// A response body whose large frames are budgeted.
pub(super) struct Sending<B> {
    body: B,
    budget: MemoryBudget,
    /// Whether the response has ended with an OVERLOADED error.
    is_rejected: bool,
}

impl<B> Sending<B> {
    /// Charges large frames of `body` to `budget`.
    pub(super) fn new(body: B, budget: MemoryBudget) -> Self {
        Self { body, budget, is_rejected: false }
    }

    /// Returns a data frame, or error trailers if the budget is exhausted.
    fn charge(&mut self, data: Bytes) -> Frame<Bytes> {
        if data.len() <= SMALL_BYTES {
            return Frame::data(data);
        }
        match self.budget.take(data.len()) {
            Ok(budget) => Frame::data(Bytes::from_owner(UnreadFrame {
                data,
                _budget: budget,
                _timeout: ReadTimeout::new(),
            })),
            Err(error) => {
                self.is_rejected = true;
                let mut trailers = HeaderMap::new();
                // This cannot fail, because the message is our own plain text.
                let _ = error.into_status(&LeaderHint::default()).add_header(&mut trailers);
                Frame::trailers(trailers)
            }
        }
    }
}

impl<B: Body<Data = Bytes, Error = Status> + Unpin> Body for Sending<B> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.is_rejected {
            return Poll::Ready(None);
        }
        let frame = match ready!(Pin::new(&mut self.body).poll_frame(context)) {
            Some(Ok(frame)) => frame,
            end => return Poll::Ready(end),
        };
        let frame = frame.into_data().map_or_else(|other| other, |data| self.charge(data));
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.is_rejected || self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A frame that waits for the client to read it. It is dropped when its last byte has been sent.
struct UnreadFrame {
    data: Bytes,
    _budget: OwnedSemaphorePermit,
    _timeout: ReadTimeout,
}

impl AsRef<[u8]> for UnreadFrame {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

/// Aborts the current stream unless it is dropped in time.
struct ReadTimeout {
    timer: Option<JoinHandle<()>>,
}

impl ReadTimeout {
    fn new() -> Self {
        let timer = this_stream().map(|stream| {
            tokio::spawn(async move {
                sleep(limits::RESPONSE_READ_TIMEOUT).await;
                tracing::debug!("resetting a stream whose response was not read");
                stream.abort();
            })
        });
        Self { timer }
    }
}

impl Drop for ReadTimeout {
    fn drop(&mut self) {
        if let Some(timer) = &self.timer {
            timer.abort();
        }
    }
}

#[cfg(test)]
#[path = "sending_test.rs"]
mod tests;
