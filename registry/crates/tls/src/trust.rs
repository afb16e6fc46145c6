//! Decides whether a certificate belongs to a node of this cluster.

use std::sync::Arc;
use std::time::SystemTime;

use rustls::RootCertStore;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::{CertificateDer, DnsName, ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;

use crate::inspect::certificates;
use crate::{CertificateInfo, Credential, Error, provider};

/// Checks that `name` can be a cluster's peer name.
///
/// # Errors
/// It is not a plain DNS name.
pub fn check_peer_name(name: &str) -> Result<(), Error> {
    parse_peer_name(name).map(drop)
}

fn parse_peer_name(name: &str) -> Result<ServerName<'static>, Error> {
    match DnsName::try_from(name.strip_suffix('.').unwrap_or(name)) {
        Ok(name) => Ok(ServerName::DnsName(name.to_owned())),
        Err(_) => Err(Error::Invalid(format!("the peer name {name:?} must be a DNS name without wildcards"))),
    }
}

/// Checks that a node can use this credential at `now`, and that its peers would accept it.
///
/// # Errors
/// The first check that failed.
pub fn verify_node(
    node: &Credential,
    ca_bundle: &str,
    peer_name: &str,
    now: SystemTime,
) -> Result<(), Error> {
    PeerTrust::new(roots(ca_bundle)?, peer_name)?.verify(&node.certified_key()?.cert, now)
}

pub(crate) fn roots(bundle: &str) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(bundle)? {
        roots.add(certificate)?;
    }
    Ok(roots)
}

/// A verifier that accepts clients without a certificate, but not those with an invalid one.
pub(crate) fn client_verifier(roots: RootCertStore) -> Result<Arc<dyn ClientCertVerifier>, Error> {
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
    builder.allow_unauthenticated().build().map_err(|error| Error::Invalid(error.to_string()))
}

pub(crate) fn unix_time(time: SystemTime) -> UnixTime {
    UnixTime::since_unix_epoch(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}

/// The cluster's CAs and peer name.
#[derive(Debug)]
pub(crate) struct PeerTrust {
    pub(crate) name: ServerName<'static>,
    pub(crate) as_server: Arc<WebPkiServerVerifier>,
    as_client: Arc<dyn ClientCertVerifier>,
}

impl PeerTrust {
    pub(crate) fn new(roots: RootCertStore, peer_name: &str) -> Result<Self, Error> {
        let as_server = WebPkiServerVerifier::builder_with_provider(Arc::new(roots.clone()), provider())
            .build()
            .map_err(|error| Error::Invalid(error.to_string()))?;
        Ok(Self { name: parse_peer_name(peer_name)?, as_server, as_client: client_verifier(roots)? })
    }

    pub(crate) fn verify(&self, chain: &[CertificateDer<'_>], now: SystemTime) -> Result<(), Error> {
        let (leaf, intermediates) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
        // Host name verification alone would accept a wildcard that was issued to another cluster.
        let name = self.name.to_str();
        if !CertificateInfo::parse(leaf)?.dns_names.iter().any(|listed| listed.eq_ignore_ascii_case(&name)) {
            return Err(Error::NotPeer(name.into_owned()));
        }
        self.as_server.verify_server_cert(leaf, intermediates, &self.name, &[], unix_time(now))?;
        self.as_client.verify_client_cert(leaf, intermediates, unix_time(now))?;
        Ok(())
    }
}
