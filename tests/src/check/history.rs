//! Everything that clients and watchers observed during one run.
//!
//! A history starts with an empty registry at revision 0. A global watch (`all_namespaces`, from revision 0,
//! resumed after each interruption) must deliver every revision: it is the witness against which responses
//! are checked. API messages are stored unchanged.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use registry_proto::v1;

/// Time since the start of the run, on one monotonic clock: that of the test process, or the virtual clock of
/// a simulation.
pub type Time = Duration;

/// The observations of one run.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// The calls of all clients, ordered by start time.
    pub operations: Vec<Operation>,
    /// The watch streams.
    pub watches: Vec<Watch>,
    /// The state hashes that nodes reported.
    pub hashes: Vec<StateHash>,
    /// The start times of node processes, by `node_id`. A node without an entry started before the run.
    pub starts: BTreeMap<String, Vec<Time>>,
    /// The periods in which no node ran, in order. They do not count against a lease's TTL.
    pub frozen: Vec<Range<Time>>,
    /// How long the mass-expiry guard protects instances, or `None` if that is longer than the run.
    pub guard_hold: Option<Duration>,
    /// The start of the final stable period, in which all nodes run, are connected and have a leader. `None`
    /// if the run has no such period.
    pub stable_from: Option<Time>,
    /// The end of the run, after the last observation.
    pub end: Time,
}

/// One call and its outcome.
#[derive(Debug, Clone)]
pub struct Operation {
    /// The caller's name, for diagnostics.
    pub client: String,
    /// The session within which revisions must not decrease, or `None` for an independent call.
    pub session: Option<u32>,
    /// Just before the call.
    pub invoked: Time,
    /// Just after the call returned, or `None` if the caller was dropped first.
    pub ended: Option<Time>,
    /// The request.
    pub call: Call,
    /// The result.
    pub outcome: Outcome,
}

/// A request as the caller built it. The client library may have added a request ID or a minimum revision.
#[derive(Debug, Clone, PartialEq)]
pub enum Call {
    /// Register.
    Register(v1::ServiceRegisterRequest),
    /// BatchRegister.
    BatchRegister(v1::BatchRegisterRequest),
    /// Deregister.
    Deregister(v1::ServiceDeregisterRequest),
    /// SetInstanceState.
    SetState(v1::SetInstanceStateRequest),
    /// SetInstanceOverride.
    SetOverride(v1::SetInstanceOverrideRequest),
    /// ClearInstanceOverride.
    ClearOverride(v1::ClearInstanceOverrideRequest),
    /// Heartbeat. A renewal over a KeepAlive stream is recorded as one heartbeat per lease.
    Renew(v1::HeartbeatRequest),
    /// Discover, without filter and in one page.
    Discover(v1::ServiceDiscoveryRequest),
}

/// The result of a call.
#[derive(Debug, Clone, PartialEq)]
#[allow(clippy::large_enum_variant, reason = "nearly all outcomes are responses")]
pub enum Outcome {
    /// The call succeeded.
    Succeeded(Response),
    /// The call was rejected with this reason, which guarantees that it never takes effect.
    Rejected(String),
    /// The call may take effect at any later time, or never. The text describes the error, for diagnostics.
    Unknown(String),
}

/// A successful response.
#[derive(Debug, Clone, PartialEq)]
#[allow(clippy::large_enum_variant, reason = "the variants are unboxed API messages")]
pub enum Response {
    /// The response to Register.
    Registered(v1::ServiceRegisterResponse),
    /// The response to BatchRegister.
    BatchRegistered(v1::BatchRegisterResponse),
    /// The response to Deregister.
    Deregistered(v1::ServiceDeregisterResponse),
    /// The response to SetInstanceState.
    StateSet(v1::SetInstanceStateResponse),
    /// The response to SetInstanceOverride.
    OverrideSet(v1::SetInstanceOverrideResponse),
    /// The response to ClearInstanceOverride.
    OverrideCleared(v1::ClearInstanceOverrideResponse),
    /// The response to Heartbeat, or one derived from a KeepAlive response.
    Renewed(v1::HeartbeatResponse),
    /// The response to Discover.
    Discovered(v1::ServiceDiscoveryResponse),
}

/// One stream of a watch.
#[derive(Debug, Clone)]
pub struct Watch {
    /// The watcher's name. It stays the same when the watcher reconnects.
    pub watcher: String,
    /// The `node_id` of the serving node.
    pub node: String,
    /// The request.
    pub request: v1::WatchRequest,
    /// Just before the request was sent.
    pub opened: Time,
    /// The messages with their arrival times, in order.
    pub messages: Vec<(Time, v1::WatchResponse)>,
    /// When the stream ended or was abandoned, or `None` if it stayed open until the end of the run.
    pub closed: Option<Time>,
    /// The error that rejected or ended the stream, for diagnostics.
    pub error: Option<String>,
}

/// The hash of the state of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateHash {
    /// The `node_id`.
    pub node: String,
    /// When the hash was reported.
    pub at: Time,
    /// Index of the last log entry in the state.
    pub index: u64,
    /// The hash.
    pub hash: Vec<u8>,
}

impl Operation {
    /// The response, if the call succeeded.
    pub fn response(&self) -> Option<&Response> {
        match &self.outcome {
            Outcome::Succeeded(response) => Some(response),
            _ => None,
        }
    }

    /// The revision of the response, if the call succeeded.
    pub fn revision(&self) -> Option<u64> {
        self.response().and_then(Response::header).map(|header| header.revision)
    }

    /// A one-line description for diagnostics.
    pub fn describe(&self) -> String {
        let end = self.ended.map_or("open".to_owned(), |ended| format!("{ended:?}"));
        let outcome = match &self.outcome {
            Outcome::Succeeded(_) => format!("succeeded at revision {}", self.revision().unwrap_or_default()),
            Outcome::Rejected(reason) => format!("rejected with {reason}"),
            Outcome::Unknown(reason) => format!("unknown outcome ({reason})"),
        };
        format!("{} of {} [{:?} - {end}], {outcome}", self.call.name(), self.client, self.invoked)
    }
}

impl Call {
    /// Such as "Register orders/a".
    pub fn name(&self) -> String {
        match self {
            Call::Register(request) => format!("Register {}/{}", request.service_name, request.instance_id),
            Call::BatchRegister(request) => format!("BatchRegister of {}", request.registrations.len()),
            Call::Deregister(request) => {
                format!("Deregister {}/{}", request.service_name, request.instance_id)
            }
            Call::SetState(request) => format!("SetState {}/{}", request.service_name, request.instance_id),
            Call::SetOverride(request) => {
                format!("SetOverride {}/{}", request.service_name, request.instance_id)
            }
            Call::ClearOverride(request) => {
                format!("ClearOverride {}/{}", request.service_name, request.instance_id)
            }
            Call::Renew(request) => format!("Renew {:#x}", request.lease_id),
            Call::Discover(request) => format!("Discover {}", request.service_name),
        }
    }

    /// Whether the call can change the registry. A renewal does not count, although it can end a protection.
    pub fn is_write(&self) -> bool {
        !matches!(self, Call::Discover(_) | Call::Renew(_))
    }
}

impl Response {
    /// The header, which every unary response has.
    pub fn header(&self) -> Option<&v1::ResponseHeader> {
        match self {
            Response::Registered(response) => response.header.as_ref(),
            Response::BatchRegistered(response) => response.header.as_ref(),
            Response::Deregistered(response) => response.header.as_ref(),
            Response::StateSet(response) => response.header.as_ref(),
            Response::OverrideSet(response) => response.header.as_ref(),
            Response::OverrideCleared(response) => response.header.as_ref(),
            Response::Renewed(response) => response.header.as_ref(),
            Response::Discovered(response) => response.header.as_ref(),
        }
    }

    /// Whether the response is marked as stale, so that it may miss acknowledged writes.
    pub fn is_stale(&self) -> bool {
        self.header().is_some_and(|header| header.staleness.is_some())
    }
}

macro_rules! impl_from_messages {
    ($($variant:ident($message:ty)),+ $(,)?) => {
        $(impl From<$message> for Response {
            fn from(response: $message) -> Self {
                Response::$variant(response)
            }
        })+
    };
}

impl_from_messages! {
    Registered(v1::ServiceRegisterResponse),
    BatchRegistered(v1::BatchRegisterResponse),
    Deregistered(v1::ServiceDeregisterResponse),
    StateSet(v1::SetInstanceStateResponse),
    OverrideSet(v1::SetInstanceOverrideResponse),
    OverrideCleared(v1::ClearInstanceOverrideResponse),
    Renewed(v1::HeartbeatResponse),
    Discovered(v1::ServiceDiscoveryResponse),
}
