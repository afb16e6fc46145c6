//! How a backup stream ends early.

use tonic::Code;

use super::*;

#[tokio::test]
async fn revocation_ends_the_stream() {
    let (sender, receiver) = mpsc::channel(QUEUED_CHUNKS);
    let revoked_after_first_chunk = || match receiver.len() {
        0 => Ok(()),
        _ => Err(PeerError::new(PeerErrorReason::PermissionDenied, "revoked")),
    };
    let result = send(State::default(), Manifest::default(), sender, revoked_after_first_chunk).await;
    assert_eq!(result.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(receiver.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn stalled_reader_is_dropped() {
    let (sender, receiver) = mpsc::channel(1);
    let result = send(State::default(), Manifest::default(), sender, || Ok(())).await;
    assert_eq!(result.unwrap_err().code(), Code::Cancelled);
    assert!(receiver.is_closed());
}
