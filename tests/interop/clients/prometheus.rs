//! Prometheus scrapes the backends that it finds with `consul_sd_configs` and `http_sd_configs`.

use std::net::SocketAddr;

use serde_json::{Value, json};
use tokio::process::Command;

use super::fixture::{Backends, Fixture, get};
use super::program::{Program, free_address, from_conda};

/// The targets whose last scrape succeeded. Each must have the given discovered labels.
async fn scraped(prometheus: SocketAddr, labels: &Value) -> Result<Backends, String> {
    let response: Value = serde_json::from_str(&get(prometheus, "/api/v1/targets").await?).unwrap();
    let targets = response["data"]["activeTargets"].as_array().unwrap();
    for target in targets {
        for (name, value) in labels.as_object().unwrap() {
            assert_eq!(&target["discoveredLabels"][name], value, "{target}");
        }
    }
    let up = targets.iter().filter(|target| target["health"] == "up");
    Ok(up.map(|target| target["labels"]["instance"].as_str().unwrap().to_owned()).collect())
}

async fn scrape_through_failover(job: impl Fn(SocketAddr) -> Value, labels: Value) {
    let prometheus = from_conda("prometheus").await;
    let (mut fixture, address) = (Fixture::start(3).await, free_address());
    let config = json!({ "global": { "scrape_interval": "2s" }, "scrape_configs": [job(fixture.consul)] });
    fixture.write("prometheus.yml", config);
    let _prometheus = Program::start(
        Command::new(prometheus)
            .current_dir(&fixture.cluster.directory)
            .arg(format!("--web.listen-address={address}")),
    );
    fixture.fail_over(async || scraped(address, &labels).await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus"]
async fn consul_sd_follows_a_leader_kill() {
    let job = |consul| {
        json!({
            "job_name": "web",
            "consul_sd_configs": [{ "server": consul, "tags": ["v1"], "refresh_interval": "1s" }],
            "relabel_configs": [{ "source_labels": ["__meta_consul_health"], "regex": "passing", "action": "keep" }],
        })
    };
    let labels = json!({
        "__meta_consul_dc": "dc1",
        "__meta_consul_service": "web",
        "__meta_consul_service_metadata_team": "shop",
        "__meta_consul_tags": ",v1,traefik.http.routers.web.rule=Path(`/whoami`),",
    });
    scrape_through_failover(job, labels).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Prometheus"]
async fn http_sd_follows_a_leader_kill() {
    let job = |consul| {
        json!({
            "job_name": "web",
            "http_sd_configs": [{ "url": format!("http://{consul}/prometheus/sd"), "refresh_interval": "1s" }],
            "relabel_configs": [{ "source_labels": ["__meta_registry_state"], "regex": "UP", "action": "keep" }],
        })
    };
    let labels = json!({ "__meta_registry_service": "web", "__meta_registry_metadata_team": "shop" });
    scrape_through_failover(job, labels).await;
}
