//! The operator put together: client, health, lease, controllers, and an orderly end.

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

/// Longest time for a connection to the API server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest silence of the API server while it answers; watches deliver a bookmark every minute.
const READ_TIMEOUT: Duration = Duration::from_secs(120);

/// Time between looks for the CRD.
const CRD_RETRY: Duration = Duration::from_secs(2);

/// Longest time for reconciles under way after SIGTERM: within the grace period of 30 s.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

/// Why the operator ends, other than because it was asked to.
#[derive(Debug, thiserror::Error)]
pub enum Fatal {
    /// The HTTP port cannot be bound.
    #[error("cannot listen on {address}: {source}")]
    Bind {
        /// As configured.
        address: std::net::SocketAddr,
        /// What the system said.
        source: std::io::Error,
    },
    /// No way to the API server is configured.
    #[error("cannot reach Kubernetes: {0}")]
    Client(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// Signals cannot be caught.
    #[error("cannot install signal handlers: {0}")]
    Signal(#[source] std::io::Error),
    /// Another operator is at work, or nobody can know.
    #[error(transparent)]
    Lost(#[from] Lost),
    /// A controller ended by itself.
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

/// Runs until SIGTERM or SIGINT.
///
/// # Errors
/// It cannot start, or has to end at once.
pub async fn run(args: Args) -> Result<(), Fatal> {
    let stop = stop_on_signal()?;
    let reporting = Reporting { health: Health::default(), metrics: Metrics::default() };
    let address = args.http_listen;
    let listener = health::bind(address).await.map_err(|source| Fatal::Bind { address, source })?;
    let server = tokio::spawn(health::serve(listener, reporting.health.clone(), reporting.metrics.clone()));
    let client = connect().await?;
    let outcome = work(&args, client, &reporting, stop).await;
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
    // What the client repeats by itself was decided from a look of long ago. Whoever asks tries again anew.
    config.default_retry = false;
    Client::try_from(config).map_err(|error| Fatal::Client(error.into()))
}

/// Waits for the CRD and the lease, works, and gives the lease back.
async fn work(
    args: &Args,
    client: Client,
    reporting: &Reporting,
    stop: CancellationToken,
) -> Result<(), Fatal> {
    let scopes = scopes(args);
    let candidate = candidate(args, &client);
    let ready = async {
        wait_for_crd_in_any(&client, &scopes, reporting).await;
        // Before there is a lease to be kept.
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
        // Controllers end when they are told to, perhaps before this is polled.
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

/// Lets reconciles under way end while the lease is still ours.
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
        let sweep = orphans::sweep(context.clone(), scope.clone(), watches.clusters.0.clone());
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

/// The name of the pod, where it is given: a restarted container goes on with its lease at once.
fn candidate(args: &Args, client: &Client) -> Candidate {
    let random = || format!("registry-operator-{}", uuid::Uuid::new_v4());
    Candidate {
        namespace: args.lease_namespace.clone().unwrap_or_else(|| client.default_namespace().to_owned()),
        name: args.lease_name.clone(),
        identity: args.identity.clone().filter(|name| !name.is_empty()).unwrap_or_else(random),
    }
}

/// There is one CRD for all namespaces. One of them may be gone, and the right to look there with it.
async fn wait_for_crd_in_any(client: &Client, scopes: &[Scope], reporting: &Reporting) {
    select_all(scopes.iter().map(|scope| Box::pin(wait_for_crd(client, scope, reporting)))).await;
}

/// Returns once the API server lists the custom resource.
async fn wait_for_crd(client: &Client, scope: &Scope, reporting: &Reporting) {
    let clusters: Api<RegistryCluster> = scope.api(client);
    let mut told = None;
    loop {
        // Objects that cannot be read are no matter here: the watch takes each by itself.
        let missing = match clusters.list_metadata(&ListParams::default().limit(1)).await {
            Ok(_) => false,
            Err(error) => {
                let text = error.to_string();
                if told.as_ref() != Some(&text) {
                    tracing::warn!(%error, "cannot list RegistryClusters; are the CRDs installed? retrying");
                    told = Some(text);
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

/// Machines are no object of a namespace: an operator with rights in one namespace does without them.
async fn may_read_nodes(client: &Client) -> bool {
    let nodes: Api<Node> = Api::all(client.clone());
    loop {
        match nodes.list_metadata(&ListParams::default().limit(1)).await {
            Ok(_) => return true,
            Err(error) if status_code(&error) == Some(403) => {
                tracing::info!("no permission to list Nodes; inferring node failures from pod status");
                return false;
            }
            // A guess would be wrong for good: no cluster is looked after before all watches have begun.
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
    async fn it_is_not_ready_and_waits_until_the_api_server_knows_the_custom_resource() {
        let api = FakeApi::new();
        api.refuse_next("GET registryclusters", 404);
        let client = api.client();
        let reporting = Reporting { health: Health::default(), metrics: Metrics::default() };
        let mut waits = std::pin::pin!(wait_for_crd(&client, &Scope::All, &reporting));
        assert!(timeout(CRD_RETRY / 2, &mut waits).await.is_err());
        let why = reporting.health.readiness(Instant::now()).unwrap_err();
        assert!(why.contains("install the CRDs"), "{why}");
        timeout(CRD_RETRY, waits).await.unwrap();
        assert_eq!(reporting.health.readiness(Instant::now()), Ok(()));
        assert_eq!(api.take_requests().len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_namespace_that_may_not_be_read_keeps_nobody_from_the_others() {
        let api = FakeApi::new();
        // The first to ask is refused as often as it asks meanwhile.
        api.refuse_next("GET registryclusters", 403);
        let client = api.client();
        let reporting = Reporting { health: Health::default(), metrics: Metrics::default() };
        let scopes = ["gone", "there"].map(|name| Scope::Namespace(name.to_owned()));
        let waits = wait_for_crd_in_any(&client, &scopes, &reporting);
        timeout(CRD_RETRY / 2, waits).await.expect("one of two is enough");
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
