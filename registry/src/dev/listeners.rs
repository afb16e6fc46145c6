//! Enables the Consul API, DNS and the console of a development node.
//!
//! They are passed as environment variables at each start, because their ports may be free one time and taken
//! the next. The user's own settings take precedence.

use std::io;
use std::net::{TcpListener, UdpSocket};

use super::directory::{ClusterDir, DevNode};
use super::show::Screen;
use crate::config::{self, Sources, ValidConfig, endpoint, is_wildcard};

/// Distances from the client port that give 8500 and 8600 by default.
const CONSUL_OFFSET: u16 = 420;
const DNS_OFFSET: u16 = 520;

/// The optional listeners of one node.
#[derive(Debug)]
pub(super) struct Listeners {
    /// The environment variables to start the node with.
    pub(super) variables: Vec<(String, String)>,
    /// The resulting configuration.
    pub(super) config: ValidConfig,
}

impl Listeners {
    /// Enables the listeners whose ports are free, and warns about the others.
    pub(super) fn select(directory: &ClusterDir, node: &DevNode, screen: &Screen) -> Result<Self, String> {
        let environment = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .filter(|(name, _)| name.starts_with("REGISTRY_"));
        let mut sources = Sources {
            file: directory.config(),
            environment: environment.collect(),
            flags: vec![("http_port", node.http_port.to_string())],
            node_id: Some(node.node_id.clone()),
        };
        let load = |sources: &Sources| config::load(sources).map_err(|errors| errors.0.join("; "));
        let given = load(&sources)?;
        let mut defaults = vec![
            ("console.listen", node.http_port.to_string()),
            ("checks.allowed_networks", "private,loopback".to_owned()),
        ];
        defaults.retain(|(path, _)| !sources.sets(path));
        for (name, path, offset) in
            [("the Consul API", "consul.listen", CONSUL_OFFSET), ("DNS", "dns.listen", DNS_OFFSET)]
        {
            if sources.sets(path) {
                continue;
            }
            let address = endpoint(&given.listen, given.node.client_port.saturating_add(offset));
            match try_bind(&address, offset == DNS_OFFSET) {
                Ok(()) => defaults.push((path, address)),
                Err(error) => screen.warn(&format!(
                    "{} starts without {name}: cannot listen on {address}: {error}",
                    node.node_id
                )),
            }
        }
        sources.environment.extend(defaults.into_iter().map(|(path, value)| (config::variable(path), value)));
        Ok(Self { config: load(&sources)?, variables: sources.environment })
    }

    /// The host and port at which clients reach a listener, if it is enabled.
    pub(super) fn reach<'a>(&'a self, listen: Option<&'a str>) -> Option<(&'a str, u16)> {
        let (host, port) = listen?.rsplit_once(':')?;
        let host = host.trim_matches(['[', ']']);
        Some((if is_wildcard(host) { &self.config.node.host } else { host }, port.parse().ok()?))
    }
}

fn try_bind(address: &str, with_udp: bool) -> io::Result<()> {
    let tcp = TcpListener::bind(address)?;
    if with_udp {
        UdpSocket::bind(tcp.local_addr()?)?;
    }
    Ok(())
}
