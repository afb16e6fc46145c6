//! What every reconcile needs, built once per scope.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use kube::runtime::events::Recorder;
use kube::{Client, Resource};

use crate::crash_point::CrashPoint;
use crate::crd::RegistryClusterStatus;
use crate::desired::Defaults;
use crate::members::{Members, Token};
use crate::metrics::Metrics;
use crate::observed::RefusalSeen;
use crate::reconcile::Secrets;
use crate::stores::Stores;
use crate::tenants::Tenants;

/// A token is read anew after this time, so that a Secret that was deleted is noticed.
const TOKEN_KEPT: Duration = Duration::from_secs(300);

/// Longest wait until a watch shows what was just done.
pub const SEEN_TIMEOUT: Duration = Duration::from_secs(5);

/// What every reconcile needs.
pub struct Context {
    /// Requests to the API server.
    pub client: Client,
    /// What it told.
    pub stores: Stores,
    /// Cached objects of client namespaces.
    pub tenants: Tenants,
    /// Calls to nodes.
    pub members: Members,
    /// Events, shared so that repetitions become a series.
    pub recorder: Recorder,
    /// Numbers.
    pub metrics: Metrics,
    /// Places to die at, in tests.
    pub crash: CrashPoint,
    /// What was written and read, to be spared doing it again.
    pub memory: Memory,
    /// What the operator was started with.
    pub defaults: Defaults,
}

/// What spares requests, and since when things have lasted, per cluster. With an empty memory all is read and compared
/// once more, what was refused is asked for again, and times begin anew.
#[derive(Debug, Default)]
pub struct Memory {
    clusters: Mutex<HashMap<String, Arc<ClusterMemory>>>,
}

/// Clusters that are remembered; beyond, all is forgotten and read again.
const CLUSTERS_MAX: usize = 4096;

impl Memory {
    /// Of one cluster, by its UID: one that was deleted and made anew is another.
    pub fn of<K: Resource>(&self, cluster: &K) -> Arc<ClusterMemory> {
        let uid = cluster.meta().uid.clone().unwrap_or_default();
        let mut clusters = lock(&self.clusters);
        if clusters.len() >= CLUSTERS_MAX && !clusters.contains_key(&uid) {
            clusters.clear();
        }
        clusters.entry(uid).or_default().clone()
    }
}

/// What is remembered of one cluster.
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
    /// The resourceVersion that the last status was written over, that of the object since, and that status: the
    /// watch may be late.
    status: Mutex<Option<(String, String, RegistryClusterStatus)>>,
    /// UIDs of claims whose volume has no host any more, and since when.
    hosts_gone: Mutex<HashMap<String, Instant>>,
    /// UIDs of claims that were refused growth, and when.
    refused_growth: Mutex<HashMap<String, Instant>>,
    /// Objects that were refused, by kind and name.
    refusals: Mutex<BTreeMap<String, Refusal>>,
}

/// An object that the API server refused.
#[derive(Debug)]
struct Refusal {
    /// Generation of the cluster: another spec may ask for what is granted.
    generation: Option<i64>,
    at: Instant,
    why: String,
}

/// An object that was as it shall be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// Hash of what was applied, or found to change nothing if it were.
    pub content: String,
    /// UID and version of the object then; see [`version_of`].
    pub version: String,
}

impl ClusterMemory {
    /// The token, if it was read lately.
    pub fn token(&self) -> Option<Token> {
        lock(&self.token)
            .as_ref()
            .filter(|(_, read)| read.elapsed() < TOKEN_KEPT)
            .map(|(token, _)| token.clone())
    }

    /// Keeps the token that was read; `None` = read it anew.
    pub fn keep_token(&self, token: Option<Token>) {
        *lock(&self.token) = token.map(|token| (token, Instant::now()));
    }

    /// Publishes the credentials for service sync.
    pub(crate) fn share_credentials(&self, token: Option<Token>) {
        *lock(&self.credentials) = token;
    }

    /// How the object was when it was as it shall be; `label` is its kind and name.
    pub fn applied(&self, label: &str) -> Option<Applied> {
        lock(&self.applied).get(label).cloned()
    }

    /// The object was applied, or found to be as it shall be.
    pub fn keep_applied(&self, label: &str, applied: Applied) {
        self.forget_refusal(label);
        lock(&self.applied).insert(label.to_owned(), applied);
    }

    /// Objects that were refused for this generation of the cluster, by kind and name.
    pub fn refusals(&self, generation: Option<i64>) -> BTreeMap<String, RefusalSeen> {
        let seen = |refusal: &Refusal| RefusalSeen { why: refusal.why.clone(), ago: refusal.at.elapsed() };
        let refusals = lock(&self.refusals);
        let of_this = refusals.iter().filter(|(_, refusal)| refusal.generation == generation);
        let all = of_this.map(|(label, refusal)| (label.clone(), seen(refusal)));
        all.filter(|(_, refusal)| refusal.ago < RefusalSeen::TOLD_FOR).collect()
    }

    /// What was refused was granted, or is not wanted any more.
    pub fn forget_refusal(&self, label: &str) {
        lock(&self.refusals).remove(label);
    }

    /// The object was refused just now.
    pub fn keep_refusal(&self, label: &str, generation: Option<i64>, why: &str) {
        let refusal = Refusal { generation, at: Instant::now(), why: why.to_owned() };
        lock(&self.refusals).insert(label.to_owned(), refusal);
    }

    /// The status that was written over the object of this version, if the watch still shows that one, and the
    /// version since.
    pub fn status_written_over(&self, version: &str) -> Option<(String, RegistryClusterStatus)> {
        let last = lock(&self.status);
        let last = last.as_ref().filter(|(over, ..)| over == version);
        last.map(|(_, since, status)| (since.clone(), status.clone()))
    }

    /// The status was written over the object of one version, which made it that of another.
    pub fn keep_status(&self, over: String, since: String, status: RegistryClusterStatus) {
        *lock(&self.status) = Some((over, since, status));
    }

    /// For how long the volume of the claim with this UID has had no host, as far as is remembered; zero if it has one.
    pub fn host_gone_for(&self, uid: &str, is_gone: bool) -> Duration {
        let mut claims = lock(&self.hosts_gone);
        if !is_gone {
            claims.remove(uid);
            return Duration::ZERO;
        }
        claims.entry(uid.to_owned()).or_insert_with(Instant::now).elapsed()
    }

    /// Time since the claim with this UID was refused growth, if it has not grown since.
    pub fn refused_growth(&self, uid: &str) -> Option<Duration> {
        lock(&self.refused_growth).get(uid).map(Instant::elapsed)
    }

    /// The claim with this UID was refused growth just now, or has been granted it.
    pub fn keep_refused_growth(&self, uid: &str, refused: bool) {
        let mut claims = lock(&self.refused_growth);
        if refused {
            claims.insert(uid.to_owned(), Instant::now());
        } else {
            claims.remove(uid);
        }
    }

    /// One more failure in a row; how many there are now.
    pub fn count_failure(&self) -> u32 {
        let mut failures = lock(&self.failures);
        *failures = failures.saturating_add(1);
        *failures
    }

    /// The last reconcile did not fail.
    pub fn forget_failures(&self) {
        *lock(&self.failures) = 0;
    }
}

/// What changes when somebody changes the object: its generation where there is one (status does not count),
/// else its resourceVersion.
pub fn version_of<K: Resource>(object: &K) -> String {
    let meta = object.meta();
    let uid = meta.uid.as_deref().unwrap_or_default();
    match meta.generation {
        Some(generation) => format!("{uid}/{generation}"),
        None => format!("{uid}/rv{}", meta.resource_version.as_deref().unwrap_or_default()),
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    // A panic elsewhere leaves plain values behind.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
