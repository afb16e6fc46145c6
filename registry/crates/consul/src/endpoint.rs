//! Maps request paths to endpoints.

use percent_encoding::percent_decode_str;
use registry_proto::v1::CheckStatus;

use crate::Listing;
use crate::error::{BadRequest, Result};

/// The meaning of a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Endpoint {
    /// A catalog or health query about one service, or else about the namespace. It can block.
    List(Listing, Option<String>),
    /// A read of the caller's agent.
    Agent(AgentRead),
    /// A change to the caller's services. These use PUT, and all other endpoints use GET.
    Write(AgentWrite),
    /// `status/leader`.
    Leader,
    /// `status/peers`.
    Peers,
    /// Prometheus HTTP service discovery.
    Prometheus,
    /// A named Consul feature that the registry does not have.
    Unsupported(&'static str),
    /// Not a Consul path.
    Unknown,
}

/// The reads that never block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AgentRead {
    /// `agent/self`.
    Config,
    /// `catalog/datacenters`.
    Datacenters,
    /// `agent/services` or `agent/checks`.
    List(Listing),
    /// `agent/service/ID`.
    Service(String),
    /// `agent/health/service/id/ID`.
    HealthById(String),
    /// `agent/health/service/name/NAME`.
    HealthByName(String),
}

/// The writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AgentWrite {
    /// `agent/service/register`.
    Register,
    /// `agent/service/deregister/ID`.
    Deregister(String),
    /// `agent/service/maintenance/ID`.
    Maintenance(String),
    /// `agent/check/register`.
    RegisterCheck,
    /// `agent/check/deregister/ID`.
    DeregisterCheck(String),
    /// `agent/check/{pass,warn,fail}/ID`, or `agent/check/update/ID` with the status in the body.
    Report(String, Option<CheckStatus>),
}

impl Endpoint {
    /// Parses a percent-encoded path. An ID is the rest of the path, so it can contain slashes.
    pub fn parse(path: &str) -> Result<Self> {
        let path = percent_decode_str(path).decode_utf8().map_err(|cause| BadRequest::new("path", cause))?;
        let segments: Vec<_> = path.split('/').skip(1).collect();
        let segments = match segments.as_slice() {
            ["prometheus", "sd"] => return Ok(Self::Prometheus),
            ["v1", segments @ ..] => segments,
            _ => return Ok(Self::Unknown),
        };
        Ok(match segments {
            ["health", "service", name @ ..] => Self::List(Listing::Health, Some(join(name)?)),
            ["health", "checks", name @ ..] => Self::List(Listing::Checks, Some(join(name)?)),
            ["health", "state", state @ ..] => Self::List(Listing::ChecksInState(join(state)?), None),
            ["health", "node", node @ ..] => Self::List(Listing::ChecksOfNode(join(node)?), None),
            ["catalog", "services"] => Self::List(Listing::Services, None),
            ["catalog", "service", name @ ..] => Self::List(Listing::Instances, Some(join(name)?)),
            ["catalog", "nodes"] => Self::List(Listing::Nodes, None),
            ["catalog", "node", node @ ..] => Self::List(Listing::Node(join(node)?), None),
            ["catalog", "datacenters"] => Self::Agent(AgentRead::Datacenters),
            ["status", "leader"] => Self::Leader,
            ["status", "peers"] => Self::Peers,
            ["kv" | "txn", ..] => Self::Unsupported("Consul's KV store"),
            ["session", ..] => Self::Unsupported("Consul's session API"),
            ["acl", ..] => Self::Unsupported("Consul's ACL API (use `registryctl token` and `policy`)"),
            ["connect" | "config" | "discovery-chain", ..] | [_, "connect" | "ingress", ..] => {
                Self::Unsupported("Consul Connect")
            }
            ["catalog", "register" | "deregister"] => {
                Self::Unsupported("Writing to the catalog directly (use /v1/agent/service)")
            }
            ["agent", segments @ ..] => agent(segments)?,
            ["catalog" | "coordinate" | "event" | "internal" | "namespace" | "namespaces", ..]
            | ["operator" | "peering" | "peerings" | "query" | "snapshot", ..] => {
                Self::Unsupported("This endpoint")
            }
            _ => Self::Unknown,
        })
    }
}

fn agent(segments: &[&str]) -> Result<Endpoint> {
    use Endpoint::{Agent, Write};
    Ok(match segments {
        ["self"] => Agent(AgentRead::Config),
        ["services"] => Agent(AgentRead::List(Listing::AgentServices)),
        ["checks"] => Agent(AgentRead::List(Listing::AgentChecks)),
        ["service", "register"] => Write(AgentWrite::Register),
        ["service", "deregister", id @ ..] => Write(AgentWrite::Deregister(join(id)?)),
        ["service", "maintenance", id @ ..] => Write(AgentWrite::Maintenance(join(id)?)),
        ["service", id @ ..] => Agent(AgentRead::Service(join(id)?)),
        ["health", "service", "id", id @ ..] => Agent(AgentRead::HealthById(join(id)?)),
        ["health", "service", "name", name @ ..] => Agent(AgentRead::HealthByName(join(name)?)),
        ["check", "register"] => Write(AgentWrite::RegisterCheck),
        ["check", "deregister", id @ ..] => Write(AgentWrite::DeregisterCheck(join(id)?)),
        ["check", "pass", id @ ..] => Write(AgentWrite::Report(join(id)?, Some(CheckStatus::Passing))),
        ["check", "warn", id @ ..] => Write(AgentWrite::Report(join(id)?, Some(CheckStatus::Warning))),
        ["check", "fail", id @ ..] => Write(AgentWrite::Report(join(id)?, Some(CheckStatus::Critical))),
        ["check", "update", id @ ..] => Write(AgentWrite::Report(join(id)?, None)),
        _ => Endpoint::Unsupported("This agent endpoint"),
    })
}

fn join(segments: &[&str]) -> Result<String> {
    let name = Some(segments.join("/")).filter(|name| !name.is_empty());
    name.ok_or_else(|| BadRequest::new("path", "must end with a name or ID"))
}
