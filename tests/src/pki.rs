//! Certificates and credentials of a secure test cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use registry_client::transport::{Dial, TcpDial, TlsDial};
use registry_client::{TlsConfig, Token};
use registry_tls::{Credential, Validity, issue_ca, issue_client, issue_node};
use serde_json::{Value, json};

/// The peer name of every test cluster.
pub const PEER_NAME: &str = "peers.registry.test";
/// The admin token of every secure test cluster.
pub const ADMIN_TOKEN: &str = "test-admin-token";

/// A validity period that outlasts any test.
pub fn one_day() -> Validity {
    Validity::starting(SystemTime::now(), Duration::from_secs(86_400))
}

/// Dials with TLS, and sends `token` with every request.
pub fn tls_dial(tls: TlsConfig, token: Option<&str>) -> Arc<dyn Dial> {
    let dial = TlsDial::new(TcpDial::default(), tls).expect("valid TLS configuration");
    Arc::new(match token {
        Some(token) => dial.token(Token::new(token).expect("valid token")),
        None => dial,
    })
}

/// A CA, and the TLS files that all nodes share.
#[derive(Debug, Clone)]
pub struct Pki {
    /// The initial CA.
    pub ca: Credential,
    directory: PathBuf,
    hosts: Vec<String>,
}

impl Pki {
    /// Writes the CA bundle, a node certificate for `hosts` and the admin token.
    pub fn create(directory: &Path, hosts: Vec<String>) -> Self {
        let ca = issue_ca("test-ca", one_day()).expect("a CA");
        let pki = Self { ca, directory: directory.to_owned(), hosts };
        pki.trust(&[&pki.ca]);
        pki.install(&pki.node(&pki.ca, one_day()));
        pki.write("admin.token", ADMIN_TOKEN);
        pki
    }

    /// Adds the keys of a Strict cluster to a configuration, keeping any that are set.
    pub fn configure(&self, file: &mut Value) {
        file["admin_token_file"] = json!(self.admin_token_file());
        for (key, value) in [
            ("mode", json!("Strict")),
            ("peer_name", json!(PEER_NAME)),
            ("cert_file", json!(self.directory.join("node.crt"))),
            ("key_file", json!(self.directory.join("node.key"))),
            ("ca_file", json!(self.ca_file())),
        ] {
            if file["security"][key].is_null() {
                file["security"][key] = value;
            }
        }
    }

    /// The CA bundle.
    pub fn ca_file(&self) -> PathBuf {
        self.directory.join("ca.crt")
    }

    /// The file that contains [`ADMIN_TOKEN`].
    pub fn admin_token_file(&self) -> PathBuf {
        self.directory.join("admin.token")
    }

    /// Variables that make `registryctl` the superuser on both ports.
    pub fn cli_env(&self) -> [(&'static str, PathBuf); 3] {
        [
            ("REGISTRY_CA_FILE", self.ca_file()),
            ("REGISTRY_TOKEN_FILE", self.admin_token_file()),
            ("REGISTRY_ADMIN_TOKEN_FILE", self.admin_token_file()),
        ]
    }

    /// A client configuration that trusts the bundle.
    pub fn tls(&self) -> TlsConfig {
        TlsConfig::new().ca_file(self.ca_file())
    }

    /// Dials the cluster with the given credentials.
    pub fn dial(&self, certificate: Option<&Credential>, token: Option<&str>) -> Arc<dyn Dial> {
        let tls = match certificate.cloned() {
            Some(Credential { cert_pem, key_pem }) => self.tls().identity_pem(cert_pem, key_pem),
            None => self.tls(),
        };
        tls_dial(tls, token)
    }

    /// Issues a client certificate for a common name or SPIFFE ID.
    pub fn client(&self, name: &str) -> Credential {
        issue_client(&self.ca, name, one_day()).expect("a client certificate")
    }

    /// Issues a node certificate without installing it.
    pub fn node(&self, ca: &Credential, validity: Validity) -> Credential {
        issue_node(ca, PEER_NAME, &self.hosts, validity).expect("a node certificate")
    }

    /// Replaces the node certificate and key.
    pub fn install(&self, node: &Credential) {
        self.write("node.key", &node.key_pem);
        self.write("node.crt", &node.cert_pem);
    }

    /// Replaces the CA bundle.
    pub fn trust(&self, authorities: &[&Credential]) {
        self.write("ca.crt", &authorities.iter().map(|ca| ca.cert_pem.as_str()).collect::<String>());
    }

    /// Atomically replaces a file in the cluster's directory, and returns its path.
    pub fn write(&self, name: &str, text: &str) -> PathBuf {
        let (staged, path) = (self.directory.join(format!("{name}.new")), self.directory.join(name));
        fs::write(&staged, text).and_then(|()| fs::rename(&staged, &path)).expect("a writable directory");
        path
    }
}
