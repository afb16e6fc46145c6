//! The identity of instances that were registered through the Consul API.
//!
//! Consul scopes service and check IDs to an agent. Here, the caller's address takes the agent's place.

use std::fmt::Write;

use prost::Message;

use crate::limits::INSTANCE_ID_BYTES_MAX;

/// The parts of a Consul registration that a native one lacks.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AgentService {
    /// The scope of the IDs: the caller's address, or empty for the whole cluster.
    #[prost(string, tag = "1")]
    pub agent: String,
    /// The ID that the client chose.
    #[prost(string, tag = "2")]
    pub service_id: String,
    /// The tags as given, including duplicates and empty strings.
    #[prost(string, repeated, tag = "3")]
    pub tags: Vec<String>,
    /// Additional addresses, sorted by name.
    #[prost(message, repeated, tag = "4")]
    pub tagged_addresses: Vec<TaggedAddress>,
    /// The weight while a check has a warning.
    #[prost(uint32, tag = "5")]
    pub warning_weight: u32,
    /// Whether the client gave no address, so that the host is the caller's.
    #[prost(bool, tag = "6")]
    pub uses_agent_address: bool,
    /// Stored for clients that read it back.
    #[prost(bool, tag = "7")]
    pub enable_tag_override: bool,
}

/// A named address, stored verbatim.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct TaggedAddress {
    /// A name such as `wan`.
    #[prost(string, tag = "1")]
    pub name: String,
    /// A host or URL.
    #[prost(string, tag = "2")]
    pub address: String,
    /// The port; may be 0.
    #[prost(uint32, tag = "3")]
    pub port: u32,
}

/// The instance ID of an agent's service: the percent-encoded service ID, then `@AGENT` unless the agent is
/// empty. An ID that would be too long ends with a hash instead.
pub fn agent_instance_id(agent: &str, service_id: &str) -> String {
    const HASH_DIGITS: usize = 32;
    let mut id = String::new();
    for byte in service_id.bytes() {
        if byte.is_ascii_graphic() && !matches!(byte, b'/' | b'%' | b'@') {
            id.push(byte.into());
        } else {
            let _ = write!(id, "%{byte:02X}");
        }
    }
    let suffix = if agent.is_empty() { String::new() } else { format!("@{agent}") };
    if id.len() + suffix.len() > INSTANCE_ID_BYTES_MAX {
        // Percent-encoding never produces "%~", so a shortened ID cannot equal a complete one.
        let hash = format!("%~{}", &blake3::hash(service_id.as_bytes()).to_hex()[..HASH_DIGITS]);
        id.truncate(INSTANCE_ID_BYTES_MAX.saturating_sub(hash.len() + suffix.len()));
        id.push_str(&hash);
    }
    id + &suffix
}
