//! Parses and validates the node list, and computes its digest.

use std::collections::BTreeMap;

use registry_client::units::parse_count;
use registry_state::canonical_host;
use serde_json::{Map, Value};

use super::hosts::{parse_advertised_host, parse_name};
use super::keys::{HOST_PATTERN, JOIN, NODES};
use super::layers::Layers;
use super::values::{as_text, display_value, suggestion};

/// One entry of the node list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// The node ID, unique in the file.
    pub node_id: String,
    /// The advertised DNS name or IP address, without a port or brackets.
    pub host: String,
    /// Port for clients.
    pub client_port: u16,
    /// Port for peers and administration.
    pub raft_port: u16,
    /// Port for `/livez`, `/readyz` and `/metrics`, if the list specifies one.
    pub http_port: Option<u16>,
}

impl Node {
    /// `HOST:PORT` for clients.
    pub fn client_endpoint(&self) -> String {
        endpoint(&self.host, self.client_port)
    }

    /// `HOST:PORT` for peers.
    pub fn peer_endpoint(&self) -> String {
        endpoint(&self.host, self.raft_port)
    }
}

/// `HOST:PORT`, with brackets around an IPv6 address.
pub fn endpoint(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// The BLAKE3 digest of the node list in canonical form: sorted by node ID, with separators that no field can
/// contain. It omits the HTTP ports, which other nodes do not need. Bootstrap rejects a node whose digest
/// differs (P/N3).
pub fn nodes_digest(sorted: &[Node]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    for node in sorted {
        let line = format!("{}\0{}\0{}\0{}\n", node.node_id, node.host, node.client_port, node.raft_port);
        hasher.update(line.as_bytes());
    }
    *hasher.finalize().as_bytes()
}

const FIELDS: [&str; 5] = ["node_id", "host", "client_port", "raft_port", "http_port"];
/// The node ID placeholder in `host_pattern`.
const PLACEHOLDER: &str = "{node_id}";

impl Layers {
    /// Returns the valid nodes in file order, and records the errors.
    pub(super) fn nodes(&mut self) -> Vec<Node> {
        let Some(given) = self.nodes.take() else {
            // An unreadable file has already produced an error.
            if self.errors.is_empty() {
                self.errors.push(format!("{NODES}: missing; list 1, 3, 5 or 7 nodes"));
            }
            return Vec::new();
        };
        let Value::Array(list) = &given.value else {
            self.errors.push(format!("{NODES} ({}): must be a list", given.origin));
            return Vec::new();
        };
        // A joining node does not bootstrap, so the list may have any length.
        let joins = self.given.contains_key(JOIN.path);
        if !joins && ![1, 3, 5, 7].contains(&list.len()) {
            self.errors.push(format!(
                "{NODES} ({}): has {} nodes; must be 1, 3, 5 or 7 (an even size adds no fault tolerance)",
                given.origin,
                list.len()
            ));
        }
        let nodes: Vec<Node> =
            list.iter().take(64).enumerate().filter_map(|(index, value)| self.node(index, value)).collect();
        self.check_names(list);
        self.check_addresses(&nodes);
        nodes
    }

    /// Builds a node that is not in the list from `host_pattern`.
    pub(super) fn unlisted(&mut self, listed: &[Node], node_id: &str) -> Option<Node> {
        // An unreadable list has already produced errors.
        let first = listed.first()?;
        let Some(pattern) = self.text(&HOST_PATTERN) else {
            let names: Vec<_> = listed.iter().map(|node| node.node_id.as_str()).collect();
            self.errors.push(format!(
                "{node_id}: not in cluster.nodes{}, and {} is not set; listed: {}",
                suggestion(node_id, &names),
                HOST_PATTERN.path,
                names.join(", ")
            ));
            return None;
        };
        if let Err(problem) = parse_name(node_id) {
            self.errors.push(format!("invalid node ID {node_id:?}: {problem}"));
            return None;
        }
        let problem = match parse_advertised_host(&pattern.replace(PLACEHOLDER, node_id)) {
            _ if !pattern.contains(PLACEHOLDER) => format!("must be a host name that contains {PLACEHOLDER}"),
            Ok(host) => {
                return Some(Node { node_id: node_id.to_owned(), host: host.to_owned(), ..first.clone() });
            }
            Err(problem) => problem,
        };
        self.errors.push(format!("{} = {pattern}: {problem}", HOST_PATTERN.path));
        None
    }

    fn node(&mut self, index: usize, value: &Value) -> Option<Node> {
        let location = format!("{NODES}[{index}]");
        let Value::Object(map) = value else {
            self.errors.push(format!(
                "{location} = {}: must be a mapping with {}",
                display_value(value),
                FIELDS.join(", ")
            ));
            return None;
        };
        for name in map.keys().filter(|name| !FIELDS.contains(&name.as_str())) {
            let hint = suggestion(name, &FIELDS);
            self.errors.push(format!("{location}.{name}: unknown key{hint}; known: {}", FIELDS.join(", ")));
        }
        let node_id = self.name(&location, map, "node_id", parse_name);
        let host = self.name(&location, map, "host", parse_advertised_host);
        let client_port = self.port(&location, map, "client_port");
        let raft_port = self.port(&location, map, "raft_port");
        let http_port = if map.get("http_port").is_some_and(|port| !port.is_null()) {
            self.port(&location, map, "http_port")
        } else {
            None
        };
        Some(Node {
            node_id: node_id?,
            host: host?,
            client_port: client_port?,
            raft_port: raft_port?,
            http_port,
        })
    }

    fn name(
        &mut self,
        location: &str,
        map: &Map<String, Value>,
        field: &str,
        parse: fn(&str) -> Result<&str, String>,
    ) -> Option<String> {
        let Some(value) = map.get(field) else {
            self.errors.push(format!("{location}.{field}: missing"));
            return None;
        };
        let problem = match value.as_str().map(parse) {
            Some(Ok(name)) => return Some(name.to_owned()),
            Some(Err(problem)) => problem,
            None => "must be a string; put it in quotes".to_owned(),
        };
        self.errors.push(format!("{location}.{field} = {}: {problem}", display_value(value)));
        None
    }

    fn port(&mut self, location: &str, map: &Map<String, Value>, field: &str) -> Option<u16> {
        let Some(value) = map.get(field) else {
            self.errors.push(format!("{location}.{field}: missing"));
            return None;
        };
        let port = parse_count(&as_text(value))
            .ok()
            .and_then(|port| u16::try_from(port).ok())
            .filter(|port| *port > 0);
        if port.is_none() {
            self.errors
                .push(format!("{location}.{field} = {}: must be a port, 1 to 65535", display_value(value)));
        }
        port
    }

    /// Checks for duplicate IDs in the raw list, so that nodes with other errors are included.
    fn check_names(&mut self, list: &[Value]) {
        let mut names: BTreeMap<&str, usize> = BTreeMap::new();
        for (index, value) in list.iter().enumerate() {
            let Some(name) = value.get("node_id").and_then(Value::as_str) else { continue };
            if let Some(other) = names.insert(name, index) {
                self.errors.push(format!(
                    "{NODES}[{other}].node_id and {NODES}[{index}].node_id are both {}: IDs must be unique",
                    display_value(&Value::from(name))
                ));
            }
        }
    }

    fn check_addresses(&mut self, nodes: &[Node]) {
        let mut taken: BTreeMap<String, String> = BTreeMap::new();
        for node in nodes {
            for (field, port) in [("client_port", node.client_port), ("raft_port", node.raft_port)] {
                let location = format!("{field} of {}", node.node_id);
                let address = endpoint(&canonical_host(node.host.trim_end_matches('.')), port);
                if let Some(other) = taken.insert(address.clone(), location.clone()) {
                    self.errors.push(format!(
                        "{NODES}: {other} and {location} are both {address}: addresses must be unique"
                    ));
                }
            }
        }
    }
}
