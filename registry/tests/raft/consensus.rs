use std::collections::BTreeSet;
use std::time::Duration;

use registry::raft::{InitializeError, Leadership, ProposeError, ReadIndexError};
use tokio::time::Instant;

use crate::cluster::{Cluster, RELAXED_TIMINGS, TIMEOUT, instances, register, stable_leader, wait_for};

fn soon() -> Instant {
    Instant::now() + TIMEOUT
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_applies_and_observes_committed_commands() {
    let cluster = Cluster::start(|_| {}).await;
    for n in 0..20 {
        let outcome = cluster.propose(&register(n, 10)).await;
        // The node that accepted the proposal has applied it before replying.
        let is_known = cluster.nodes.values().any(|node| {
            node.consensus.published().applied_index() >= outcome.log_index
                && node.recorder.revisions.lock().unwrap().contains(&outcome.applied.revision)
        });
        assert!(is_known, "published and observed before the reply");
    }
    cluster.settle().await;
    cluster.assert_equal_states();
    for node in cluster.nodes.values() {
        assert_eq!(instances(&node.consensus), 20);
        let revisions = node.recorder.revisions.lock().unwrap();
        assert!(revisions.is_sorted_by(|a, b| a < b), "each revision once, in order");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_rejects_requests_and_names_the_leader() {
    let cluster = Cluster::start(stable_leader).await;
    let leader = cluster.leader().await;
    let follower = cluster.nodes.values().find(|node| node.id != leader).unwrap();
    let error = follower.consensus.propose(&register(1, 1), soon()).await.unwrap_err();
    assert_eq!(error, ProposeError::NotLeader { leader: Some(leader) });
    let error = follower.consensus.read_index(soon()).await.unwrap_err();
    assert_eq!(error, ReadIndexError::NotLeader { leader: Some(leader) });
    assert_eq!(instances(&cluster.nodes[&leader].consensus), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_index_covers_acknowledged_writes() {
    let cluster = Cluster::start(stable_leader).await;
    let outcome = cluster.propose(&register(1, 1)).await;
    let consensus = &cluster.nodes[&cluster.leader().await].consensus;
    let read = consensus.read_index(soon()).await.unwrap();
    assert!(read.position.index >= outcome.log_index);
    assert_eq!(Some(read.leadership), consensus.leadership());
    assert!(read.revision >= outcome.applied.revision);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_leader_rejoins_after_failover() {
    let mut cluster = Cluster::start(|_| {}).await;
    cluster.propose(&register(1, 1)).await;
    let first = cluster.leader().await;
    cluster.stop_node(first).await;
    cluster.propose(&register(2, 1)).await;

    cluster.start_node(first).await;
    cluster.settle().await;
    cluster.assert_equal_states();
    assert_eq!(instances(&cluster.nodes[&first].consensus), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_a_full_restart() {
    let mut cluster = Cluster::start(|_| {}).await;
    for n in 0..50 {
        cluster.propose(&register(n, 100)).await;
    }
    for id in 1..=3 {
        cluster.stop_node(id).await;
    }
    for id in 1..=3 {
        cluster.start_node(id).await;
    }
    // A node that has applied this entry has applied all earlier ones.
    cluster.propose(&register(50, 100)).await;
    cluster.settle().await;
    assert_eq!(instances(&cluster.nodes[&1].consensus), 51);
    cluster.assert_equal_states();
}

/// The follower with the lower ID, which would lose against another candidate of the same term.
fn smaller_follower(leader: u64) -> u64 {
    if leader == 1 { 2 } else { 1 }
}

/// True if no node's election timeout can have expired since all had contact with the leader at
/// `last_contact`.
fn before_election_timeout(last_contact: Instant) -> bool {
    last_contact.elapsed() < RELAXED_TIMINGS.election_timeout_min
}

/// Transfers leadership, and retries if a stall may have let other nodes start an election. `choose` returns
/// the target and the excluded voters. Returns the old and new leaderships, and when all nodes last had
/// contact with the old leader.
async fn transfer(
    cluster: &Cluster,
    choose: impl Fn(u64) -> (Option<u64>, BTreeSet<u64>),
) -> (Leadership, Leadership, Instant) {
    let deadline = soon();
    loop {
        cluster.leader().await;
        // Contact times are known after the first heartbeats.
        let (before, last_contact) = wait_for("contact with the others", || {
            cluster.nodes.values().find_map(|node| {
                let status = node.consensus.status();
                let contacts = status.followers.values().map(|follower| follower.last_contact);
                Some((status.leadership()?, contacts.min()??))
            })
        })
        .await;
        let (target, exclude) = choose(before.node);
        let consensus = &cluster.nodes[&before.node].consensus;
        let limit = Instant::now() + Duration::from_secs(5);
        let after = consensus.transfer_leadership(target, &exclude, limit).await;
        if before_election_timeout(last_contact) {
            return (before, after.unwrap(), last_contact);
        }
        assert!(Instant::now() < deadline, "no transfer without a stall: {after:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_follow_a_leadership_transfer() {
    let cluster = Cluster::start(|_| {}).await;
    cluster.settle().await;
    let exclude = |leader| (None, BTreeSet::from([smaller_follower(leader)]));
    let (before, after, _) = transfer(&cluster, exclude).await;
    assert!(after > before && after.node != before.node && after.node != smaller_follower(before.node));
    let consensus = &cluster.nodes[&before.node].consensus;
    let stale = consensus.propose_as(before, &register(1, 1), soon()).await.unwrap_err();
    assert!(matches!(stale, ProposeError::NotLeader { .. }), "{stale:?}");
    cluster.propose(&register(2, 1)).await;
    cluster.settle().await;
    assert_eq!(instances(consensus), 1);
}

/// openraft notifies all voters of a transfer, but only the successor may campaign.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfer_takes_one_election() {
    let cluster = Cluster::start(|_| {}).await;
    let deadline = soon();
    let mut rounds = 0;
    while rounds < 10 {
        assert!(Instant::now() < deadline, "only {rounds} rounds without a stall");
        let target = |leader| (Some(smaller_follower(leader)), BTreeSet::new());
        let (before, after, last_contact) = transfer(&cluster, target).await;
        assert_eq!((after.node, after.term), (smaller_follower(before.node), before.term + 1));
        // A majority commits the new leader's first entry, so no other candidate has requested its votes.
        cluster.propose(&register(1, 1)).await;
        cluster.settle().await;
        let still_leads = cluster.nodes.values().all(|node| node.consensus.status().vote.leadership == after);
        if before_election_timeout(last_contact) {
            assert!(still_leads, "another election followed that of {after}");
            rounds += 1;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_without_followers_reports_no_quorum() {
    let mut cluster = Cluster::start(|_| {}).await;
    let leader = cluster.leader().await;
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.stop_node(id).await;
    }
    let consensus = &cluster.nodes[&leader].consensus;
    // The first proposal may be accepted before the quorum loss is noticed, and its outcome is then unknown.
    let soon = || Instant::now() + Duration::from_secs(2);
    wait_for_no_quorum(consensus).await;
    let error = consensus.read_index(soon()).await.unwrap_err();
    // One of the others may have won an election before it was stopped.
    assert!(error == ReadIndexError::NoQuorum || consensus.leadership().is_none(), "{error:?}");
}

async fn wait_for_no_quorum(consensus: &registry::raft::Consensus) {
    let end = Instant::now() + TIMEOUT;
    loop {
        let deadline = Instant::now() + Duration::from_secs(1);
        match consensus.propose(&register(1, 1), deadline).await {
            Err(ProposeError::NoQuorum) => return,
            other => assert!(Instant::now() < end, "{other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_is_bootstrapped_only_once() {
    let cluster = Cluster::start(|_| {}).await;
    cluster.settle().await;
    let members = cluster.nodes[&1].consensus.status().membership.members.clone();
    for node in cluster.nodes.values() {
        assert!(node.consensus.is_initialized());
        let again = node.consensus.initialize(members.clone()).await.unwrap_err();
        assert_eq!(again, InitializeError::NotEmpty);
    }
}
