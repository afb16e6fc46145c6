//! Limits on listeners and on requests in flight (P/O1, P/O5).
//!
//! Limits on stored data are in `registry_state::limits`.

use std::time::Duration;

/// Maximum size of a client request, in bytes. A full batch of 1,024 small registrations is 64 KiB.
pub const REQUEST_BYTES: usize = 1 << 20;

/// Maximum size of a response message, in bytes: the default limit of gRPC clients.
pub const RESPONSE_BYTES: usize = 4 << 20;

/// Maximum bytes of instances in one Discover page. The rest of the response must still fit in
/// [`RESPONSE_BYTES`].
pub const PAGE_BYTES: usize = 3 << 20;

/// Maximum size of a message between nodes, in bytes. It fits an append of 2 MiB plus one entry beyond that
/// limit.
pub const PEER_MESSAGE_BYTES: usize = 8 << 20;

/// Maximum drains waiting on one node. Each has a stream to every member, and there is one connection per
/// member.
pub const DRAINS: usize = 512;

/// Maximum concurrent streams per connection. A gateway uses one for each call in flight.
pub const STREAMS_PER_CONNECTION: u32 = 1_024;

/// Maximum connections from one IP address. A Kubernetes node runs at most a few hundred programs.
pub const CONNECTIONS_PER_ADDRESS: usize = 1_024;

/// Maximum connections of one node, below the usual file descriptor limit of 16,384 or more.
pub const CONNECTIONS: usize = 10_000;

/// Maximum bytes of partially received requests per listener: eight of the largest peer messages, or a
/// thousand full batches. A message that arrives in one frame does not count.
pub const RECEIVING_BYTES: usize = 64 << 20;

/// Timeout from the first to the last byte of a message. A snapshot chunk has the same timeout.
pub const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum bytes of unread responses per listener: eighty full pages. Small responses do not count.
pub const SENDING_BYTES: usize = 256 << 20;

/// Timeout for a client to read a large response: enough for the largest at 1 Mbit/s.
pub const RESPONSE_READ_TIMEOUT: Duration = Duration::from_secs(40);

/// Maximum size of a request's headers, in bytes. More indicates an attack.
pub const HEADER_LIST_BYTES: u32 = 8 << 10;

/// Maximum streams that the peer has reset before the server accepted them (CVE-2023-44487).
pub const PENDING_RESETS: usize = 20;

/// Maximum streams per connection that this node resets because of the peer's protocol errors.
pub const LOCAL_RESETS: usize = 256;

/// Timeout for a new connection to complete the HTTP/2 handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Idle time after which a connection is pinged.
pub const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(20);

/// Timeout for the response to that ping, after which the connection is closed.
pub const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum duration of a unary call, regardless of the caller's deadline.
pub const UNARY_DEADLINE: Duration = Duration::from_secs(5);

/// Maximum wait in `Service::read_topic`.
pub const CHANGE_WAIT: Duration = Duration::from_secs(600);

/// Maximum wait for a read index or for `min_revision` (P/R5).
pub const READ_WAIT: Duration = Duration::from_secs(2);

/// How long LINEARIZABLE_OR_STALE waits for a known leader before it falls back to a stale read (P/V2).
pub const STALE_FALLBACK: Duration = Duration::from_secs(1);

/// Time without a leader after which a node that has never caught up serves stale data of unknown
/// age (P/V2).
pub const UNKNOWN_AGE_AFTER: Duration = Duration::from_secs(2);

/// Interval between measurements of the data's staleness (P/V2).
pub const FRESHNESS_INTERVAL: Duration = Duration::from_secs(1);

/// Timeout for fetching the leader's view in ClusterStatus.
pub const CLUSTER_VIEW_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum client writes in flight. With 128 reserved for the cluster's own writes, this makes the limit of
/// 4,096 proposals (P/O1, `raft/proposals.rs`).
pub const WRITES: usize = 3_968;

/// The share of [`WRITES`] available to registrations. The rest is reserved, so that deregistrations and
/// drains are still admitted.
pub const REGISTRATIONS: usize = 3_456;

/// Maximum bytes of client writes in flight. One more MiB of the total of 16 MiB is reserved for the
/// cluster's own writes (P/O1).
pub const WRITE_BYTES: usize = 15 << 20;

/// The share of [`WRITE_BYTES`] available to registrations.
pub const REGISTRATION_BYTES: usize = 13 << 20;

/// Maximum heartbeats in flight. Each uses as much memory as a waiting read. If the backlog exceeded a TTL,
/// the owners would have to try again anyway.
pub const HEARTBEATS: usize = 16_384;

/// Concurrent status requests that are admitted regardless of load (P/O1).
pub const STATUS_SLOTS: usize = 4;

/// Maximum concurrent admin queries on the peer port; further ones wait. This limit is separate from all
/// other work, so that a busy node still reports its status (P/O1).
pub const ADMIN_QUERIES: usize = 4;

/// Maximum wait of an admin query for a slot. A query takes about 1 ms, and hashing a large state about 1 s.
pub const ADMIN_QUERY_WAIT: Duration = Duration::from_secs(5);

/// Maximum admin changes that are running or waiting. They run one at a time, and come only from one operator
/// and a few administrators.
pub const ADMIN_CHANGES: usize = 4;

/// Maximum reads in flight. A waiting linearizable read uses about 1 KiB.
pub const READS: usize = 16_384;

/// The share of [`READS`] available to stale reads, which are shed first (P/O1).
pub const STALE_READS: usize = 12_288;

/// The retry delay, before jitter, for a request that was shed.
pub const SHED_RETRY: Duration = Duration::from_millis(250);

/// The retry delay for a registration while the disks are full (P/W5).
pub const DISK_RETRY: Duration = Duration::from_secs(30);

/// The retry delay for a registration while a leader with a full disk transfers its leadership.
pub const HANDOVER_RETRY: Duration = Duration::from_secs(2);

/// The retry delay for a registration while the leader is close to its memory limit.
pub const MEMORY_RETRY: Duration = Duration::from_secs(10);

/// Maximum writes in one message to the leader.
pub const FORWARD_BATCH: usize = 256;

/// Maximum bytes of writes in one message to the leader.
pub const FORWARD_BATCH_BYTES: usize = 2 << 20;

/// Maximum writes queued on a follower for the stream to the leader.
pub const FORWARD_QUEUE: usize = 4_096;

/// Maximum KeepAlive renewals waiting for a quorum round. The lease budget in `service/keep_alive.rs`
/// enforces it.
pub const KEEP_ALIVES: usize = 16_384;

/// Maximum forwarded renewals waiting for a quorum round: six followers with four messages each, and 1,024
/// heartbeats plus one call for all leases per message.
pub const FORWARDED_RENEWALS: usize = 6 * 4 * 1_025;

/// Capacity of the queue for the next quorum round. Each class of request is limited before it gets here, and
/// the queue fits all of them, so reads never crowd out a renewal.
pub const ROUND_QUEUE: usize = READS + WRITES + HEARTBEATS + KEEP_ALIVES + FORWARDED_RENEWALS + 256;

const _: () = {
    assert!(RECEIVING_BYTES >= 8 * PEER_MESSAGE_BYTES, "the members of a cluster can send at once");
    assert!(PAGE_BYTES + (64 << 10) < RESPONSE_BYTES, "a full page and its header fit into a response");
    assert!(
        FORWARD_BATCH_BYTES + REQUEST_BYTES < PEER_MESSAGE_BYTES,
        "a forwarded batch fits into a message"
    );
    assert!(DRAINS < STREAMS_PER_CONNECTION as usize, "no drain waits for the stream of another");
    assert!(REGISTRATIONS < WRITES && STALE_READS < READS, "every class has reserved capacity");
    assert!(REGISTRATION_BYTES + REQUEST_BYTES < WRITE_BYTES, "a large deregistration is admitted");
    assert!(FORWARD_QUEUE > WRITES, "every admitted write fits in the forwarding queue");
};

/// Default number of changes in a ListChanges response.
pub const CHANGES_DEFAULT: u32 = 100;

/// Maximum number of changes in a ListChanges response.
pub const CHANGES_MAX: u32 = 1_000;

#[doc(hidden)]
#[deprecated(note = "use `RESPONSE_BYTES`")]
pub const ANSWER_BYTES: usize = RESPONSE_BYTES;

#[doc(hidden)]
#[deprecated(note = "use `RESPONSE_READ_TIMEOUT`")]
pub const ANSWER_TIMEOUT: Duration = RESPONSE_READ_TIMEOUT;

#[doc(hidden)]
#[deprecated(note = "use `ADMIN_QUERIES`")]
pub const ADMIN_QUESTIONS: usize = ADMIN_QUERIES;

#[doc(hidden)]
#[deprecated(note = "use `ADMIN_QUERY_WAIT`")]
pub const ADMIN_QUESTION_WAIT: Duration = ADMIN_QUERY_WAIT;
