//! Two replicas of the Spring Cloud Consul application in `tests/interop/clients/spring`.
//!
//! Each has its own network namespace, like a pod, so both use the default port and the same default service ID.
//! The only settings are the application name and the address of Consul.

use std::net::{Ipv4Addr, SocketAddr};

use registry_proto::v1;
use registry_tests::binaries::binaries;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::repository::root;
use registry_tests::wait::{self, WAIT_TIMEOUT};
use serde_json::{Value, json};
use tokio::process::Command;

use super::fixture::{balance, get};
use super::program::{Program, output};

const BUILD: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/spring");
const ISOLATED: &str = "REGISTRY_TEST_ISOLATED";
const BRIDGE: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 1);
const HOSTS: [&str; 2] = ["10.99.0.2", "10.99.0.3"];

/// Builds the programs, then runs this module's test again in namespaces without an outside network.
async fn rerun_isolated() {
    let source = root().join("tests/interop/clients/spring");
    output(Command::new("mvn").current_dir(source).args([
        "-B",
        "-q",
        "package",
        &format!("-Doutput={BUILD}"),
    ]))
    .await;
    let script = format!(
        "ip link set lo up
         ip link add pods up type bridge
         ip address add {BRIDGE}/24 dev pods
         exec \"$0\" --ignored clients::spring::"
    );
    let mut command = Command::new("unshare");
    command.args(["--net", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", &script]);
    command.arg(std::env::current_exe().unwrap()).env(ISOLATED, "1");
    let report = output(command.env("REGISTRY_TEST_BINARIES", binaries().registry.parent().unwrap())).await;
    assert!(report.contains("1 passed"), "{report}");
}

fn start_replica(host: &str, consul: SocketAddr) -> Program {
    let script = format!(
        "ip link set lo up
         ip link add eth0 up type veth peer name pod$$ netns $PPID
         ip address add {host}/24 dev eth0
         nsenter --net --target $PPID ip link set pod$$ master pods up
         exec java -XX:TieredStopAtLevel=1 -XX:-UsePerfData -Djava.io.tmpdir=. -jar orders.jar \"$@\""
    );
    Program::start(
        Command::new("unshare")
            .current_dir(BUILD)
            .args(["--net", "sh", "-ec", &script, "sh", "--spring.application.name=orders"])
            .arg(format!("--spring.cloud.consul.host={}", consul.ip()))
            .arg(format!("--spring.cloud.consul.port={}", consul.port())),
    )
}

/// Waits until exactly these replicas pass their checks, and asserts that each of them discovers all.
async fn expect_replicas(consul: SocketAddr, hosts: &[&str]) {
    let entries = wait::until(&format!("{hosts:?} to pass"), 5 * WAIT_TIMEOUT, || async {
        let body = get(consul, "/v1/health/service/orders?passing").await?;
        let entries: Vec<Value> = serde_json::from_str(&body).unwrap();
        if entries.len() == hosts.len() { Ok(entries) } else { Err(body) }
    })
    .await;
    assert!(entries.iter().all(|entry| entry["Service"]["ID"] == "orders"), "{entries:?}");
    for host in hosts {
        let replica = SocketAddr::new(host.parse().unwrap(), 8080);
        assert_eq!(get(replica, "/replicas").await, Ok(json!(hosts).to_string()));
        get(replica, "/actuator/health").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root, Maven and a JDK"]
async fn replicas_with_one_service_id_survive_a_leader_kill() {
    if std::env::var_os(ISOLATED).is_none() {
        return rerun_isolated().await;
    }
    let mut cluster = Cluster::prepare(Options { listeners: true, ..Options::default() }).await;
    for node in &mut cluster.nodes {
        node.set_env("REGISTRY_CHECKS__ALLOWED_NETWORKS", "private");
    }
    cluster.start_all();
    cluster.ready().await;
    let consul = balance(&cluster, BRIDGE).await;
    let [_first, mut second] = HOSTS.map(|host| start_replica(host, consul));
    expect_replicas(consul, &HOSTS).await;

    let client = cluster.client().await;
    let first_revision = async || {
        let request = v1::ServiceDiscoveryRequest { service_name: "orders".into(), ..Default::default() };
        let instances = client.discover(request).await.unwrap().instances;
        instances.iter().find(|instance| instance.host == HOSTS[0]).unwrap().revision
    };
    let before = first_revision().await;
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill();
    expect_replicas(consul, &HOSTS).await;

    second.terminate().await;
    expect_replicas(consul, &HOSTS[..1]).await;
    let _replacement = start_replica("10.99.0.4", consul);
    expect_replicas(consul, &[HOSTS[0], "10.99.0.4"]).await;
    assert_eq!(first_revision().await, before, "the first replica changed");
}
