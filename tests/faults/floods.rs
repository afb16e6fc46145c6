//! The known HTTP/2 floods. The node must use little memory, log little and release its resources afterwards,
//! and well-behaved clients must keep their leases.

use std::time::Duration;

use futures::future::join_all;
use registry_tests::bystanders::{Bystanders, assert_bounded_cost};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::http2::{ACK, END_HEADERS, FRAME_BYTES, Kind, flood, frame, headers};
use registry_tests::slots::Share;

/// A method that needs no credentials.
pub const REGISTER: &str = "/registry.v1.RegistryService/Register";

/// The duration of each flood: longer than the response timeout of a well-behaved client.
const FLOOD_TIME: Duration = Duration::from_millis(4_500);
/// Concurrent connections per flood.
const CONNECTIONS: usize = 4;

/// The memory allowed for the flooding connections: their buffers and abandoned calls.
const FLOOD_MEMORY: u64 = 48 << 20;

/// A HEADERS frame that starts a call.
fn open(stream: u32, others: &[(&str, &str)]) -> Vec<u8> {
    frame(Kind::Headers, END_HEADERS, stream, &headers(REGISTER, others))
}

/// A DATA frame with the start of a gRPC message that declares `length` bytes.
fn begin_message(stream: u32, flag: u8, length: u32) -> Vec<u8> {
    let mut payload = vec![flag];
    payload.extend(length.to_be_bytes());
    payload.resize(FRAME_BYTES, 0);
    frame(Kind::Data, 0, stream, &payload)
}

/// A flood: its name, the first frames of a connection, and the frames for each stream ID.
type Pattern = (&'static str, fn() -> Vec<u8>, fn(u32) -> Vec<u8>);

const PATTERNS: [Pattern; 11] = [
    // CVE-2023-44487.
    ("streams that are reset at once", Vec::new, |stream| {
        [open(stream, &[]), frame(Kind::RstStream, 0, stream, &8_u32.to_be_bytes())].concat()
    }),
    // CVE-2025-8671: a zero window increment makes the server reset the stream.
    ("streams that the server resets", Vec::new, |stream| {
        [open(stream, &[]), frame(Kind::WindowUpdate, 0, stream, &[0; 4])].concat()
    }),
    // CVE-2024-27316 and others: headers with an empty name and value.
    (
        "endless CONTINUATION",
        || frame(Kind::Headers, 0, 1, &headers(REGISTER, &[])),
        |_| frame(Kind::Continuation, 0, 1, &[0; 3 * 5_000]),
    ),
    (
        "one endless header",
        || frame(Kind::Headers, 0, 1, &[0, 1, b'a', 0x7f, 0xff, 0xff, 0xff, 0x7f]),
        |_| frame(Kind::Continuation, 0, 1, &[b'a'; FRAME_BYTES]),
    ),
    ("PING", Vec::new, |_| frame(Kind::Ping, 0, 0, &[7; 8])),
    ("unsolicited PING acknowledgements", Vec::new, |_| frame(Kind::Ping, ACK, 0, &[7; 8])),
    // Alternates the header table size, which forces the table to be rebuilt.
    ("SETTINGS", Vec::new, |stream| {
        let size = if stream % 4 == 1 { [0, 1, 0, 0, 0, 0] } else { [0, 1, 0, 0, 16, 0] };
        frame(Kind::Settings, 0, 0, &size)
    }),
    ("empty DATA", || open(1, &[]), |_| frame(Kind::Data, 0, 1, &[])),
    (
        "a frame of 16 MiB",
        || open(1, &[]),
        |_| [&[0xff, 0xff, 0xff, Kind::Data as u8, 0, 0, 0, 0, 1][..], &[0; FRAME_BYTES]].concat(),
    ),
    ("messages of 4 GiB", Vec::new, |stream| {
        [open(stream, &[]), begin_message(stream, 0, u32::MAX)].concat()
    }),
    ("compressed messages", Vec::new, |stream| {
        let encoding = ["gzip", "deflate", "zstd"][stream as usize / 2 % 3];
        [open(stream, &[("grpc-encoding", encoding)]), frame(Kind::Data, 1, stream, &bomb())].concat()
    }),
];

/// A gRPC message with 128 MiB of zeros, compressed as zstd run-length blocks.
fn bomb() -> Vec<u8> {
    let mut compressed = vec![0x28, 0xb5, 0x2f, 0xfd, 0, 0x68];
    for _ in 0..1_024 {
        compressed.extend([2, 0, 16, 0]);
    }
    let length = u32::try_from(compressed.len()).expect("the length fits").to_be_bytes();
    [&[1][..], &length, &compressed].concat()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "load test: needs the whole machine"]
async fn floods_have_bounded_cost_and_spare_other_clients() {
    let cluster = Cluster::start(Options { share: Share::Whole, ..Options::default() }).await;
    let bystanders = Bystanders::register(&cluster).await;
    let node = &cluster.nodes[0];
    let endpoint = node.endpoint();
    for (what, begin, next) in PATTERNS {
        let (begin, logged) = (begin(), node.log_text().len());
        let floods = (0..CONNECTIONS).map(|_| flood(&endpoint, FLOOD_TIME, &begin, next));
        let floods = assert_bounded_cost(node, what, FLOOD_MEMORY, join_all(floods)).await;
        let connections: u32 = floods.iter().map(|flood| flood.connections).sum();
        let bytes: u64 = floods.iter().map(|flood| flood.bytes).sum();
        println!("{what}: {connections} connections sent {} KiB", bytes >> 10);
        assert!(connections > 0 && bytes > 0, "{what}: nothing was sent");
        let logged = node.log_text().len() - logged;
        assert!(logged < 64 << 10, "{what} writes {logged} bytes into the log");
        bystanders.check();
    }
}
