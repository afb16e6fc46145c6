//! Runs each HTTP/2 stream as an abortable task.
//!
//! A response is not polled while its client does not read, so it cannot time itself out. Aborting its task
//! resets the stream and frees its memory.

use std::future::Future;

use futures::future::{AbortHandle, Abortable};
use hyper::rt::Executor;

tokio::task_local! {
    static STREAM: AbortHandle;
}

/// Spawns the tasks of an HTTP/2 connection.
#[derive(Debug, Clone, Copy, Default)]
pub struct AbortableExecutor;

impl<F> Executor<F> for AbortableExecutor
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, stream: F) {
        let (handle, registration) = AbortHandle::new_pair();
        tokio::spawn(STREAM.scope(handle, async move {
            // The stream is finished whether or not it was aborted.
            let _ = Abortable::new(stream, registration).await;
        }));
    }
}

/// The abort handle of the stream that the current task serves, or `None` in any other task. Call this from
/// the response future: `Service::call` itself still runs on the connection's task.
pub fn this_stream() -> Option<AbortHandle> {
    STREAM.try_with(Clone::clone).ok()
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::pin::Pin;
    use std::task::{Context, Poll};
    use std::time::Duration;

    use bytes::Bytes;
    use http_body_util::{BodyExt, Empty};
    use hyper::body::Frame;
    use hyper::server::conn::http2;
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use tokio::sync::oneshot;
    use tokio::time::timeout;

    use super::*;

    /// A body that always has more data.
    struct Endless(#[allow(dead_code, reason = "dropped with the stream")] Option<oneshot::Sender<()>>);

    impl hyper::body::Body for Endless {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            Poll::Ready(Some(Ok(Frame::data(Bytes::from_static(&[0; 16 << 10])))))
        }
    }

    #[tokio::test]
    async fn abort_resets_a_stalled_stream_but_keeps_the_connection() {
        let (near, far) = tokio::io::duplex(64 << 10);
        let (handle_sender, handle_receiver) = oneshot::channel();
        let (alive, ended) = oneshot::channel();
        let first = std::sync::Mutex::new(Some((handle_sender, alive)));
        let service = hyper::service::service_fn(move |_| {
            let first = first.lock().unwrap().take();
            // The response future runs on the stream's task, but this closure does not.
            async move {
                let alive = first.map(|(handle_sender, alive)| {
                    let _ = handle_sender.send(this_stream());
                    alive
                });
                Ok::<_, Infallible>(http::Response::new(Endless(alive)))
            }
        });
        tokio::spawn(http2::Builder::new(AbortableExecutor).serve_connection(TokioIo::new(far), service));
        let builder = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
        let (mut sender, connection) =
            builder.handshake::<_, Empty<Bytes>>(TokioIo::new(near)).await.unwrap();
        tokio::spawn(connection);
        let call = || http::Request::get("http://node/").body(Empty::new()).unwrap();

        let mut response = sender.send_request(call()).await.unwrap();
        let stream = handle_receiver.await.unwrap().expect("a stream task has an abort handle");
        stream.abort();
        let ended = timeout(Duration::from_secs(10), ended).await.expect("the body is dropped");
        assert!(ended.is_err());
        let mut read =
            async || while response.frame().await.expect("the body never ends normally").is_ok() {};
        timeout(Duration::from_secs(10), read()).await.expect("the stream is reset");
        let response = sender.send_request(call()).await.expect("the connection stays open");
        assert!(response.status().is_success());
    }

    #[tokio::test]
    async fn stream_can_be_aborted_while_it_is_not_polled() {
        let (handle_sender, handle_receiver) = oneshot::channel();
        let (alive, ended) = oneshot::channel::<()>();
        AbortableExecutor.execute(async move {
            let _ = handle_sender.send(this_stream());
            let _alive = alive;
            std::future::pending::<()>().await;
        });
        handle_receiver.await.unwrap().expect("a stream task has an abort handle").abort();
        let ended = timeout(Duration::from_secs(10), ended).await.expect("the task ends");
        assert!(ended.is_err());
        assert!(this_stream().is_none());
    }
}
