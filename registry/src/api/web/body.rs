//! Bounds the size, lifetime and total memory of request and response bodies.

use axum::body::{Body, HttpBody as _};
use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::model::limits;
use crate::service::memory_budget::MemoryBudget;

pub(super) type Rejection = (StatusCode, &'static str);

const TOO_LARGE: Rejection = (StatusCode::PAYLOAD_TOO_LARGE, "the request body exceeds 1 MiB\n");
const TOO_SLOW: Rejection = (StatusCode::REQUEST_TIMEOUT, "timed out waiting for the request body\n");
const MALFORMED: Rejection = (StatusCode::BAD_REQUEST, "the request body is incomplete or malformed\n");
const OVERLOADED: Rejection = (StatusCode::SERVICE_UNAVAILABLE, "too much data is buffered; retry later\n");
const UNREADABLE: Rejection = (StatusCode::INTERNAL_SERVER_ERROR, "failed to produce the response\n");

/// The largest response that needs no budget.
const SMALL_BYTES: u64 = 16 << 10;

/// The memory budgets of one listener.
pub(super) struct Budgets {
    receiving: MemoryBudget,
    sending: MemoryBudget,
}

impl Budgets {
    pub(super) fn new() -> Self {
        Self {
            receiving: MemoryBudget::new(limits::RECEIVING_BYTES, "request bodies"),
            sending: MemoryBudget::new(limits::SENDING_BYTES, "unread responses"),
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
            Ok(guarded(bytes.into(), permit))
        };
        timeout(limits::MESSAGE_TIMEOUT, read).await.map_err(|_| TOO_SLOW)?
    }

    /// Charges a large response until it is written, and cancels `disconnect` if that takes too long.
    pub(super) async fn send(
        &self,
        response: Response,
        disconnect: &CancellationToken,
    ) -> Result<Response, Rejection> {
        if response.body().size_hint().lower() <= SMALL_BYTES {
            return Ok(response);
        }
        let (parts, body) = response.into_parts();
        let bytes = body.collect().await.map_err(|_| UNREADABLE)?.to_bytes();
        let permit = self.sending.take(bytes.len()).map_err(|_| OVERLOADED)?;
        let disconnect = disconnect.clone();
        let timer = AbortOnDropHandle::new(tokio::spawn(async move {
            sleep(limits::RESPONSE_READ_TIMEOUT).await;
            disconnect.cancel();
        }));
        Ok(Response::from_parts(parts, guarded(bytes, (permit, timer))))
    }
}

/// A body that keeps `guard` until its last byte is released.
fn guarded(bytes: Bytes, guard: impl Send + 'static) -> Body {
    struct Guarded<G>(Bytes, G);

    impl<G> AsRef<[u8]> for Guarded<G> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }

    Bytes::from_owner(Guarded(bytes, guard)).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unread_response_holds_its_budget_and_times_out() {
        let budgets = Budgets { sending: MemoryBudget::new(150_000, "test"), ..Budgets::new() };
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
