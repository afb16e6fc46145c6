//! Bounds the memory held by unread responses.
//!
//! A client that stops reading could pin a 3 MiB page per stream. Large frames therefore share the listener's
//! budget and have a timeout. Small frames need neither.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::StreamExt as _;
use http::{HeaderMap, Response};
use hyper::body::{Body, Frame, SizeHint};
use registry_bug::bug;
use smol_str::SmolStr;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::abortable::this_stream;
use super::framed::{FrameStream, Framed, Frames};
use crate::error::{Error, LeaderHint};
use crate::fairness::{Charge, FairBudget, SMALL_BYTES};
use crate::model::limits;

/// A response extension: the namespace whose share of the budget the response uses.
#[derive(Clone)]
pub(super) struct ChargeTo(pub(super) SmolStr);

/// A response body whose large frames are budgeted.
pub(super) struct Sending<B> {
    source: Source<B>,
    budget: FairBudget,
    namespace: SmolStr,
}

enum Source<B> {
    Body(B),
    /// With the unsent parts of the current message.
    Framed(FrameStream, std::vec::IntoIter<Bytes>),
    Ended,
}

impl<B> Sending<B> {
    /// Charges the large frames of a response to `budget`.
    pub(super) fn wrap(mut response: Response<B>, budget: FairBudget) -> Response<Self> {
        let namespace =
            response.extensions_mut().remove().map(|ChargeTo(namespace)| namespace).unwrap_or_default();
        let framed = response.extensions_mut().remove::<Framed>().and_then(|framed| framed.take());
        response.map(|body| {
            let source = framed
                .map_or(Source::Body(body), |messages| Source::Framed(messages, Vec::new().into_iter()));
            Self { source, budget, namespace }
        })
    }

    /// Returns a data frame, or error trailers if the budget is exhausted.
    fn charge(&mut self, data: Bytes) -> Frame<Bytes> {
        if data.len() <= SMALL_BYTES {
            return Frame::data(data);
        }
        if data.len() > self.budget.headroom(&self.namespace) && !bug("room-without-end") {
            let error = Error::Overloaded { what: "unread responses", retry_after: limits::SHED_RETRY };
            return self.end(&error.into_status(&LeaderHint::default()));
        }
        let charge = self.budget.charge(&self.namespace, data.len());
        Frame::data(UnreadFrame::hold(data, Some(charge)))
    }

    fn end(&mut self, status: &Status) -> Frame<Bytes> {
        self.source = Source::Ended;
        let mut trailers = HeaderMap::new();
        // This cannot fail, because tonic percent-encodes the message.
        let _ = status.add_header(&mut trailers);
        Frame::trailers(trailers)
    }
}

impl<B: Body<Data = Bytes, Error = Status> + Unpin> Body for Sending<B> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = match &mut self.source {
            Source::Ended => return Poll::Ready(None),
            Source::Body(body) => match ready!(Pin::new(body).poll_frame(context)) {
                Some(Ok(frame)) => frame.into_data().map_or_else(|other| other, |data| self.charge(data)),
                end => return Poll::Ready(end),
            },
            Source::Framed(messages, rest) => match rest.next() {
                Some(shared) => Frame::data(shared),
                None => match ready!(messages.poll_next_unpin(context)) {
                    Some(Ok(Frames { own, mut shared })) => {
                        // The last part leaves last, so its timeout covers the message.
                        if let Some(last) = shared.last_mut() {
                            *last = UnreadFrame::hold(std::mem::take(last), None);
                        }
                        *rest = shared.into_iter();
                        self.charge(own)
                    }
                    Some(Err(status)) => self.end(&status),
                    None => self.end(&Status::ok("")),
                },
            },
        };
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        match &self.source {
            Source::Body(body) => body.is_end_stream(),
            Source::Framed(..) => false,
            Source::Ended => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.source {
            Source::Body(body) => body.size_hint(),
            Source::Framed(..) | Source::Ended => SizeHint::default(),
        }
    }
}

/// A frame that waits for the client to read it. It is dropped when its last byte has been sent.
struct UnreadFrame {
    data: Bytes,
    _charge: Option<Charge>,
    _timeout: Option<AbortOnDropHandle<()>>,
}

impl UnreadFrame {
    /// Resets the current stream unless the returned bytes are dropped in time.
    fn hold(data: Bytes, charge: Option<Charge>) -> Bytes {
        let timeout = this_stream().map(|stream| {
            AbortOnDropHandle::new(tokio::spawn(async move {
                sleep(limits::RESPONSE_READ_TIMEOUT).await;
                tracing::debug!("resetting a stream whose response was not read");
                stream.abort();
            }))
        });
        Bytes::from_owner(Self { data, _charge: charge, _timeout: timeout })
    }
}

impl AsRef<[u8]> for UnreadFrame {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

#[cfg(test)]
#[path = "sending_test.rs"]
mod tests;
