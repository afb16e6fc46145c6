//! Clients that follow HTTP/2 but demand too many resources. The node's memory must stay bounded, and
//! well-behaved clients must be unaffected.

use std::net::Ipv4Addr;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::join_all;
use http_body_util::StreamBody;
use hyper::body::Frame;
use prost::Message;
use registry_client::transport::{Channel, ConnectionOptions, TcpDial};
use registry_proto::v1;
use registry_tests::api::leased;
use registry_tests::bystanders::{Bystanders, assert_bounded_cost};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::http2::{END_HEADERS, END_STREAM, FRAME_BYTES, Kind, PREFACE, connect, frame, headers};
use registry_tests::node::Node;
use registry_tests::slots::Share;
use registry_tests::wait;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout, timeout_at};
use tower::Service;

use crate::floods::REGISTER;

/// A method with large responses.
const DISCOVER: &str = "/registry.v1.DiscoveryService/Discover";

/// Opens a connection, sends `bytes` and then stays silent.
async fn send_and_stall(node: &Node, bytes: &[u8]) -> TcpStream {
    let mut stream = connect(&node.endpoint(), Ipv4Addr::new(127, 0, 0, 3))
        .await
        .expect("the node accepts the connection");
    stream.write_all(bytes).await.expect("the node reads the bytes");
    stream
}

/// The number of calls whose 3 MiB responses are never read.
const UNREAD: u32 = 1_000;
/// The node buffers 256 MiB of responses (`limits::SENDING_BYTES`), and builds a few more before it finds the
/// budget exhausted.
const UNREAD_MEMORY: u64 = 400 << 20;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "load test: needs the whole machine"]
async fn unread_responses_use_bounded_memory() {
    let cluster = Cluster::start(Options { share: Share::Whole, ..Options::default() }).await;
    let bystanders = Bystanders::register(&cluster).await;
    let (node, api) = (&cluster.nodes[0], cluster.api(0));
    for port in 1..=400 {
        let metadata = [("data".to_owned(), "x".repeat(8_000))].into();
        let request =
            v1::ServiceRegisterRequest { metadata, ..leased("large", "10.0.0.1", port, Duration::ZERO) };
        api.register_with_retries(&request).await;
    }
    let query = v1::ServiceDiscoveryRequest {
        service_name: "large".into(),
        consistency: v1::Consistency::Stale.into(),
        ..Default::default()
    };
    let query = query.encode_to_vec();
    let length = u32::try_from(query.len()).expect("the length fits").to_be_bytes();
    let query = [&[0][..], &length, &query].concat();
    let mut bytes = [PREFACE, &frame(Kind::Settings, 0, 0, &[])].concat();
    for stream in (0..UNREAD).map(|number| 2 * number + 1) {
        bytes.extend(frame(Kind::Headers, END_HEADERS, stream, &headers(DISCOVER, &[])));
        bytes.extend(frame(Kind::Data, END_STREAM, stream, &query));
    }
    assert_bounded_cost(node, "unread responses", UNREAD_MEMORY, async {
        let _silent = send_and_stall(node, &bytes).await;
        // Rejected calls are counted immediately, the others only when they are abandoned.
        wait::until("most calls to be rejected", wait::WAIT_TIMEOUT, || async {
            let shed = rejected_calls(node).await;
            if shed > f64::from(UNREAD / 2) { Ok(()) } else { Err(shed) }
        })
        .await;
    })
    .await;
    bystanders.check();
}

/// The number of calls that ended with RESOURCE_EXHAUSTED.
async fn rejected_calls(node: &Node) -> f64 {
    let text = node.http("/metrics").await.unwrap_or_default();
    let lines = text.lines().filter(|line| line.starts_with("registry_calls_total{"));
    let rejected = lines.filter(|line| line.contains("RESOURCE_EXHAUSTED"));
    rejected.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok()).sum()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "load test: needs the whole machine"]
async fn idle_connections_do_not_block_probes() {
    let cluster = Cluster::start(Options { nodes: 1, ..Options::mostly_idle() }).await;
    let node = &cluster.nodes[0];
    let endpoint = format!("{}:{}", node.listen, node.http_port);
    let before = node.descriptors();
    let greedy = (0..500).map(|_| connect(&endpoint, Ipv4Addr::new(127, 0, 0, 3)));
    let idle = join_all(greedy).await;
    wait::until("the node to close excess connections", wait::WAIT_TIMEOUT, || async {
        let open = node.descriptors() - before.min(node.descriptors());
        if open <= 64 + 16 { Ok(()) } else { Err(open) }
    })
    .await;
    node.http("/livez").await.expect("probes still succeed");
    drop(idle);
}

/// The number of streams that each send most of a maximum-size request and then stall.
const UNFINISHED: usize = 1_000;
/// The node buffers 64 MiB of requests (`limits::RECEIVING_BYTES`). It frees a rejected one within 100 ms, in
/// which more than that arrives again over loopback. This bound is a quarter of the bytes sent.
const UNFINISHED_MEMORY: u64 = 256 << 20;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "load test: needs the whole machine"]
async fn unfinished_messages_use_bounded_memory() {
    let cluster = Cluster::start(Options { share: Share::Whole, ..Options::default() }).await;
    let bystanders = Bystanders::register(&cluster).await;
    let node = &cluster.nodes[0];
    // A connection has 5 s to send its preface, and 30 s to answer a PING, which it cannot do in the middle
    // of a header block.
    let started = Instant::now();
    let prefaces = join_all((0..200).map(|_| send_and_stall(node, &PREFACE[..10]))).await;
    let half = [PREFACE, &frame(Kind::Settings, 0, 0, &[]), &frame(Kind::Headers, 0, 1, &[0x83])].concat();
    let halves = join_all((0..200).map(|_| send_and_stall(node, &half))).await;

    let rejected =
        assert_bounded_cost(node, "unfinished messages", UNFINISHED_MEMORY, send_unfinished(node)).await;
    assert!(rejected > UNFINISHED / 2, "only {rejected} were rejected: the others are still buffered");
    bystanders.check();

    wait_until_closed(prefaces, started + Duration::from_secs(10)).await;
    wait_until_closed(halves, started + Duration::from_secs(40)).await;
    bystanders.check();
}

/// Waits until the node has closed all connections.
async fn wait_until_closed(connections: Vec<TcpStream>, deadline: Instant) {
    for mut connection in connections {
        let mut rest = Vec::new();
        // A clean close and a reset both count.
        let _ = timeout_at(deadline, connection.read_to_end(&mut rest))
            .await
            .expect("the node closes the connection in time");
    }
}

/// Sends the unfinished messages. Returns how many the node rejects within 5 s.
async fn send_unfinished(node: &Node) -> usize {
    let dial = std::sync::Arc::new(TcpDial::default());
    let channel = Channel::new(dial, node.endpoint(), ConnectionOptions::default());
    let calls = (0..UNFINISHED).map(|_| {
        let mut channel = channel.clone();
        let prefix = Bytes::from_static(&[0, 0, 0x10, 0, 0]);
        let content = (1..(1 << 20) / FRAME_BYTES).map(|_| Bytes::from_static(&[0; FRAME_BYTES]));
        let frames =
            std::iter::once(prefix).chain(content).map(|bytes| Ok::<_, tonic::Status>(Frame::data(bytes)));
        let body = StreamBody::new(futures::stream::iter(frames).chain(futures::stream::pending()));
        let request = http::Request::post(REGISTER)
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(tonic::body::Body::new(body))
            .expect("a request");
        async move { timeout(Duration::from_secs(5), channel.call(request)).await.is_ok() }
    });
    join_all(calls).await.into_iter().filter(|completed| *completed).count()
}

/// A node's connection limits: in total (`limits::CONNECTIONS`) and per address.
const CONNECTIONS: usize = 10_000;
const CONNECTIONS_PER_ADDRESS: usize = 1_024;
/// 32 KiB per connection, for the HTTP/2 buffers and a task.
const IDLE_MEMORY: u64 = CONNECTIONS as u64 * (32 << 10);

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a hard limit of more than 12,000 file descriptors"]
async fn ten_thousand_idle_connections_do_not_block_clients() {
    // The test and the node each hold one end of every connection, so both need more than the usual 1,024
    // descriptors.
    let hard_limit = getrlimit(Resource::Nofile).maximum;
    assert!(
        hard_limit.is_none_or(|hard_limit| hard_limit > 12_000),
        "raise the hard limit of open files (ulimit -Hn) to 12,000"
    );
    setrlimit(Resource::Nofile, Rlimit { current: hard_limit, maximum: hard_limit })
        .expect("the soft limit can be raised");

    let mut cluster = Cluster::prepare(Options { share: Share::Whole, ..Options::default() }).await;
    for node in &mut cluster.nodes {
        // Start with the usual soft limit, which the node must raise by itself.
        let limits = format!(
            "--nofile=1024:{}",
            hard_limit.map_or("unlimited".to_owned(), |hard_limit| hard_limit.to_string())
        );
        node.set_launcher(vec!["prlimit".to_owned(), limits]);
    }
    cluster.start_all();
    cluster.ready().await;
    let bystanders = Bystanders::register(&cluster).await;
    let node = &cluster.nodes[0];
    assert_bounded_cost(node, "10,000 idle connections", IDLE_MEMORY, async {
        let hello = [PREFACE, &frame(Kind::Settings, 0, 0, &[])].concat();
        let mut idle = Vec::new();
        for address in 1..=CONNECTIONS.div_ceil(CONNECTIONS_PER_ADDRESS) {
            let from = Ipv4Addr::new(127, 0, 1, u8::try_from(address).expect("the value fits"));
            idle.extend(join_all((0..CONNECTIONS_PER_ADDRESS).map(|_| open_idle(node, from, &hello))).await);
        }
        let held = idle.iter().flatten().count();
        println!("{held} of {} connections are held", idle.len());
        assert!((CONNECTIONS - 100..=CONNECTIONS).contains(&held), "{held} are held");
        // Existing clients keep working.
        tokio::time::sleep(Duration::from_secs(6)).await;
        bystanders.check();
    })
    .await;
    bystanders.check();
    // New clients are accepted afterwards.
    wait::until("the node to respond", wait::WAIT_TIMEOUT, || async { node.api().status(true).await }).await;
}

/// Opens an idle connection. Returns it if the node accepts it, which it shows by sending SETTINGS.
async fn open_idle(node: &Node, from: Ipv4Addr, hello: &[u8]) -> Option<TcpStream> {
    let mut stream = connect(&node.endpoint(), from).await.ok()?;
    stream.write_all(hello).await.ok()?;
    stream.read_exact(&mut [0; 9]).await.ok()?;
    Some(stream)
}
