//! Establishes a connection: detects TLS by its first byte, then expects the HTTP/2 preface.
//!
//! Clients that speak another protocol receive an explanatory error.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use registry_client::transport::ByteStream;
use registry_tls::Session;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

use super::observe::ObserveCalls;
use crate::api::connection_slots::ConnectionSlots;
use crate::api::tls::TransportSecurity;
use crate::service::Connection;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The content type of a TLS handshake record.
const TLS_HANDSHAKE: u8 = 0x16;
/// The TLS alert `protocol_version`, sent when TLS is disabled.
const TLS_REFUSAL: &[u8] = &[0x15, 0x03, 0x01, 0x00, 0x02, 0x02, 0x46];

/// Concurrent TLS handshakes of one listener. rustls buffers up to 64 KiB of input for each.
const MAX_HANDSHAKES: usize = 1_024;
const MAX_HANDSHAKES_PER_ADDRESS: usize = 256;

/// The handshakes of one listener. Clones share its limits.
#[derive(Clone)]
pub(super) struct Handshakes {
    security: TransportSecurity,
    slots: ConnectionSlots,
    calls: Arc<dyn ObserveCalls>,
}

/// A connection that is ready for HTTP/2.
pub(super) struct Established {
    pub(super) stream: Replayed,
    pub(super) connection: Connection,
    pub(super) session: Option<Session>,
}

impl Handshakes {
    pub(super) fn new(security: TransportSecurity, calls: Arc<dyn ObserveCalls>) -> Self {
        Self { security, slots: ConnectionSlots::new(MAX_HANDSHAKES, MAX_HANDSHAKES_PER_ADDRESS), calls }
    }

    /// The caller applies the timeout.
    pub(super) async fn accept(
        &self,
        stream: Box<dyn ByteStream>,
        from: SocketAddr,
    ) -> io::Result<Established> {
        let mut stream = Replayed::peek(stream).await?;
        let mut session = None;
        let tls = self.security.tls().filter(|_| stream.is_tls());
        if let Some(tls) = tls {
            let Some(_slot) = self.slots.take(from.ip()) else {
                self.calls.refused("handshakes");
                return Err(io::Error::other("too many concurrent TLS handshakes"));
            };
            let accepted = Box::pin(tls.accept(stream)).await;
            let (decrypted, verified) =
                accepted.inspect_err(|error| self.security.handshake_failed(from, error))?;
            session = verified;
            stream = Replayed::peek(Box::new(decrypted)).await?;
        }
        if stream.replay != PREFACE {
            self.refuse(stream).await?;
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the client's protocol is not supported"));
        }
        let connection = Connection {
            remote: Some(from),
            encrypted: tls.is_some(),
            certificate: session.as_ref().and_then(|session| session.identity.clone()),
            is_peer: session.as_ref().is_some_and(|session| session.is_peer),
        };
        Ok(Established { stream, connection, session })
    }

    async fn refuse(&self, mut stream: Replayed) -> io::Result<()> {
        let tls = if self.security.tls().is_some() { "with" } else { "without" };
        let text = format!("This port speaks gRPC over HTTP/2 {tls} TLS. Use registryctl, or a gRPC tool.\n");
        let http1 = format!(
            "HTTP/1.1 505 HTTP Version Not Supported\r\n\
             content-type: text/plain\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{text}",
            text.len()
        );
        let refusal = if stream.is_tls() { TLS_REFUSAL } else { http1.as_bytes() };
        stream.write_all(refusal).await?;
        stream.shutdown().await
    }
}

/// A stream that replays the bytes read for protocol detection.
pub(super) struct Replayed {
    replay: Bytes,
    stream: Box<dyn ByteStream>,
}

impl Replayed {
    /// Reads until the input equals the HTTP/2 preface or differs from it.
    async fn peek(mut stream: Box<dyn ByteStream>) -> io::Result<Self> {
        let mut start = [0; PREFACE.len()];
        let mut read = 0;
        while read < start.len() && PREFACE.starts_with(&start[..read]) {
            match stream.read(&mut start[read..]).await? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => read += count,
            }
        }
        Ok(Self { replay: Bytes::copy_from_slice(&start[..read]), stream })
    }

    fn is_tls(&self) -> bool {
        self.replay.first() == Some(&TLS_HANDSHAKE)
    }
}

impl AsyncRead for Replayed {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.replay.is_empty() {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        }
        let count = self.replay.len().min(buffer.remaining());
        buffer.put_slice(&self.replay.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Replayed {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;
    use crate::api::grpc::observe::Unobserved;

    async fn handshake(stream: Box<dyn ByteStream>) -> io::Result<Replayed> {
        let handshakes = Handshakes::new(TransportSecurity::default(), Arc::new(Unobserved));
        Ok(handshakes.accept(stream, ([127, 0, 0, 1], 1).into()).await?.stream)
    }

    async fn refusal_of(sent: &[u8]) -> Vec<u8> {
        let (mut client, server) = duplex(4096);
        let served = tokio::spawn(handshake(Box::new(server)));
        client.write_all(sent).await.unwrap();
        let mut answer = Vec::new();
        client.read_to_end(&mut answer).await.unwrap();
        assert!(served.await.unwrap().is_err());
        answer
    }

    #[tokio::test]
    async fn http1_is_told_which_protocol_to_speak() {
        let answer = String::from_utf8(refusal_of(b"GET / HTTP/1.1\r\n\r\n").await).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with("HTTP/1.1 505 "));
        assert!(head.ends_with(&format!("content-length: {}", body.len())), "{head} {}", body.len());
        assert!(body.contains("gRPC over HTTP/2"));
    }

    #[tokio::test]
    async fn tls_is_refused_by_an_alert() {
        assert_eq!(refusal_of(&[0x16, 0x03, 0x01, 0x02, 0x00, 0x01]).await, TLS_REFUSAL);
    }

    #[tokio::test]
    async fn the_preface_is_read_twice_and_what_follows_once() {
        let (mut client, server) = duplex(4096);
        client.write_all(PREFACE).await.unwrap();
        client.write_all(b"settings").await.unwrap();
        client.shutdown().await.unwrap();
        let mut stream = handshake(Box::new(server)).await.unwrap();
        let mut all = Vec::new();
        stream.read_to_end(&mut all).await.unwrap();
        assert_eq!(all, [PREFACE, b"settings"].concat());
    }
}
