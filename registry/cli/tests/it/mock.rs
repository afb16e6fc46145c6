//! Serves the mock registry of the client's tests on a loopback port.

#[allow(dead_code, reason = "the client's tests use the rest")]
#[path = "../../../client/tests/it/mock/cluster.rs"]
mod cluster;

use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use registry_proto::v1;
use tokio::net::TcpListener;
use tokio::time::timeout;
use tonic::service::Routes;
use tower::ServiceExt as _;

use crate::program::TEST_TIMEOUT;
pub(crate) use cluster::{Behavior, EPOCH, FIRST_LEASE};
use cluster::{Cluster, Node};

/// A cluster whose leader, `mock`, serves all calls. The first write has revision 5.
pub(crate) struct Mock(Cluster);

impl Mock {
    pub(crate) async fn start() -> Self {
        Self::with(Behavior::default()).await
    }

    pub(crate) async fn with(behavior: Behavior) -> Self {
        Self::at(TcpListener::bind("127.0.0.1:0").await.unwrap(), behavior)
    }

    /// Starts a cluster with one member for each of these comma-separated peer endpoints.
    pub(crate) async fn with_peers(peer_endpoints: &str) -> Self {
        Self::new(TcpListener::bind("127.0.0.1:0").await.unwrap(), Behavior::default(), peer_endpoints)
    }

    pub(crate) fn at(listener: TcpListener, behavior: Behavior) -> Self {
        Self::new(listener, behavior, "")
    }

    fn new(listener: TcpListener, behavior: Behavior, peer_endpoints: &str) -> Self {
        let endpoint = listener.local_addr().unwrap().to_string();
        let cluster = Cluster::new(peer_endpoints.split(',').enumerate().map(|(index, peer_endpoint)| {
            let id = if index == 0 { "mock".to_owned() } else { format!("mock-{}", index + 1) };
            Node::new(index, &id, &endpoint, peer_endpoint)
        }));
        {
            let mut store = cluster.store.lock().unwrap();
            store.revision = 4;
            store.behavior = behavior;
        }
        tokio::spawn(serve(
            listener,
            cluster.routes(0, || panic!("these tests inject no connection faults")),
        ));
        Self(cluster)
    }

    pub(crate) fn endpoint(&self) -> &str {
        &self.0.nodes[0].endpoint
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut Behavior)) {
        change(&mut self.0.store.lock().unwrap().behavior);
    }

    /// Adds an instance of `orders` without logging a call.
    pub(crate) fn add_instance(&self, id: &str) {
        let request = v1::ServiceRegisterRequest {
            service_name: "orders".into(),
            instance_id: id.into(),
            ..Default::default()
        };
        self.0.store.lock().unwrap().register(&request, None).unwrap();
    }

    /// The writes and watches received so far.
    pub(crate) fn calls(&self) -> Vec<String> {
        self.0.nodes[0].log.borrow().clone()
    }

    pub(crate) async fn wait_for_call(&self, call: &str) {
        let mut calls = self.0.nodes[0].log.subscribe();
        let received = calls.wait_for(|calls| calls.iter().any(|made| made == call));
        if timeout(TEST_TIMEOUT, received).await.is_err() {
            panic!("{call:?} is not among {:?}", self.calls());
        }
    }
}

pub(crate) async fn serve(listener: TcpListener, routes: Routes) {
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        let routes = routes.clone();
        let service = hyper::service::service_fn(move |request| routes.clone().oneshot(request));
        tokio::spawn(
            http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service),
        );
    }
}
