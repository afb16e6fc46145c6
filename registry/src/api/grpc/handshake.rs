//! Expects the HTTP/2 preface. Clients that speak another protocol receive an explanatory error.

use std::io;
use std::net::SocketAddr;

use registry_client::transport::ByteStream;

use crate::api::handshake::{Established, Handshakes};

/// The caller applies the timeout.
pub(super) async fn establish(
    handshakes: &Handshakes,
    stream: Box<dyn ByteStream>,
    from: SocketAddr,
) -> io::Result<Established> {
    let established = handshakes.accept(stream, from, http::Version::HTTP_2).await?;
    if established.stream.is_http2() {
        return Ok(established);
    }
    let tls = if handshakes.security.tls().is_some() { "with" } else { "without" };
    let text = format!("This port speaks gRPC over HTTP/2 {tls} TLS. Use registryctl, or a gRPC tool.\n");
    let response = format!(
        "HTTP/1.1 505 HTTP Version Not Supported\r\n\
         content-type: text/plain\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{text}",
        text.len()
    );
    established.stream.refuse(response.as_bytes()).await
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;
    use crate::api::grpc::observe::Unobserved;
    use crate::api::handshake::{PREFACE, Replayed, TLS_REFUSAL};
    use crate::api::tls::TransportSecurity;

    async fn handshake(stream: Box<dyn ByteStream>) -> io::Result<Replayed> {
        let handshakes = Handshakes::new(TransportSecurity::default(), Arc::new(Unobserved));
        Ok(establish(&handshakes, stream, ([127, 0, 0, 1], 1).into()).await?.stream)
    }

    async fn refusal_of(sent: &[u8]) -> Vec<u8> {
        let (mut client, server) = duplex(4096);
        let served = tokio::spawn(handshake(Box::new(server)));
        client.write_all(sent).await.unwrap();
        let mut response = Vec::new();
        client.read_to_end(&mut response).await.unwrap();
        assert!(served.await.unwrap().is_err());
        response
    }

    #[tokio::test]
    async fn http1_client_gets_an_explanatory_error() {
        let response = String::from_utf8(refusal_of(b"GET / HTTP/1.1\r\n\r\n").await).unwrap();
        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with("HTTP/1.1 505 "));
        assert!(head.ends_with(&format!("content-length: {}", body.len())), "{head} {}", body.len());
        assert!(body.contains("gRPC over HTTP/2"));
    }

    #[tokio::test]
    async fn tls_is_rejected_with_an_alert() {
        assert_eq!(refusal_of(&[0x16, 0x03, 0x01, 0x02, 0x00, 0x01]).await, TLS_REFUSAL);
    }

    #[tokio::test]
    async fn preface_is_replayed_before_the_remaining_input() {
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
