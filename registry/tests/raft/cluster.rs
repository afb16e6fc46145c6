//! A test cluster whose nodes run only Raft and a peer port.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use registry::api::grpc::listen::Server;
use registry::api::grpc::observe::Unobserved;
use registry::api::grpc::peer::PeerService;
use registry::metrics::Metrics;
use registry::process::environment::Environment;
use registry::raft::peers::{Hints, Peers};
use registry::raft::{
    Consensus, LogDisk, Member, Observer, Outcome, Published, RaftDependencies, RaftIdentity, RaftOptions,
    RaftStatus, Timings, build,
};
use registry_state::{
    ClusterSettings, Command, InitCluster, LeaseChange, MemberSpec, Operation, Register, Registration,
    RevisionEvents,
};
use tempfile::TempDir;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};
use tonic::service::Routes;

use crate::doubles::{Doubles, PendingReadIndex};

pub(crate) const CLUSTER: &str = "3f0b8c1e-7a58-4d0c-9a55-0b6f3f9a7c11";
/// Timeout for every wait. On a busy machine one fsync can take 10 s, and elections may repeat.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for one proposal, after which the node may no longer be the leader.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// Long enough that the usual pauses of a busy machine cause no election. A disk that stalls for seconds
/// still does, so tests either tolerate that or use [`stable_leader`].
pub(crate) const RELAXED_TIMINGS: Timings = Timings {
    heartbeat_interval: Duration::from_millis(100),
    election_timeout_min: Duration::from_secs(1),
    election_timeout_max: Duration::from_secs(2),
};

/// An observer that records its notifications.
#[derive(Debug, Default)]
pub(crate) struct Recorder {
    pub(crate) revisions: Mutex<Vec<u64>>,
    pub(crate) resets: AtomicU64,
}

impl Observer for Recorder {
    fn applied(&self, published: &Arc<Published>, events: &[Arc<RevisionEvents>], _: &[LeaseChange]) {
        let mut revisions = self.revisions.lock().unwrap();
        for event in events {
            assert!(event.revision <= published.state.revision(), "an event before its state");
            revisions.push(event.revision);
        }
    }

    fn reset(&self, _: &Arc<Published>) {
        self.resets.fetch_add(1, Ordering::Relaxed);
    }
}

/// Timings for tests that need one leader throughout, even if a disk stalls for seconds. Bootstrap does not
/// wait for a timeout.
pub(crate) fn stable_leader(options: &mut RaftOptions) {
    options.timings = Timings {
        heartbeat_interval: Duration::from_millis(100),
        election_timeout_min: Duration::from_secs(15),
        election_timeout_max: Duration::from_secs(30),
    };
}

/// A running node.
pub(crate) struct Node {
    pub(crate) id: u64,
    pub(crate) consensus: Consensus,
    pub(crate) recorder: Arc<Recorder>,
    /// Incoming read index requests. Only the test responds to them.
    pub(crate) read_index_requests: mpsc::Receiver<PendingReadIndex>,
    server: Server,
}

/// The nodes of a cluster, some of which may be stopped.
pub(crate) struct Cluster {
    pub(crate) nodes: BTreeMap<u64, Node>,
    directories: BTreeMap<u64, TempDir>,
    addresses: BTreeMap<u64, String>,
    pub(crate) tune: fn(&mut RaftOptions),
}

impl Cluster {
    /// Creates a cluster without nodes.
    pub(crate) fn new(tune: fn(&mut RaftOptions)) -> Self {
        Self { nodes: BTreeMap::new(), directories: BTreeMap::new(), addresses: BTreeMap::new(), tune }
    }

    /// Starts and bootstraps three nodes.
    pub(crate) async fn start(tune: fn(&mut RaftOptions)) -> Self {
        let mut cluster = Self::new(tune);
        for id in 1..=3 {
            cluster.start_empty_node(id).await;
        }
        let members = cluster.members();
        cluster.nodes[&1].consensus.initialize(members).await.unwrap();
        cluster.propose(&init_cluster()).await;
        cluster
    }

    /// Retries a proposal on the current leader until it succeeds. The command may be applied twice.
    pub(crate) async fn propose(&self, command: &Command) -> Outcome {
        propose_with_retry(command, async || &self.nodes[&self.leader().await].consensus).await
    }

    /// `HOST:PORT` of a node.
    pub(crate) fn endpoint(&self, id: u64) -> &str {
        &self.addresses[&id]
    }

    fn members(&self) -> BTreeMap<u64, Member> {
        members_at(&self.addresses)
    }

    /// Starts a node on its directory, and on its previous address if it had one.
    pub(crate) async fn start_node(&mut self, id: u64) {
        let address = self.addresses.get(&id).map_or("127.0.0.1:0", String::as_str).to_owned();
        let spec = Spec {
            id,
            environment: Environment::system(),
            address,
            directory: self.directories[&id].path().to_owned(),
            disk: LogDisk::Files,
            tune: self.tune,
        };
        let node = run_node(spec).await;
        self.addresses.insert(id, node.server.address().to_string());
        self.nodes.insert(id, node);
    }

    /// Starts an empty node that is not yet a member, and returns its member details.
    pub(crate) async fn start_empty_node(&mut self, id: u64) -> Member {
        self.directories.insert(id, TempDir::new().unwrap());
        self.start_node(id).await;
        self.members().remove(&id).unwrap()
    }

    /// Stops a node and keeps its directory.
    pub(crate) async fn stop_node(&mut self, id: u64) {
        let node = self.nodes.remove(&id).unwrap();
        node.server.close();
        node.consensus.shutdown().await;
    }

    /// Waits until all running nodes follow one leader among them.
    pub(crate) async fn leader(&self) -> u64 {
        wait_for("one leader", || {
            let statuses: Vec<RaftStatus> = self.nodes.values().map(|node| node.consensus.status()).collect();
            let leader = statuses.first()?.leader?;
            let agreed = statuses
                .iter()
                .all(|status| status.leader == Some(leader) && status.vote == statuses[0].vote);
            (agreed && statuses[0].vote.committed && self.nodes.contains_key(&leader)).then_some(leader)
        })
        .await
    }

    /// Waits until all running nodes reach the highest applied index of any. A new leader may not have the
    /// highest.
    pub(crate) async fn settle(&self) -> u64 {
        self.leader().await;
        let applied = self.nodes.values().map(|node| node.consensus.published().applied_index());
        let index = applied.max().unwrap();
        for node in self.nodes.values() {
            node.consensus.wait_applied(index, Instant::now() + TIMEOUT).await.unwrap();
        }
        index
    }

    /// Fails if nodes that have applied the same index have different states.
    pub(crate) fn assert_equal_states(&self) {
        let mut hashes = BTreeMap::new();
        for node in self.nodes.values() {
            let published = node.consensus.published();
            let hash = published.state.state_hash();
            let known = *hashes.entry(published.applied_index()).or_insert(hash);
            assert_eq!(known, hash, "node {} has a different state", node.id);
        }
    }
}

/// How to run one node.
pub(crate) struct Spec {
    pub(crate) id: u64,
    pub(crate) environment: Environment,
    pub(crate) address: String,
    pub(crate) directory: PathBuf,
    pub(crate) disk: LogDisk,
    pub(crate) tune: fn(&mut RaftOptions),
}

pub(crate) fn members_at(addresses: &BTreeMap<u64, String>) -> BTreeMap<u64, Member> {
    let member = |id: u64, address: &String| Member {
        name: format!("node-{id}"),
        peer_endpoint: address.clone(),
        ..Member::default()
    };
    addresses.iter().map(|(id, address)| (*id, member(*id, address))).collect()
}

pub(crate) fn options(id: u64, directory: PathBuf) -> RaftOptions {
    let disk_id = uuid::Uuid::from_u128(id.into()).into();
    let identity = RaftIdentity { cluster_id: CLUSTER.into(), raft_id: id, disk_id };
    RaftOptions { segment_bytes: 1 << 20, timings: RELAXED_TIMINGS, ..RaftOptions::new(directory, identity) }
}

pub(crate) fn surroundings(
    id: u64,
    environment: &Environment,
    disk: LogDisk,
    observer: Arc<dyn Observer>,
) -> RaftDependencies {
    let nonce = environment.random.nonzero_u64();
    RaftDependencies {
        peers: Peers::new(environment.dial.clone(), CLUSTER.into(), id, nonce, Hints::default()),
        observers: vec![observer],
        metrics: Metrics::new(),
        random: environment.random.clone(),
        disk,
        crash: environment.crash.clone(),
    }
}

/// Binds, recovers and starts a node.
pub(crate) async fn run_node(spec: Spec) -> Node {
    let Spec { id, environment, address, directory, disk, tune } = spec;
    let listener = environment.bind.bind(&address).await.unwrap();
    let mut options = options(id, directory);
    options.joined = matches!(disk, LogDisk::Files) && registry::raft::has_data(&options.directory).unwrap();
    tune(&mut options);
    let recorder = Arc::new(Recorder::default());
    let dependencies = surroundings(id, &environment, disk, recorder.clone());
    let built = build(options, dependencies).await.unwrap();
    let (read_index_sender, read_index_requests) = mpsc::channel(16);
    let doubles = Arc::new(Doubles { id, consensus: built.consensus().clone(), read_index_sender });
    let service = PeerService {
        identity: doubles.clone(),
        forward: doubles.clone(),
        renewals: doubles.clone(),
        membership: doubles,
    };
    let server = Server::start(listener, Routes::new(service.into_server()), Arc::new(Unobserved)).unwrap();
    let consensus = built.run().await;
    Node { id, consensus, recorder, read_index_requests, server }
}

/// Waits for a condition.
pub(crate) async fn wait_for<T>(what: &str, mut condition: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(value) = condition() {
            return value;
        }
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        sleep(Duration::from_millis(5)).await;
    }
}

/// Retries a proposal on one node until it succeeds. The command may be applied twice.
pub(crate) async fn propose(consensus: &Consensus, command: &Command) -> Outcome {
    propose_with_retry(command, async || consensus).await
}

async fn propose_with_retry<'a>(command: &Command, node: impl AsyncFn() -> &'a Consensus) -> Outcome {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match node().await.propose(command, Instant::now() + ATTEMPT_TIMEOUT).await {
            Ok(outcome) => {
                let reply = &outcome.applied.reply;
                assert!(!matches!(reply, registry_state::Reply::Rejected(_)), "{reply:?}");
                return outcome;
            }
            Err(error) if Instant::now() < deadline => {
                eprintln!("proposal: {error}");
                sleep(Duration::from_millis(10)).await;
            }
            Err(error) => panic!("{error}"),
        }
    }
}

pub(crate) fn command(operation: Operation) -> Command {
    Command { proposed_at_unix_ms: 1, request: None, operation }
}

/// The state machine's description of a member.
pub(crate) fn spec(id: u64) -> MemberSpec {
    MemberSpec {
        raft_id: id,
        node_id: format!("node-{id}"),
        disk_id: uuid::Uuid::from_u128(id.into()).into(),
        peer_endpoint: format!("127.0.0.1:{}", 9_000 + id),
        client_endpoint: format!("127.0.0.1:{}", 8_000 + id),
    }
}

/// The command that initializes the state.
pub(crate) fn init_cluster() -> Command {
    command(Operation::InitCluster(InitCluster {
        cluster_id: CLUSTER.into(),
        epoch: 7,
        settings: Some(ClusterSettings::DEFAULT),
        members: (1..=3).map(spec).collect(),
        next_raft_id: 4,
    }))
}

/// Registers instance `n` of the service `test`, with `bytes` of metadata.
pub(crate) fn register(n: u64, bytes: usize) -> Command {
    let registration = Registration {
        namespace: "default".into(),
        service_name: "test".into(),
        instance_id: format!("i-{n}"),
        host: "127.0.0.1".into(),
        port: 1000,
        ttl_ms: Some(0),
        metadata: vec![registry_state::Pair { key: "k".into(), value: "v".repeat(bytes) }],
        ..Registration::default()
    };
    command(Operation::Register(Register { registration: Some(registration), new_lease_id: n + 1 }))
}

/// The number of instances in a node's published state.
pub(crate) fn instances(consensus: &Consensus) -> u64 {
    let published = consensus.published();
    published.state.service("default", "test").map_or(0, |service| service.counts().total as u64)
}
