//! Combines the writes of one poll of an HTTP/2 connection.
//!
//! h2 flushes after every DATA frame of 256 bytes or more, so the trailers of a unary response would need their own
//! system call, TLS record and packet.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The most bytes that a connection holds back. Larger writes bypass the buffer.
const BUFFER_BYTES: usize = 8 << 10;

/// Spare capacity for the trailers that usually follow a write.
const TRAILER_BYTES: usize = 64;

/// A stream that ignores flushes, and instead flushes at the end of [`Coalescing::poll`]. Clones share the
/// stream. The mutex is never contended, because all clones belong to the connection's task.
pub(super) struct Coalescing<S>(Arc<Mutex<Buffered<S>>>);

struct Buffered<S> {
    stream: S,
    /// Has no capacity while it is empty, because most connections are idle.
    pending: Vec<u8>,
}

impl<S> Clone for Coalescing<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S: AsyncWrite + Unpin> Coalescing<S> {
    pub(super) fn new(stream: S) -> Self {
        Self(Arc::new(Mutex::new(Buffered { stream, pending: Vec::new() })))
    }

    /// Polls the connection that writes to a clone of this stream, then flushes its output. The connection must not
    /// be polled in any other way.
    pub(super) fn poll<F: Future>(
        &self,
        connection: Pin<&mut F>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<F::Output>> {
        let outcome = connection.poll(context);
        let mut buffered = self.0.lock();
        let flushed =
            buffered.poll_drain(context).map_ok(|()| Pin::new(&mut buffered.stream).poll_flush(context));
        match (outcome, flushed) {
            (Poll::Ready(output), _) => Poll::Ready(Ok(output)),
            (_, Poll::Ready(Err(error) | Ok(Poll::Ready(Err(error))))) => Poll::Ready(Err(error)),
            _ => Poll::Pending,
        }
    }
}

impl<S: AsyncWrite + Unpin> Buffered<S> {
    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.pending.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.pending))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written if written < self.pending.len() => drop(self.pending.drain(..written)),
                _ => self.pending = Vec::new(),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Coalescing<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Coalescing<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut buffered = self.0.lock();
        let length: usize = slices.iter().map(|slice| slice.len()).sum();
        if buffered.pending.len() + length > BUFFER_BYTES {
            ready!(buffered.poll_drain(context))?;
        }
        if length > BUFFER_BYTES {
            return Pin::new(&mut buffered.stream).poll_write_vectored(context, slices);
        }
        if buffered.pending.is_empty() {
            buffered.pending.reserve(length + TRAILER_BYTES);
        }
        slices.iter().for_each(|slice| buffered.pending.extend_from_slice(slice));
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffered = self.0.lock();
        ready!(buffered.poll_drain(context))?;
        Pin::new(&mut buffered.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, poll_fn};
    use std::pin::pin;

    use futures::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn flushed_writes_are_sent_only_when_the_poll_ends() {
        let (near, mut far) = duplex(1024);
        let stream = Coalescing::new(near);
        let mut writer = stream.clone();
        let mut received = [0; 64];
        {
            let mut connection = pin!(async {
                for part in ["data", "trailers"] {
                    writer.write_all(part.as_bytes()).await.unwrap();
                    writer.flush().await.unwrap();
                }
                assert!(far.read(&mut received).now_or_never().is_none());
                pending::<()>().await;
            });
            assert!(poll_fn(|context| stream.poll(connection.as_mut(), context)).now_or_never().is_none());
        }
        let length = far.read(&mut received).now_or_never().unwrap().unwrap();
        assert_eq!(&received[..length], b"datatrailers");
        assert_eq!(stream.0.lock().pending.capacity(), 0);
    }

    #[tokio::test]
    async fn slow_reader_gets_all_bytes_in_order_from_a_bounded_buffer() {
        let (near, mut far) = duplex(100);
        let stream = Coalescing::new(near);
        let mut writer = stream.clone();
        let sizes = [1, 300, BUFFER_BYTES, 5_000, 5_000, BUFFER_BYTES + 1, 9];
        let parts: Vec<_> = sizes.into_iter().zip(0..).map(|(size, byte)| vec![byte; size]).collect();
        let mut connection = pin!(async {
            for part in &parts {
                writer.write_all(part).await.unwrap();
                assert!(writer.0.lock().pending.len() <= BUFFER_BYTES);
            }
            writer.shutdown().await
        });
        let mut received = Vec::new();
        let driven = poll_fn(|context| stream.poll(connection.as_mut(), context));
        let (written, read) = tokio::join!(driven, far.read_to_end(&mut received));
        written.unwrap().and(read).unwrap();
        assert_eq!(received, parts.concat());
    }

    #[tokio::test]
    async fn failed_flush_ends_the_connection() {
        let stream = Coalescing::new(duplex(100).0);
        stream.clone().write_all(b"lost").await.unwrap();
        let mut connection = pin!(pending::<()>());
        let error = poll_fn(|context| stream.poll(connection.as_mut(), context)).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::BrokenPipe);
    }
}
