//! An HTTP/1.1 client for the Consul API and the console.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use http::{HeaderMap, HeaderName, Request};
use http_body_util::BodyExt as _;
use hyper_util::rt::TokioIo;
use registry_client::transport::ByteStream;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpSocket;
use tokio_rustls::TlsConnector;
use tower::BoxError;

use crate::pki::Pki;
use crate::wait;

/// Sends each request on a new connection.
#[derive(Debug, Clone)]
pub struct Http {
    address: SocketAddr,
    source: Ipv4Addr,
    tls: Option<Arc<ClientConfig>>,
    headers: HeaderMap,
}

/// A complete response.
#[derive(Debug, Clone)]
pub struct Reply {
    /// The status code.
    pub status: u16,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: String,
}

impl Http {
    /// A plaintext client that connects from 127.0.0.1.
    pub fn new(address: SocketAddr) -> Self {
        Self { address, source: Ipv4Addr::LOCALHOST, tls: None, headers: HeaderMap::new() }
            .header("host", address.to_string())
    }

    /// Uses TLS and trusts the cluster's CA.
    pub fn tls(self, pki: &Pki) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(pki.ca.cert_pem.as_bytes()).flatten());
        let mut config = ClientConfig::builder_with_provider(registry_tls::provider())
            .with_safe_default_protocol_versions()
            .expect("supported TLS versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Self { tls: Some(Arc::new(config)), ..self }
    }

    /// Connects from another loopback address.
    pub fn source(self, source: Ipv4Addr) -> Self {
        Self { source, ..self }
    }

    /// Sets a header of every request.
    pub fn header(mut self, name: &str, value: impl AsRef<str>) -> Self {
        let name: HeaderName = name.parse().expect("a header name");
        self.headers.insert(name, value.as_ref().parse().expect("a header value"));
        self
    }

    /// Sends a GET request.
    pub async fn get(&self, path: &str) -> Reply {
        self.send("GET", path, "").await
    }

    /// Sends a PUT request.
    pub async fn put(&self, path: &str, body: impl ToString) -> Reply {
        self.send("PUT", path, body).await
    }

    /// Sends a request, and panics if there is no response.
    pub async fn send(&self, method: &str, path: &str, body: impl ToString) -> Reply {
        self.try_send(method, path, body).await.unwrap_or_else(|error| panic!("{method} {path}: {error}"))
    }

    /// Sends a request.
    pub async fn try_send(&self, method: &str, path: &str, body: impl ToString) -> Result<Reply, String> {
        let mut request =
            Request::builder().method(method).uri(path).body(body.to_string()).expect("a valid request");
        *request.headers_mut() = self.headers.clone();
        let reply = tokio::time::timeout(wait::WAIT_TIMEOUT, self.exchange(request)).await;
        reply.map_err(|_| "no response")?.map_err(|error| format!("{error:?}"))
    }

    async fn exchange(&self, request: Request<String>) -> Result<Reply, BoxError> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((self.source, 0).into())?;
        let tcp = socket.connect(self.address).await?;
        tcp.set_nodelay(true)?;
        let stream: Box<dyn ByteStream> = match self.tls.clone() {
            Some(config) => {
                Box::new(TlsConnector::from(config).connect(self.address.ip().into(), tcp).await?)
            }
            None => Box::new(tcp),
        };
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        let (parts, body) = sender.send_request(request).await?.into_parts();
        let body = String::from_utf8_lossy(&body.collect().await?.to_bytes()).into_owned();
        Ok(Reply { status: parts.status.as_u16(), headers: parts.headers, body })
    }
}

impl Reply {
    /// The body as JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// The value of a header, or "" if it is absent.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().expect("an ASCII header"))
    }
}
