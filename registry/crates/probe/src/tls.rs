//! TLS for probes.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;

use crate::{Outcome, Probe, Protocol, Stream, Tls, Verdict};

/// Trusts a CA file and the system's roots, which are loaded on first use.
#[derive(Debug)]
pub(crate) struct Connector {
    extra_roots: RootCertStore,
    config: OnceCell<ClientConfig>,
}

impl Connector {
    pub(crate) fn new(ca_file: Option<&Path>) -> io::Result<Self> {
        let mut extra_roots = RootCertStore::empty();
        if let Some(path) = ca_file {
            for certificate in CertificateDer::pem_slice_iter(&std::fs::read(path)?) {
                extra_roots.add(certificate.map_err(io::Error::other)?).map_err(io::Error::other)?;
            }
            if extra_roots.is_empty() {
                return Err(io::Error::other("the file contains no PEM certificate"));
            }
        }
        Ok(Self { extra_roots, config: OnceCell::new() })
    }

    pub(crate) async fn connect(
        &self,
        probe: &Probe,
        tls: &Tls,
        stream: Box<dyn Stream>,
    ) -> Result<Box<dyn Stream>, Outcome> {
        let name = server_name(probe, tls).map_err(|problem| Verdict::Forbidden.because(problem))?;
        let config = self.config.get_or_try_init(|| self.load()).await;
        let mut config = config.map_err(|_| Verdict::Inconclusive.because("TLS is unavailable"))?.clone();
        if tls.skip_verify {
            config.dangerous().set_certificate_verifier(Arc::new(AcceptAny));
        }
        if matches!(probe.protocol, Protocol::Grpc { .. }) {
            config.alpn_protocols = vec![b"h2".to_vec()];
        }
        match TlsConnector::from(Arc::new(config)).connect(name, stream).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => Err(Verdict::Failed.because(describe(&error))),
        }
    }

    async fn load(&self) -> Result<ClientConfig, Error> {
        let mut roots = self.extra_roots.clone();
        let system = tokio::task::spawn_blocking(|| rustls_native_certs::load_native_certs().certs);
        roots.add_parsable_certificates(system.await.unwrap_or_default());
        let mut config = ClientConfig::builder_with_provider(default_provider().into())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        // A resumed session would hide an expired certificate.
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

pub(crate) fn server_name(probe: &Probe, tls: &Tls) -> Result<ServerName<'static>, &'static str> {
    let name = if tls.server_name.is_empty() { &probe.host } else { &tls.server_name };
    ServerName::try_from(name.clone()).map_err(|_| "the TLS server name is not a host name or IP address")
}

/// rustls's own messages quote the peer's certificate.
fn describe(error: &io::Error) -> &'static str {
    use CertificateError::{Expired, ExpiredContext, NotValidForName, NotValidForNameContext};
    match error.get_ref().and_then(|error| error.downcast_ref()) {
        Some(Error::InvalidCertificate(Expired | ExpiredContext { .. })) => "TLS certificate has expired",
        Some(Error::InvalidCertificate(NotValidForName | NotValidForNameContext { .. })) => {
            "TLS certificate does not match the server name"
        }
        Some(Error::InvalidCertificate(_)) => "TLS certificate is not trusted",
        _ => "TLS handshake failed",
    }
}

/// Implements [`Tls::skip_verify`]. A signature by an unverified key proves nothing, so it is not checked.
#[derive(Debug)]
struct AcceptAny;

impl ServerCertVerifier for AcceptAny {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        default_provider().signature_verification_algorithms.supported_schemes()
    }
}
