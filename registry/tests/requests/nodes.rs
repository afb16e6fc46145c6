//! Three complete nodes, each on its own runtime so that it can be killed.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use registry::config::{self, Sources};
use registry::error::reason_of;
use registry::node::{self, Spawners};
use registry::process::environment::Environment;
use registry_client::transport::{Channel, ConnectionOptions, TcpDial};
use registry_proto::v1::cluster_service_client::ClusterServiceClient;
use registry_proto::v1::discovery_service_client::DiscoveryServiceClient;
use registry_proto::v1::registry_service_client::RegistryServiceClient;
use registry_proto::v1::{self, ErrorReason};
use tempfile::TempDir;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tonic::{Response, Status};

/// The timeout of every wait. It is generous, because the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A lease TTL that outlasts any test.
pub(crate) const LONG_TTL: Option<prost_types::Duration> =
    Some(prost_types::Duration { seconds: 600, nanos: 0 });

pub(crate) struct Node {
    runtime: Option<Runtime>,
    _signals: watch::Sender<u32>,
    channel: Channel,
    pub(crate) endpoint: String,
}

/// A cluster on its own loopback address.
pub(crate) struct Nodes {
    nodes: Vec<Node>,
    _directory: TempDir,
}

static CLUSTERS: AtomicU8 = AtomicU8::new(1);

impl Nodes {
    /// Starts three nodes and waits until they are ready.
    pub(crate) async fn start() -> Self {
        Self::with_limits("{}").await
    }

    /// Three ready nodes with this JSON object as their `limits` section.
    pub(crate) async fn with_limits(limits: &str) -> Self {
        let directory = TempDir::new().unwrap();
        let [_, _, high, low] = std::process::id().to_be_bytes();
        let host = format!("127.{}.{}.{}", 100 + CLUSTERS.fetch_add(1, Ordering::Relaxed), high, low.max(1));
        let listed: Vec<_> = (0_u16..3)
            .map(|index| {
                let (client, raft) = (8_080 + index, 9_080 + index);
                format!(
                    r#"{{"node_id":"node-{index}","host":"{host}","client_port":{client},"raft_port":{raft}}}"#
                )
            })
            .collect();
        // Long election timeouts, because other tests share the machine.
        let text = format!(
            r#"{{"cluster":{{"nodes":[{}]}},
                "raft":{{"election_timeout_min":500,"election_timeout_max":1000,"heartbeat_interval":100}},
                "limits":{limits},"log":{{"segment_bytes":4194304}},"shutdown":{{"linger":"0s"}}}}"#,
            listed.join(",")
        );
        let file = directory.path().join("cluster.json");
        std::fs::write(&file, text).unwrap();
        let nodes = (0..3).map(|index| start_node(&directory, &file, index)).collect();
        let nodes = Self { nodes, _directory: directory };
        nodes.ready().await;
        nodes
    }

    async fn ready(&self) {
        for index in 0..3 {
            let what = format!("node {index}");
            until(&what, async || {
                let request = v1::ListServicesRequest::default();
                self.discovery(index).list_services(request).await
            })
            .await;
        }
    }

    /// The index of the leader.
    pub(crate) async fn leader(&self) -> usize {
        until("a leader", async || {
            for (index, node) in self.nodes.iter().enumerate() {
                if node.runtime.is_none() {
                    continue;
                }
                let request = v1::ClusterStatusRequest { local: true };
                let status = self.cluster(index).cluster_status(request).await.unwrap().into_inner();
                if status.source() == v1::StatusSource::Leader {
                    return Ok(index);
                }
            }
            Err("no leader")
        })
        .await
    }

    /// The index of a follower.
    pub(crate) async fn follower(&self) -> usize {
        (self.leader().await + 1) % 3
    }

    /// Stops a node as if its process had been killed.
    pub(crate) fn kill(&mut self, index: usize) {
        if let Some(runtime) = self.nodes[index].runtime.take() {
            runtime.shutdown_background();
        }
    }

    pub(crate) fn endpoint(&self, index: usize) -> &str {
        &self.nodes[index].endpoint
    }

    pub(crate) fn channel(&self, index: usize) -> Channel {
        self.nodes[index].channel.clone()
    }

    pub(crate) fn registry(&self, index: usize) -> RegistryServiceClient<Channel> {
        RegistryServiceClient::new(self.channel(index))
    }

    pub(crate) fn discovery(&self, index: usize) -> DiscoveryServiceClient<Channel> {
        DiscoveryServiceClient::new(self.channel(index))
    }

    pub(crate) fn cluster(&self, index: usize) -> ClusterServiceClient<Channel> {
        ClusterServiceClient::new(self.channel(index))
    }

    /// Registers through a node, with retries.
    pub(crate) async fn register(
        &self,
        index: usize,
        request: v1::ServiceRegisterRequest,
    ) -> Result<v1::ServiceRegisterResponse, Status> {
        with_retries(async || self.registry(index).register(request.clone()).await).await
    }

    /// Deregisters through a node, with retries.
    pub(crate) async fn deregister(
        &self,
        index: usize,
        request: v1::ServiceDeregisterRequest,
    ) -> Result<v1::ServiceDeregisterResponse, Status> {
        with_retries(async || self.registry(index).deregister(request.clone()).await).await
    }

    /// Reads from a node, with retries.
    pub(crate) async fn discover(
        &self,
        index: usize,
        request: v1::ServiceDiscoveryRequest,
    ) -> Result<v1::ServiceDiscoveryResponse, Status> {
        with_retries(async || self.discovery(index).discover(request.clone()).await).await
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        (0..self.nodes.len()).for_each(|index| self.kill(index));
    }
}

fn start_node(directory: &TempDir, file: &std::path::Path, index: usize) -> Node {
    let node_id = format!("node-{index}");
    let data = directory.path().join(&node_id).to_string_lossy().into_owned();
    let sources = Sources {
        file: file.to_owned(),
        environment: Vec::new(),
        flags: vec![("data_dir", data)],
        node_id: Some(node_id),
    };
    let config = config::load(&sources).unwrap_or_else(|errors| panic!("{:?}", errors.0));
    let endpoint = config.client_bind();
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let (signals, received) = watch::channel(0);
    let spawners = Spawners { clients: runtime.handle().clone(), raft: runtime.handle().clone() };
    runtime.spawn(async move {
        if let Err(fatal) = node::run(config, Environment::system(), spawners, received).await {
            eprintln!("a node failed: {fatal:?}");
        }
    });
    let channel = Channel::new(Arc::new(TcpDial::default()), endpoint.clone(), ConnectionOptions::default());
    Node { runtime: Some(runtime), _signals: signals, channel, endpoint }
}

/// Polls `probe` until it returns `Ok`. Panics with the last error after [`TIMEOUT`].
pub(crate) async fn until<T, E: Debug>(what: &str, probe: impl AsyncFn() -> Result<T, E>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match probe().await {
            Ok(value) => return value,
            Err(error) => assert!(Instant::now() < deadline, "timed out waiting for {what}: {error:?}"),
        }
        sleep(Duration::from_millis(20)).await;
    }
}

/// Retries a call while it fails because of an election or a slow disk. A write needs a request ID if the
/// outcome of its first attempt matters.
pub(crate) async fn with_retries<T>(
    call: impl AsyncFn() -> Result<Response<T>, Status>,
) -> Result<T, Status> {
    use ErrorReason::{NoQuorum, NotLeader, OutcomeUnknown, TooStale};
    until("a response", async || match call().await {
        Err(status) => match reason_of(&status) {
            Some(NoQuorum | NotLeader | OutcomeUnknown | TooStale) => Err(status),
            _ => Ok(Err(status)),
        },
        Ok(response) => Ok(Ok(response.into_inner())),
    })
    .await
}

/// A registration with the three required fields, and a lease that does not expire on a slow machine.
pub(crate) fn registration(port: u32) -> v1::ServiceRegisterRequest {
    v1::ServiceRegisterRequest {
        service_name: "orders".into(),
        host: "127.0.0.1".into(),
        port,
        ttl: LONG_TTL,
        ..Default::default()
    }
}

pub(crate) fn discover() -> v1::ServiceDiscoveryRequest {
    v1::ServiceDiscoveryRequest { service_name: "orders".into(), ..Default::default() }
}

pub(crate) fn stale() -> v1::ServiceDiscoveryRequest {
    v1::ServiceDiscoveryRequest { consistency: v1::Consistency::Stale as i32, ..discover() }
}

/// The reason of a failed call.
pub(crate) fn reason<T: std::fmt::Debug>(response: Result<T, Status>) -> ErrorReason {
    let status = response.expect_err("the call should fail");
    reason_of(&status).unwrap_or_else(|| panic!("no reason in {status:?}"))
}
