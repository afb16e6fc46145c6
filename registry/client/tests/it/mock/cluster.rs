//! A mock registry: several nodes over one store, with scripted faults. It enforces the rules that a client
//! can observe.
//!
//! The CLI's tests include this module with `#[path]`. It must therefore not refer to the rest of this crate,
//! and its submodules need explicit paths.

#[path = "discovery.rs"]
mod discovery;
#[path = "registry.rs"]
mod registry;
#[path = "service.rs"]
mod service;
#[path = "store.rs"]
mod store;

use std::collections::{HashMap, VecDeque};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use registry_client::v1::{self, ErrorReason};
use tokio::sync::watch;
use tonic::service::Routes;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

use service::Service;
pub(crate) use store::Store;

/// The initial epoch.
pub(crate) const EPOCH: u64 = 4711;
/// The ID of the first lease. Later ones count up from it.
pub(crate) const FIRST_LEASE: u64 = 0x1f2e_3d4c_5b6a_7988;

/// A fault that one node injects into the next call of a method.
#[derive(Clone)]
pub(crate) enum Fault {
    /// Returns this error without applying the call.
    Reject(Status),
    /// Applies the call, then drops the connection instead of responding.
    LoseResponse,
    /// Applies the call, then returns this error.
    ApplyThenFail(Status),
    /// Neither applies the call nor responds.
    Hang,
}

/// Lasting deviations from a healthy registry, which apply to all nodes.
#[derive(Default)]
pub(crate) struct Behavior {
    /// Drain returns UNIMPLEMENTED.
    pub(crate) no_drain: bool,
    /// A node that Drain reports as unresponsive.
    pub(crate) silent_node: Option<String>,
    /// Rejects calls with this reason, except ClusterStatus and KeepAlive. The latter reports every lease as
    /// expired.
    pub(crate) reject: Option<ErrorReason>,
    /// Discover never responds.
    pub(crate) silent: bool,
    /// Namespaces and names that ListServices repeats on an endless series of pages.
    pub(crate) services: Vec<(&'static str, &'static str)>,
    /// The page size of Discover.
    pub(crate) page: Option<usize>,
    /// A file whose existence is logged with each Drain.
    pub(crate) marker: Option<PathBuf>,
    /// The messages of successive watch streams, which replace the store's events. The last stream stays open.
    pub(crate) watches: VecDeque<Vec<v1::WatchResponse>>,
}

/// One node of the cluster.
pub(crate) struct Node {
    pub(crate) index: usize,
    id: String,
    pub(crate) endpoint: String,
    peer_endpoint: String,
    faults: Mutex<VecDeque<(&'static str, Fault)>>,
    /// The method of each call received, with the request ID of writes.
    pub(crate) calls: Mutex<Vec<(&'static str, Option<v1::RequestId>)>>,
    /// A description of each write and watch received, including rejected ones.
    pub(crate) log: watch::Sender<Vec<String>>,
    /// The age of the node's data, as reported to watches.
    pub(crate) staleness_ms: Mutex<u64>,
    /// The node's health in the member list.
    pub(crate) health: Mutex<v1::MemberHealth>,
    /// The cluster ID that the node reports.
    pub(crate) cluster_id: Mutex<String>,
    /// If set, stale reads from this node stay at this revision.
    pub(crate) lag_at: Mutex<Option<u64>>,
}

impl Node {
    pub(crate) fn new(index: usize, id: &str, endpoint: &str, peer_endpoint: &str) -> Self {
        Self {
            index,
            id: id.into(),
            endpoint: endpoint.into(),
            peer_endpoint: peer_endpoint.into(),
            faults: Mutex::default(),
            calls: Mutex::default(),
            log: watch::Sender::new(Vec::new()),
            staleness_ms: Mutex::new(0),
            health: Mutex::new(v1::MemberHealth::Healthy),
            cluster_id: Mutex::new("the-cluster".into()),
            lag_at: Mutex::default(),
        }
    }

    /// Queues a fault for one call of `method`.
    pub(crate) fn fail(&self, method: &'static str, fault: Fault) {
        self.faults.lock().unwrap().push_back((method, fault));
    }

    /// Discards the queued faults.
    pub(crate) fn recover(&self) {
        self.faults.lock().unwrap().clear();
    }

    fn fault(&self, method: &'static str) -> Option<Fault> {
        let mut faults = self.faults.lock().unwrap();
        let index = faults.iter().position(|(other, _)| *other == method)?;
        faults.remove(index).map(|(_, fault)| fault)
    }

    pub(crate) fn count(&self, method: &str) -> usize {
        self.calls.lock().unwrap().iter().filter(|(other, _)| *other == method).count()
    }
}

/// The nodes and the store that they share.
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Arc<Node>>,
    pub(crate) store: Arc<Mutex<Store>>,
}

impl Cluster {
    pub(crate) fn new(nodes: impl Iterator<Item = Node>) -> Self {
        Self { nodes: nodes.map(Arc::new).collect(), store: Arc::new(Mutex::new(Store::new())) }
    }

    /// The gRPC services of one node. `disconnect` drops its connections, for [`Fault::LoseResponse`].
    pub(crate) fn routes(&self, index: usize, disconnect: impl Fn() + Send + Sync + 'static) -> Routes {
        let service = Service {
            node: self.nodes[index].clone(),
            nodes: self.nodes.clone(),
            store: self.store.clone(),
            disconnect: Arc::new(disconnect),
        };
        service.routes()
    }
}

/// An error status in the registry's format. `more` adds metadata.
pub(crate) fn rejection(code: Code, reason: ErrorReason, retry: &str, more: &[(&str, &str)]) -> Status {
    let name = reason.as_str_name().trim_start_matches("ERROR_REASON_");
    let mut metadata = HashMap::from([("retry".to_owned(), retry.to_owned())]);
    metadata.extend(more.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
    let details = ErrorDetails::with_error_info(name, registry_proto::ERROR_DOMAIN, metadata);
    Status::with_error_details(code, "rejected by the mock", details)
}

pub(crate) fn not_leader(hint: &str) -> Status {
    let more = [("leader_endpoint", hint)];
    rejection(Code::Unavailable, ErrorReason::NotLeader, "ELSEWHERE", &more)
}

pub(crate) fn no_quorum() -> Status {
    rejection(Code::Unavailable, ErrorReason::NoQuorum, "LATER", &[])
}

/// The status for [`Behavior::reject`].
fn rejection_for(reason: ErrorReason) -> Status {
    use ErrorReason::*;
    let (code, retry) = match reason {
        InvalidField => (Code::InvalidArgument, "NEVER"),
        NoQuorum => (Code::Unavailable, "LATER"),
        StaleIncarnation => (Code::FailedPrecondition, "NEVER"),
        InstanceNotFound => (Code::NotFound, "NEVER"),
        QuotaExceeded => (Code::ResourceExhausted, "NEVER"),
        Internal => (Code::Internal, "NEVER"),
        other => panic!("the mock has no status for {other:?}"),
    };
    rejection(code, reason, retry, &[])
}
