//! Queries the status of a development cluster's nodes.

use std::sync::Arc;
use std::time::Duration;

use registry_client::transport::{Channel, ConnectionOptions, Dial, TcpDial, TlsDial};
use registry_client::{TlsConfig, Token};
use registry_proto::v1::cluster_service_client::ClusterServiceClient;
use registry_proto::v1::{ClusterStatusRequest, ClusterStatusResponse, NodeRole};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::directory::{ClusterDir, DevNode};
use super::process::Process;

/// Timeout for one request to a local node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// One line of `dev status`.
#[derive(Debug, Clone)]
pub(super) struct Row {
    pub(super) node: DevNode,
    pub(super) pid: Option<u32>,
    /// `leader`, `follower`, `candidate` or `-`.
    pub(super) role: String,
    pub(super) revision: Option<u64>,
    /// `ready`, or the reason why the node is not ready.
    pub(super) state: String,
}

/// The status of every node.
pub(super) async fn all(directory: &ClusterDir) -> Result<Vec<Row>, String> {
    let running = directory.running()?;
    let dial = dial(directory).map_err(|error| error.to_string())?;
    let rows = directory.nodes.iter().map(|node| {
        let process =
            running.iter().find(|(other, _)| other.node_id == node.node_id).map(|(_, process)| process);
        row(node, process, dial.clone())
    });
    Ok(futures::future::join_all(rows).await)
}

fn dial(directory: &ClusterDir) -> std::io::Result<Arc<dyn Dial>> {
    let Some(ca_file) = &directory.ca_file else { return Ok(Arc::new(TcpDial::default())) };
    let dial = TlsDial::new(TcpDial::default(), TlsConfig::new().ca_file(ca_file))?;
    Ok(Arc::new(dial.token(Token::from_file(directory.token())?)))
}

async fn row(node: &DevNode, process: Option<&Process>, dial: Arc<dyn Dial>) -> Row {
    let Some(process) = process else {
        return Row {
            node: node.clone(),
            pid: None,
            role: "-".into(),
            revision: None,
            state: "not running".into(),
        };
    };
    let state = match readiness(node).await {
        Ok(()) => "ready".to_owned(),
        Err(reason) => reason,
    };
    let status = status(node, dial).await;
    let role =
        status.as_ref().and_then(|status| status.header.as_ref()).map_or("-", |header| match header.role() {
            NodeRole::Leader => "leader",
            NodeRole::Follower => "follower",
            NodeRole::Candidate => "candidate",
            _ => "-",
        });
    Row {
        node: node.clone(),
        pid: Some(process.pid),
        role: role.to_owned(),
        revision: status.map(|status| status.revision),
        state,
    }
}

async fn status(node: &DevNode, dial: Arc<dyn Dial>) -> Option<ClusterStatusResponse> {
    let channel = Channel::new(dial, &node.client, ConnectionOptions::default());
    let mut client = ClusterServiceClient::new(channel);
    let response =
        timeout(REQUEST_TIMEOUT, client.cluster_status(ClusterStatusRequest { local: true })).await;
    response.ok()?.ok().map(tonic::Response::into_inner)
}

/// Queries `/readyz`. The error is the reason why the node is not ready.
pub(super) async fn readiness(node: &DevNode) -> Result<(), String> {
    let exchange = async {
        let mut stream = TcpStream::connect(&node.http).await?;
        let request = format!("GET /readyz HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\r\n", node.http);
        stream.write_all(request.as_bytes()).await?;
        let mut response = String::new();
        stream.take(64 << 10).read_to_string(&mut response).await?;
        Ok::<_, std::io::Error>(response)
    };
    let response = match timeout(REQUEST_TIMEOUT, exchange).await {
        Ok(Ok(response)) => response,
        Ok(Err(_)) => return Err("starting".to_owned()),
        Err(_) => return Err("no response".to_owned()),
    };
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or((&response, ""));
    if head.starts_with("HTTP/1.1 200") { Ok(()) } else { Err(body.trim().to_owned()) }
}
