//! Bounds the size, lifetime and total memory of request and response bodies.

use std::convert::Infallible;

use axum::body::{Body, HttpBody as _};
use axum::response::Response;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::StatusCode;
use http::header::CONTENT_LENGTH;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::fairness::{Lane, Pacer, SMALL_BYTES};
use crate::model::limits;
use crate::process::budgets;
use crate::service::memory_budget::MemoryBudget;

pub(super) type Rejection = (StatusCode, &'static str);

const TOO_LARGE: Rejection = (StatusCode::PAYLOAD_TOO_LARGE, "the request body exceeds 1 MiB\n");
const TOO_SLOW: Rejection = (StatusCode::REQUEST_TIMEOUT, "timed out waiting for the request body\n");
const MALFORMED: Rejection = (StatusCode::BAD_REQUEST, "the request body is incomplete or malformed\n");
const OVERLOADED: Rejection = (StatusCode::SERVICE_UNAVAILABLE, "too much data is buffered; retry later\n");
const UNREADABLE: Rejection = (StatusCode::INTERNAL_SERVER_ERROR, "failed to produce the response\n");

/// The part of a shared response that is sent in one turn.
const TURN_BYTES: usize = 512 << 10;

/// A response extension for a body that many responses share. Its owner accounts for its memory, and it is sent
/// in turns.
#[derive(Clone)]
pub(crate) struct Paced {
    pub(crate) pacer: Pacer,
    pub(crate) lane: Lane,
}

impl Paced {
    /// Returns in the first turn, so that the response head and the first part share a system call.
    async fn body(self, mut rest: Bytes) -> Body {
        let first = self.next_part(&mut rest).await;
        if rest.is_empty() {
            return first.into();
        }
        let later = stream::unfold((self, rest), |(paced, mut rest)| async move {
            if rest.is_empty() {
                return None;
            }
            Some((paced.next_part(&mut rest).await, (paced, rest)))
        });
        Body::from_stream(stream::iter([first]).chain(later).map(Ok::<_, Infallible>))
    }

    async fn next_part(&self, rest: &mut Bytes) -> Bytes {
        let part = rest.split_to(rest.len().min(TURN_BYTES));
        self.pacer.turn(&self.lane, part.len()).await;
        part
    }
}

/// The memory budgets of one listener.
pub(super) struct Budgets {
    receiving: MemoryBudget,
    sending: MemoryBudget,
}

impl Budgets {
    pub(super) fn new(sizes: &budgets::Budgets) -> Self {
        Self {
            receiving: MemoryBudget::new(sizes.receiving, "request bodies"),
            sending: MemoryBudget::new(sizes.http_responses, "unread responses"),
        }
    }

    /// Reads a complete request body, which stays charged until it is dropped.
    pub(super) async fn receive(&self, mut incoming: Incoming) -> Result<Body, Rejection> {
        if incoming.is_end_stream() {
            return Ok(Body::empty());
        }
        let take = |bytes| self.receiving.take(bytes).map_err(|_| OVERLOADED);
        let read = async {
            let (mut bytes, mut permit) = (Vec::new(), take(0)?);
            while let Some(frame) = incoming.frame().await {
                let data = frame.map_err(|_| MALFORMED)?.into_data().unwrap_or_default();
                if bytes.len() + data.len() > limits::REQUEST_BYTES {
                    // Closing with unread input resets the connection, and the client would miss the error.
                    while let Some(Ok(_)) = incoming.frame().await {}
                    return Err(TOO_LARGE);
                }
                permit.merge(take(data.len())?);
                bytes.extend_from_slice(&data);
            }
            Ok(guarded(bytes.into(), permit).into())
        };
        timeout(limits::MESSAGE_TIMEOUT, read).await.map_err(|_| TOO_SLOW)?
    }

    /// Charges a large response until it is written, and cancels `disconnect` if that takes too long.
    pub(super) async fn send(
        &self,
        response: Response,
        disconnect: &CancellationToken,
    ) -> Result<Response, Rejection> {
        if response.body().size_hint().lower() <= SMALL_BYTES as u64 {
            return Ok(response);
        }
        let (mut parts, body) = response.into_parts();
        let bytes = body.collect().await.map_err(|_| UNREADABLE)?.to_bytes();
        let paced = parts.extensions.remove::<Paced>();
        let permit =
            paced.is_none().then(|| self.sending.take(bytes.len())).transpose().map_err(|_| OVERLOADED)?;
        let disconnect = disconnect.clone();
        let timer = AbortOnDropHandle::new(tokio::spawn(async move {
            sleep(limits::RESPONSE_READ_TIMEOUT).await;
            disconnect.cancel();
        }));
        let bytes = guarded(bytes, (permit, timer));
        let Some(paced) = paced else { return Ok(Response::from_parts(parts, bytes.into())) };
        parts.headers.insert(CONTENT_LENGTH, bytes.len().into());
        Ok(Response::from_parts(parts, paced.body(bytes).await))
    }
}

/// Keeps `guard` until the last of the bytes is released.
fn guarded(bytes: Bytes, guard: impl Send + 'static) -> Bytes {
    struct Guarded<G>(Bytes, G);

    impl<G> AsRef<[u8]> for Guarded<G> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    Bytes::from_owner(Guarded(bytes, guard))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unread_response_holds_its_budget_and_times_out() {
        let budgets = Budgets {
            sending: MemoryBudget::new(150_000, "test"),
            ..Budgets::new(&budgets::Budgets::configured(Some(0)))
        };
        let disconnect = CancellationToken::new();
        let send = |size| budgets.send(Response::new(vec![0_u8; size].into()), &disconnect);
        drop(send(100_000).await.unwrap());
        sleep(2 * limits::RESPONSE_READ_TIMEOUT).await;
        assert!(!disconnect.is_cancelled());

        let _unread = send(150_000).await.unwrap();
        assert_eq!(send(100_000).await.unwrap_err(), OVERLOADED);
        send(1_000).await.unwrap();
        sleep(2 * limits::RESPONSE_READ_TIMEOUT).await;
        assert!(disconnect.is_cancelled());
    }
}
