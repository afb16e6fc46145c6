//! `registry tls`: a minimal certificate authority for clusters outside Kubernetes.

pub(crate) mod directory;

use std::error::Error;
use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};

use self::directory::{CA_DAYS, CaDirectory};
use crate::config::{Sources, check_all};

/// `registry tls`
#[derive(Debug, Args)]
pub struct Tls {
    /// Directory of the CA and the issued files
    #[arg(long, global = true, default_value = "./registry-tls", value_name = "DIR")]
    dir: PathBuf,
    /// Lifetime of the issued certificate, limited by the CA's ten years
    #[arg(long, global = true, default_value_t = 365)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(CA_DAYS)))]
    days: u32,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a CA, a node certificate and an admin token, and print their configuration
    Init {
        #[command(flatten)]
        hosts: Hosts,
        /// DNS name that identifies the cluster's nodes [default: from --config, or random]
        #[arg(long, value_name = "NAME")]
        peer_name: Option<String>,
    },
    /// Replace the node certificate and key, keeping its names and adding any new hosts
    Renew(Hosts),
    /// Issue or renew a client certificate
    Client {
        /// Common name, or a SPIFFE ID such as spiffe://example.org/orders
        name: String,
        /// Write PREFIX.crt and PREFIX.key [default: DIR/client-NAME]
        #[arg(long, value_name = "PREFIX")]
        out: Option<PathBuf>,
    },
}

#[derive(Debug, Args)]
struct Hosts {
    /// Include the hosts of all nodes in this configuration file
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Include this DNS name or IP address; repeatable. Loopback is always included
    #[arg(long, value_name = "HOST", value_delimiter = ',')]
    host: Vec<String>,
}

impl Hosts {
    /// Returns all hosts, and the configured peer name if there is one.
    fn resolve(self) -> Result<(Vec<String>, Option<String>), Box<dyn Error>> {
        let mut hosts: Vec<_> =
            self.host.iter().map(|host| host.trim_matches([' ', '[', ']']).into()).collect();
        let mut peer_name = None;
        if let Some(file) = self.config {
            for config in check_all(&Sources { file, ..Sources::default() })? {
                hosts.push(config.node.host);
                peer_name = config.security.tls.map(|files| files.peer_name);
            }
        }
        Ok((hosts, peer_name))
    }
}

/// Runs the command and prints its result.
pub fn run(tls: Tls) -> ExitCode {
    match execute(tls).and_then(|output| Ok(writeln!(std::io::stdout(), "{output}")?)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(std::io::stderr(), "error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn execute(Tls { dir, days, command }: Tls) -> Result<String, Box<dyn Error>> {
    let directory = CaDirectory::new(&dir)?;
    match command {
        Command::Init { hosts, peer_name } => {
            let (hosts, configured) = hosts.resolve()?;
            let section = directory.init(peer_name.or(configured), &hosts, days)?;
            let token = serde_json::to_string(&directory.admin_token()?)?;
            let keys = ["mode", "peer_name", "cert_file", "key_file", "ca_file"];
            let section = keys.map(|key| format!("  {key}: {}", section[key])).join("\n");
            // The leading newline makes the output safe to append to any YAML mapping.
            Ok(format!(
                "\n# Copy these four files to every node. Only `registry tls` needs ca.key.\n\
                 admin_token_file: {token}\nsecurity:\n{section}"
            ))
        }
        Command::Renew(hosts) => {
            let files = directory.renew(&hosts.resolve()?.0, days)?;
            Ok(format!("wrote {files}\nCopy both to every node. No restart is needed."))
        }
        Command::Client { name, out } => {
            let (files, subject) = directory.client(name.strip_prefix("cn:").unwrap_or(&name), out, days)?;
            Ok(format!("wrote {files}\nPolicy subject: {subject}"))
        }
    }
}
