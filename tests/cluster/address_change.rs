//! Nodes that restart with their disks at new addresses (P/N12).

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use registry_proto::v1::{MemberHealth, MemberKind};
use registry_tests::api::leased;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::node::Node;
use registry_tests::wait;
use serde_json::{Value, json};

const TTL: Duration = Duration::from_secs(600);

/// A running cluster with one registered instance.
async fn start(nodes: usize) -> Cluster {
    let cluster = Cluster::start(Options { nodes, ..Options::mostly_idle() }).await;
    cluster.api(0).register_with_retries(&leased("before", "192.0.2.1", 80, TTL)).await;
    cluster
}

fn edit_config(path: &Path, edit: impl FnOnce(&mut Value)) {
    let mut config = serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap();
    edit(&mut config);
    std::fs::write(path, config.to_string()).unwrap();
}

/// Writes a node's addresses to the shared configuration. Running nodes do not read it again.
fn configure(cluster: &mut Cluster, index: usize) {
    let node = &mut cluster.nodes[index];
    node.set_env("REGISTRY_LISTEN", node.listen.to_string());
    edit_config(&cluster.config, |config| {
        config["cluster"]["nodes"][index] = json!({
            "node_id": node.name, "host": node.listen.to_string(),
            "client_port": node.client_port, "raft_port": node.peer_port, "http_port": node.http_port,
        });
    });
}

fn next_host(host: Ipv4Addr) -> Ipv4Addr {
    Ipv4Addr::from_bits(host.to_bits() + 10)
}

fn move_host(cluster: &mut Cluster, index: usize) {
    cluster.nodes[index].listen = next_host(cluster.nodes[index].listen);
    configure(cluster, index);
}

/// Checks that every node knows the current addresses under the original Raft IDs, and serves old and new data.
async fn assert_converged(cluster: &Cluster) {
    cluster.ready().await;
    let expected: BTreeSet<_> =
        (1_u64..).zip(&cluster.nodes).map(|(id, node)| (id, node.peer_endpoint(), node.endpoint())).collect();
    for node in &cluster.nodes {
        wait::until(&format!("{} to list the new addresses", node.name), wait::WAIT_TIMEOUT, || async {
            let members = node.api().status(true).await.map_err(|status| status.to_string())?.members;
            let listed: BTreeSet<_> = members
                .into_iter()
                .map(|member| (member.raft_id, member.peer_endpoint, member.client_endpoint))
                .collect();
            if listed == expected { Ok(()) } else { Err(format!("{listed:?}")) }
        })
        .await;
        node.api().register_with_retries(&leased(&node.name, "192.0.2.2", 80, TTL)).await;
        assert_eq!(node.api().instances("before").await.len(), 1);
    }
    wait::until("all members to be healthy", wait::WAIT_TIMEOUT, || async {
        let members = cluster.api(0).status(false).await.map_err(|status| status.to_string())?.members;
        let healthy = members.iter().filter(|member| member.health() == MemberHealth::Healthy);
        if healthy.count() == expected.len() { Ok(()) } else { Err(format!("{members:?}")) }
    })
    .await;
    let identities = cluster.members().await.into_iter().filter_map(|member| member.identity);
    let listed: BTreeSet<_> =
        identities.map(|node| (node.raft_id, node.peer_endpoint, node.client_endpoint)).collect();
    assert_eq!(listed, expected, "the admin API lists the same addresses");
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_move() {
    let mut cluster = start(3).await;
    cluster.kill_all();
    (0..3).for_each(|index| move_host(&mut cluster, index));
    cluster.start_all();
    assert_converged(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn moved_node_wins_the_election_after_a_full_restart() {
    let mut cluster = start(3).await;
    // Node 0 misses a write, so of the first two nodes to restart only the moved one can win.
    cluster.nodes[0].kill();
    cluster.api(2).register_with_retries(&leased("missed", "192.0.2.1", 80, TTL)).await;
    cluster.kill_all();
    move_host(&mut cluster, 2);
    cluster.start_node(0);
    cluster.start_node(2);
    cluster.ready().await;
    cluster.start_node(1);
    assert_converged(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_node_moves_and_returns_while_the_others_run() {
    let mut cluster = start(3).await;
    let original = cluster.nodes[2].listen;
    for host in [next_host(original), original] {
        cluster.nodes[2].kill();
        cluster.nodes[2].listen = host;
        configure(&mut cluster, 2);
        cluster.start_node(2);
        assert_converged(&cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn single_node_moves() {
    let mut cluster = start(1).await;
    cluster.kill_all();
    move_host(&mut cluster, 0);
    cluster.start_all();
    assert_converged(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_take_each_others_addresses() {
    let mut cluster = start(3).await;
    cluster.kill_all();
    let mut ports: Vec<_> = cluster.nodes.iter().map(|node| (node.client_port, node.peer_port)).collect();
    ports.rotate_left(1);
    for (index, ports) in ports.into_iter().enumerate() {
        (cluster.nodes[index].client_port, cluster.nodes[index].peer_port) = ports;
        configure(&mut cluster, index);
    }
    cluster.start_all();
    assert_converged(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_client_port_changes() {
    let mut cluster = start(3).await;
    let follower = cluster.followers().await[0];
    cluster.nodes[follower].kill();
    cluster.nodes[follower].client_port += 100;
    configure(&mut cluster, follower);
    cluster.start_node(follower);
    assert_converged(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unlisted_learner_moves_together_with_its_seed() {
    let mut cluster = start(1).await;
    let learner = cluster.add_joiner();
    cluster.start_node(learner);
    cluster.ready().await;
    cluster.kill_all();
    move_host(&mut cluster, 0);
    let (host, seed) = (cluster.nodes[0].listen, cluster.nodes[0].peer_endpoint());
    let config = cluster.directory.path().join(format!("joiner-{learner}.json"));
    edit_config(&config, |config| config["cluster"]["nodes"][0]["host"] = host.to_string().into());
    cluster.nodes[learner].listen = host;
    cluster.nodes[learner].set_env("REGISTRY_LISTEN", host.to_string());
    cluster.nodes[learner].set_env("REGISTRY_JOIN", seed);
    cluster.start_all();
    assert_converged(&cluster).await;
    assert_eq!(cluster.api(0).status(true).await.unwrap().members[learner].kind(), MemberKind::Learner);
}

#[tokio::test(flavor = "multi_thread")]
async fn moved_node_without_quorum_warns_and_is_unhealthy() {
    let mut cluster = start(3).await;
    cluster.kill_all();
    move_host(&mut cluster, 0);
    cluster.start_node(0);
    let node = &cluster.nodes[0];
    wait::until_true("a warning", wait::WAIT_TIMEOUT, || async {
        node.log_text().contains("differ from the membership")
    })
    .await;
    let own = &node.api().status(true).await.unwrap().members[0];
    assert_ne!(own.health(), MemberHealth::Healthy);
    assert!(own.detail.contains("not ready"), "{own:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_of_a_running_member_exits_and_changes_nothing() {
    let mut cluster = start(3).await;
    let dir = tempfile::tempdir().unwrap();
    let mut copy = Node::new(dir.path(), &cluster.config, 2, next_host(cluster.nodes[2].listen));
    copy.data = dir.path().join("copy");
    cluster.nodes[2].kill();
    assert!(
        Command::new("cp").arg("-r").arg(&cluster.nodes[2].data).arg(&copy.data).status().unwrap().success()
    );
    cluster.start_node(2);
    cluster.ready().await;
    edit_config(&cluster.config, |config| {
        config["cluster"]["nodes"][2]["host"] = copy.listen.to_string().into()
    });
    copy.start();
    assert_eq!(copy.exited().await.code(), Some(78));
    assert!(copy.log_text().contains("is a copy"), "{}", copy.log_text());
    assert_converged(&cluster).await;
}
