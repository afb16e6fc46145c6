//! Raw HTTP/2 frames (RFC 9113), for tests that violate the protocol. Nothing is validated.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tokio::io::{AsyncWriteExt, copy, sink};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, timeout_at};

/// The client connection preface.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The largest frame payload that every server must accept.
pub const FRAME_BYTES: usize = 16 << 10;

/// Frame types (RFC 9113, 6).
#[allow(missing_docs, reason = "named as in the RFC")]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    Data = 0,
    Headers = 1,
    RstStream = 3,
    Settings = 4,
    Ping = 6,
    WindowUpdate = 8,
    Continuation = 9,
}

/// Flag of DATA and HEADERS: the last frame of the stream.
pub const END_STREAM: u8 = 1;
/// Flag of PING and SETTINGS: an acknowledgement.
pub const ACK: u8 = 1;
/// Flag of HEADERS and CONTINUATION: no more headers follow.
pub const END_HEADERS: u8 = 4;

/// Encodes a frame with a correct header and any payload.
pub fn frame(kind: Kind, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let [_, length @ ..] = u32::try_from(payload.len()).expect("the length fits").to_be_bytes();
    [&length[..], &[kind as u8, flags], &stream.to_be_bytes(), payload].concat()
}

/// Encodes the headers of a gRPC call, followed by `others`, without compression (RFC 7541, 6.2.2).
pub fn headers(path: &str, others: &[(&str, &str)]) -> Vec<u8> {
    // From the static table: POST, http.
    let mut block = vec![0x83, 0x86];
    let call = [
        (":path", path),
        (":authority", "registry"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ];
    for (name, value) in call.iter().chain(others) {
        block.push(0);
        for text in [name, value] {
            block.push(
                u8::try_from(text.len()).ok().filter(|length| *length < 0x7f).expect("the length fits"),
            );
            block.extend(text.as_bytes());
        }
    }
    block
}

/// Connects from the source address `from`.
///
/// # Errors
/// Any socket error.
pub async fn connect(endpoint: &str, from: Ipv4Addr) -> std::io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::from((from, 0)))?;
    let stream = socket.connect(endpoint.parse().expect("an address")).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// The statistics of a flood.
#[derive(Debug, Default, Clone, Copy)]
pub struct Flood {
    /// The number of connections: more than one if the server closed some.
    pub connections: u32,
    /// The number of bytes sent.
    pub bytes: u64,
}

/// Sends `begin`, then the frames that `next` returns for each stream ID, as fast as the server reads them.
/// Reconnects when the server closes the connection, and discards its responses.
pub async fn flood(endpoint: &str, time: Duration, begin: &[u8], next: impl Fn(u32) -> Vec<u8>) -> Flood {
    let end = Instant::now() + time;
    let mut flood = Flood::default();
    while Instant::now() < end {
        let Ok(stream) = connect(endpoint, Ipv4Addr::LOCALHOST).await else { continue };
        let (mut responses, mut requests) = stream.into_split();
        let reading = tokio::spawn(async move { copy(&mut responses, &mut sink()).await });
        flood.connections += 1;
        let mut bytes = [PREFACE, &frame(Kind::Settings, 0, 0, &[]), begin].concat();
        for stream in (1..1 << 31).step_by(2) {
            bytes.extend(next(stream));
            if bytes.len() < FRAME_BYTES {
                continue;
            }
            // The timeout below never fires if writes never block.
            if Instant::now() >= end {
                break;
            }
            let sent = timeout_at(end, requests.write_all(&bytes)).await;
            if !matches!(sent, Ok(Ok(()))) {
                break;
            }
            flood.bytes += bytes.len() as u64;
            bytes.clear();
        }
        reading.abort();
    }
    flood
}
