//! A node that lost its data or membership rejoins under a new Raft ID, at whichever step it crashes, and
//! never bootstraps a second cluster (P/N1, P/N3, P/N4, P/N5).

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use registry_client::Client;
use registry_proto::internal::{MemberPlace, RemoveMemberRequest};
use registry_proto::v1::Consistency;
use registry_tests::admin::{id_of, name_of};
use registry_tests::api::registration;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::node::{CRASH_POINT, Node};
use registry_tests::wait;
use registry_tests::workload::{Record, Writer, written};
use serde_json::{Value, json};

const NAMES: [&str; 3] = ["registry-node-1", "registry-node-2", "registry-node-3"];

/// Long enough for a restart, an election and the autopilot delays in sequence, on a busy machine.
const LONG: Duration = Duration::from_secs(90);

fn settings() -> Value {
    json!({ "dead_member_after": "1s", "promote_after": "200ms" })
}

/// Long election timeouts, because these tests are not about elections.
fn file() -> Value {
    json!({
        "log": { "segment_bytes": 4 << 20 },
        "raft": { "heartbeat_interval": 100, "election_timeout_min": 1000, "election_timeout_max": 2000 },
    })
}

fn options() -> Options {
    Options { settings: settings(), file: file(), ..Options::default() }
}

/// The Raft IDs of all members, including non-voters.
async fn ids(cluster: &Cluster) -> BTreeSet<u64> {
    cluster.members().await.iter().map(id_of).collect()
}

async fn id_of_node(cluster: &Cluster, name: &str) -> u64 {
    let members = cluster.members().await;
    members.iter().filter(|member| name_of(member) == name).map(id_of).max().expect("the node is a member")
}

async fn cluster_id(cluster: &Cluster) -> String {
    let leader = cluster.leader().await;
    cluster.api(leader).status(true).await.expect("the leader responds").cluster_id
}

/// Waits until exactly the three nodes are voters, are ready, belong to this cluster and have the same state.
async fn wait_until_healthy(cluster: &Cluster, cluster_id: &str) {
    wait::until("exactly three voters", LONG, || async {
        let members = cluster.members().await;
        let names: BTreeSet<&str> = members.iter().map(name_of).collect();
        let all_vote = members.iter().all(|member| member.place() == MemberPlace::Voter);
        let is_complete = members.len() == 3 && all_vote && names == BTreeSet::from(NAMES);
        if is_complete { Ok(()) } else { Err(format!("{members:?}")) }
    })
    .await;
    cluster.ready().await;
    for index in 0..3 {
        assert_eq!(cluster.api(index).status(true).await.unwrap().cluster_id, cluster_id, "node {index}");
    }
    wait_for_same_state(cluster).await;
}

/// Waits until all nodes have the same applied index, revision and state hash.
async fn wait_for_same_state(cluster: &Cluster) {
    wait::until("three nodes with one state", LONG, || async {
        let mut seen = Vec::new();
        for index in 0..3 {
            let status =
                cluster.admin(index).status_with_hash().await.map_err(|status| status.to_string())?;
            let applied = status.raft.and_then(|raft| raft.applied).map(|applied| applied.index);
            assert!(!status.state_hash.is_empty(), "the state hash is reported");
            seen.push((applied, status.revision, status.state_hash));
        }
        if seen.iter().all(|one| *one == seen[0]) { Ok(()) } else { Err(format!("{seen:?}")) }
    })
    .await;
}

async fn writer(cluster: &Cluster) -> Writer {
    let client = Client::connect(cluster.endpoints()).await.expect("the cluster responds");
    Writer::start(client, "orders", 50)
}

/// Asserts that every node has every acknowledged write.
async fn assert_nothing_lost(cluster: &Cluster, record: &Record) {
    assert!(!record.acknowledged.is_empty(), "no write was acknowledged: {:?}", record.failed);
    for index in 0..3 {
        let present = wait::until("a linearizable read", wait::WAIT_TIMEOUT, || async {
            let response = cluster.api(index).discover_at("orders", Consistency::Linearizable).await;
            response.map(|response| written(&response.instances)).map_err(|status| status.to_string())
        })
        .await;
        let lost: Vec<_> = record.acknowledged.difference(&present).collect();
        assert!(lost.is_empty(), "node {index}: acknowledged and lost: {lost:?}");
    }
}

/// Waits until this Raft ID has left the membership. Only then does the cluster rely on its replacement.
async fn wait_until_replaced(cluster: &Cluster, id: u64) {
    wait::until(&format!("member {id} to be replaced"), LONG, || async {
        let members = cluster.members().await;
        if members.iter().any(|member| id_of(member) == id) { Err(format!("{members:?}")) } else { Ok(()) }
    })
    .await;
}

/// Kills a node and applies `damage` to its data directory. Returns its Raft ID.
async fn kill_and_damage(cluster: &mut Cluster, index: usize, damage: impl Fn(&Path)) -> u64 {
    let id = id_of_node(cluster, &cluster.nodes[index].name).await;
    cluster.nodes[index].kill();
    damage(&cluster.nodes[index].data);
    id
}

/// Damages a node's data, restarts it, and waits until it has rejoined under a new Raft ID.
async fn damage_and_rejoin(cluster: &mut Cluster, index: usize, damage: impl Fn(&Path)) {
    let before = ids(cluster).await;
    let known = cluster_id(cluster).await;
    let old = kill_and_damage(cluster, index, damage).await;
    cluster.start_node(index);
    wait_until_replaced(cluster, old).await;
    wait_until_healthy(cluster, &known).await;
    let after = ids(cluster).await;
    let new: Vec<_> = after.difference(&before).collect();
    assert_eq!(new.len(), 1, "one new id: {before:?} {after:?}");
    assert!(new[0] > before.iter().max().unwrap(), "Raft IDs are never reused: {before:?} {after:?}");
}

fn delete_all(data: &Path) {
    std::fs::remove_dir_all(data).unwrap();
}

fn delete_log(data: &Path) {
    std::fs::remove_dir_all(data.join("log")).unwrap();
}

fn delete_identity(data: &Path) {
    std::fs::remove_file(data.join("identity.json")).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn any_wiped_node_rejoins_under_a_new_id() {
    let mut cluster = Cluster::start(options()).await;
    let writer = writer(&cluster).await;
    let bootstrap_node = 0;
    damage_and_rejoin(&mut cluster, bootstrap_node, delete_all).await;
    let leader = cluster.leader().await;
    damage_and_rejoin(&mut cluster, leader, delete_all).await;
    let follower = cluster.followers().await[0];
    damage_and_rejoin(&mut cluster, follower, delete_all).await;
    assert_nothing_lost(&cluster, &writer.finish().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: repeated readmissions"]
async fn node_without_its_log_or_identity_rejoins_under_a_new_id() {
    let mut cluster = Cluster::start(options()).await;
    let writer = writer(&cluster).await;
    let old_id = id_of_node(&cluster, NAMES[0]).await;
    damage_and_rejoin(&mut cluster, 0, delete_log).await;
    let aside = cluster.nodes[0].data.join(format!("lost-{old_id}"));
    assert!(aside.join("identity.json").exists(), "the remaining data is kept in {}", aside.display());
    let leader = cluster.leader().await;
    damage_and_rejoin(&mut cluster, leader, delete_identity).await;
    assert!(cluster.nodes[leader].data.join("lost-unknown/log").exists(), "the log is kept");
    let follower = cluster.followers().await[0];
    damage_and_rejoin(&mut cluster, follower, delete_log).await;
    assert_nothing_lost(&cluster, &writer.finish().await).await;
}

/// Starts a node with a crash point, waits for the crash, and restarts it.
async fn start_and_crash_at(cluster: &mut Cluster, index: usize, point: &str) {
    cluster.nodes[index].set_env(CRASH_POINT, point);
    cluster.start_node(index);
    restart_after_crash(cluster, index, point).await;
}

async fn restart_after_crash(cluster: &mut Cluster, index: usize, point: &str) {
    cluster.nodes[index].wait_for_crash_at(point).await;
    cluster.start_node(index);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: a crash at each step"]
async fn admission_survives_a_node_crash_at_each_step() {
    let mut cluster = Cluster::start(options()).await;
    let known = cluster_id(&cluster).await;
    let writer = writer(&cluster).await;
    let crash_points = ["adopt-stored", "called", "raft-built", "first-entry", "joined-stored"];
    for (round, point) in crash_points.into_iter().enumerate() {
        let index = round % 3;
        let old = kill_and_damage(&mut cluster, index, delete_all).await;
        start_and_crash_at(&mut cluster, index, point).await;
        wait_until_replaced(&cluster, old).await;
        wait_until_healthy(&cluster, &known).await;
    }
    assert_nothing_lost(&cluster, &writer.finish().await).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: repeated readmissions"]
async fn reset_survives_a_crash_at_each_step() {
    let mut cluster = Cluster::start(options()).await;
    let known = cluster_id(&cluster).await;
    let crash_points = ["aside-data-moved", "aside-log-moved", "aside-identity-kept", "anew-stored"];
    for (round, point) in crash_points.into_iter().enumerate() {
        let index = round % 3;
        let damage = if round % 2 == 0 { delete_log } else { delete_identity };
        let old = kill_and_damage(&mut cluster, index, damage).await;
        start_and_crash_at(&mut cluster, index, point).await;
        wait_until_replaced(&cluster, old).await;
        wait_until_healthy(&cluster, &known).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: a crash at each step"]
async fn admission_survives_a_leader_crash_at_each_step() {
    let mut cluster = Cluster::start(options()).await;
    let known = cluster_id(&cluster).await;
    let crash_points = ["member-added", "node-adopted", "learner-added", "voters-changed", "member-buried"];
    for (round, point) in crash_points.into_iter().enumerate() {
        let index = round % 3;
        cluster.nodes[index].stop().await;
        cluster.nodes[index].set_env(CRASH_POINT, point);
        cluster.start_node(index);
        cluster.nodes[index].ready().await;
        transfer_leadership(&cluster, index).await;
        let lost = (index + 1) % 3;
        let old = kill_and_damage(&mut cluster, lost, delete_all).await;
        cluster.start_node(lost);
        restart_after_crash(&mut cluster, index, point).await;
        wait_until_replaced(&cluster, old).await;
        wait_until_healthy(&cluster, &known).await;
    }
}

/// Transfers leadership to a node.
async fn transfer_leadership(cluster: &Cluster, index: usize) {
    let id = id_of_node(cluster, NAMES[index]).await;
    wait::until("leadership to move", LONG, || async {
        let moved = cluster.at_leader("a leader", |admin| async move { admin.transfer(id).await }).await;
        let leader = cluster.leader().await;
        if leader == index { Ok(()) } else { Err(format!("{moved:?}; {leader} leads")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: a crash at each step"]
async fn bootstrap_survives_a_crash_at_each_step() {
    let mut cluster = Cluster::prepare(options()).await;
    let bootstrap_node =
        ["places-offered", "founder-prepared", "raft-built", "initialized"].map(|point| (0, point));
    let other = ["offer-stored", "called", "first-entry", "joined-stored"].map(|point| (1, point));
    for (index, point) in bootstrap_node.into_iter().chain(other) {
        cluster.nodes[index].set_env(CRASH_POINT, point);
        cluster.start_all();
        restart_after_crash(&mut cluster, index, point).await;
        cluster.ready().await;
        let known = cluster_id(&cluster).await;
        wait_until_healthy(&cluster, &known).await;
        assert_eq!(ids(&cluster).await, BTreeSet::from([1, 2, 3]), "{point}");
        cluster.kill_all();
        for node in &cluster.nodes {
            delete_all(&node.data);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_removed_while_down_rejoin_as_new_members() {
    let mut cluster = Cluster::start(Options { nodes: 5, ..options() }).await;
    let known = cluster_id(&cluster).await;
    let followers = cluster.followers().await;
    let dead = [followers[0], followers[1]];
    let mut old = Vec::new();
    for index in dead {
        old.push(id_of_node(&cluster, &cluster.nodes[index].name).await);
        cluster.nodes[index].kill();
    }
    wait::until("the dead nodes to be removed", LONG, || async {
        let left = ids(&cluster).await;
        if old.iter().any(|id| left.contains(id)) { Err(format!("{left:?}")) } else { Ok(()) }
    })
    .await;
    // One of them crashes again after it has stored its removal.
    cluster.start_node(dead[1]);
    start_and_crash_at(&mut cluster, dead[0], "removal-stored").await;
    wait::until("five voters", LONG, || async {
        let members = cluster.members().await;
        let votes = members.iter().filter(|member| member.place() == MemberPlace::Voter).count();
        if members.len() == 5 && votes == 5 { Ok(()) } else { Err(format!("{members:?}")) }
    })
    .await;
    cluster.ready().await;
    for (index, old) in dead.into_iter().zip(old) {
        let node = &cluster.nodes[index];
        assert!(id_of_node(&cluster, &node.name).await > 5, "a new id");
        assert!(node.data.join(format!("removed-{old}/identity.json")).exists(), "the old data is kept");
        assert_eq!(cluster.api(index).status(true).await.unwrap().cluster_id, known);
    }
}

/// An extra node with its own configuration file, set to join the cluster.
fn extra_node(cluster: &Cluster, name: &str, number: u16) -> Node {
    let dir = cluster.directory.path().join(format!("beside-{number}"));
    std::fs::create_dir_all(&dir).unwrap();
    let listen = cluster.nodes[0].listen;
    let config = dir.join("cluster.json");
    let mut node = Node::new(&dir, &config, 0, listen);
    node.name = name.to_owned();
    (node.client_port, node.peer_port, node.http_port) = (8180 + number, 9280 + number, 9380 + number);
    let own = json!({ "node_id": name, "host": listen.to_string(), "client_port": node.client_port,
                      "raft_port": node.peer_port, "http_port": node.http_port });
    let file = json!({
        "cluster": { "nodes": [own] },
        "raft": file()["raft"],
        "log": { "segment_bytes": 4 << 20 },
    });
    std::fs::write(&config, file.to_string()).unwrap();
    let seeds: Vec<_> = cluster.nodes.iter().map(|node| format!("{listen}:{}", node.peer_port)).collect();
    node.set_env("REGISTRY_JOIN", seeds.join(","));
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_node_is_rejected_until_the_original_dies() {
    let mut cluster = Cluster::start(options()).await;
    let known = cluster_id(&cluster).await;
    let before = ids(&cluster).await;
    let mut second = extra_node(&cluster, NAMES[2], 1);
    second.start();
    second.wait_until_unready_with("is already running as member 3").await;
    assert!(second.http("/livez").await.is_ok());
    assert_eq!(ids(&cluster).await, before, "no member was admitted");
    // The original node keeps working.
    cluster.api(2).register_with_retries(&registration("orders", "127.0.0.1", 1)).await;

    cluster.nodes[2].kill();
    second.ready().await;
    wait::until("the duplicate to replace the original", LONG, || async {
        let members = cluster.members().await;
        let votes = members.iter().all(|member| member.place() == MemberPlace::Voter);
        let new = members.iter().filter(|member| name_of(member) == NAMES[2]).all(|one| id_of(one) > 3);
        if members.len() == 3 && votes && new { Ok(()) } else { Err(format!("{members:?}")) }
    })
    .await;
    assert_eq!(second.api().status(true).await.unwrap().cluster_id, known);
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_node_waits_for_a_cluster_and_never_bootstraps() {
    let mut cluster = Cluster::prepare(options()).await;
    let mut joiner = extra_node(&cluster, "registry-node-4", 4);
    joiner.start();
    joiner.wait_until_unready_with("waiting for a leader of the cluster").await;
    cluster.start_all();
    cluster.ready().await;
    joiner.ready().await;
    let known = cluster_id(&cluster).await;
    assert_eq!(joiner.api().status(true).await.unwrap().cluster_id, known);
    let role = |members: &[registry_proto::internal::MemberStatus]| {
        members.iter().find(|member| name_of(member) == "registry-node-4").map(|member| member.place())
    };
    assert_eq!(role(&cluster.members().await), Some(MemberPlace::Learner), "the voter target is three");

    // After a manual removal, the node rejoins as a new member, because autopilot owns the membership.
    let id = id_of_node(&cluster, "registry-node-4").await;
    let removed = cluster.at_leader("the leader to remove a member", |admin| async move {
        admin.remove(RemoveMemberRequest { raft_ids: vec![id], ..Default::default() }).await
    });
    removed.await.expect("the removal succeeds");
    wait::until("the node to rejoin under a new ID", LONG, || async {
        let now = cluster.members().await;
        let new = now.iter().find(|member| name_of(member) == "registry-node-4").map(id_of);
        if new.is_some_and(|new| new > id) { Ok(()) } else { Err(format!("{now:?}")) }
    })
    .await;
    joiner.ready().await;
}
