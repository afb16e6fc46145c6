//! Reads names, validity and fingerprints from certificates, without verifying them.

use std::net::IpAddr;
use std::time::SystemTime;

use rustls::SupportedCipherSuite;
use rustls::crypto::aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::extensions::GeneralName;

use crate::Error;

/// The fields of a certificate that the registry uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateInfo {
    /// SHA-256 of the DER encoding, in lowercase hexadecimal.
    pub fingerprint: String,
    /// Start of the validity period.
    pub not_before: SystemTime,
    /// End of the validity period.
    pub not_after: SystemTime,
    /// Whether the certificate may sign others.
    pub is_ca: bool,
    /// The subject's common name, if it has exactly one.
    pub common_name: Option<String>,
    /// DNS subject alternative names.
    pub dns_names: Vec<String>,
    /// IP subject alternative names.
    pub ip_addresses: Vec<IpAddr>,
    /// URI subject alternative names.
    pub uris: Vec<String>,
}

/// The principal that a client certificate names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The policy subject: `spiffe://...` or `cn:NAME`.
    pub name: String,
    /// When the certificate expires.
    pub not_after: SystemTime,
}

/// Parses all certificates in a PEM document.
///
/// # Errors
/// The document has no certificate, or a malformed one.
pub fn inspect(pem: &str) -> Result<Vec<CertificateInfo>, Error> {
    certificates(pem)?.iter().map(CertificateInfo::parse).collect()
}

/// Decodes a PEM document into at least one certificate.
pub(crate) fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    match CertificateDer::pem_slice_iter(without_bom(pem).as_bytes()).collect::<Result<Vec<_>, _>>() {
        Ok(found) if found.is_empty() => Err(Error::Invalid("no PEM certificate found".into())),
        Ok(found) => Ok(found),
        Err(_) => Err(Error::Invalid("malformed or truncated PEM".into())),
    }
}

pub(crate) fn without_bom(text: &str) -> &str {
    text.trim_start_matches('\u{feff}')
}

pub(crate) fn sha256_hex(bytes: &[u8]) -> String {
    // rustls exposes the provider's hash functions through its cipher suites.
    let sha256 = match TLS13_AES_128_GCM_SHA256 {
        SupportedCipherSuite::Tls12(suite) => suite.common.hash_provider,
        SupportedCipherSuite::Tls13(suite) => suite.common.hash_provider,
    };
    sha256.hash(bytes).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

fn malformed(error: impl std::fmt::Display) -> Error {
    Error::Invalid(format!("malformed certificate: {error}"))
}

impl CertificateInfo {
    pub(crate) fn parse(der: &CertificateDer<'_>) -> Result<Self, Error> {
        let (_, certificate) = x509_parser::parse_x509_certificate(der).map_err(malformed)?;
        let common_name = match certificate.subject().iter_common_name().collect::<Vec<_>>()[..] {
            [name] => name.as_str().ok().filter(|name| !name.is_empty()).map(str::to_owned),
            _ => None,
        };
        let mut info = Self {
            fingerprint: sha256_hex(der),
            not_before: certificate.validity().not_before.to_datetime().into(),
            not_after: certificate.validity().not_after.to_datetime().into(),
            is_ca: certificate.is_ca(),
            common_name,
            dns_names: Vec::new(),
            ip_addresses: Vec::new(),
            uris: Vec::new(),
        };
        let names = certificate.subject_alternative_name().map_err(malformed)?;
        for name in names.iter().flat_map(|names| &names.value.general_names) {
            match *name {
                GeneralName::DNSName(name) => info.dns_names.push(name.to_owned()),
                GeneralName::URI(uri) => info.uris.push(uri.to_owned()),
                GeneralName::IPAddress(bytes) => {
                    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
                    info.ip_addresses.extend(v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)));
                }
                _ => {}
            }
        }
        Ok(info)
    }

    /// The SPIFFE ID, or else the common name. `None` if there is neither, or several SPIFFE IDs.
    pub fn identity(&self) -> Option<Identity> {
        let ids: Vec<_> = self.uris.iter().filter(|uri| uri.starts_with("spiffe://")).collect();
        let name = match ids[..] {
            [] => format!("cn:{}", self.common_name.as_ref()?),
            [id] => id.clone(),
            _ => return None,
        };
        Some(Identity { name, not_after: self.not_after })
    }
}
