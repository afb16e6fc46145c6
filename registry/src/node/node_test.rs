//! Runs whole nodes in one process, over loopback and with real directories.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use registry_client::transport::{Channel, ConnectionOptions, TcpDial};
use registry_proto::v1::cluster_service_client::ClusterServiceClient;
use registry_proto::v1::{ClusterStatusRequest, ClusterStatusResponse, MemberKind};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::*;
use crate::cluster::identity::MemberId;
use crate::config::{Sources, load};
use crate::process::exit::Exit;

/// Long enough for a machine that is compiling at the same time.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);

/// A loopback address that is unique within this process and unlikely to be used by another.
pub(super) fn address() -> Ipv4Addr {
    static NEXT: AtomicU8 = AtomicU8::new(1);
    let [_, _, high, low] = std::process::id().to_be_bytes();
    Ipv4Addr::new(127, high % 200 + 20, low, NEXT.fetch_add(1, Ordering::Relaxed))
}

pub(super) fn config(data_dir: &Path, host: Ipv4Addr, number: usize) -> ValidConfig {
    let nodes: Vec<_> = (1..=3)
        .map(|n| {
            serde_json::json!({ "node_id": format!("n{n}"), "host": host.to_string(),
                "client_port": 8080 + n, "raft_port": 9080 + n })
        })
        .collect();
    let file = data_dir.join("cluster.json");
    let text = serde_json::json!({
        "cluster": { "nodes": nodes },
        // Long timeouts avoid elections on a loaded machine.
        "raft": { "heartbeat_interval": 100, "election_timeout_min": 1000, "election_timeout_max": 2000 },
        "log": { "segment_bytes": "2MiB" },
        "shutdown": { "linger": 0 },
        "cluster_settings": { "dead_member_after": "1s", "promote_after": "0ms" },
        "data_dir": data_dir.join(format!("n{number}")),
    });
    std::fs::write(&file, text.to_string()).unwrap();
    load(&Sources { file, node_id: Some(format!("n{number}")), ..Sources::default() }).unwrap()
}

const CLUSTER_ID: &str = "1c9f6a52-5f0e-4f44-8b11-0a4f3c1d7e01";
const ABANDONED_ID: &str = "1c9f6a52-5f0e-4f44-8b11-0a4f3c1d7e02";

struct Running {
    stop: watch::Sender<u32>,
    task: JoinHandle<Result<(), Fatal>>,
    client: ClusterServiceClient<Channel>,
}

fn start(config: ValidConfig) -> Running {
    let (stop, signals) = watch::channel(0);
    let endpoint = config.node.client_endpoint();
    let spawners = Spawners { clients: Handle::current(), raft: Handle::current() };
    let task = tokio::spawn(run(config, Environment::system(), spawners, signals));
    let channel = Channel::new(Arc::new(TcpDial::default()), endpoint, ConnectionOptions::default());
    Running { stop, task, client: ClusterServiceClient::new(channel) }
}

impl Running {
    async fn status_when(&self, reached: impl Fn(&ClusterStatusResponse) -> bool) -> ClusterStatusResponse {
        let poll = async {
            loop {
                let response = self.client.clone().cluster_status(ClusterStatusRequest { local: true }).await;
                if let Ok(status) = response.map(tonic::Response::into_inner)
                    && reached(&status)
                {
                    return status;
                }
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(PATIENCE, poll).await.expect("the node reaches the status in time")
    }

    async fn bootstrapped(&self) -> String {
        self.status_when(|status| status.epoch != 0).await.cluster_id
    }

    async fn shut_down(self) {
        self.stop.send_replace(1);
        timeout(PATIENCE, self.task).await.expect("the node stops").unwrap().unwrap();
    }
}

fn prepared(data_dir: &Path, name: &str, cluster_id: &str, raft_id: u64) {
    let random = Environment::system().random;
    let path = data_dir.join(name);
    let lock = DataDirLock::take(&path).unwrap();
    let mut data_dir = DataDir::open(&path, lock, name, random.as_ref()).unwrap();
    data_dir.prepare(MemberId { cluster_id: cluster_id.into(), raft_id }).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_bootstrap_and_survive_a_restart() {
    let data_dir = tempfile::tempdir().unwrap();
    let host = address();
    let nodes: Vec<Running> = (1..=3).map(|number| start(config(data_dir.path(), host, number))).collect();
    let cluster_id = nodes[0].bootstrapped().await;
    for node in &nodes {
        assert_eq!(node.bootstrapped().await, cluster_id);
    }
    for node in nodes {
        node.shut_down().await;
    }
    let nodes: Vec<Running> = (1..=3).map(|number| start(config(data_dir.path(), host, number))).collect();
    // Check all nodes before stopping any, because a node applies its log only after a quorum confirms the
    // commit.
    for node in &nodes {
        assert_eq!(node.bootstrapped().await, cluster_id);
    }
    for node in nodes {
        node.shut_down().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_bootstrap_resumes_with_the_same_cluster_id() {
    let data_dir = tempfile::tempdir().unwrap();
    let host = address();
    // The bootstrap node has stored its own ID. One node still has the ID from an earlier attempt.
    prepared(data_dir.path(), "n1", CLUSTER_ID, 1);
    prepared(data_dir.path(), "n2", CLUSTER_ID, 2);
    prepared(data_dir.path(), "n3", ABANDONED_ID, 3);
    let nodes: Vec<Running> = (1..=3).map(|number| start(config(data_dir.path(), host, number))).collect();
    for node in &nodes {
        assert_eq!(node.bootstrapped().await, CLUSTER_ID);
    }
    for node in nodes {
        node.shut_down().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lone_node_reports_missing_peers_and_shuts_down() {
    let data_dir = tempfile::tempdir().unwrap();
    let node = start(config(data_dir.path(), address(), 1));
    let is_reported = |status: &ClusterStatusResponse| {
        status.members.iter().any(|member| member.detail.contains("waiting for n2, n3"))
    };
    let status = node.status_when(is_reported).await;
    assert!(status.cluster_id.is_empty());
    node.shut_down().await;
}

#[tokio::test]
async fn bind_error_names_the_address_and_setting() {
    let data_dir = tempfile::tempdir().unwrap();
    let config = config(data_dir.path(), address(), 1);
    let _holder = tokio::net::TcpListener::bind(config.peer_bind()).await.unwrap();
    let fatal = start(config.clone()).task.await.unwrap().unwrap_err();
    assert_eq!(fatal.exit, Exit::Io);
    assert!(fatal.message.contains(&config.peer_bind()) && fatal.message.contains("raft_port"), "{fatal}");
    assert!(!fatal.message.contains('\n'));
}

#[tokio::test]
async fn log_without_identity_is_a_lost_disk() {
    let data_dir = tempfile::tempdir().unwrap();
    let config = config(data_dir.path(), address(), 1);
    std::fs::create_dir_all(config.data_dir.join("log")).unwrap();
    std::fs::write(config.data_dir.join("log/1"), "x").unwrap();
    let node = start(config);
    let is_reported = |status: &ClusterStatusResponse| {
        status.members.iter().any(|member| member.detail.contains("identity.json was lost"))
    };
    node.status_when(is_reported).await;
    node.shut_down().await;
}

/// The Raft ID of the voter with this name, if there is exactly one.
fn voter(status: &ClusterStatusResponse, name: &str) -> Option<u64> {
    let voters = status.members.iter().filter(|member| member.kind() == MemberKind::Voter);
    let named: Vec<_> = voters.filter(|member| member.node_id == name).collect();
    match named.as_slice() {
        [one] => Some(one.raft_id),
        _ => None,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_lost_its_log_rejoins_without_a_process_restart() {
    let data_dir = tempfile::tempdir().unwrap();
    let host = address();
    let mut nodes: Vec<Running> =
        (1..=3).map(|number| start(config(data_dir.path(), host, number))).collect();
    let cluster_id = nodes[0].bootstrapped().await;
    for node in &nodes {
        node.bootstrapped().await;
    }
    let before = nodes[0].status_when(|status| voter(status, "n3").is_some()).await;
    nodes.remove(2).shut_down().await;
    std::fs::remove_dir_all(data_dir.path().join("n3/log")).unwrap();

    let node = start(config(data_dir.path(), host, 3));
    let after =
        node.status_when(|status| voter(status, "n3").is_some_and(|id| id > 3) && status.epoch != 0).await;
    assert_eq!(after.cluster_id, cluster_id);
    assert_ne!(voter(&after, "n3"), voter(&before, "n3"));
    let voters = after.members.iter().filter(|member| member.kind() == MemberKind::Voter).count();
    assert_eq!(voters, 3, "{after:?}");
    assert!(data_dir.path().join("n3/lost-3/identity.json").exists(), "the old data is archived");
    node.shut_down().await;
    for node in nodes {
        node.shut_down().await;
    }
}

/// A node started Raft under the ID of an abandoned bootstrap, so it has an empty log bound to that ID.
/// Another bootstrap must still succeed (P/N3).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_recovers_from_an_abandoned_bootstrap() {
    use registry_proto::internal::peer_service_client::PeerServiceClient;
    use registry_proto::internal::{PeerHeader, PreVoteRequest};

    let data_dir = tempfile::tempdir().unwrap();
    let host = address();
    prepared(data_dir.path(), "n2", ABANDONED_ID, 2);
    let two = config(data_dir.path(), host, 2);
    let channel =
        Channel::new(Arc::new(TcpDial::default()), two.node.peer_endpoint(), ConnectionOptions::default());
    let second = start(two);
    let header =
        PeerHeader { cluster_id: ABANDONED_ID.into(), from_raft_id: 1, to_raft_id: 2, process_nonce: 1 };
    let call = async {
        let mut client = PeerServiceClient::new(channel);
        let request =
            PreVoteRequest { header: Some(header), vote: Some(Default::default()), ..Default::default() };
        while client.pre_vote(request.clone()).await.is_err() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(PATIENCE, call).await.expect("Raft runs under the prepared ID");

    let first = start(config(data_dir.path(), host, 1));
    let third = start(config(data_dir.path(), host, 3));
    let cluster_id = first.bootstrapped().await;
    assert_ne!(cluster_id, ABANDONED_ID);
    for node in [&second, &third] {
        assert_eq!(node.bootstrapped().await, cluster_id);
    }
    for node in [first, second, third] {
        node.shut_down().await;
    }
}

/// A node with the ID of an abandoned bootstrap gets a new ID in the cluster that the others have formed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_from_an_abandoned_bootstrap_joins_the_running_cluster() {
    let data_dir = tempfile::tempdir().unwrap();
    let host = address();
    let nodes: Vec<Running> = (1..=3).map(|number| start(config(data_dir.path(), host, number))).collect();
    let cluster_id = nodes[0].bootstrapped().await;
    for node in &nodes {
        node.bootstrapped().await;
    }
    let mut nodes = nodes;
    nodes.remove(2).shut_down().await;
    std::fs::remove_dir_all(data_dir.path().join("n3")).unwrap();
    prepared(data_dir.path(), "n3", ABANDONED_ID, 3);
    let third = start(config(data_dir.path(), host, 3));
    let status = third.status_when(|status| voter(status, "n3").is_some_and(|id| id > 3)).await;
    assert_eq!(status.cluster_id, cluster_id);
    nodes.push(third);
    for node in nodes {
        node.shut_down().await;
    }
}
