//! Streams gRPC messages whose bytes are shared between streams.
//!
//! tonic copies every message into a buffer of its stream, which for 10,000 watchers of one change is 10,000
//! copies. A handler can instead attach a [`Framed`] stream to its response, which the listener sends as the body.

use std::sync::Arc;

use bytes::{BufMut as _, Bytes};
use futures::stream::{BoxStream, Stream, StreamExt as _};
use parking_lot::Mutex;
use prost::Message;

use crate::fairness::SMALL_BYTES;

/// The compression flag and the length that precede a gRPC message.
const PREFIX_BYTES: usize = 5;

/// A request extension: the listener understands [`Framed`].
#[derive(Clone, Copy)]
pub(super) struct AcceptsFramed;

/// One gRPC message: a part that belongs to its stream, and then shared parts, which their owner accounts for.
pub(super) struct Frames {
    pub(super) own: Bytes,
    pub(super) shared: Vec<Bytes>,
}

impl Frames {
    /// The message that consists of the fields of `head` and the encoded fields in `shared`.
    pub(super) fn new(head: &impl Message, mut shared: Vec<Bytes>) -> Self {
        let (head_bytes, shared_bytes) = (head.encoded_len(), shared.iter().map(Bytes::len).sum::<usize>());
        // A copy is cheaper than a second HTTP/2 frame.
        let copied = if shared_bytes <= SMALL_BYTES { std::mem::take(&mut shared) } else { Vec::new() };
        let mut own =
            Vec::with_capacity(PREFIX_BYTES + head_bytes + if copied.is_empty() { 0 } else { shared_bytes });
        own.put_u8(0);
        own.put_u32((head_bytes + shared_bytes) as u32);
        head.encode_raw(&mut own);
        copied.iter().for_each(|piece| own.extend_from_slice(piece));
        Self { own: own.into(), shared }
    }
}

pub(super) type FrameStream = BoxStream<'static, Result<Frames, tonic::Status>>;

/// A response extension that replaces the response's messages.
#[derive(Clone)]
pub(super) struct Framed(Arc<Mutex<Option<FrameStream>>>);

impl Framed {
    pub(super) fn new(messages: impl Stream<Item = Result<Frames, tonic::Status>> + Send + 'static) -> Self {
        Self(Arc::new(Mutex::new(Some(messages.boxed()))))
    }

    pub(super) fn take(&self) -> Option<FrameStream> {
        self.0.lock().take()
    }
}
