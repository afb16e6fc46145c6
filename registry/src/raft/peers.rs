//! Cached channels to the other members, one per purpose.
//!
//! Separate connections keep snapshots and bursts of log entries from delaying heartbeats. Channels are
//! reused, so a vote does not wait for a connection to be established.

mod channel;
mod hints;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use registry_client::transport::{Channel, Connection, ConnectionOptions, Dial};
use registry_proto::internal::PeerHeader;
use registry_proto::internal::peer_service_client::PeerServiceClient;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub use self::channel::PeerChannel;
pub use self::hints::Hints;
use self::hints::{DialOrder, HintedDial};
use crate::thread_safe::ThreadSafe;

/// A client of another node's peer port.
pub type PeerClient = PeerServiceClient<PeerChannel>;

/// The traffic class of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// Log replication.
    Append,
    /// Heartbeats.
    Heartbeat,
    /// Snapshots.
    Snapshot,
    /// Small, latency-sensitive RPCs: votes, leadership transfer, probes and read index.
    Control,
    /// Forwarded client writes.
    Forward,
    /// Forwarded lease renewals.
    Renewals,
    /// Long-running AwaitWatches calls made by Drain.
    Watches,
}

/// Version of the peer protocol.
pub const PROTOCOL: u32 = 1;
/// Oldest format of log entries and snapshots that this binary reads.
pub const FORMAT: u32 = 1;
/// Largest message between nodes, in bytes (P/O5).
pub const MAX_PEER_MESSAGE_BYTES: usize = 8 << 20;

/// Channels to the other members, shared by all clones.
#[derive(Debug, Clone)]
pub struct Peers {
    shared: Arc<ThreadSafe<Shared>>,
    /// The runtime that drives the connections; `None` uses the first caller's.
    runtime: Option<Handle>,
}

#[derive(Debug)]
struct Shared {
    dial: Arc<dyn Dial>,
    cluster_id: String,
    raft_id: u64,
    process_nonce: u64,
    table: Mutex<Table>,
    hints: Hints,
    /// Log index of this node's removal, once a peer has reported it.
    removed_at: watch::Sender<Option<u64>>,
}

#[derive(Debug, Default)]
struct Table {
    /// Endpoints from the Raft membership.
    endpoints: BTreeMap<u64, String>,
    /// Endpoints verified by a handshake. They take precedence: the membership cannot record a move until
    /// a quorum is connected, and replaying the log can bring back old addresses.
    routes: BTreeMap<u64, String>,
    channels: BTreeMap<(u64, Purpose), (Channel, DialOrder)>,
    /// Members whose last call failed. Only transitions are logged.
    unreachable: BTreeSet<u64>,
}

impl Table {
    fn endpoint(&self, raft_id: u64) -> Option<&String> {
        self.routes.get(&raft_id).or_else(|| self.endpoints.get(&raft_id))
    }

    /// Applies `change`, and drops the member's channels if its effective endpoint changed.
    fn update(&mut self, raft_id: u64, change: impl FnOnce(&mut Self)) {
        let previous = self.endpoint(raft_id).cloned();
        change(self);
        if self.endpoint(raft_id) != previous.as_ref() {
            self.channels.retain(|(member, _), _| *member != raft_id);
        }
    }
}

impl Peers {
    /// Creates an empty table. Endpoints are added from the Raft membership.
    pub fn new(
        dial: Arc<dyn Dial>,
        cluster_id: String,
        raft_id: u64,
        process_nonce: u64,
        hints: Hints,
    ) -> Self {
        let table = Mutex::default();
        let removed_at = watch::Sender::new(None);
        let shared = Shared { dial, cluster_id, raft_id, process_nonce, table, hints, removed_at };
        Self { shared: Arc::new(ThreadSafe::new(shared)), runtime: None }
    }

    /// Drives all connections on `runtime`, which isolates Raft traffic from client load.
    #[must_use]
    pub fn on(self, runtime: Handle) -> Self {
        Self { runtime: Some(runtime), ..self }
    }

    /// Spawns a task on the runtime of the peer connections, so that its messages need no thread switch.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        self.runtime.clone().unwrap_or_else(Handle::current).spawn(task)
    }

    /// Records a peer's report that the entry at `index` removed this node.
    pub fn record_removal(&self, index: u64) {
        self.shared.removed_at.send_if_modified(|known| known.replace(index).is_none());
    }

    /// Waits until a peer reports this node's removal, and returns its log index.
    pub async fn wait_for_removal(&self) -> u64 {
        let mut removed_at = self.shared.removed_at.subscribe();
        let index = removed_at.wait_for(Option::is_some).await.ok().and_then(|index| *index);
        match index {
            Some(index) => index,
            None => std::future::pending().await,
        }
    }

    /// The local Raft ID.
    pub fn raft_id(&self) -> u64 {
        self.shared.raft_id
    }

    /// The header of a request to member `to`.
    pub fn header(&self, to: u64) -> PeerHeader {
        PeerHeader {
            cluster_id: self.shared.cluster_id.clone(),
            from_raft_id: self.shared.raft_id,
            to_raft_id: to,
            process_nonce: self.shared.process_nonce,
        }
    }

    /// Sets a member's endpoint as recorded in the Raft membership.
    pub fn set_endpoint(&self, raft_id: u64, endpoint: &str) {
        self.shared.table.lock().update(raft_id, |table| {
            table.endpoints.insert(raft_id, endpoint.to_owned());
        });
    }

    /// Dials a member at an endpoint where its identity was verified, regardless of the membership (P/N12).
    pub(crate) fn set_route(&self, raft_id: u64, endpoint: &str) {
        self.shared.table.lock().update(raft_id, |table| {
            table.routes.insert(raft_id, endpoint.to_owned());
        });
    }

    /// Forgets all but these members.
    pub fn retain(&self, keep: impl Fn(u64) -> bool) {
        let mut table = self.shared.table.lock();
        table.endpoints.retain(|member, _| keep(*member));
        table.routes.retain(|member, _| keep(*member));
        table.unreachable.retain(|member| keep(*member));
        table.channels.retain(|(member, _), _| keep(*member));
        self.shared.hints.retain(keep);
    }

    /// The `HOST:PORT` at which a member is dialed, if known.
    pub fn endpoint(&self, raft_id: u64) -> Option<String> {
        self.shared.table.lock().endpoint(raft_id).cloned()
    }

    /// A client on the cached channel to a member; `None` if its endpoint is unknown. Connects lazily.
    pub fn client(&self, raft_id: u64, purpose: Purpose) -> Option<PeerClient> {
        self.cached(raft_id, purpose).map(peer_client)
    }

    /// Drops a connection that reached the wrong node.
    pub async fn redial(&self, raft_id: u64, purpose: Purpose) {
        if let Some(cached) = self.cached(raft_id, purpose) {
            cached.redial().await;
        }
    }

    /// The open connection of a cached channel; `None` if the member is unreachable.
    pub(super) async fn connection(&self, raft_id: u64, purpose: Purpose) -> Option<Connection> {
        self.cached(raft_id, purpose)?.channel.connection().await.ok()
    }

    /// Opens and closes a new stream to a member. The caller applies the timeout.
    pub(super) async fn test_dial(&self, raft_id: u64) -> io::Result<()> {
        let endpoint = self.endpoint(raft_id).ok_or(io::ErrorKind::NotFound)?;
        let (inner, hints) = (self.shared.dial.clone(), self.shared.hints.clone());
        HintedDial { inner, hints, order: DialOrder::default(), raft_id }.dial(&endpoint).await.map(drop)
    }

    fn cached(&self, raft_id: u64, purpose: Purpose) -> Option<PeerChannel> {
        let mut table = self.shared.table.lock();
        let endpoint = table.endpoint(raft_id)?.clone();
        let open = || {
            let (inner, hints, order) =
                (self.shared.dial.clone(), self.shared.hints.clone(), DialOrder::default());
            let dial = HintedDial { inner, hints, order: order.clone(), raft_id };
            (self.channel(Arc::new(dial), endpoint), order)
        };
        let (channel, order) = table.channels.entry((raft_id, purpose)).or_insert_with(open).clone();
        Some(PeerChannel { channel, order, peers: self.clone() })
    }

    /// A client on an uncached channel, for a node outside the Raft membership.
    pub fn client_at(&self, endpoint: &str) -> PeerClient {
        let channel = self.channel(self.shared.dial.clone(), endpoint.to_owned());
        peer_client(PeerChannel { channel, order: DialOrder::default(), peers: self.clone() })
    }

    fn channel(&self, dial: Arc<dyn Dial>, endpoint: String) -> Channel {
        Channel::on(self.runtime.clone(), dial, endpoint, connection_options())
    }

    /// Logs the first of a series of failed calls.
    pub(crate) fn record_failure(&self, raft_id: u64, reason: &dyn fmt::Display) {
        if self.shared.table.lock().unreachable.insert(raft_id) {
            tracing::warn!(node = raft_id, %reason, "member is unreachable");
        }
    }

    /// Logs the first successful call after a failure.
    pub(crate) fn record_success(&self, raft_id: u64) {
        if self.shared.table.lock().unreachable.remove(&raft_id) {
            tracing::info!(node = raft_id, "member is reachable again");
        }
    }
}

fn peer_client(channel: PeerChannel) -> PeerClient {
    PeerServiceClient::new(channel)
        .max_decoding_message_size(MAX_PEER_MESSAGE_BYTES)
        .max_encoding_message_size(MAX_PEER_MESSAGE_BYTES)
}

/// Keepalives detect an unresponsive peer within 2 s, even on idle connections (P/O2).
fn connection_options() -> ConnectionOptions {
    ConnectionOptions {
        connect_timeout: Duration::from_millis(500),
        keep_alive_interval: Duration::from_secs(1),
        keep_alive_timeout: Duration::from_secs(1),
        window_bytes: 4 << 20,
    }
}

#[cfg(test)]
mod tests {
    use registry_client::transport::TcpDial;

    use super::*;

    fn peers() -> Peers {
        Peers::new(Arc::new(TcpDial::default()), "c".into(), 1, 7, Hints::default())
    }

    #[test]
    fn channel_requires_a_known_endpoint() {
        let peers = peers();
        assert!(peers.client(2, Purpose::Control).is_none());
        peers.set_endpoint(2, "a:1");
        assert_eq!(peers.cached(2, Purpose::Control).unwrap().channel.endpoint(), "a:1");
        peers.retain(|id| id != 2);
        assert!(peers.client(2, Purpose::Control).is_none());
    }

    #[test]
    fn new_endpoint_replaces_the_channels() {
        let peers = peers();
        peers.set_endpoint(2, "a:1");
        peers.client(2, Purpose::Append).unwrap();
        peers.set_endpoint(2, "b:1");
        assert_eq!(peers.cached(2, Purpose::Append).unwrap().channel.endpoint(), "b:1");
        assert_eq!(peers.endpoint(2).as_deref(), Some("b:1"));
    }

    #[test]
    fn verified_route_overrides_the_membership() {
        let peers = peers();
        peers.set_endpoint(2, "old:1");
        peers.client(2, Purpose::Append).unwrap();
        peers.set_route(2, "new:1");
        peers.set_endpoint(2, "older:1");
        assert_eq!(peers.cached(2, Purpose::Append).unwrap().channel.endpoint(), "new:1");
        peers.retain(|id| id != 2);
        assert_eq!(peers.endpoint(2), None);
    }

    #[test]
    fn header_identifies_sender_and_target() {
        let header = peers().header(3);
        assert_eq!((header.cluster_id.as_str(), header.from_raft_id, header.to_raft_id), ("c", 1, 3));
        assert_eq!(header.process_nonce, 7);
    }
}
