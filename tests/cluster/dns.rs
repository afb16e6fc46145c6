//! DNS over UDP and TCP, on real nodes.

use std::net::SocketAddr;

use hickory_proto::op::{Edns, Message, Query, ResponseCode};
use hickory_proto::rr::RecordType::{A, AAAA, SRV};
use hickory_proto::rr::{Name, RecordType};
use registry_tests::api::leased;
use registry_tests::backup::{ctl, succeeds};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::wait::{self, WAIT_TIMEOUT};
use registry_tests::web::Http;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::timeout;

const NXDOMAIN: &str = "NXDomain";

fn options(nodes: usize) -> Options {
    Options { nodes, listeners: true, ..Options::mostly_idle() }
}

fn query(name: &str, kind: RecordType) -> Message {
    let mut message = Message::query();
    message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    message
}

async fn exchange(server: SocketAddr, request: &[u8]) -> Result<Message, tower::BoxError> {
    let socket = UdpSocket::bind("127.0.0.1:0").await?;
    socket.connect(server).await?;
    socket.send(request).await?;
    let mut response = Vec::with_capacity(1 << 16);
    timeout(WAIT_TIMEOUT, socket.recv_buf(&mut response)).await??;
    Ok(Message::from_vec(&response)?)
}

/// Waits until a lookup gives `expected`: the sorted answers, or the error code.
pub(super) async fn resolves(server: SocketAddr, name: &str, kind: RecordType, expected: &str) {
    wait::until(&format!("{name} {kind} to give {expected:?}"), WAIT_TIMEOUT, || async {
        let response = exchange(server, &query(name, kind).to_vec()?).await?;
        let mut answers: Vec<_> = response.answers.iter().map(|record| record.data.to_string()).collect();
        answers.sort();
        let found = match response.metadata.response_code {
            ResponseCode::NoError => answers.join(", "),
            code => format!("{code:?}"),
        };
        if found == expected { Ok(()) } else { Err(tower::BoxError::from(found)) }
    })
    .await;
}

#[tokio::test]
async fn lookups_return_only_matching_healthy_instances() {
    let cluster = Cluster::start(options(1)).await;
    let server = cluster.nodes[0].dns_address();
    for arguments in [
        "Web --host 10.0.0.1 --tag V1.2 --named-port grpc=9000 --weight 7",
        "web --host 10.0.0.2",
        "web --host fd00::3",
        "web --host 10.0.0.4 --weight 0",
        "web --host 10.0.0.5 --state starting",
        "web --host 10.0.0.6 -n shop",
        "com.example.web --host web.example",
    ] {
        succeeds(&mut ctl(&cluster, &format!("register {arguments} --port 80 --ttl 0"))).await;
    }
    for (name, kind, expected) in [
        ("WEB.default.svc.registry.internal", A, "10.0.0.1, 10.0.0.2"),
        ("web.service.consul", AAAA, "fd00::3"),
        ("v1.2.web.service.dc1.consul", SRV, "1 7 80 0a000001.addr.dc1.consul."),
        ("_grpc._tcp.web.default.svc.registry.internal", SRV, "1 7 9000 0a000001.addr.registry.internal."),
        ("web.shop.svc.registry.internal", A, "10.0.0.6"),
        ("web.shop.svc.registry.internal", AAAA, ""),
        ("com.example.web.service.consul", A, "web.example."),
        ("v2.web.service.consul", A, NXDOMAIN),
        ("web.example", A, "Refused"),
    ] {
        resolves(server, name, kind, expected).await;
    }
    succeeds(&mut ctl(&cluster, "override set web 10.0.0.2:80 --state draining")).await;
    resolves(server, "web.service.consul", A, "10.0.0.1").await;
    let refused = r#"registry_dns_queries_total{transport="udp",code="REFUSED"}"#;
    assert_eq!(cluster.nodes[0].metric(refused).await, Some(1.0));
    assert_eq!(cluster.nodes[0].metric("registry_quorum").await, Some(1.0));
}

#[tokio::test]
async fn consul_registrations_follow_their_checks() {
    let cluster = Cluster::start(options(1)).await;
    let (server, consul) = (cluster.nodes[0].dns_address(), Http::new(cluster.nodes[0].consul_address()));
    let service = json!({ "Name": "db", "Port": 80, "Weights": { "Passing": 9, "Warning": 2 }, "Check": { "TTL": "1h" } });
    assert_eq!(consul.put("/v1/agent/service/register", service).await.status, 200);
    for (status, expected) in [
        ("pass", "1 9 80 7f000001.addr.dc1.consul."),
        ("warn", "1 2 80 7f000001.addr.dc1.consul."),
        ("fail", NXDOMAIN),
    ] {
        assert_eq!(consul.put(&format!("/v1/agent/check/{status}/service:db"), "").await.status, 200);
        resolves(server, "_db._tcp.consul", SRV, expected).await;
    }
    let listed = consul.get("/v1/catalog/service/db").await.json();
    resolves(server, &format!("{}.node.consul", listed[0]["Node"].as_str().unwrap()), A, "127.0.0.1").await;
}

#[tokio::test]
async fn large_responses_need_edns_or_tcp() {
    let cluster = Cluster::start(options(1)).await;
    let (server, api) = (cluster.nodes[0].dns_address(), cluster.api(0));
    for index in 1..=30 {
        api.register(leased("web", &format!("10.0.0.{index}"), 80, Default::default())).await.unwrap();
    }
    let shape = |response: Message| (response.answers.len(), response.metadata.truncation);
    let mut request = query("web.service.consul", SRV);
    let plain = request.to_vec().unwrap();
    assert_eq!(exchange(server, &plain[..20]).await.unwrap().metadata.response_code, ResponseCode::FormErr);
    assert_eq!(shape(exchange(server, &plain).await.unwrap()), (10, true));
    request.edns = Some(Edns::new().set_max_payload(8_192).clone());
    assert_eq!(shape(exchange(server, &request.to_vec().unwrap()).await.unwrap()), (30, false));
    assert_eq!(cluster.nodes[0].metric("registry_dns_truncated_total").await, Some(1.0));

    let mut stream = TcpStream::connect(server).await.unwrap();
    let pipelined = [&(plain.len() as u16).to_be_bytes(), &plain[..]].concat().repeat(2);
    stream.write_all(&pipelined).await.unwrap();
    for _ in 0..2 {
        let mut response = vec![0; stream.read_u16().await.unwrap().into()];
        stream.read_exact(&mut response).await.unwrap();
        assert_eq!(shape(Message::from_vec(&response).unwrap()), (30, false));
    }
}

#[tokio::test]
async fn strict_mode_shows_anonymous_grants_even_without_quorum() {
    let mut cluster = Cluster::start(Options { secure: true, ..options(3) }).await;
    let admin = async |line: &str| succeeds(ctl(&cluster, line).envs(cluster.pki().cli_env())).await;
    for (index, service) in ["web", "WEB", "secret"].into_iter().enumerate() {
        admin(&format!("register {service} --host 10.0.0.{} --port 80 --ttl 0", index + 1)).await;
    }
    let survivor = cluster.leader().await;
    let server = cluster.nodes[survivor].dns_address();
    resolves(server, "web.service.consul", A, NXDOMAIN).await;
    admin("policy create dns --subject anonymous --verb read -n default --service-prefix web").await;
    let check = async |server| {
        resolves(server, "web.service.consul", A, "10.0.0.1").await;
        resolves(server, "secret.service.consul", A, NXDOMAIN).await;
    };
    for node in &cluster.nodes {
        check(node.dns_address()).await;
    }

    for offset in [1, 2] {
        cluster.nodes[(survivor + offset) % 3].kill();
    }
    let node = &cluster.nodes[survivor];
    wait::until_true("quorum loss", WAIT_TIMEOUT, || async {
        node.metric("registry_quorum").await == Some(0.0)
    })
    .await;
    check(server).await;
    let failures = r#"registry_dns_queries_total{transport="udp",code="SERVFAIL"}"#;
    assert_eq!(node.metric(failures).await, Some(0.0));
}

#[tokio::test]
async fn rate_limit_refuses_queries() {
    let mut options = options(1);
    options.file["security"] = json!({ "rate_limit": 1 });
    let cluster = Cluster::start(options).await;
    for expected in [NXDOMAIN, "Refused"] {
        resolves(cluster.nodes[0].dns_address(), "web.service.consul", A, expected).await;
    }
}
