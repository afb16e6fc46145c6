//! Bounds the memory held by partially received requests.
//!
//! A client that withholds the last byte could pin 1 MiB per stream. Partial messages therefore share the
//! listener's [`MemoryBudget`] and have a timeout. A message that arrives in one frame needs neither.

use std::error::Error as StdError;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Sleep, sleep};
use tonic::Status;

use crate::error::{Error, LeaderHint};
use crate::model::limits;
use crate::service::memory_budget::MemoryBudget;

/// The gRPC message prefix: a compression flag and the length.
const PREFIX_BYTES: usize = 5;

/// A request body whose partial messages are budgeted.
pub(super) struct Receiving<B> {
    body: B,
    budget: MemoryBudget,
    progress: Progress,
    partial: Option<Partial>,
}

/// A partially received message.
struct Partial {
    budget: OwnedSemaphorePermit,
    timeout: Pin<Box<Sleep>>,
}

impl<B> Receiving<B> {
    /// Charges partial messages of `body` to `budget`.
    pub(super) fn new(body: B, budget: MemoryBudget) -> Self {
        Self { body, budget, progress: Progress::default(), partial: None }
    }

    fn charge(&mut self, bytes: &[u8]) -> Result<(), Error> {
        let before = self.progress.buffered;
        let has_completed = self.progress.advance(bytes);
        let buffered = self.progress.buffered;
        if has_completed {
            self.partial = None;
        }
        match &mut self.partial {
            _ if buffered == 0 => {}
            Some(partial) => partial.budget.merge(self.budget.take(buffered - before)?),
            None => {
                let timeout = Box::pin(sleep(limits::MESSAGE_TIMEOUT));
                self.partial = Some(Partial { budget: self.budget.take(buffered)?, timeout });
            }
        }
        Ok(())
    }
}

impl<B> Body for Receiving<B>
where
    B: Body<Data = Bytes> + Unpin,
    B::Error: Into<Box<dyn StdError + Send + Sync>>,
{
    type Data = Bytes;
    type Error = Box<dyn StdError + Send + Sync>;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = &mut *self;
        let frame = match Pin::new(&mut this.body).poll_frame(context) {
            Poll::Ready(Some(frame)) => frame.map_err(Into::into),
            Poll::Ready(None) => return Poll::Ready(None),
            Poll::Pending => {
                let Some(partial) = &mut this.partial else { return Poll::Pending };
                std::task::ready!(partial.timeout.as_mut().poll(context));
                this.partial = None;
                Err(Status::deadline_exceeded("timed out waiting for the rest of the request message").into())
            }
        };
        let charged = frame.and_then(|frame| match frame.data_ref() {
            Some(bytes) => this
                .charge(bytes)
                .map(|()| frame)
                .map_err(|error| error.into_status(&LeaderHint::default()).into()),
            None => Ok(frame),
        });
        Poll::Ready(Some(charged))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Tracks message boundaries in a stream of bytes.
#[derive(Debug, Default)]
struct Progress {
    prefix: [u8; PREFIX_BYTES],
    /// The bytes received of the current message, including its prefix; 0 between messages.
    buffered: usize,
}

impl Progress {
    /// Consumes the next bytes. Returns true if they complete a message.
    fn advance(&mut self, mut bytes: &[u8]) -> bool {
        let mut has_completed = false;
        while !bytes.is_empty() {
            let missing = match PREFIX_BYTES.checked_sub(self.buffered) {
                Some(missing @ 1..) => missing,
                _ => self.length() - self.buffered,
            };
            let (chunk, rest) = bytes.split_at(missing.min(bytes.len()));
            if let Some(prefix) = self.prefix.get_mut(self.buffered..self.buffered + chunk.len()) {
                prefix.copy_from_slice(chunk);
            }
            self.buffered += chunk.len();
            bytes = rest;
            if self.buffered >= PREFIX_BYTES && self.buffered == self.length() {
                self.buffered = 0;
                has_completed = true;
            }
        }
        has_completed
    }

    /// The length of the message including its prefix. Valid once the prefix is complete.
    fn length(&self) -> usize {
        let [_, length @ ..] = self.prefix;
        PREFIX_BYTES + u32::from_be_bytes(length) as usize
    }
}

#[cfg(test)]
#[path = "receiving_test.rs"]
mod tests;
