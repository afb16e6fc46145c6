//! A cluster with a service `web` of real HTTP backends, and the failover scenario that the clients share.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use registry_tests::cluster::{Cluster, Options};
use registry_tests::node::Node;
use registry_tests::wait::{self, WAIT_TIMEOUT};
use registry_tests::web::Http;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

/// The backends that a client uses, each as `IP:PORT`.
pub type Backends = BTreeSet<String>;

pub struct Fixture {
    pub cluster: Cluster,
    /// The Consul API behind [`balance`].
    pub consul: SocketAddr,
    backends: Vec<(SocketAddr, Arc<AtomicBool>)>,
}

impl Fixture {
    pub async fn start(backends: usize) -> Self {
        let cluster = Cluster::start(Options { listeners: true, ..Options::mostly_idle() }).await;
        let consul = balance(&cluster, Ipv4Addr::LOCALHOST).await;
        let mut fixture = Self { cluster, consul, backends: Vec::new() };
        for _ in 0..backends {
            fixture.add_backend().await;
        }
        fixture
    }

    pub fn write(&self, name: &str, content: impl ToString) -> PathBuf {
        let path = self.cluster.directory.path().join(name);
        std::fs::write(&path, content.to_string()).unwrap();
        path
    }

    pub fn healthy(&self) -> Backends {
        let healthy = self.backends.iter().filter(|(_, healthy)| healthy.load(Ordering::Relaxed));
        healthy.map(|(address, _)| address.to_string()).collect()
    }

    async fn add_backend(&mut self) {
        let number = u8::try_from(self.backends.len()).unwrap();
        let listener = TcpListener::bind((Ipv4Addr::new(127, 0, 2, number + 1), 0)).await.unwrap();
        let (address, healthy) = (listener.local_addr().unwrap(), Arc::new(AtomicBool::new(true)));
        self.backends.push((address, healthy.clone()));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(respond(stream, healthy.load(Ordering::Relaxed)));
            }
        });
        let registration = json!({
            "Name": "web", "ID": format!("web-{number}"), "Address": address.ip(), "Port": address.port(),
            "Tags": ["v1", "traefik.http.routers.web.rule=Path(`/whoami`)"], "Meta": { "team": "shop" },
            "Check": { "HTTP": format!("http://{address}/health"), "Interval": "1s", "Timeout": "10s" },
        });
        let reply = Http::new(self.consul).put("/v1/agent/service/register", registration).await;
        assert_eq!(reply.status, 200, "{}", reply.body);
    }

    /// Kills the leader, then fails one backend's check and adds a backend. The client must follow both changes,
    /// and must neither fail nor lose another backend in the meantime.
    pub async fn fail_over(&mut self, observe: impl AsyncFn() -> Result<Backends, String>) {
        let before = self.healthy();
        wait::until("the client to use every backend", WAIT_TIMEOUT, || async {
            observe().await.and_then(|seen| if seen == before { Ok(()) } else { Err(format!("{seen:?}")) })
        })
        .await;

        let (failing, health) = self.backends[0].clone();
        let stable = &before - &Backends::from([failing.to_string()]);
        let follow = wait::until("the client to follow the changes", WAIT_TIMEOUT, || async {
            let seen = observe().await.expect("no client error during the failover");
            assert!(seen.is_superset(&stable), "the client lost {:?}", &stable - &seen);
            if seen.len() == before.len() && seen != before { Ok(seen) } else { Err(seen) }
        });
        let change = async {
            let leader = self.cluster.leader().await;
            self.cluster.nodes[leader].kill();
            health.store(false, Ordering::Relaxed);
            self.add_backend().await;
        };
        let (seen, ()) = tokio::join!(follow, change);
        assert_eq!(seen, self.healthy());
    }
}

async fn respond(mut stream: TcpStream, healthy: bool) -> io::Result<()> {
    let mut lines = BufReader::new(&mut stream).lines();
    let request = lines.next_line().await?.unwrap_or_default();
    while lines.next_line().await?.is_some_and(|header| !header.is_empty()) {}
    let (status, body) = match request.split(' ').nth(1) {
        Some("/health") if !healthy => ("503 Service Unavailable", String::new()),
        Some("/metrics") => ("200 OK", "backend_info 1\n".to_owned()),
        _ => ("200 OK", stream.local_addr()?.to_string()),
    };
    let headers = format!("Content-Type: text/plain\r\nContent-Length: {}\r\nConnection: close", body.len());
    stream.write_all(format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n{body}").as_bytes()).await
}

/// One address for all nodes, like a Kubernetes Service. It prefers the current leader, so that killing the leader
/// also breaks the clients' connections.
pub async fn balance(cluster: &Cluster, host: Ipv4Addr) -> SocketAddr {
    let mut nodes: Vec<_> = cluster.nodes.iter().map(Node::consul_address).collect();
    nodes.rotate_left(cluster.leader().await);
    let listener = TcpListener::bind((host, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, SocketAddr::V4(peer))) = listener.accept().await {
            // Clients in other network namespaces keep distinct source addresses.
            let [_, b, c, d] = peer.ip().octets();
            tokio::spawn(forward(stream, Ipv4Addr::new(127, b, c, d), nodes.clone()));
        }
    });
    address
}

async fn forward(mut client: TcpStream, source: Ipv4Addr, nodes: Vec<SocketAddr>) -> io::Result<()> {
    for node in nodes {
        let socket = TcpSocket::new_v4()?;
        socket.bind((source, 0).into())?;
        if let Ok(mut server) = socket.connect(node).await {
            return tokio::io::copy_bidirectional(&mut client, &mut server).await.map(drop);
        }
    }
    Ok(())
}

/// The body of a 200 response.
pub async fn get(server: SocketAddr, path: &str) -> Result<String, String> {
    let reply = Http::new(server).source(Ipv4Addr::UNSPECIFIED).try_send("GET", path, "").await?;
    if reply.status == 200 { Ok(reply.body) } else { Err(format!("{}: {}", reply.status, reply.body)) }
}

/// The backends that serve `requests` requests through a proxy.
pub async fn routed(proxy: SocketAddr, requests: usize) -> Result<Backends, String> {
    let mut backends = Backends::new();
    for _ in 0..requests {
        backends.insert(get(proxy, "/whoami").await?);
    }
    Ok(backends)
}
