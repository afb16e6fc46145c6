use std::time::Duration;

use http_body_util::{BodyExt as _, Full};
use hyper::rt::Executor as _;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use tonic::Code;

use super::super::abortable::AbortableExecutor;
use super::*;

/// A response of one frame.
fn response(bytes: usize, budget: &FairBudget) -> Sending<impl Body<Data = Bytes, Error = Status> + Unpin> {
    let body = Full::new(Bytes::from(vec![7; bytes])).map_err(|never| match never {});
    Sending::wrap(Response::new(body), budget.clone()).into_body()
}

#[tokio::test]
async fn large_frames_hold_their_budget_until_sent() {
    let budget = FairBudget::new(100_000);
    let data = response(60_000, &budget).frame().await.unwrap().unwrap().into_data().unwrap();
    assert_eq!((data.len(), budget.used()), (60_000, 60_000));

    let mut rejected = response(60_000, &budget);
    let trailers = rejected.frame().await.unwrap().unwrap().into_trailers().unwrap();
    assert_eq!(Status::from_header_map(&trailers).unwrap().code(), Code::ResourceExhausted);
    assert!(rejected.frame().await.is_none(), "the trailers end the response");

    let small = response(SMALL_BYTES, &budget).frame().await.unwrap().unwrap().into_data().unwrap();
    assert_eq!((small.len(), budget.used()), (SMALL_BYTES, 60_000));
    drop(data);
    assert_eq!(budget.used(), 0);
}

#[tokio::test(start_paused = true)]
async fn unread_response_resets_its_stream() {
    let budget = FairBudget::new(100_000);
    let (alive, ended) = oneshot::channel::<()>();
    let started = Instant::now();
    AbortableExecutor.execute({
        let budget = budget.clone();
        async move {
            let (_alive, _unread) = (alive, response(60_000, &budget).frame().await);
            std::future::pending::<()>().await;
        }
    });
    assert!(timeout(Duration::from_secs(3_600), ended).await.expect("the stream is aborted").is_err());
    assert!(started.elapsed() >= limits::RESPONSE_READ_TIMEOUT);
    assert_eq!(budget.used(), 0);
}
