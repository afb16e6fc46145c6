//! The graceful shutdown sequence (P/N9).
//!
//! The node first notifies its peers, so that none transfers leadership to it. It then transfers its own
//! leadership and drains clients. A second notification, before Raft stops, lets peers distinguish the
//! shutdown from a crash. The peer listener closes last.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::config::ShutdownConfig;

#[cfg(test)]
mod shutdown_test;

/// Time limit for the leadership transfer, across all attempts.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// A second target may be healthy if the first was not. A third attempt would cost more than an election.
const TRANSFER_ATTEMPTS: u32 = 2;
/// Time limit for notifying peers. Notification is best effort, because any of them may be down.
const NOTIFY_TIMEOUT: Duration = Duration::from_millis(500);
/// Time limit for closing a listener, after any drain period.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit for stopping Raft.
const RAFT_STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The shutdown steps that a node implements.
pub trait Parts {
    /// Notifies the peers that this node is stopping and must not be given leadership.
    fn say_stopping(&self) -> impl Future<Output = ()> + Send;
    /// Makes one attempt to transfer leadership to the best voter that is not stopping. Returns true if this
    /// node is not the leader afterwards, or if there is no candidate.
    fn transfer_leadership(&self, deadline: Instant) -> impl Future<Output = bool> + Send;
    /// Closes the client listener, sends GOAWAY, and ends watches with CLOSING. Requests in flight get
    /// `limit` to complete.
    fn close_clients(&self, limit: Duration) -> impl Future<Output = ()> + Send;
    /// Notifies the peers that this node is leaving now.
    fn say_goodbye(&self) -> impl Future<Output = ()> + Send;
    /// Stops Raft.
    fn stop_raft(&self) -> impl Future<Output = ()> + Send;
    /// Closes the peer listener.
    fn close_peers(&self) -> impl Future<Output = ()> + Send;
}

/// Runs the graceful shutdown. Dropping the future, as a second signal does, is safe: it is equivalent to a
/// crash.
pub async fn stop(parts: &impl Parts, config: ShutdownConfig) {
    let started = Instant::now();
    tracing::info!("stopping: notifying peers");
    let _ = timeout(NOTIFY_TIMEOUT, parts.say_stopping()).await;

    let deadline = Instant::now() + TRANSFER_TIMEOUT;
    for attempt in 1..=TRANSFER_ATTEMPTS {
        // The first attempt leaves time for the second.
        let limit = deadline - TRANSFER_TIMEOUT * (TRANSFER_ATTEMPTS - attempt) / TRANSFER_ATTEMPTS;
        if parts.transfer_leadership(limit).await {
            break;
        }
    }

    sleep(config.linger).await;
    tracing::info!("stopping: closing the client port");
    if timeout(config.drain + CLOSE_TIMEOUT, parts.close_clients(config.drain)).await.is_err() {
        tracing::warn!("timed out closing the client port; continuing shutdown");
    }

    let _ = timeout(NOTIFY_TIMEOUT, parts.say_goodbye()).await;
    if timeout(RAFT_STOP_TIMEOUT, parts.stop_raft()).await.is_err() {
        tracing::warn!(waited = ?RAFT_STOP_TIMEOUT, "timed out stopping Raft; continuing shutdown");
    }
    let _ = timeout(CLOSE_TIMEOUT, parts.close_peers()).await;
    tracing::info!(took = ?started.elapsed(), "stopped");
}
