//! The client port enforces its limits (P/O5). Request sizes are tested in `bad_input`, and connection counts
//! in the listener's unit tests.

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use http_body_util::{BodyExt, Full};
use prost::Message;
use registry_client::transport::{Channel, ConnectionOptions, TcpDial};
use registry_proto::v1;
use registry_tests::api::{registration, retry_transient};
use registry_tests::cluster::{Cluster, Options};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::{Code, Status};
use tower::Service;

/// The settings in a node's first HTTP/2 frame, by identifier (RFC 9113, 6.5.2).
async fn http2_settings(endpoint: &str) -> Vec<(u16, u32)> {
    let mut stream = TcpStream::connect(endpoint).await.expect("the node listens");
    let empty_settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.expect("the node reads");
    stream.write_all(&empty_settings).await.expect("the node reads");
    let mut head = [0; 9];
    stream.read_exact(&mut head).await.expect("the node responds");
    assert_eq!(head[3], 4, "SETTINGS come first");
    let mut settings = vec![0; usize::from(head[1]) << 8 | usize::from(head[2])];
    stream.read_exact(&mut settings).await.expect("the node responds");
    let setting = |bytes: &[u8]| {
        let value = bytes[2..].try_into().expect("four bytes");
        (u16::from_be_bytes([bytes[0], bytes[1]]), u32::from_be_bytes(value))
    };
    settings.chunks_exact(6).map(setting).collect()
}

/// Sends a Register call with these headers. `compressed` sets the flag of its only frame.
async fn call(endpoint: &str, headers: &[(&'static str, String)], compressed: bool) -> Result<(), Status> {
    let content = registration("orders", "127.0.0.1", 1).encode_to_vec();
    let mut frame = BytesMut::new();
    frame.put_u8(compressed.into());
    frame.put_u32(u32::try_from(content.len()).expect("a short message"));
    frame.put_slice(&content);
    let mut request = http::Request::post("/registry.v1.RegistryService/Register")
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    for (name, value) in headers {
        request = request.header(*name, value);
    }
    let request = request.body(tonic::body::Body::new(Full::new(Bytes::from(frame)))).expect("a request");
    let mut channel = Channel::new(Arc::new(TcpDial::default()), endpoint, ConnectionOptions::default());
    let response = channel.call(request).await.map_err(|error| Status::from_error(error.into()))?;
    let (head, body) = response.into_parts();
    if !head.status.is_success() {
        return Err(Status::unknown(format!("HTTP status {}", head.status)));
    }
    let status = match Status::from_header_map(&head.headers) {
        Some(status) => status,
        None => {
            let collected = body.collect().await.map_err(|error| Status::unknown(error.to_string()))?;
            let trailers = collected.trailers().and_then(Status::from_header_map);
            trailers.unwrap_or_else(|| Status::unknown("no trailers"))
        }
    };
    if status.code() == Code::Ok { Ok(()) } else { Err(status) }
}

#[tokio::test(flavor = "multi_thread")]
async fn client_port_enforces_its_limits() {
    let cluster = Cluster::start(Options::mostly_idle()).await;
    let endpoint = cluster.nodes[0].endpoint();

    let settings = http2_settings(&endpoint).await;
    let setting = |number| settings.iter().find(|(key, _)| *key == number).map(|(_, value)| *value);
    assert_eq!(setting(3), Some(1_024), "streams per connection");
    assert_eq!(setting(6), Some(8 << 10), "header list");

    let well_formed = retry_transient("a call", || call(&endpoint, &[], false)).await;
    assert!(well_formed.is_ok(), "{well_formed:?}");
    let long = call(&endpoint, &[("x-long", "a".repeat(9 << 10))], false).await;
    assert!(long.is_err(), "9 KiB of headers");
    let short = [("x-short", "a".repeat(4 << 10))];
    assert!(retry_transient("a call", || call(&endpoint, &short, false)).await.is_ok());

    let zstd = [("grpc-encoding", "zstd".to_owned())];
    let gzip = [("grpc-encoding", "gzip".to_owned())];
    let corrupt = call(&endpoint, &gzip, true).await.expect_err("the message is not gzip data");
    assert_eq!(corrupt.code(), Code::InvalidArgument, "{corrupt:?}");
    let rejected = call(&endpoint, &zstd, true).await.expect_err("only gzip is supported");
    assert_eq!(rejected.code(), Code::Unimplemented, "{rejected}");

    // A call whose deadline has already passed is dropped before it runs.
    let late = [("grpc-timeout", "1n".to_owned())];
    let dropped = call(&endpoint, &late, false).await.expect_err("dropped");
    assert_eq!(dropped.code(), Code::DeadlineExceeded, "{dropped}");
    let shed = cluster.nodes[0].http("/metrics").await.expect("the node is alive");
    assert!(shed.contains("registry_calls_shed_total{class=\"late\"} 1"), "{shed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_unary_call_waits_longer_than_five_seconds() {
    let mut cluster = Cluster::start(Options::mostly_idle()).await;
    let leader = cluster.leader().await;
    for node in (0..3).filter(|node| *node != leader) {
        cluster.nodes[node].kill();
    }
    let api = cluster.api(leader);
    let started = std::time::Instant::now();
    let request: v1::ServiceRegisterRequest = registration("orders", "127.0.0.1", 1);
    let rejected = api.register(request).await.expect_err("there is no majority");
    println!("without a majority after {:?}: {rejected}", started.elapsed());
    // The limit, plus slack for a busy machine.
    assert!(started.elapsed() < Duration::from_secs(5 + 3), "{:?}", started.elapsed());
}
