//! Issues CA, node and client certificates with ECDSA P-256 keys. The caller supplies the time.

use std::fmt;
use std::time::{Duration, SystemTime};

use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    SanType,
};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{DnsName, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use time::OffsetDateTime;

use crate::inspect::{certificates, sha256_hex, without_bom};
use crate::{CertificateInfo, Error, check_peer_name, provider};

/// Certificates are backdated by this much, for verifiers with a slow clock.
const CLOCK_SKEW: Duration = Duration::from_secs(300);
/// The upper bound that X.509 sets for a common name.
const MAX_COMMON_NAME_CHARS: usize = 64;

/// A certificate and its private key.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    /// The certificate, followed by any intermediates.
    pub cert_pem: String,
    /// The unencrypted private key.
    pub key_pem: String,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").field("cert_pem", &self.cert_pem).finish_non_exhaustive()
    }
}

impl Credential {
    fn key(&self) -> Result<PrivateKeyDer<'static>, Error> {
        // The parser's own errors can quote the input.
        PrivateKeyDer::from_pem_slice(without_bom(&self.key_pem).as_bytes())
            .map_err(|_| Error::Invalid("no unencrypted PEM private key found".into()))
    }

    /// Parses both parts and checks that they match.
    pub(crate) fn certified_key(&self) -> Result<CertifiedKey, Error> {
        match CertifiedKey::from_der(certificates(&self.cert_pem)?, self.key()?, &provider()) {
            Err(rustls::Error::InconsistentKeys(_)) => Err(Error::KeyMismatch),
            other => Ok(other?),
        }
    }
}

/// The validity period of a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Validity {
    /// The first valid second.
    pub not_before: SystemTime,
    /// The last valid second.
    pub not_after: SystemTime,
}

impl Validity {
    /// A period that starts five minutes before `now` and ends `lifetime` after it.
    pub fn starting(now: SystemTime, lifetime: Duration) -> Self {
        Self { not_before: now - CLOCK_SKEW, not_after: now + lifetime }
    }
}

/// Creates a self-signed CA that can sign only leaf certificates.
///
/// # Errors
/// The validity period is out of range.
pub fn issue_ca(common_name: &str, validity: Validity) -> Result<Credential, Error> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let mut params = params(common_name, validity)?;
    // Verifiers look issuers up by subject, so the CAs in a bundle need distinct subjects.
    params.distinguished_name.push(DnType::OrganizationalUnitName, &sha256_hex(key.public_key_raw())[..16]);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(Credential { cert_pem: params.self_signed(&key)?.pem(), key_pem: key.serialize_pem() })
}

/// Issues a node certificate for `hosts`: DNS names, wildcards or IP addresses. It does not outlive the CA.
///
/// # Errors
/// A name is invalid, or the CA is unusable or expired.
pub fn issue_node(
    ca: &Credential,
    peer_name: &str,
    hosts: &[String],
    validity: Validity,
) -> Result<Credential, Error> {
    check_peer_name(peer_name)?;
    let mut params = params("registry-node", validity)?;
    params.extended_key_usages = vec![ServerAuth, ClientAuth];
    for host in std::iter::once(peer_name).chain(hosts.iter().map(String::as_str)) {
        let name = alternative_name(host.strip_suffix('.').unwrap_or(host))?;
        if !params.subject_alt_names.contains(&name) {
            params.subject_alt_names.push(name);
        }
    }
    sign(ca, params)
}

/// Issues a client certificate for a SPIFFE ID or a common name. It does not outlive the CA.
///
/// # Errors
/// The name is invalid, or the CA is unusable or expired.
pub fn issue_client(ca: &Credential, name: &str, validity: Validity) -> Result<Credential, Error> {
    let mut params = params(name, validity)?;
    params.extended_key_usages = vec![ClientAuth];
    if let Some(id) = name.strip_prefix("spiffe://") {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_./".contains(c);
        if !id.chars().all(is_allowed) || id.split('/').any(|segment| matches!(segment, "" | "." | "..")) {
            return Err(Error::Invalid(format!("invalid SPIFFE ID {name:?}: expected spiffe://DOMAIN/PATH")));
        }
        params.distinguished_name.push(DnType::CommonName, "registry-client");
        params.subject_alt_names.push(SanType::URI(name.try_into()?));
    } else if !(1..=MAX_COMMON_NAME_CHARS).contains(&name.chars().count()) || name.contains(char::is_control)
    {
        let rule = format!("must be 1 to {MAX_COMMON_NAME_CHARS} printable characters");
        return Err(Error::Invalid(format!("invalid common name {name:?}: {rule}")));
    }
    sign(ca, params)
}

fn alternative_name(host: &str) -> Result<SanType, Error> {
    if let Ok(address) = host.parse() {
        return Ok(SanType::IpAddress(address));
    }
    DnsName::try_from(host.strip_prefix("*.").unwrap_or(host))
        .map_err(|_| Error::Invalid(format!("{host:?} is not a DNS name or an IP address")))?;
    Ok(SanType::DnsName(host.try_into()?))
}

fn params(common_name: &str, validity: Validity) -> Result<CertificateParams, Error> {
    let mut params = CertificateParams::default();
    params.not_before = date(validity.not_before)?;
    params.not_after = date(validity.not_after)?;
    params.distinguished_name = DistinguishedName::new();
    let common_name: String = common_name.chars().take(MAX_COMMON_NAME_CHARS).collect();
    params.distinguished_name.push(DnType::CommonName, common_name);
    Ok(params)
}

fn date(time: SystemTime) -> Result<OffsetDateTime, Error> {
    let since_epoch = time.duration_since(SystemTime::UNIX_EPOCH).ok();
    since_epoch
        .and_then(|since| OffsetDateTime::from_unix_timestamp(since.as_secs().try_into().ok()?).ok())
        .ok_or_else(|| Error::Invalid("the validity period is out of range".into()))
}

fn sign(ca: &Credential, mut params: CertificateParams) -> Result<Credential, Error> {
    let certified = ca.certified_key().map_err(|error| Error::Invalid(format!("unusable CA: {error}")))?;
    let ca_der = certified.end_entity_cert()?;
    let info = CertificateInfo::parse(ca_der)?;
    if !info.is_ca {
        return Err(Error::Invalid("the signing certificate is not a CA".into()));
    }
    params.not_after = params.not_after.min(date(info.not_after)?);
    if params.not_after < params.not_before {
        return Err(Error::Invalid("the CA has expired".into()));
    }
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    let issuer = Issuer::from_ca_cert_der(ca_der, KeyPair::try_from(&ca.key()?)?)?;
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    Ok(Credential { cert_pem: params.signed_by(&key, &issuer)?.pem(), key_pem: key.serialize_pem() })
}
