//! Dependencies and in-memory state shared by all reconciles of a scope.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kube::runtime::events::Recorder;
use kube::{Client, Resource};
use parking_lot::Mutex;

use crate::crash_point::CrashPoint;
use crate::crd::RegistryClusterStatus;
use crate::desired::Defaults;
use crate::members::{Members, Token};
use crate::metrics::Metrics;
use crate::observed::ObservedRefusal;
use crate::security::secrets::Secrets;
use crate::stores::Stores;
use crate::tenants::Tenants;

/// How long a token is cached. Rereading it detects a deleted Secret.
const TOKEN_TTL: Duration = Duration::from_secs(300);

/// Maximum wait for a watch cache to reflect a write.
pub const SEEN_TIMEOUT: Duration = Duration::from_secs(5);

/// The dependencies of a reconcile.
pub struct Context {
    /// The Kubernetes client.
    pub client: Client,
    /// The watch caches.
    pub stores: Stores,
    /// Cached objects of client namespaces.
    pub tenants: Tenants,
    /// The client for the nodes' admin API.
    pub members: Members,
    /// The event recorder, shared so that repeated events form a series.
    pub recorder: Recorder,
    /// The operator's metrics.
    pub metrics: Metrics,
    /// Crash injection for tests.
    pub crash: CrashPoint,
    /// Per-cluster state that avoids redundant requests.
    pub memory: Memory,
    /// The operator's startup configuration.
    pub defaults: Defaults,
}

/// Per-cluster caches and timers. Losing them is safe: objects are read and compared again, rejected writes
/// are retried, and timers restart.
#[derive(Debug, Default)]
pub struct Memory {
    clusters: Mutex<HashMap<String, Arc<ClusterMemory>>>,
}

/// Maximum number of cached clusters. Exceeding it clears the cache.
const CLUSTERS_MAX: usize = 4096;

impl Memory {
    /// The state of one cluster. It is keyed by UID, so a recreated cluster starts empty.
    pub fn of<K: Resource>(&self, cluster: &K) -> Arc<ClusterMemory> {
        let uid = cluster.meta().uid.clone().unwrap_or_default();
        let mut clusters = self.clusters.lock();
        if clusters.len() >= CLUSTERS_MAX && !clusters.contains_key(&uid) {
            clusters.clear();
        }
        clusters.entry(uid).or_default().clone()
    }
}

/// The in-memory state of one cluster.
#[derive(Debug, Default)]
pub struct ClusterMemory {
    token: Mutex<Option<(Token, Instant)>>,
    /// The token with its TLS settings, as the last reconciliation used it. Service sync connects with it.
    pub(crate) credentials: Mutex<Option<Token>>,
    pub(crate) certificates: Mutex<Option<Arc<Secrets>>>,
    /// Namespaces that rejected the CA ConfigMap, with the time and the reason.
    pub(crate) rejected_bundles: Mutex<BTreeMap<String, (Instant, String)>>,
    applied: Mutex<HashMap<String, Applied>>,
    failures: Mutex<u32>,
    /// The last status write: the `resourceVersion` before it, the one after it, and the status. The watch
    /// cache may not reflect it yet.
    status: Mutex<Option<(String, String, RegistryClusterStatus)>>,
    /// When each claim's volume lost its host, keyed by claim UID.
    hosts_gone: Mutex<HashMap<String, Instant>>,
    /// When each claim's expansion was rejected, keyed by claim UID.
    refused_growth: Mutex<HashMap<String, Instant>>,
    /// Rejected writes, keyed by the object's kind and name.
    refusals: Mutex<BTreeMap<String, Refusal>>,
}

/// A write that the API server rejected.
#[derive(Debug)]
struct Refusal {
    /// The cluster's generation at the time. A different spec may be accepted.
    generation: Option<i64>,
    at: Instant,
    why: String,
}

/// A record that an object was up to date.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// Hash of the desired object that was applied or found to be a no-op.
    pub content: String,
    /// The object's UID and version at that time; see [`version_of`].
    pub version: String,
}

impl ClusterMemory {
    /// The cached token, unless it has expired.
    pub fn token(&self) -> Option<Token> {
        self.token
            .lock()
            .as_ref()
            .filter(|(_, read)| read.elapsed() < TOKEN_TTL)
            .map(|(token, _)| token.clone())
    }

    /// Caches the token, or clears the cache if `None`.
    pub fn keep_token(&self, token: Option<Token>) {
        *self.token.lock() = token.map(|token| (token, Instant::now()));
    }

    /// Publishes the credentials for service sync.
    pub(crate) fn share_credentials(&self, token: Option<Token>) {
        *self.credentials.lock() = token;
    }

    /// The record of when an object was last up to date. `label` is its kind and name.
    pub fn applied(&self, label: &str) -> Option<Applied> {
        self.applied.lock().get(label).cloned()
    }

    /// Records that an object was applied or found to be up to date.
    pub fn keep_applied(&self, label: &str, applied: Applied) {
        self.forget_refusal(label);
        self.applied.lock().insert(label.to_owned(), applied);
    }

    /// Recently rejected writes for this generation of the cluster, keyed by kind and name.
    pub fn refusals(&self, generation: Option<i64>) -> BTreeMap<String, ObservedRefusal> {
        let seen =
            |refusal: &Refusal| ObservedRefusal { why: refusal.why.clone(), ago: refusal.at.elapsed() };
        let refusals = self.refusals.lock();
        let current_generation = refusals.iter().filter(|(_, refusal)| refusal.generation == generation);
        let all = current_generation.map(|(label, refusal)| (label.clone(), seen(refusal)));
        all.filter(|(_, refusal)| refusal.ago < ObservedRefusal::TOLD_FOR).collect()
    }

    /// Clears a rejection, because the write succeeded or is no longer wanted.
    pub fn forget_refusal(&self, label: &str) {
        self.refusals.lock().remove(label);
    }

    /// Records that a write was just rejected.
    pub fn keep_refusal(&self, label: &str, generation: Option<i64>, why: &str) {
        let refusal = Refusal { generation, at: Instant::now(), why: why.to_owned() };
        self.refusals.lock().insert(label.to_owned(), refusal);
    }

    /// If the last status write replaced `version`, returns the resulting version and the written status.
    /// This compensates for a lagging watch.
    pub fn status_written_over(&self, version: &str) -> Option<(String, RegistryClusterStatus)> {
        let last = self.status.lock();
        let last = last.as_ref().filter(|(previous, ..)| previous == version);
        last.map(|(_, current, status)| (current.clone(), status.clone()))
    }

    /// Records a status write that changed the object's version from `previous` to `current`.
    pub fn keep_status(&self, previous: String, current: String, status: RegistryClusterStatus) {
        *self.status.lock() = Some((previous, current, status));
    }

    /// Tracks how long the volume of the claim with this UID has had no host. Returns zero if it has one.
    pub fn host_gone_for(&self, uid: &str, is_gone: bool) -> Duration {
        let mut claims = self.hosts_gone.lock();
        if !is_gone {
            claims.remove(uid);
            return Duration::ZERO;
        }
        claims.entry(uid.to_owned()).or_insert_with(Instant::now).elapsed()
    }

    /// Time since the expansion of the claim with this UID was rejected, unless one was accepted later.
    pub fn refused_growth(&self, uid: &str) -> Option<Duration> {
        self.refused_growth.lock().get(uid).map(Instant::elapsed)
    }

    /// Records whether the expansion of the claim with this UID was rejected or accepted.
    pub fn keep_refused_growth(&self, uid: &str, refused: bool) {
        let mut claims = self.refused_growth.lock();
        if refused {
            claims.insert(uid.to_owned(), Instant::now());
        } else {
            claims.remove(uid);
        }
    }

    /// Counts a failed reconcile and returns the number of consecutive failures.
    pub fn count_failure(&self) -> u32 {
        let mut failures = self.failures.lock();
        *failures = failures.saturating_add(1);
        *failures
    }

    /// Resets the failure count after a successful reconcile.
    pub fn forget_failures(&self) {
        *self.failures.lock() = 0;
    }
}

/// A value that changes whenever the object is edited: its UID and generation, which ignores status updates,
/// or its UID and `resourceVersion` if it has no generation.
pub fn version_of<K: Resource>(object: &K) -> String {
    let meta = object.meta();
    let uid = meta.uid.as_deref().unwrap_or_default();
    match meta.generation {
        Some(generation) => format!("{uid}/{generation}"),
        None => format!("{uid}/rv{}", meta.resource_version.as_deref().unwrap_or_default()),
    }
}
