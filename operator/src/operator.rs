//! The composition root: client, health endpoints, leader election, controllers and graceful shutdown.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::select_all;
use k8s_openapi::api::core::v1::Node;
use kube::api::ListParams;
use kube::runtime::events::{Recorder, Reporter};
use kube::{Api, Client, Config};
use registry_client::transport::TcpDial;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::args::{Args, PodIds};
use crate::context::{Context, Memory};
use crate::controller;
use crate::crash_point::CrashPoint;
use crate::crd::RegistryCluster;
use crate::desired::Defaults;
use crate::error::status_code;
use crate::health::{self, Health};
use crate::lease::{self, Candidate, Held, Lost};
use crate::members::Members;
use crate::metrics::Metrics;
use crate::stores::{Reporting, Scope, Stores};
use crate::sync;
use crate::tenants::{Tenants, orphans};

/// Name of the operator in events.
const CONTROLLER: &str = "registry-operator";

/// Timeout for connecting to the API server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for reads from the API server. Watches deliver a bookmark every minute.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// Retry interval for the startup checks, such as the one for the CRD.
const CRD_RETRY: Duration = Duration::from_secs(2);

/// How long reconciles in flight may continue after SIGTERM. It fits within the grace period of 30 s.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// An error that makes the operator exit.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// The HTTP port cannot be bound.
    #[error("cannot listen on {address}: {source}")]
    Bind {
        /// The configured address.
        address: std::net::SocketAddr,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The Kubernetes client cannot be configured.
    #[error("cannot reach Kubernetes: {0}")]
    Client(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// Signal handlers cannot be installed.
    #[error("cannot install signal handlers: {0}")]
    Signal(#[source] std::io::Error),
    /// The leader election lease was lost or could not be renewed.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// A controller stopped unexpectedly.
    #[error("a controller stopped unexpectedly")]
    ControllerEnded,
}

/// Properties of the Kubernetes cluster, detected at startup.
struct Platform {
    /// The operator may list Nodes.
    with_nodes: bool,
    /// An admission controller assigns user and group IDs.
    assigns_ids: bool,
}

/// Runs the operator until SIGTERM or SIGINT.
///
/// # Errors
/// The operator cannot start, or must exit immediately.
pub async fn run(args: Args) -> Result<(), Fatal> {
    let stop = stop_on_signal()?;
    let reporting = Reporting { health: Health::default(), metrics: Metrics::default() };
    let address = args.http_listen;
    let listener = health::bind(address).await.map_err(|source| Fatal::Bind { address, source })?;
    let server = tokio::spawn(health::serve(listener, reporting.health.clone(), reporting.metrics.clone()));
    let client = connect().await?;
    let outcome = run_as_leader(&args, client, &reporting, stop).await;
    server.abort();
    outcome
}

fn stop_on_signal() -> Result<CancellationToken, Fatal> {
    let mut terminate = signal(SignalKind::terminate()).map_err(Fatal::Signal)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(Fatal::Signal)?;
    let stop = CancellationToken::new();
    let token = stop.clone();
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        tracing::info!("stopping");
        token.cancel();
    });
    Ok(stop)
}

async fn connect() -> Result<Client, Fatal> {
    let mut config = Config::infer().await.map_err(|error| Fatal::Client(error.into()))?;
    config.connect_timeout = Some(CONNECT_TIMEOUT);
    config.read_timeout = Some(READ_TIMEOUT);
    config.reset_reader_on_write = true;
    // An automatic retry would act on a stale observation. The next reconcile retries with a fresh one.
    config.default_retry = false;
    Client::try_from(config).map_err(|error| Fatal::Client(error.into()))
}

/// Waits for the CRD and the lease, runs the controllers, and releases the lease.
async fn run_as_leader(
    args: &Args,
    client: Client,
    reporting: &Reporting,
    stop: CancellationToken,
) -> Result<(), Fatal> {
    let scopes = scopes(args);
    let candidate = candidate(args, &client);
    let ready = async {
        wait_for_crd_in_any(&client, &scopes, reporting).await;
        // Detect the platform first, while there is no lease to renew.
        let platform = Platform {
            with_nodes: may_read_nodes(&client).await,
            assigns_ids: assigns_ids(&client, args.pod_ids).await,
        };
        (lease::acquire(client.clone(), candidate.clone()).await, platform)
    };
    let (mut held, platform) = tokio::select! {
        ready = ready => ready,
        () = stop.cancelled() => return Ok(()),
    };
    reporting.metrics.leading(true);
    let mut controllers = start(args, &client, &candidate.identity, &scopes, platform, reporting, &stop);
    let ended = tokio::select! {
        // Controllers also stop on cancellation, possibly before this is polled.
        biased;
        lost = held.keep() => Err(lost.into()),
        () = stop.cancelled() => drain(&mut controllers, &mut held).await,
        _ = controllers.join_next() => Err(Fatal::ControllerEnded),
    };
    if ended.is_ok() {
        held.release().await;
    }
    ended
}

/// Waits for the reconciles in flight while continuing to renew the lease.
async fn drain(controllers: &mut JoinSet<()>, held: &mut Held) -> Result<(), Fatal> {
    let all = async { while controllers.join_next().await.is_some() {} };
    tokio::select! {
        lost = held.keep() => Err(lost.into()),
        ended = tokio::time::timeout(DRAIN_TIMEOUT, all) => {
            if ended.is_err() {
                tracing::warn!("shutdown interrupted a reconciliation; the next leader will resume it");
            }
            Ok(())
        }
    }
}

fn start(
    args: &Args,
    client: &Client,
    identity: &str,
    scopes: &[Scope],
    Platform { with_nodes, assigns_ids }: Platform,
    reporting: &Reporting,
    stop: &CancellationToken,
) -> JoinSet<()> {
    let reporter = Reporter { controller: CONTROLLER.to_owned(), instance: Some(identity.to_owned()) };
    let recorder = Recorder::new(client.clone(), reporter.clone());
    let mut controllers = JoinSet::new();
    let (tenants, tenant_watches) = Tenants::open(client, scopes, &reporting.metrics);
    controllers.spawn(stop.clone().run_until_cancelled_owned(tenant_watches).map(drop));
    let mut clusters = Vec::new();
    for scope in scopes {
        let (stores, watches) = Stores::open(client, scope, with_nodes, reporting);
        let context = Context {
            client: client.clone(),
            stores,
            tenants: tenants.clone(),
            members: Members::new(Arc::new(TcpDial::default())),
            recorder: recorder.clone(),
            metrics: reporting.metrics.clone(),
            crash: CrashPoint::from_environment(),
            memory: Memory::default(),
            defaults: Defaults {
                cluster_domain: args.cluster_domain.clone(),
                node_image: args.node_image.clone(),
                operator_namespace: client.default_namespace().to_owned(),
                platform_assigns_ids: assigns_ids,
            },
        };
        let context = Arc::new(context);
        clusters.push((context.clone(), watches.clusters.0.clone()));
        let sweep =
            orphans::sweep(client.clone(), tenants.clone(), scope.clone(), watches.clusters.0.clone());
        controllers.spawn(stop.clone().run_until_cancelled_owned(sweep).map(drop));
        controllers.spawn(controller::run(watches, context, stop.clone()));
    }
    if args.sync {
        let setup = sync::Setup {
            client: client.clone(),
            tenants,
            metrics: reporting.metrics.clone(),
            reporter,
            scopes: scopes.to_vec(),
            import_networks: args.sync_import_networks.clone(),
            stop: stop.clone(),
        };
        controllers.spawn(sync::run(setup, clusters));
    }
    tracing::info!(?scopes, with_nodes, assigns_ids, image = args.node_image, "started controllers");
    controllers
}

fn scopes(args: &Args) -> Vec<Scope> {
    let names = args.namespaces();
    if names.is_empty() { vec![Scope::All] } else { names.into_iter().map(Scope::Namespace).collect() }
}

/// The identity is usually the pod name, so that a restarted container resumes its lease immediately.
fn candidate(args: &Args, client: &Client) -> Candidate {
    let random = || format!("registry-operator-{}", uuid::Uuid::new_v4());
    Candidate {
        namespace: args.lease_namespace.clone().unwrap_or_else(|| client.default_namespace().to_owned()),
        name: args.lease_name.clone(),
        identity: args.identity.clone().filter(|name| !name.is_empty()).unwrap_or_else(random),
    }
}

/// The CRD is cluster-wide, so one scope is enough. A namespace may have been deleted, along with the
/// permission to list in it.
async fn wait_for_crd_in_any(client: &Client, scopes: &[Scope], reporting: &Reporting) {
    select_all(scopes.iter().map(|scope| Box::pin(wait_for_crd(client, scope, reporting)))).await;
}

/// Returns once the API server lists the custom resource.
async fn wait_for_crd(client: &Client, scope: &Scope, reporting: &Reporting) {
    let clusters: Api<RegistryCluster> = scope.api(client);
    let mut logged = None;
    loop {
        // Only metadata is listed, so undecodable objects do not matter. The watch handles them individually.
        let missing = match clusters.list_metadata(&ListParams::default().limit(1)).await {
            Ok(_) => false,
            Err(error) => {
                let text = error.to_string();
                if logged.as_ref() != Some(&text) {
                    tracing::warn!(%error, "cannot list RegistryClusters; are the CRDs installed? retrying");
                    logged = Some(text);
                }
                if status_code(&error) != Some(404) {
                    sleep(CRD_RETRY).await;
                    continue;
                }
                true
            }
        };
        reporting.health.crd_found(!missing);
        reporting.metrics.crd_missing(missing);
        if !missing {
            return;
        }
        sleep(CRD_RETRY).await;
    }
}

/// Resolves `--pod-ids`. OpenShift is recognized by the API group of its security context constraints.
async fn assigns_ids(client: &Client, mode: PodIds) -> bool {
    if mode != PodIds::Auto {
        return mode == PodIds::Platform;
    }
    loop {
        match client.list_api_groups().await {
            Ok(list) => return list.groups.iter().any(|group| group.name == "security.openshift.io"),
            Err(error) if status_code(&error) == Some(403) => {
                tracing::warn!("no permission to list API groups; assuming --pod-ids=fixed");
                return false;
            }
            Err(error) => tracing::warn!(%error, "cannot list API groups; retrying"),
        }
        sleep(CRD_RETRY).await;
    }
}

/// Nodes are cluster-scoped, so an operator with only namespaced permissions must work without them.
async fn may_read_nodes(client: &Client) -> bool {
    let nodes: Api<Node> = Api::all(client.clone());
    loop {
        match nodes.list_metadata(&ListParams::default().limit(1)).await {
            Ok(_) => return true,
            Err(error) if status_code(&error) == Some(403) => {
                tracing::info!("no permission to list Nodes; inferring node failures from pod status");
                return false;
            }
            // Retry instead of guessing. The result is permanent, and no reconcile starts until all watches
            // have synced.
            Err(error) => tracing::warn!(%error, "cannot list nodes; retrying"),
        }
        sleep(CRD_RETRY).await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use tokio::time::timeout;

    use super::*;
    use crate::testing::fake_api::FakeApi;

    #[tokio::test(start_paused = true)]
    async fn stays_unready_until_the_crd_is_installed() {
        let api = FakeApi::new();
        api.refuse_next("GET registryclusters", 404);
        let client = api.client();
        let reporting = Reporting { health: Health::default(), metrics: Metrics::default() };
        let mut wait = std::pin::pin!(wait_for_crd(&client, &Scope::All, &reporting));
        assert!(timeout(CRD_RETRY / 2, &mut wait).await.is_err());
        let why = reporting.health.readiness(Instant::now()).unwrap_err();
        assert!(why.contains("install the CRDs"), "{why}");
        timeout(CRD_RETRY, wait).await.unwrap();
        assert_eq!(reporting.health.readiness(Instant::now()), Ok(()));
        assert_eq!(api.take_requests().len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn forbidden_namespace_does_not_block_the_others() {
        let api = FakeApi::new();
        // Only the first scope's request is rejected. It does not retry before the timeout.
        api.refuse_next("GET registryclusters", 403);
        let client = api.client();
        let reporting = Reporting { health: Health::default(), metrics: Metrics::default() };
        let scopes = ["gone", "there"].map(|name| Scope::Namespace(name.to_owned()));
        let wait = wait_for_crd_in_any(&client, &scopes, &reporting);
        timeout(CRD_RETRY / 2, wait).await.expect("one readable scope is enough");
    }

    #[tokio::test]
    async fn openshift_is_detected_unless_the_flag_overrides_it() {
        for (group, mode, expected) in [
            ("security.openshift.io", PodIds::Auto, true),
            ("security.openshift.io", PodIds::Fixed, false),
            ("apps", PodIds::Auto, false),
            ("apps", PodIds::Platform, true),
        ] {
            let discovery = tower::service_fn(move |_: http::Request<kube::client::Body>| async move {
                let list = serde_json::json!({ "groups": [{ "name": group, "versions": [] }] });
                http::Response::builder().body(axum::body::Body::from(list.to_string()))
            });
            assert_eq!(assigns_ids(&Client::new(discovery, "default"), mode).await, expected);
        }
    }
}
