//! Dials other nodes with mutual TLS.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::{BoxFuture, Fuse, FusedFuture as _, FutureExt as _};
use registry_client::transport::{ByteStream, Dial};
use registry_tls::NodeTls;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::exit::Fatal;
use crate::config::SecurityConfig;

/// Loads the node's TLS files, unless security is disabled, and returns the dialer for its peers.
///
/// # Errors
/// The files are unusable.
pub fn load(config: &SecurityConfig, dial: Arc<dyn Dial>) -> Result<(Option<NodeTls>, Arc<dyn Dial>), Fatal> {
    let tls = config.tls.clone().map(NodeTls::load).transpose();
    let tls = tls.map_err(|error| Fatal::config(format!("cannot load the TLS files: {error}")))?;
    let dial: Arc<dyn Dial> = match tls.clone() {
        Some(tls) if config.peer_tls => Arc::new(PeerDial { inner: dial, tls }),
        _ => dial,
    };
    Ok((tls, dial))
}

#[derive(Debug)]
struct PeerDial {
    inner: Arc<dyn Dial>,
    tls: NodeTls,
}

impl Dial for PeerDial {
    fn dial(&self, endpoint: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let (connecting, tls) = (self.inner.dial(endpoint), self.tls.clone());
        Box::pin(async move {
            // Fast failover depends on `ConnectionRefused`, so TCP errors keep their kind. Recovery
            // recognizes a running peer by the words "TLS handshake".
            let handshake = tls.connect(connecting.await?).await;
            let (stream, session) =
                handshake.map_err(|error| io::Error::other(format!("TLS handshake failed: {error}")))?;
            let invalidated = session.invalidated().boxed().fuse();
            Ok(Box::new(PeerStream { stream, invalidated }) as Box<dyn ByteStream>)
        })
    }
}

/// Fails reads once the server's certificate is invalid. HTTP/2 always has a read pending, so this closes the
/// connection.
struct PeerStream<S> {
    stream: S,
    invalidated: Fuse<BoxFuture<'static, registry_tls::Error>>,
}

impl<S: ByteStream> AsyncRead for PeerStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.invalidated.is_terminated() || self.invalidated.poll_unpin(context).is_ready() {
            return Poll::Ready(Err(io::Error::other("the peer's certificate is no longer valid")));
        }
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: ByteStream> AsyncWrite for PeerStream<S> {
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
    use registry_client::transport::TcpDial;
    use registry_tls::Files;
    use tokio::io::AsyncReadExt as _;
    use tokio::time::{Duration, timeout};

    use super::*;
    use crate::certificates::directory::CaDirectory;

    #[tokio::test]
    async fn outbound_connection_fails_when_server_ca_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("tls");
        let new_ca = || CaDirectory::new(&path).unwrap().init(Some("peers".into()), &[], 1).unwrap();
        new_ca();
        let [cert_file, key_file, ca_file] = ["node.crt", "node.key", "ca.crt"].map(|name| path.join(name));
        let files = Files { cert_file, key_file, ca_file, client_ca_file: None, peer_name: "peers".into() };
        let tls = NodeTls::load(files).unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let dial = PeerDial { inner: Arc::new(TcpDial::default()), tls: tls.clone() };
        let accept = async { tls.accept(listener.accept().await.unwrap().0).await.unwrap() };
        let (stream, _server) = tokio::join!(dial.dial(&listener.local_addr().unwrap().to_string()), accept);
        let read = tokio::spawn(async move { stream.unwrap().read_u8().await });
        tokio::task::yield_now().await;
        assert!(!read.is_finished());

        std::fs::remove_dir_all(&path).unwrap();
        new_ca();
        tls.reload().unwrap();
        let error = timeout(Duration::from_secs(60), read).await.unwrap().unwrap().unwrap_err();
        assert!(error.to_string().contains("no longer valid"), "{error}");
    }
}
