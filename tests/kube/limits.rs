//! Clusters under memory and CPU limits that the kubelet enforces.

use std::time::{Duration, Instant};

use futures::future::join_all;
use registry_proto::v1::{BatchRegisterRequest, ServiceDeregisterRequest, ServiceRegisterRequest};
use registry_tests::api::{Api, duration, reason, registration, retry_transient};
use serde_json::{Value, json};
use tonic::Code;

use crate::support::faults::Faults;
use crate::support::fixture::{Kube, Turn, on_kubernetes, on_test_cluster};
use crate::support::objects::{SETTLE_TIMEOUT, follower, leader};
use crate::support::pods::{address, client};
use crate::support::wait::until_true;

const HOST: &str = "127.0.0.1";
const BATCH: u32 = 100;

async fn leader_client(kube: &Kube, status: &Value) -> Api {
    client(address(&kube.pod(leader(status)).await).expect("a running pod"))
}

/// Registers permanent instances until the cluster rejects them, and returns how many it accepted.
async fn fill(api: &Api, metadata_entries: usize, value_bytes: usize) -> u32 {
    for batch in 0..10_000 {
        let instance = |port| ServiceRegisterRequest {
            metadata: (0..metadata_entries)
                .map(|key| (format!("k{key}"), format!("{port:0value_bytes$}")))
                .collect(),
            ..registration(&format!("service-{batch}"), HOST, port)
        };
        let request = BatchRegisterRequest {
            registrations: (1..=BATCH).map(instance).collect(),
            ttl: Some(duration(Duration::ZERO)),
            ..Default::default()
        };
        if let Err(status) = retry_transient("a batch", || api.batch_register(request.clone())).await {
            assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
            println!("full at {} instances: {}: {}", batch * BATCH, reason(&status), status.message());
            return batch * BATCH;
        }
    }
    panic!("the cluster never rejected a registration");
}

/// Partitions a follower until the log is compacted past it. It then holds its own state and the leader's at once.
async fn install_snapshot_over_full_state(kube: &Kube, faults: &Faults, status: &Value) {
    let (leader, follower) = (leader(status), follower(status));
    let count = async |pod, line| kube.logs(pod).await.matches(line).count();
    let (api, pods) = (leader_client(kube, status).await, kube.pod_runs("orders").await);
    faults.split(follower, &kube.pods("orders").await).await;
    for port in 1..=3 {
        let written = count(leader, "wrote a snapshot").await;
        let request = ServiceDeregisterRequest {
            service_name: "service-0".into(),
            host: HOST.into(),
            port,
            ..Default::default()
        };
        retry_transient("a deregistration", || api.deregister(request.clone())).await.unwrap();
        until_true("a snapshot", SETTLE_TIMEOUT, || async {
            count(leader, "wrote a snapshot").await > written
        })
        .await;
    }
    let installed = count(follower, "installed snapshot").await;
    faults.heal().await;
    until_true("the follower to install a snapshot", SETTLE_TIMEOUT, || async {
        assert_eq!(kube.pod_runs("orders").await, pods, "a container was killed");
        count(follower, "installed snapshot").await > installed
    })
    .await;
}

/// Fills a cluster, then makes members recover from a partition, a restart and a lost volume.
async fn survives_being_full(
    kube: &Kube,
    faults: &Faults,
    quotas: Value,
    metadata_entries: usize,
    value_bytes: usize,
) {
    let spec = json!({
        "resources": {"limits": {"memory": "256Mi"}},
        "registry": {"quotas": quotas},
        "raft": {"snapshot": {"maxAge": "5s", "logEntriesToKeep": 0}},
    });
    kube.apply("orders", &spec).await;
    let status = kube.wait_until_settled("orders", 3, "bootstrap under 256Mi", Instant::now()).await;
    let pods = kube.pod_runs("orders").await;
    let accepted = fill(&leader_client(kube, &status).await, metadata_entries, value_bytes).await;
    assert!(accepted >= 1_000, "only {accepted} instances fit");
    assert_eq!(kube.pod_runs("orders").await, pods, "a container was killed");
    install_snapshot_over_full_state(kube, faults, &status).await;

    let assert_no_restarts = async || {
        let pods = kube.pod_runs("orders").await;
        assert!(pods.iter().all(|(_, _, restarts)| *restarts == 0), "a container was killed: {pods:?}");
    };
    let start = Instant::now();
    kube.delete_pod("orders-0").await;
    kube.wait_until_replaced("orders", &pods[..1]).await;
    let status = kube.wait_until_settled("orders", 3, "restart of a full member", start).await;
    assert_no_restarts().await;
    let status = kube.lose_disk("orders", follower(&status), &status).await;
    let last = format!("service-{}", accepted / BATCH - 1);
    assert_eq!(leader_client(kube, &status).await.instances(&last).await.len(), BATCH as usize);
    assert_no_restarts().await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn no_oom_kill_at_the_derived_quotas() {
    on_test_cluster("quotas", async |kube, faults| survives_being_full(kube, faults, json!({}), 4, 64).await)
        .await;
}

/// Short metadata pairs use far more memory than the user data quota counts.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn no_oom_kill_with_many_short_metadata_pairs() {
    on_test_cluster("pairs", async |kube, faults| survives_being_full(kube, faults, json!({}), 64, 1).await)
        .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn no_oom_kill_when_quotas_are_too_high() {
    let quotas = json!({"instances": 2_000_000, "userData": "1Gi"});
    on_test_cluster("memory", async |kube, faults| survives_being_full(kube, faults, quotas, 16, 200).await)
        .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn leader_is_stable_under_a_100m_cpu_limit() {
    on_kubernetes("cpu", Turn::Alone, async |kube| {
        let registry = json!({"quotas": {"instances": 20_000, "instancesPerService": 20_000}});
        kube.apply("orders", &json!({"resources": {"limits": {"cpu": "100m"}}, "registry": registry})).await;
        let status = kube.wait_until_settled("orders", 3, "bootstrap under 100m", Instant::now()).await;
        let api = leader_client(kube, &status).await;
        let term = async || retry_transient("the status", || api.status(false)).await.unwrap().term;
        let before = term().await;
        let workload = kube.start_workload("orders").await;
        workload.wait_for_writes(600, SETTLE_TIMEOUT).await;
        workload.finish_without_errors().await;
        // Back-to-back batches keep every member throttled.
        let start = Instant::now();
        join_all((0..4).map(|_| fill(&api, 4, 64))).await;
        println!("TIME saturation under 100m: {:.1} s", start.elapsed().as_secs_f64());
        assert_eq!(term().await, before, "an election took place");
    })
    .await;
}
