//! Detects the end of the leader's process from the behavior of its peer port.

use std::io::ErrorKind;
use std::time::Duration;

use registry_client::transport::Connection;
use registry_proto::internal::ProbeRequest;
use registry_proto::internal::peer_service_client::PeerServiceClient;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::raft::peers::{Peers, Purpose};

/// Timeout of a probe, and of a whole crash check.
const TIMEOUT: Duration = Duration::from_millis(500);
/// Delays after inconclusive checks. The kernel may close an exiting process's connections before its
/// listener, which accepts until then.
const RETRY_DELAYS_MS: [u64; 7] = [1, 1, 2, 4, 8, 16, 0];

/// A connection to one process of the leader.
pub(super) struct Detector<'a> {
    peers: &'a Peers,
    leader: u64,
    connection: Connection,
    process_nonce: u64,
}

impl<'a> Detector<'a> {
    /// Identifies the process behind the control connection. `None` if it is unreachable or another node.
    pub(super) async fn connect(peers: &'a Peers, leader: u64) -> Option<Self> {
        let connection = peers.connection(leader, Purpose::Control).await?;
        let process_nonce = probe(peers, leader, &connection).await?;
        Some(Self { peers, leader, connection, process_nonce })
    }

    /// Waits until the connection closes. Each check request sends a probe, which exposes a half-open
    /// connection.
    pub(super) async fn disconnected(&self, check_requests: &Notify) {
        let probes = async {
            loop {
                check_requests.notified().await;
                probe(self.peers, self.leader, &self.connection).await;
            }
        };
        tokio::select! {
            biased;
            () = self.connection.ended() => {}
            () = probes => {}
        }
    }

    /// True if the leader's port refuses connections, or belongs to a new process of the same member.
    /// Timeouts, resets and TLS errors prove nothing.
    pub(super) async fn has_crashed(&self) -> bool {
        let check = async {
            for delay in RETRY_DELAYS_MS {
                let dialed = self.peers.test_dial(self.leader).await;
                if dialed.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused) {
                    return true;
                }
                if let Some(current) = Self::connect(self.peers, self.leader).await {
                    return current.process_nonce != self.process_nonce;
                }
                sleep(Duration::from_millis(delay)).await;
            }
            false
        };
        timeout(TIMEOUT, check).await.unwrap_or(false)
    }
}

/// The process nonce of `member`, if it responds on this connection.
async fn probe(peers: &Peers, member: u64, connection: &Connection) -> Option<u64> {
    let mut client = PeerServiceClient::new(connection.clone());
    let request = ProbeRequest { header: Some(peers.header(member)) };
    let response = timeout(TIMEOUT, client.probe(request)).await.ok()?.ok()?.into_inner();
    (response.identity?.raft_id == member).then_some(response.process_nonce)
}
