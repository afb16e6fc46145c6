//! Calls [`Service`] directly, as a protocol adapter does, on a three-node cluster.

use futures::future::join_all;
use registry_proto::v1;
use tokio::time::{Duration, sleep, timeout};

use super::node_test::{PATIENCE, address, config};
use super::*;
use crate::error::Error;
use crate::service::{self, Context, Credentials};

async fn with_cluster(test: impl AsyncFnOnce(Vec<Service>)) {
    let (directory, host) = (tempfile::tempdir().unwrap(), address());
    let mut nodes = Vec::new();
    for number in 1..=3 {
        let config = config(directory.path(), host, number);
        let lock = DataDirLock::acquire(&config.data_dir).await.unwrap();
        let spawners = Spawners { clients: Handle::current(), raft: Handle::current() };
        let prober = checks::prober(&config.checks, Environment::system().dial).unwrap();
        nodes.push(Node::open(lock, config, Environment::system(), spawners, None, prober).await.unwrap());
    }
    let services = nodes.iter().map(|node| node.service.clone()).collect();
    tokio::select! {
        ended = join_all(nodes.iter().map(|node| node.run_until_reset(LogDisk::Files))) => panic!("{ended:?}"),
        finished = timeout(PATIENCE, Box::pin(test(services))) => finished.unwrap(),
    }
}

fn context(timeout: Duration) -> Context {
    Context::new(Credentials::default(), Some(timeout))
}

/// Retries a request through startup and elections.
async fn retry<T>(request: impl AsyncFn(&Context) -> service::Result<T>) -> Result<T, Error> {
    loop {
        match request(&context(PATIENCE)).await.map_err(|error| error.kind().clone()) {
            Err(
                Error::NotInitialized
                | Error::NotReady(_)
                | Error::NoQuorum
                | Error::NotLeader
                | Error::OutcomeUnknown
                | Error::TooStale { .. },
            ) => sleep(Duration::from_millis(20)).await,
            result => return result,
        }
    }
}

async fn register(service: &Service, name: &str, port: u32) -> v1::ServiceRegisterResponse {
    let (service_name, host, ttl) = (name.into(), "h".into(), Some(Default::default()));
    let request = v1::ServiceRegisterRequest { service_name, host, port, ttl, ..Default::default() };
    retry(async |context| service.write(context, request.clone()).await).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_are_the_same_on_leader_and_followers() {
    with_cluster(async |services| {
        let (service_name, instance_id) = ("orders".into(), "missing".into());
        let write = v1::SetInstanceStateRequest { service_name, instance_id, state: 2, ..Default::default() };
        let heartbeat = v1::HeartbeatRequest { lease_id: 7, ..Default::default() };
        for service in services {
            let error = retry(async |context| service.write(context, write.clone()).await).await.unwrap_err();
            assert!(
                matches!(&error, Error::InstanceNotFound(name) if name == "default/orders/missing"),
                "{error:?}"
            );
            let result = retry(async |context| service.heartbeat(context, heartbeat.clone()).await).await;
            assert!(matches!(result, Err(Error::LeaseExpired)), "{result:?}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_delay_of_any_adapter_triggers_load_shedding() {
    with_cluster(async |services| {
        register(&services[0], "orders", 1).await;
        let request =
            v1::ListServicesRequest { consistency: v1::Consistency::Stale as i32, ..Default::default() };
        loop {
            let context = context(PATIENCE).queued_since(Instant::now() - Duration::from_secs(1));
            let result = services[0].list_services(&context, request.clone()).await;
            if result.is_err_and(|error| matches!(error.kind(), Error::Overloaded { .. })) {
                break;
            }
            sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
}
