//! The mass-expiry guard during deployments (P/L6). Each replica is a `registryctl register --keep` process.
//! The hold time is the default five minutes, so a wrongly protected instance outlasts every wait here.

use std::ops::Range;
use std::process::Stdio;
use std::time::Duration;

use registry_proto::v1;
use registry_tests::binaries::binaries;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::owners::Owners;
use registry_tests::wait;
use tokio::process::{Child, Command};
use tokio::time::sleep;

const TTL: Duration = Duration::from_secs(6);

/// Starts one replica per port and waits for the registrations. Dropping a replica sends it SIGKILL.
async fn replicas(cluster: &Cluster, service: &str, ports: Range<u32>) -> Vec<Child> {
    let start = |port: u32| {
        Command::new(&binaries().registryctl)
            .args(["register", service, "--keep", "--host=127.0.0.1"])
            .args([format!("--port={port}"), format!("--ttl={}s", TTL.as_secs())])
            .env("REGISTRY_ENDPOINTS", cluster.endpoints().join(","))
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .expect("registryctl starts")
    };
    let children = ports.clone().map(start).collect();
    until(cluster, service, |all| ports.clone().all(|port| all.iter().any(|found| found.port == port))).await;
    children
}

async fn until(cluster: &Cluster, service: &str, condition: impl Fn(&[v1::Instance]) -> bool) {
    let api = cluster.api(0);
    wait::until(&format!("the instances of {service}"), wait::WAIT_TIMEOUT, || async {
        let all = api.instances(service).await;
        condition(&all).then_some(()).ok_or(format!("{} of {} protected", protected(&all), all.len()))
    })
    .await;
}

async fn until_only(cluster: &Cluster, service: &str, ports: Range<u32>) {
    until(cluster, service, |all| {
        all.len() == ports.len() && all.iter().all(|found| ports.contains(&found.port))
    })
    .await;
}

fn protected(instances: &[v1::Instance]) -> usize {
    instances.iter().filter(|instance| instance.protection.is_some()).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn replaced_instances_expire_but_cut_off_ones_stay_protected() {
    // A failover would make the leases of the crash loop eligible for protection.
    let mut options = Options::default();
    options.file["raft"] = serde_json::json!({ "election_timeout_min": "2s", "election_timeout_max": "3s" });
    let cluster = &Cluster::start(options).await;
    let scale_down = async {
        let old = replicas(cluster, "scale-down", 1..9).await;
        sleep(TTL / 2).await;
        let _new = replicas(cluster, "scale-down", 9..12).await;
        drop(old);
        until_only(cluster, "scale-down", 9..12).await;
    };
    let recreate = async {
        let old = replicas(cluster, "recreate", 1..7).await;
        sleep(TTL * 2 / 3).await;
        drop(old);
        until(cluster, "recreate", |all| protected(all) == 6).await;
        let _new = replicas(cluster, "recreate", 7..13).await;
        until_only(cluster, "recreate", 7..13).await;
    };
    let crash_loop = async {
        for port in 1..11 {
            let _replica = replicas(cluster, "crash-loop", port..port + 1).await;
            sleep(TTL * 2 / 15).await;
        }
        let _stable = replicas(cluster, "crash-loop", 11..12).await;
        until_only(cluster, "crash-loop", 11..12).await;
    };
    let outage = async {
        let owners = Owners::start(&[cluster.api(0), cluster.api(1)], "outage", 1..201, TTL).await;
        sleep(TTL * 2 / 3).await;
        owners.die();
        let _new = replicas(cluster, "outage", 201..202).await;
        until(cluster, "outage", |all| protected(all) == 200).await;
        sleep(TTL).await;
        assert_eq!(protected(&cluster.api(0).instances("outage").await), 200);
    };
    tokio::join!(scale_down, recreate, crash_loop, outage);
}
