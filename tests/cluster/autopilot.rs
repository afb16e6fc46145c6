//! Autopilot's handling of members that crash, freeze or flap: when they are marked DEAD and when they are
//! removed (P/N6).

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use registry_client::Client;
use registry_proto::v1::{self, MemberHealth};
use registry_tests::api::registration;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::slots::Share;
use registry_tests::timing::assert_not_before;
use registry_tests::wait;
use rustix::process::Signal;
use serde_json::json;

/// The shortest `dead_member_after` that allows for 30 probes.
const DEAD_AFTER: Duration = Duration::from_secs(3);

fn options(nodes: usize, dead_after: Duration) -> Options {
    let settings = json!({ "dead_member_after": format!("{}ms", dead_after.as_millis()) });
    let share = if nodes > 3 { Share::Half } else { Share::Quarter };
    Options { nodes, settings, share, ..Options::default() }
}

/// The leader's view of the members, queried through node `via`.
async fn members(cluster: &Cluster, via: usize) -> Result<Vec<v1::Member>, String> {
    let status = cluster.api(via).status(false).await.map_err(|status| status.to_string())?;
    match status.source() {
        v1::StatusSource::Leader => Ok(status.members),
        _ => Err("there is no leader".to_owned()),
    }
}

/// Waits until the leader reports node `index` with this health, queried through node `via`.
async fn wait_for_health(cluster: &Cluster, via: usize, index: usize, health: MemberHealth) -> v1::Member {
    let name = cluster.nodes[index].name.clone();
    wait::until(&format!("{name} to be {health:?}"), wait::WAIT_TIMEOUT, || async {
        let all = members(cluster, via).await?;
        let member = all.into_iter().find(|member| member.node_id == name).ok_or("not a member")?;
        if member.health() == health { Ok(member) } else { Err(format!("{member:?}")) }
    })
    .await
}

async fn voters(cluster: &Cluster, via: usize) -> Result<BTreeSet<u64>, String> {
    let status = cluster.api(via).status(true).await.map_err(|status| status.to_string())?;
    match status.voter_sets.as_slice() {
        [set] => Ok(set.raft_ids.iter().copied().collect()),
        sets => Err(format!("{sets:?}")),
    }
}

async fn write(cluster: &Cluster, via: usize, port: u32) {
    wait::until("a write", wait::WAIT_TIMEOUT, || async {
        let response = cluster.api(via).register(registration("orders", "127.0.0.1", port)).await;
        response.map(|_| ()).map_err(|status| status.to_string())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_two_dead_voters_of_five_restores_fault_tolerance() {
    let mut cluster = Cluster::start(options(5, DEAD_AFTER)).await;
    let dead: Vec<usize> = cluster.followers().await.into_iter().take(2).collect();
    let killed = Instant::now();
    for index in &dead {
        cluster.nodes[*index].kill();
    }
    let alive: Vec<usize> = (0..5).filter(|index| !dead.contains(index)).collect();
    for index in &alive {
        wait::until("the dead voters to be removed", wait::WAIT_TIMEOUT, || async {
            let left = voters(&cluster, *index).await?;
            let is_alive = |id: &u64| usize::try_from(*id).is_ok_and(|id| alive.contains(&(id - 1)));
            if left.len() == 3 && left.iter().all(is_alive) { Ok(()) } else { Err(format!("{left:?}")) }
        })
        .await;
    }
    assert_not_before("the removal", killed.elapsed(), DEAD_AFTER);
    println!("removed {} ms after the kill", killed.elapsed().as_millis());
    write(&cluster, alive[0], 1).await;

    // Three voters tolerate the loss of the leader. Five voters with two dead would not.
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill();
    let survivors: Vec<usize> = alive.into_iter().filter(|index| *index != leader).collect();
    write(&cluster, survivors[0], 2).await;
    let kept = voters(&cluster, survivors[0]).await.expect("one set of voters");
    assert_eq!(kept.len(), 3, "three voters never shrink to two");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: waits for a member to be declared dead"]
async fn dead_voter_of_three_is_unlisted_but_keeps_its_vote() {
    let cluster = Cluster::start(options(3, DEAD_AFTER)).await;
    let followers = cluster.followers().await;
    let (lost, other) = (followers[0], followers[1]);
    let endpoint = cluster.nodes[lost].endpoint();
    let client = Client::builder().seeds(cluster.endpoints()).build().expect("endpoints");
    let is_connected = || client.connected_endpoints().contains(&endpoint);
    wait::until_true("the client to know all nodes", wait::WAIT_TIMEOUT, || async {
        client.connected_endpoints().len() == 3
    })
    .await;
    let before = wait_for_health(&cluster, other, lost, MemberHealth::Healthy).await;
    let ids = voters(&cluster, other).await.expect("one set of voters");

    cluster.nodes[lost].signal(Signal::STOP);
    let silent = Instant::now();
    let dead = wait_for_health(&cluster, other, lost, MemberHealth::Dead).await;
    assert_not_before("the DEAD status", silent.elapsed(), DEAD_AFTER);
    assert!(dead.detail.contains("no response"), "{dead:?}");
    assert_eq!(dead.kind(), v1::MemberKind::Voter);
    wait::until("the leader's metrics to report the dead member", wait::WAIT_TIMEOUT, || async {
        let leader = &cluster.nodes[cluster.leader().await];
        let dead = leader.metric("registry_member_dead").await;
        let failures = leader.metric("registry_member_probe_failures_total").await;
        let divergence = leader.metric("registry_state_divergence").await;
        match (dead, failures, divergence) {
            (Some(1.0), Some(30.0..), Some(0.0)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    wait::until_true("the client to drop the dead node", wait::WAIT_TIMEOUT, || async { !is_connected() })
        .await;

    // The voter is never removed. Check that for three times `dead_member_after`.
    let until = Instant::now() + 3 * DEAD_AFTER;
    while Instant::now() < until {
        assert_eq!(voters(&cluster, other).await.expect("one set of voters"), ids);
        write(&cluster, other, 7).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    cluster.nodes[lost].signal(Signal::CONT);
    let back = wait_for_health(&cluster, other, lost, MemberHealth::Healthy).await;
    assert_eq!(back.raft_id, before.raft_id, "the node keeps its Raft ID");
    wait::until_true("the client to reconnect to the node", wait::WAIT_TIMEOUT, || async { is_connected() })
        .await;
    cluster.caught_up(lost).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: freezes the cluster for a minute"]
async fn cluster_wide_freeze_marks_no_member_dead() {
    // Five nodes, so that autopilot could remove two. The freeze lasts six times `dead_member_after`.
    let dead_after = Duration::from_secs(10);
    let cluster = Cluster::start(options(5, dead_after)).await;
    let leader = cluster.leader().await;
    let ids = voters(&cluster, leader).await.expect("one set of voters");
    for index in 0..5 {
        wait_for_health(&cluster, leader, index, MemberHealth::Healthy).await;
    }
    cluster.freeze();
    tokio::time::sleep(Duration::from_secs(60)).await;
    // Wake only the leader, twice. In total it sees four silent members for longer than `dead_member_after`,
    // but never for that long without being paused itself.
    for _ in 0..2 {
        cluster.nodes[leader].signal(Signal::STOP);
        tokio::time::sleep(Duration::from_secs(2)).await;
        cluster.nodes[leader].signal(Signal::CONT);
        tokio::time::sleep(dead_after * 6 / 10).await;
    }
    cluster.thaw();

    for index in 0..5 {
        wait_for_health(&cluster, leader, index, MemberHealth::Healthy).await;
    }
    write(&cluster, leader, 1).await;
    let until = Instant::now() + dead_after;
    while Instant::now() < until {
        assert_eq!(voters(&cluster, leader).await.expect("one set of voters"), ids);
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    for node in &cluster.nodes {
        assert!(!node.log_text().contains("marking it DEAD"), "{} marked a member DEAD", node.name);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: repeated restarts"]
async fn flapping_node_is_neither_removed_nor_readmitted() {
    let cluster = Cluster::start(options(5, DEAD_AFTER)).await;
    let flapping = cluster.followers().await[0];
    let via = cluster.leader().await;
    let ids = voters(&cluster, via).await.expect("one set of voters");
    let own = wait_for_health(&cluster, via, flapping, MemberHealth::Healthy).await.raft_id;
    // Short pauses, each below `dead_member_after`.
    for _ in 0..5 {
        cluster.nodes[flapping].signal(Signal::STOP);
        tokio::time::sleep(DEAD_AFTER / 3).await;
        cluster.nodes[flapping].signal(Signal::CONT);
        wait_for_health(&cluster, via, flapping, MemberHealth::Healthy).await;
    }
    let text: String = cluster.nodes.iter().map(|node| node.log_text()).collect();
    assert!(!text.contains("marking it DEAD"), "a short pause marked the node DEAD");
    // Long pauses: the node is marked DEAD each time, and returns with the same Raft ID.
    for _ in 0..3 {
        cluster.nodes[flapping].signal(Signal::STOP);
        wait_for_health(&cluster, via, flapping, MemberHealth::Dead).await;
        cluster.nodes[flapping].signal(Signal::CONT);
        let back = wait_for_health(&cluster, via, flapping, MemberHealth::Healthy).await;
        assert_eq!(back.raft_id, own);
    }
    assert_eq!(voters(&cluster, via).await.expect("one set of voters"), ids, "the members are the same");
    let all = members(&cluster, via).await.expect("there is a leader");
    assert_eq!(all.len(), 5, "no new Raft ID was assigned: {all:?}");
}
