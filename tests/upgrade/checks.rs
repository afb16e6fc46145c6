//! The checks and Consul registrations in the fixtures of feature level 4 and later.

use std::time::Duration;

use registry_proto::v1::{self, CheckKind, CheckStatus, InstanceState};
use registry_tests::api::{duration, request_id};
use registry_tests::cluster::Cluster;
use registry_tests::wait::{self, WAIT_TIMEOUT};
use registry_tests::web::Http;
use serde_json::json;

use crate::support::permanent;

/// A native registration whose check does not expire during a test.
pub fn checked(name: &str) -> v1::ServiceRegisterRequest {
    let service = format!("checked-{name}");
    let check = v1::CheckDefinition {
        kind: CheckKind::Ttl.into(),
        ttl: Some(duration(Duration::from_secs(86_400))),
        ..Default::default()
    };
    v1::ServiceRegisterRequest {
        request_id: request_id(&service, 1),
        checks: vec![check],
        ..permanent(&service, "127.0.0.1")
    }
}

/// Writes every level 4 command. The HTTP check remains only in the history, so a fixture probes nothing.
pub async fn populate(cluster: &Cluster, name: &str) {
    let (node, api) = (&cluster.nodes[0], cluster.api(0));
    api.register_with_retries(&checked(name)).await;
    let service = |prefix: &str| {
        json!({
            "ID": name, "Name": format!("{prefix}-{name}"), "Address": node.listen, "Tags": ["b", "", "a"],
            "TaggedAddresses": { "grpc": { "Address": "grpc://web", "Port": 9 } },
            "Weights": { "Passing": 5, "Warning": 2 }, "Check": { "TTL": "24h" },
        })
    };
    let probe = json!({
        "ID": "probe", "Name": "probe", "ServiceID": name, "Interval": "1s", "Header": { "X-Key": ["1"] },
        "HTTP": format!("http://{}/v1/status/leader?stale", node.consul_address()),
    });
    let consul = Http::new(node.consul_address());
    for (path, body) in [
        ("service/register".to_owned(), service("old")),
        (format!("check/warn/service:{name}?note=slow"), json!({})),
        (format!("service/maintenance/{name}?enable=true&reason=disk"), json!({})),
        ("service/register".to_owned(), service("Consul")),
        ("check/register".to_owned(), probe),
    ] {
        let reply = consul.put(&format!("/v1/agent/{path}"), body).await;
        assert_eq!(reply.status, 200, "{path}: {}", reply.body);
    }
    wait::until("a successful probe", WAIT_TIMEOUT, || async {
        let check = api.instances(&format!("Consul-{name}")).await.remove(0).checks.remove(1);
        if check.status() == CheckStatus::Passing { Ok(()) } else { Err(format!("{check:?}")) }
    })
    .await;
    assert_eq!(consul.put("/v1/agent/check/deregister/probe", "").await.status, 200);
}

pub async fn verify(cluster: &Cluster, name: &str) {
    let api = cluster.api(0);
    let retried = api.register_with_retries(&checked(name)).await;
    assert!(retried.header.unwrap().replayed);
    assert_eq!(retried.instance.unwrap().state(), InstanceState::Down);

    let instance = api.instances(&format!("Consul-{name}")).await.remove(0);
    let checks: Vec<_> = instance.checks.iter().map(|check| (check.status(), &*check.reason)).collect();
    assert_eq!(checks, [(CheckStatus::Warning, "slow")]);
    assert_eq!(instance.maintenance.unwrap().reason, "disk");

    let consul = Http::new(cluster.nodes[0].consul_address());
    let service = consul.get(&format!("/v1/agent/service/{name}")).await.json();
    assert_eq!(service["Tags"], json!(["b", "", "a"]));
    assert_eq!(service["Weights"], json!({ "Passing": 5, "Warning": 2 }));
    assert_eq!(service["TaggedAddresses"]["grpc"]["Address"], "grpc://web");
}
