//! Measures sync with 5,000 endpoints in one Service per direction. The endpoints have no pods behind them.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use futures::{StreamExt, TryStreamExt};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::{Patch, PatchParams};
use kube::runtime::{WatchStreamExt, watcher};
use registry_client::CacheOptions;
use registry_proto::v1::{BatchRegisterRequest, InstanceState, ServiceRegisterRequest};
use registry_tests::timing::{assert_within, spread};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::setup::{CLUSTER, Tenant, start_cluster};
use crate::support::faults::Faults;
use crate::support::fixture::{Kube, on_test_cluster};
use crate::support::objects::{MANAGER, SETTLE_TIMEOUT};
use crate::support::operator::ACCOUNT;
use crate::support::pods::name;

const SLICES: u8 = 50;
const SLICE_SIZE: u8 = 100;
const ENDPOINTS: usize = SLICES as usize * SLICE_SIZE as usize;
const IDLE: Duration = Duration::from_secs(60);

fn host(slice: u8, index: u8) -> String {
    Ipv4Addr::new(198, 18, slice, index).to_string()
}

/// The Service is headless, so that kube-proxy does not program thousands of rules on the same machine.
async fn apply_service(shop: &Tenant, name: &str) {
    let mut service = shop.example("sync", name);
    (service["spec"]["selector"], service["spec"]["clusterIP"]) = (Value::Null, json!("None"));
    shop.apply(&service).await;
}

async fn put_slice(shop: &Tenant, slice: u8, terminating: u8) {
    let endpoints = (0..SLICE_SIZE).map(|index| {
        let uid = uuid::Uuid::from_u64_pair(slice.into(), index.into()).to_string();
        json!({
            "addresses": [host(slice, index)],
            "conditions": {"ready": index >= terminating, "terminating": index < terminating},
            "targetRef": {"kind": "Pod", "name": format!("orders-{slice}-{index}"), "uid": uid},
            "zone": "east",
        })
    });
    let name = format!("orders-{slice}");
    let object = json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": name, "labels": {"kubernetes.io/service-name": "orders"}},
        "addressType": "IPv4",
        "ports": [{"name": "http", "port": 7000}, {"name": "metrics", "port": 7001}],
        "endpoints": endpoints.collect::<Value>(),
    });
    shop.slices.patch(&name, &PatchParams::apply(MANAGER), &Patch::Apply(object)).await.unwrap();
}

/// Times the initial sync (`None`), then one change per slice without pauses. Returns the time of the slowest change.
async fn measure(direction: &str, mut step: impl AsyncFnMut(Option<u8>)) -> Duration {
    let mut times = Vec::new();
    for change in [None].into_iter().chain((0..SLICES).map(Some)) {
        let started = Instant::now();
        timeout(SETTLE_TIMEOUT, step(change)).await.expect("the change arrives");
        times.push(started.elapsed());
    }
    let (_, median, slowest) = spread(&times[1..]);
    let [initial, median, maximum] = [times[0], median, slowest].map(|time| time.as_millis());
    println!("TIME {direction}: initial {initial} ms; one change: median {median} ms, maximum {maximum} ms");
    slowest
}

/// From the start of an EndpointSlice write until a registry watch shows it.
async fn export(shop: &Tenant) -> Duration {
    for slice in 0..SLICES {
        put_slice(shop, slice, 0).await;
    }
    let cache = shop.client.cache_with(CacheOptions::new("orders").namespace(&shop.namespace));
    let (mut events, mut up) = (cache.events(), ENDPOINTS);
    measure("export", async |change| {
        match change {
            Some(slice) => put_slice(shop, slice, 1).await,
            None => apply_service(shop, "orders").await,
        }
        while cache.view().up().count() != up {
            events.next().await.unwrap();
        }
        up -= 1;
    })
    .await
}

/// From the start of a registry write until an EndpointSlice watch shows it.
async fn import(shop: &Tenant) -> Duration {
    let vm = |slice, index| ServiceRegisterRequest {
        ttl: None,
        ..shop.registration("ledger", &host(slice, index), 80)
    };
    for slice in 0..SLICES {
        let registrations = (0..SLICE_SIZE).map(|index| vm(slice, index)).collect();
        let batch =
            BatchRegisterRequest { registrations, ttl: Some(Default::default()), ..Default::default() };
        shop.client.batch_register(batch).await.unwrap();
    }
    let config = watcher::Config::default().labels("kubernetes.io/service-name=ledger");
    let mut slices = watcher(shop.slices.clone(), config).applied_objects().boxed();
    measure("import", async |change| {
        let Some(slice) = change else {
            apply_service(shop, "ledger").await;
            let created: Vec<EndpointSlice> =
                slices.by_ref().take(SLICES.into()).try_collect().await.unwrap();
            return assert_eq!(created.iter().map(|it| it.endpoints.len()).sum::<usize>(), ENDPOINTS);
        };
        let draining = ServiceRegisterRequest { state: InstanceState::Draining.into(), ..vm(slice, 0) };
        shop.client.register(draining).await.unwrap();
        // Each change rewrites exactly one slice.
        let written = slices.try_next().await.unwrap().unwrap();
        let endpoint = written.endpoints.into_iter().find(|it| it.addresses == [host(slice, 0)]).unwrap();
        assert_eq!(endpoint.conditions.unwrap().terminating, Some(true));
    })
    .await
}

/// The operator's write requests so far, including those without effect, from the audit logs of both systems.
async fn writes(kube: &Kube, faults: &Faults) -> [usize; 2] {
    let log = std::fs::read_to_string(faults.audit_log()).unwrap();
    let entries = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let kubernetes = entries.filter(|entry| {
        entry["user"]["username"] == ACCOUNT
            && entry["objectRef"]["namespace"] == format!("{}-shop", kube.namespace)
            && !matches!(entry["verb"].as_str(), Some("get" | "list" | "watch"))
    });
    let mut registry = 0;
    for pod in kube.pods(CLUSTER).await {
        registry += kube.logs(name(&pod)).await.matches(r#""subject":"admin""#).count();
    }
    [kubernetes.count(), registry]
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn syncs_5000_endpoints_within_a_second_without_idle_writes() {
    on_test_cluster("sync-bench", async |kube, faults| {
        start_cluster(kube).await;
        let shop = Tenant::create(kube, "shop").await;
        let slowest = export(&shop).await.max(import(&shop).await);

        // Audit lines are written after the response.
        sleep(Duration::from_secs(2)).await;
        let before = writes(kube, faults).await;
        assert!(before.iter().all(|count| *count > SLICES.into()), "the logs miss writes: {before:?}");
        sleep(IDLE).await;
        let after = writes(kube, faults).await;
        println!("writes to Kubernetes and the registry: {before:?}, and {after:?} after {IDLE:?} idle");
        assert_eq!(after, before);
        assert_within("the slowest change", slowest, Duration::from_secs(1));
        shop.delete().await;
    })
    .await;
}
