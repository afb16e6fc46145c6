//! Health checks: their definitions and replicated status. Probes and timers run on the leader.

use std::sync::Arc;

use prost::Message;
use smol_str::SmolStr;

use crate::command::Pair;
use crate::ids::Revision;
use crate::instance::Content;
use crate::limits::REASON_BYTES_MAX;

/// How a check obtains its status. The numbers are those of `registry.v1.CheckKind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum CheckKind {
    /// Never stored.
    Unspecified = 0,
    /// An HTTP request.
    Http = 1,
    /// A TCP connection.
    Tcp = 2,
    /// The gRPC health checking protocol.
    Grpc = 3,
    /// Reports from the owner.
    Ttl = 4,
}

/// The result of a check, ordered by severity. The numbers are those of `registry.v1.CheckStatus`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum CheckStatus {
    /// Never stored.
    Unspecified = 0,
    /// Healthy.
    Passing = 1,
    /// Degraded, but still serving.
    Warning = 2,
    /// Unhealthy.
    Critical = 3,
}

/// The configuration of a check, with defaults filled in. Fields of other kinds are zero.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CheckDefinition {
    /// Unique within the instance, and within its agent if it has one.
    #[prost(string, tag = "1")]
    pub check_id: String,
    /// Display name; may be empty.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Free-form description.
    #[prost(string, tag = "3")]
    pub notes: String,
    /// The kind.
    #[prost(enumeration = "CheckKind", tag = "4")]
    pub kind: i32,
    /// Host to probe; empty for the instance's host.
    #[prost(string, tag = "5")]
    pub host: String,
    /// Port to probe; 0 for the instance's port.
    #[prost(uint32, tag = "6")]
    pub port: u32,
    /// HTTP path and query. The query is hidden from readers.
    #[prost(string, tag = "7")]
    pub path: String,
    /// HTTP method.
    #[prost(string, tag = "8")]
    pub method: String,
    /// HTTP request headers. Hidden from readers.
    #[prost(message, repeated, tag = "9")]
    pub headers: Vec<Pair>,
    /// HTTP request body. Hidden from readers.
    #[prost(string, tag = "10")]
    pub body: String,
    /// The gRPC service to check; empty for the whole server.
    #[prost(string, tag = "11")]
    pub grpc_service: String,
    /// Whether the probe uses TLS.
    #[prost(bool, tag = "12")]
    pub tls: bool,
    /// Whether the probe accepts any certificate.
    #[prost(bool, tag = "13")]
    pub tls_skip_verify: bool,
    /// The name to verify; empty for the host.
    #[prost(string, tag = "14")]
    pub tls_server_name: String,
    /// Time without a report after which a TTL check is critical.
    #[prost(uint64, tag = "15")]
    pub ttl_ms: u64,
    /// Time between probes.
    #[prost(uint64, tag = "16")]
    pub interval_ms: u64,
    /// Time limit of a probe.
    #[prost(uint64, tag = "17")]
    pub timeout_ms: u64,
    /// Time in critical after which the instance is removed; 0 if unset.
    #[prost(uint64, tag = "18")]
    pub remove_after_ms: u64,
    /// Consecutive successful probes that make the check pass.
    #[prost(uint32, tag = "19")]
    pub success_threshold: u32,
    /// Consecutive failed probes that make the check critical.
    #[prost(uint32, tag = "20")]
    pub failure_threshold: u32,
    /// Status until the first result.
    #[prost(enumeration = "CheckStatus", tag = "21")]
    pub initial_status: i32,
}

impl CheckDefinition {
    /// The host and port to probe for an instance.
    pub fn target<'a>(&'a self, content: &'a Content) -> (&'a str, u16) {
        let host = if self.host.is_empty() { content.host.as_str() } else { self.host.as_str() };
        (host, u16::try_from(self.port).ok().filter(|port| *port != 0).unwrap_or(content.port))
    }

    /// The HTTP path without the query, which may hold a secret.
    pub fn public_path(&self) -> &str {
        self.path.split('?').next().unwrap_or_default()
    }
}

/// A check of a registered instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// The configuration.
    pub definition: Arc<CheckDefinition>,
    /// The current status.
    pub status: CheckStatus,
    /// The cause of the last status change.
    pub reason: SmolStr,
    /// Whether it has been critical for so long that the Consul catalog omits the instance.
    pub dormant: bool,
    /// The revision of the last change to the check or to the instance's address. Fences the leader's updates.
    pub version: Revision,
    /// When it entered this status; informational.
    pub changed_at_unix_ms: u64,
}

/// Makes any text a valid reason: replaces control characters with spaces and truncates it.
pub fn check_reason(text: &str) -> String {
    text[..text.floor_char_boundary(REASON_BYTES_MAX)].replace(char::is_control, " ")
}
