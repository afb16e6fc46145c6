//! Runs the mock registry on the in-memory network.

mod cluster;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use registry_client::v1::{self, ErrorReason};
use registry_client::{Client, ClientBuilder};
use tokio::time::{Instant, sleep};
use tonic::{Code, Status};

use crate::net::Net;
use cluster::{Cluster, Store};
pub(crate) use cluster::{Fault, Node, no_quorum, not_leader, rejection};

/// A cluster whose nodes listen at `node-1:8080`, `node-2:8080` and so on. The first node is the leader.
pub(crate) struct Mock {
    pub(crate) net: Net,
    pub(crate) nodes: Vec<Arc<Node>>,
    store: Arc<Mutex<Store>>,
}

impl Mock {
    pub(crate) fn new(size: usize) -> Self {
        let net = Net::default();
        let node = |index: usize| {
            let endpoint = format!("node-{}:8080", index + 1);
            Node::new(index, &endpoint, &endpoint, "")
        };
        let cluster = Cluster::new((0..size).map(node));
        for node in &cluster.nodes {
            let (network, endpoint) = (net.clone(), node.endpoint.clone());
            net.add(&node.endpoint, cluster.routes(node.index, move || network.cut(&endpoint)));
        }
        Self { net, nodes: cluster.nodes, store: cluster.store }
    }

    pub(crate) fn store(&self) -> MutexGuard<'_, Store> {
        self.store.lock().unwrap()
    }

    pub(crate) fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.endpoint.clone()).collect()
    }

    pub(crate) fn builder(&self) -> ClientBuilder {
        Client::builder().seeds(self.endpoints()).dial(self.net.clone())
    }

    /// A client that is connected to every node.
    pub(crate) async fn client(&self) -> Client {
        let client = self.builder().connect().await.unwrap();
        let up = self.nodes.len();
        wait_until("all nodes are connected", || client.connected_endpoints().len() == up).await;
        client
    }

    pub(crate) fn elect(&self, node: usize) {
        let mut store = self.store();
        store.leader = Some(node);
        store.term += 1;
    }
}

pub(crate) fn shutting_down() -> Status {
    rejection(Code::Unavailable, ErrorReason::ShuttingDown, "ELSEWHERE", &[])
}

/// Polls a condition. The long timeout allows for overloaded machines.
pub(crate) async fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        sleep(Duration::from_millis(5)).await;
    }
}

pub(crate) fn instance(port: u32) -> v1::ServiceRegisterRequest {
    v1::ServiceRegisterRequest {
        service_name: "orders".into(),
        host: "10.0.0.1".into(),
        port,
        ..Default::default()
    }
}

pub(crate) fn orders() -> v1::ServiceDiscoveryRequest {
    v1::ServiceDiscoveryRequest { service_name: "orders".into(), ..Default::default() }
}
