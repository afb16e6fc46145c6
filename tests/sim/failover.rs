//! Fast failover after a crash, and faults that only resemble one. All times are simulated.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use registry_client::transport::{Channel, ConnectionOptions};
use registry_proto::internal::peer_service_client::PeerServiceClient;
use registry_proto::{internal as pb, v1};
use registry_tests::api::{leased, reason};

use crate::hosts::{PEER_PORT, name};
use crate::network::SimulatedDial;
use crate::scenario::{Scenario, api};

/// From a crash to the first write, with fast failover.
const FAST: Range<Duration> = Duration::ZERO..Duration::from_millis(80);
/// The same with an election timeout, which follows a leader lease of 600 ms.
const SLOW: Range<Duration> = Duration::from_millis(600)..Duration::from_secs(3);
/// Long enough for any election to start.
const OBSERVATION: Duration = Duration::from_secs(2);

impl Scenario {
    #[track_caller]
    fn assert_failover(&mut self, expected: Range<Duration>) {
        let took = self.time_to_write(self.followers[0]);
        println!("first write after {took:?}");
        assert!(expected.contains(&took), "{took:?} is not in {expected:?}");
    }

    fn votes(&mut self) -> Vec<pb::Vote> {
        (0..=self.followers.len()).map(|node| self.vote(node)).collect()
    }

    fn reject(&self, follower: usize) {
        self.firewall.refuse(self.address(self.leader), self.address(follower));
    }

    /// Routes each of two followers to the other one when it dials the leader.
    fn reuse_leader_address(&self) {
        for (caller, other) in self.followers.iter().zip(self.followers.iter().rev()) {
            self.firewall.redirect(&name(*caller), self.address(self.leader), self.address(*other));
        }
    }
}

#[track_caller]
fn assert_no_election(nodes: usize, fault: impl FnOnce(&mut Scenario)) {
    let mut cluster = Scenario::start(nodes);
    let before = cluster.votes();
    fault(&mut cluster);
    cluster.advance(OBSERVATION);
    assert_eq!(cluster.votes(), before);
    cluster.time_to_write(cluster.leader);
}

#[test]
fn crashed_leader_is_replaced_in_one_term() {
    for nodes in [3, 7] {
        let mut cluster = Scenario::start(nodes);
        let term = cluster.vote(cluster.leader).term;
        cluster.kill(cluster.leader);
        cluster.assert_failover(FAST);
        assert_eq!(cluster.vote(cluster.followers[0]).term, term + 1);
    }
}

#[test]
fn successor_that_crashes_is_replaced_too() {
    let mut cluster = Scenario::start(5);
    for _ in 0..2 {
        let leader = cluster.leader_of(cluster.followers[0]);
        cluster.kill(leader);
        cluster.assert_failover(FAST);
    }
}

#[test]
fn write_during_failover_succeeds_without_a_client_retry() {
    let mut cluster = Scenario::start(3);
    cluster.kill(cluster.leader);
    let followers = cluster.followers.clone().into_iter();
    let write = async |node| api(node).register(leased("orders", &name(node), 80, Duration::ZERO)).await;
    cluster.run(futures::future::try_join_all(followers.map(write))).unwrap();
}

#[test]
fn longer_log_wins_over_higher_id() {
    let mut cluster = Scenario::start(3);
    let (leader, ahead, behind) = (cluster.leader, cluster.followers[0], cluster.followers[1]);
    cluster.sim.partition_oneway(name(leader), name(behind));
    cluster.time_to_write(leader);
    cluster.sim.repair_oneway(name(leader), name(behind));
    cluster.kill(leader);
    cluster.assert_failover(FAST);
    assert_eq!(cluster.leader_of(behind), ahead);
}

#[test]
fn unresponsive_voter_does_not_block_failover() {
    let mut cluster = Scenario::start(5);
    let frozen = cluster.followers[3];
    (0..5).filter(|node| *node != frozen).for_each(|node| cluster.sim.hold(name(node), name(frozen)));
    cluster.kill(cluster.leader);
    cluster.assert_failover(FAST);
}

#[test]
fn immediate_restart_is_detected_by_the_process_nonce() {
    for downtime in [0, 20].map(Duration::from_millis) {
        let mut cluster = Scenario::start(3);
        // Without refusals, the nonce is the only evidence.
        cluster.firewall.add_proxy();
        cluster.kill(cluster.leader);
        cluster.advance(downtime);
        cluster.restart(cluster.leader);
        cluster.assert_failover(FAST);
        cluster.wait_until_healthy();
    }
}

#[test]
fn rejected_minority_causes_no_election() {
    for nodes in [3, 5] {
        assert_no_election(nodes, |cluster| {
            cluster.followers.iter().rev().take(nodes / 2).for_each(|follower| cluster.reject(*follower));
        });
    }
}

#[test]
fn rejected_majority_causes_one_election_and_no_stale_response() {
    let mut cluster = Scenario::start(3);
    let (old, follower) = (cluster.leader, cluster.followers[0]);
    let term = cluster.vote(old).term;
    let request = leased("orders", "10.0.0.1", 80, Duration::from_secs(15));
    let lease_id = cluster.run(async move { api(old).register(request).await }).unwrap().lease_id;
    cluster.followers.iter().for_each(|follower| cluster.reject(*follower));
    // Only one follower runs into the rule. Its poll makes the other one check.
    let started = cluster.sim.elapsed();
    cluster.run(async move { api(follower).instances("orders").await });
    cluster.time_to_write(follower);
    assert!(FAST.contains(&(cluster.sim.elapsed() - started)));

    assert_eq!(cluster.leader_of(old), old, "the deposed leader is unaware, and its lease is still valid");
    let (read, renewal) = cluster.run(async move {
        let (api, renewal) = (api(old), v1::HeartbeatRequest { lease_id, ..Default::default() });
        tokio::join!(api.discover_at("orders", v1::Consistency::Linearizable), api.heartbeat(renewal))
    });
    assert_eq!(reason(&read.unwrap_err()), "NO_QUORUM");
    assert_eq!(reason(&renewal.unwrap_err()), "NO_QUORUM");

    let elected = cluster.vote(follower);
    assert_eq!(elected.term, term + 1);
    cluster.firewall.open();
    cluster.advance(OBSERVATION);
    assert_eq!(cluster.votes(), [elected; 3]);
}

#[test]
fn proxy_closing_connections_causes_no_election() {
    assert_no_election(3, |cluster| {
        cluster.firewall.add_proxy();
        cluster.firewall.reset_connections();
    });
}

#[test]
fn closed_listener_causes_no_election() {
    assert_no_election(3, |cluster| cluster.firewall.close_listener(cluster.address(cluster.leader)));
}

#[test]
fn another_node_at_the_leaders_address_causes_no_election() {
    assert_no_election(3, |cluster| {
        cluster.reuse_leader_address();
        cluster.firewall.reset_connections();
    });
}

#[test]
fn voter_that_saw_no_crash_honors_the_leader_lease() {
    assert_no_election(3, |cluster| {
        let (voter, candidate) = (cluster.followers[0], cluster.followers[1] as u64 + 1);
        let (leader, identity) = (cluster.vote(voter), cluster.status(voter).identity.unwrap());
        let request = pb::VoteRequest {
            header: Some(pb::PeerHeader {
                cluster_id: identity.cluster_id,
                from_raft_id: candidate,
                to_raft_id: identity.raft_id,
                process_nonce: 1,
            }),
            vote: Some(pb::Vote { term: leader.term + 1, raft_id: candidate, committed: false }),
            last_log_id: Some(pb::LogId { term: leader.term, raft_id: leader.raft_id, index: 1_000 }),
            leadership_transfer: false,
            crashed_leader: Some(leader),
        };
        let endpoint = format!("{}:{PEER_PORT}", name(voter));
        let channel = Channel::new(Arc::new(SimulatedDial), endpoint, ConnectionOptions::default());
        let response = cluster.run(async move { PeerServiceClient::new(channel).vote(request).await });
        assert!(!response.unwrap().into_inner().granted);
    });
}

#[test]
fn crash_behind_a_proxy_uses_the_election_timeout() {
    let mut cluster = Scenario::start(3);
    cluster.firewall.add_proxy();
    cluster.kill(cluster.leader);
    cluster.assert_failover(SLOW);
}

#[test]
fn crash_with_address_reuse_uses_the_election_timeout() {
    let mut cluster = Scenario::start(3);
    cluster.reuse_leader_address();
    cluster.kill(cluster.leader);
    cluster.assert_failover(SLOW);
}

#[test]
fn frozen_leader_uses_the_election_timeout() {
    let mut cluster = Scenario::start(3);
    cluster.followers.iter().for_each(|follower| cluster.sim.hold(name(cluster.leader), name(*follower)));
    cluster.assert_failover(SLOW);
}

#[test]
fn partitioned_leader_uses_the_election_timeout() {
    let mut cluster = Scenario::start(3);
    cluster
        .followers
        .iter()
        .for_each(|follower| cluster.sim.partition(name(cluster.leader), name(*follower)));
    cluster.assert_failover(SLOW);
}
