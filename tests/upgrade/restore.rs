//! Running clients of every version follow a restore without help.

use std::fs::{self, File};
use std::time::Duration;

use registry_proto::v1::InstanceState;
use registry_tests::api::leased;
use registry_tests::backup::{command, ctl, destroy, offline, options, start_voters, succeeds};
use registry_tests::cluster::Cluster;
use registry_tests::wait::{self, WAIT_TIMEOUT};
use tokio::process::Child;

use crate::support::{self, Version, permanent};

/// Longer than the 30 s for which clients ignore a new cluster, so that expiry cannot hide a stale record.
const TTL: Duration = Duration::from_secs(60);

fn versions() -> impl Iterator<Item = Version> {
    Version::released().chain([Version::New])
}

/// Runs `registryctl`, a client of that version's library, with its output in the file `name`.
fn spawn(cluster: &Cluster, version: Version, name: &str, arguments: &str) -> Child {
    let output = File::create(cluster.directory.path().join(name)).unwrap();
    command(cluster, &version.binary("registryctl"), arguments).stdout(output).spawn().unwrap()
}

async fn keep(cluster: &Cluster, version: Version, role: &str, zone: &str) -> Child {
    let id = format!("{}-{role}", version.name());
    let arguments = format!("register orders --host h --port 1 --keep --ttl {TTL:?} --id {id} --zone {zone}");
    let child = spawn(cluster, version, &id, &arguments);
    wait::until_true(&id, WAIT_TIMEOUT, || async {
        cluster
            .api(0)
            .instances("orders")
            .await
            .iter()
            .any(|found| found.instance_id == id && found.zone == zone)
    })
    .await;
    child
}

async fn orders(cluster: &Cluster) -> Vec<(String, String, i32)> {
    let instances = cluster.api(0).instances("orders").await;
    instances.into_iter().map(|instance| (instance.instance_id, instance.zone, instance.state)).collect()
}

#[tokio::test]
#[ignore = "needs the released binaries; use tests/upgrade/run"]
async fn running_clients_resynchronize_and_register_again() {
    let mut cluster = Cluster::start(options(3)).await;
    let client = cluster.client().await;
    let cache = client.cache("orders");
    let updated = client.keep_registered(leased("orders", "updated", 1, TTL)).await.unwrap();
    let mut processes = Vec::new();
    for version in versions() {
        processes.push(spawn(
            &cluster,
            version,
            &format!("{}-watch", version.name()),
            "watch orders -o name",
        ));
        processes.push(keep(&cluster, version, "unchanged", "before").await);
        keep(&cluster, version, "restarted", "before").await.kill().await.unwrap();
    }
    succeeds(&mut ctl(&cluster, "backup save file")).await;

    updated.set_state(InstanceState::Down).await.unwrap();
    for version in versions() {
        processes.push(keep(&cluster, version, "restarted", "after").await);
        processes.push(keep(&cluster, version, "added", "after").await);
    }
    let expected = orders(&cluster).await;
    cluster.api(0).register_with_retries(&permanent("orders", "lost")).await;
    wait::until_true("the cache", WAIT_TIMEOUT, || async { cache.view().len() == expected.len() + 1 }).await;

    destroy(&mut cluster, 0..3);
    succeeds(&mut offline(&cluster, 0, "restore file")).await;
    start_voters(&mut cluster).await;
    wait::until("all owners to register again", 2 * WAIT_TIMEOUT, || async {
        let found = orders(&cluster).await;
        if found == expected && cache.view().len() == expected.len() { Ok(()) } else { Err(found) }
    })
    .await;
    cluster.api(0).register_with_retries(&permanent("orders", "marker")).await;
    for version in versions() {
        let name = &format!("{}-watch", version.name());
        let output = cluster.directory.path().join(name);
        wait::until_true(name, WAIT_TIMEOUT, || async {
            fs::read_to_string(&output).unwrap().contains("marker")
        })
        .await;
    }
    assert!(processes.iter_mut().all(|process| process.try_wait().unwrap().is_none()));
}

#[tokio::test]
#[ignore = "needs the released binaries; use tests/upgrade/run"]
async fn survivor_of_a_released_cluster_can_be_recovered() {
    for old in Version::released() {
        let mut cluster = support::start(&[old; 3]).await;
        cluster.api(0).register_with_retries(&permanent("orders", "kept")).await;
        let before = cluster.api(1).instances("orders").await;
        cluster.kill_all();
        succeeds(&mut offline(&cluster, 1, "recover --yes")).await;
        support::launch(&mut cluster.nodes[1], Version::New);
        cluster.ready().await;
        assert_eq!(cluster.api(1).instances("orders").await, before);
    }
}
