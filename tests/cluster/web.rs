//! The HTTP listener that the Consul API and the console share.

use std::net::{Ipv4Addr, UdpSocket};

use registry_tests::cluster::{Cluster, Options};
use registry_tests::pki::ADMIN_TOKEN;
use registry_tests::web::Http;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

fn options() -> Options {
    Options { nodes: 1, listeners: true, ..Options::mostly_idle() }
}

#[tokio::test]
async fn strict_mode_requires_tls_and_bounds_request_bodies() {
    let cluster = Cluster::start(Options { secure: true, ..options() }).await;
    let node = &cluster.nodes[0];
    for (api, address, path) in [
        ("consul", node.consul_address(), "/v1/catalog/services"),
        ("console", node.console_address(), "/ui/"),
    ] {
        let plaintext = Http::new(address).header("authorization", format!("Bearer {ADMIN_TOKEN}"));
        let refused = plaintext.get(path).await;
        assert!(refused.status == 400 && refused.body.contains("TLS"), "{refused:?}");
        let https = plaintext.tls(cluster.pki());
        assert_eq!(https.get(path).await.status, 200);
        assert_eq!(https.put(path, "x".repeat(2 << 20)).await.status, 413);
        let series = format!(r#"registry_http_requests_total{{api="{api}",route="other",code="413"}}"#);
        assert_eq!(node.metric(&series).await, Some(1.0));
    }
}

#[tokio::test]
async fn idle_connections_are_limited_and_closed_at_shutdown() {
    let mut options = options();
    options.file["limits"] = json!({ "connections_per_address": 1 });
    options.file["shutdown"] = json!({ "linger": 0 });
    let mut cluster = Cluster::start(options).await;
    let node = &mut cluster.nodes[0];
    let mut idle = vec![TcpStream::connect(node.dns_address()).await.unwrap()];
    for _ in 0..8 {
        let mut stream = TcpStream::connect(node.consul_address()).await.unwrap();
        stream.write_all(b"GET /v1/status/leader HTTP/1.1\r\nHost: registry\r\n\r\n").await.unwrap();
        stream.read_u8().await.unwrap();
        idle.push(stream);
    }
    let consul = Http::new(node.consul_address());
    consul.try_send("GET", "/v1/status/leader", "").await.unwrap_err();
    assert_eq!(consul.source(Ipv4Addr::new(127, 0, 0, 2)).get("/v1/status/leader").await.status, 200);
    assert!(node.stop().await.success());
    assert!(!node.log_text().contains("drain timeout expired"));
}

#[tokio::test]
async fn configured_port_in_use_stops_the_node() {
    let mut cluster = Cluster::prepare(options()).await;
    let node = &mut cluster.nodes[0];
    let _taken = UdpSocket::bind(node.dns_address()).unwrap();
    node.start();
    assert!(!node.exited().await.success());
    assert!(node.log_text().contains("(dns.listen, UDP)"));
}
