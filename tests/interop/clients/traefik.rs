//! Traefik's Consul Catalog provider, with its routing rule in a service tag.

use tokio::process::Command;

use super::fixture::{Fixture, routed};
use super::program::{Program, free_address, from_conda};

async fn route_through_failover(provider_flags: &[&str]) {
    let traefik = from_conda("traefik").await;
    let (mut fixture, proxy) = (Fixture::start(3).await, free_address());
    let _traefik = Program::start(
        Command::new(traefik)
            .args(["--global.checkNewVersion=false", "--global.sendAnonymousUsage=false"])
            .arg(format!("--entryPoints.web.address={proxy}"))
            .arg(format!("--providers.consulCatalog.endpoint.address={}", fixture.consul))
            .args(provider_flags),
    );
    fixture.fail_over(async || routed(proxy, 12).await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Traefik"]
async fn polling_provider_fails_no_request_during_a_leader_kill() {
    route_through_failover(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Traefik"]
async fn watching_provider_fails_no_request_during_a_leader_kill() {
    route_through_failover(&["--providers.consulCatalog.watch=true"]).await;
}
