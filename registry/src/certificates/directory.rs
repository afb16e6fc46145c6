//! The files of a CA and of the certificates that it has issued.

use std::error::Error;
use std::fmt;
use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use registry_tls::{CertificateInfo, Credential, Validity, inspect, issue_ca, issue_client, issue_node};
use serde_json::{Value, json};
use tempfile::NamedTempFile;
use uuid::Uuid;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Lifetime of a new CA.
pub(crate) const CA_DAYS: u32 = 3_650;
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
const PRIVATE: u32 = 0o600;
const PUBLIC: u32 = 0o644;

/// A directory with `ca.crt`, `ca.key`, `node.crt` and `node.key`.
#[derive(Debug)]
pub(crate) struct CaDirectory {
    path: PathBuf,
    ca: Pair,
    node: Pair,
}

impl CaDirectory {
    pub(crate) fn new(path: &Path) -> Result<Self> {
        let path = std::path::absolute(path).map_err(cannot("resolve", path))?;
        path.to_str().ok_or("the directory name must be valid UTF-8")?;
        Ok(Self { ca: Pair::at(&path.join("ca")), node: Pair::at(&path.join("node")), path })
    }

    /// Creates the CA and the node certificate, and returns the `security` section that uses them.
    pub(crate) fn init(&self, peer_name: Option<String>, hosts: &[String], days: u32) -> Result<Value> {
        if let Some(path) = self.ca.existing().or(self.node.existing()) {
            let advice = "use `registry tls renew`, or another --dir for a new CA";
            return Err(format!("{} already exists; {advice}", path.display()).into());
        }
        let peer_name = peer_name.unwrap_or_else(|| format!("peers.{:016x}.internal", rand::random::<u64>()));
        let ca = issue_ca("registry-ca", validity(CA_DAYS))?;
        let node =
            issue_node(&ca, &peer_name, &[hosts, &LOOPBACK.map(String::from)].concat(), validity(days))?;
        fs::create_dir_all(&self.path).map_err(cannot("create", &self.path))?;
        create(&self.ca.key, &ca.key_pem, PRIVATE)?;
        create(&self.ca.cert, &ca.cert_pem, PUBLIC)?;
        self.node.replace(&node)?;
        Ok(json!({
            "mode": "Strict",
            "peer_name": peer_name,
            "cert_file": self.node.cert,
            "key_file": self.node.key,
            "ca_file": self.ca.cert,
        }))
    }

    /// Returns the path of the admin token, creating it if necessary.
    pub(super) fn admin_token(&self) -> Result<PathBuf> {
        let path = self.path.join("admin.token");
        if !path.exists() {
            create(&path, &format!("{}{}\n", Uuid::new_v4().simple(), Uuid::new_v4().simple()), PRIVATE)?;
        }
        Ok(path)
    }

    /// Reissues the node certificate for its current names and `added` hosts.
    pub(super) fn renew(&self, added: &[String], days: u32) -> Result<&Pair> {
        let ca = self.signer()?;
        let current = self.node.certificate()?;
        let (peer_name, names) = current.dns_names.split_first().ok_or("node.crt has no peer name")?;
        let mut hosts = [names, added].concat();
        hosts.extend(current.ip_addresses.iter().map(ToString::to_string));
        self.node.replace(&issue_node(&ca, peer_name, &hosts, validity(days))?)?;
        Ok(&self.node)
    }

    /// Issues a client certificate, and returns its files and subject. Replaces only that client's files.
    pub(super) fn client(&self, name: &str, prefix: Option<PathBuf>, days: u32) -> Result<(Pair, String)> {
        let credential = issue_client(&self.signer()?, name, validity(days))?;
        let subject =
            inspect(&credential.cert_pem)?.first().and_then(client_subject).ok_or("invalid name")?;
        let stem = name.trim_start_matches("spiffe://").replace(|c: char| !c.is_alphanumeric(), "-");
        let files = Pair::at(&prefix.unwrap_or_else(|| self.path.join(format!("client-{stem}"))));
        if let Some(path) = files.existing()
            && files.certificate().ok().as_ref().and_then(client_subject).as_ref() != Some(&subject)
        {
            return Err(
                format!("{} does not belong to {subject}; choose another --out", path.display()).into()
            );
        }
        files.replace(&credential)?;
        Ok((files, subject))
    }

    fn signer(&self) -> Result<Credential> {
        if self.ca.existing().is_none() {
            return Err(
                format!("no CA in {}; run `registry tls init` or set --dir", self.path.display()).into()
            );
        }
        Ok(Credential { cert_pem: read(&self.ca.cert)?, key_pem: read(&self.ca.key)? })
    }
}

/// `None` for CA and node certificates.
fn client_subject(certificate: &CertificateInfo) -> Option<String> {
    let is_client = !certificate.is_ca && certificate.dns_names.is_empty();
    certificate.identity().filter(|_| is_client).map(|identity| identity.name)
}

fn validity(days: u32) -> Validity {
    Validity::starting(SystemTime::now(), Duration::from_secs(86_400) * days)
}

/// The paths of a certificate and its key.
#[derive(Debug)]
pub(super) struct Pair {
    cert: PathBuf,
    key: PathBuf,
}

impl fmt::Display for Pair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} and {}", self.cert.display(), self.key.display())
    }
}

impl Pair {
    fn at(prefix: &Path) -> Self {
        Self { cert: prefix.with_added_extension("crt"), key: prefix.with_added_extension("key") }
    }

    fn existing(&self) -> Option<&PathBuf> {
        [&self.cert, &self.key].into_iter().find(|path| path.symlink_metadata().is_ok())
    }

    fn certificate(&self) -> Result<CertificateInfo> {
        Ok(inspect(&read(&self.cert)?).map_err(cannot("parse", &self.cert))?.remove(0))
    }

    /// Writes both files before renaming either, so that a full disk leaves the old pair intact.
    fn replace(&self, credential: &Credential) -> Result<()> {
        let key = stage(&self.key, &credential.key_pem, PRIVATE).map_err(cannot("write", &self.key))?;
        let cert = stage(&self.cert, &credential.cert_pem, PUBLIC).map_err(cannot("write", &self.cert))?;
        key.persist(&self.key).map_err(cannot("write", &self.key))?;
        cert.persist(&self.cert).map_err(cannot("write", &self.cert))?;
        Ok(())
    }
}

fn read(path: &Path) -> Result<String> {
    Ok(fs::read_to_string(path).map_err(cannot("read", path))?)
}

/// Creates a file atomically. Fails if it exists.
fn create(path: &Path, text: &str, mode: u32) -> Result<()> {
    let file = stage(path, text, mode).map_err(cannot("write", path))?;
    file.persist_noclobber(path).map_err(cannot("create", path))?;
    Ok(())
}

fn stage(path: &Path, text: &str, mode: u32) -> io::Result<NamedTempFile> {
    let mut file = NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    // A key renewed by root must stay readable by the server's user.
    if let Ok(previous) = path.metadata() {
        fchown(&file, Some(previous.uid()), None)?;
    }
    file.as_file().set_permissions(Permissions::from_mode(mode))?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    Ok(file)
}

fn cannot<E: fmt::Display>(action: &str, path: &Path) -> impl FnOnce(E) -> String {
    move |error| format!("cannot {action} {}: {error}", path.display())
}
