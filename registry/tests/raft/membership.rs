//! Raft membership changes: validation, recovery after failover, and uniqueness of IDs.

use std::collections::BTreeSet;
use std::sync::Arc;

use registry::error::peer::PeerError;
use registry::raft::{ChangeError, Consensus, Member};
use registry_client::transport::{Channel, ConnectionOptions, TcpDial};
use registry_proto::internal::peer_service_client::PeerServiceClient;
use registry_proto::internal::{self as pb, PeerErrorReason};
use registry_state::{AddMember, MemberSpec, MembershipOwner, Operation, RemoveMembers, Reply};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;

use super::cluster::{CLUSTER, Cluster, TIMEOUT, command, propose, register, spec, stable_leader, wait_for};

fn soon() -> Instant {
    Instant::now() + TIMEOUT
}

fn ids(list: &[u64]) -> BTreeSet<u64> {
    list.iter().copied().collect()
}

/// A member at an address without a listener.
fn unreachable_member(id: u64) -> Member {
    Member { name: format!("node-{id}"), peer_endpoint: "127.0.0.1:1".into(), ..Member::default() }
}

/// Finds the leader while non-members, which follow no leader, are also running.
async fn find_leader(cluster: &Cluster) -> u64 {
    let leads = || cluster.nodes.values().find_map(|node| node.consensus.leadership());
    wait_for("a leader", leads).await.node
}

async fn wait_for_uniform_config(consensus: &Consensus, voters: &[u64]) {
    wait_for("the membership", || {
        let membership = consensus.status().membership;
        (membership.committed && membership.configs == [ids(voters)]).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejects_invalid_changes_and_ignores_redundant_ones() {
    let cluster = Cluster::start(stable_leader).await;
    let leader = cluster.leader().await;
    let consensus = &cluster.nodes[&leader].consensus;
    let before = consensus.status().membership;

    let added = consensus.add_learner(4, unreachable_member(4), before.position, soon()).await.unwrap();
    assert!(added.position > before.position && added.members.contains_key(&4) && added.voters().len() == 3);
    let again = consensus.add_learner(4, unreachable_member(4), None, soon()).await.unwrap();
    assert_eq!(again.position, added.position, "the membership is unchanged");
    let elsewhere = Member { peer_endpoint: "127.0.0.1:2".into(), ..unreachable_member(4) };
    let error = consensus.add_learner(4, elsewhere, None, soon()).await.unwrap_err();
    assert!(matches!(error, ChangeError::Refused(_)), "{error}");

    let changed = consensus.add_learner(5, unreachable_member(5), before.position, soon()).await.unwrap_err();
    assert_eq!(changed, ChangeError::Changed { now: added.position });
    let unknown = consensus.change_voters(ids(&[1, 2, 9]), None, soon()).await.unwrap_err();
    assert_eq!(unknown, ChangeError::UnknownMember(9));
    let none = consensus.change_voters(BTreeSet::new(), None, soon()).await.unwrap_err();
    assert!(matches!(none, ChangeError::Refused(_)), "{none}");
    let voter = consensus.remove_learners(&ids(&[2]), None, soon()).await.unwrap_err();
    assert!(matches!(voter, ChangeError::Refused(_)), "{voter}");
    let absent = consensus.remove_learners(&ids(&[77]), None, soon()).await.unwrap();
    assert_eq!(absent.position, added.position);
    let same = consensus.change_voters(ids(&[1, 2, 3]), None, soon()).await.unwrap();
    assert_eq!(same.position, added.position);

    let follower = cluster.nodes.values().find(|node| node.id != leader).unwrap();
    let elsewhere = follower.consensus.flatten(soon()).await.unwrap_err();
    assert_eq!(elsewhere, ChangeError::NotLeader { leader: Some(leader) });

    let removed = consensus.remove_learners(&ids(&[4, 77]), added.position, soon()).await.unwrap();
    assert!(!removed.members.contains_key(&4));
    cluster.propose(&register(1, 10)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn next_leader_completes_a_joint_configuration() {
    let mut cluster = Cluster::start(|_| {}).await;
    let newcomers = [(4, cluster.start_empty_node(4).await), (5, cluster.start_empty_node(5).await)];
    let leader = find_leader(&cluster).await;
    let consensus = cluster.nodes[&leader].consensus.clone();
    for (id, member) in newcomers {
        consensus.add_learner(id, member, None, soon()).await.unwrap();
    }
    // Abandon the change after its first entry, as if the leader had crashed.
    let half = consensus.change_voters(ids(&[1, 2, 3, 4, 5]), None, Instant::now()).await.unwrap_err();
    assert_eq!(half, ChangeError::OutcomeUnknown);
    wait_for("the joint configuration", || {
        let membership = consensus.status().membership;
        (membership.committed && membership.configs.len() == 2).then_some(())
    })
    .await;
    cluster.stop_node(leader).await;

    let next = cluster.leader().await;
    let consensus = &cluster.nodes[&next].consensus;
    wait_for("the membership to be committed", || consensus.status().membership.committed.then_some(()))
        .await;
    assert_eq!(consensus.status().membership.configs.len(), 2, "the configuration is still joint");
    cluster.propose(&register(1, 10)).await;
    consensus.flatten(soon()).await.unwrap();
    wait_for_uniform_config(consensus, &[1, 2, 3, 4, 5]).await;
    let again = consensus.flatten(soon()).await.unwrap();
    assert_eq!(again.configs.len(), 1);
    cluster.settle().await;
    cluster.assert_equal_states();
}

#[tokio::test(flavor = "multi_thread")]
async fn demoted_leader_transfers_leadership_and_stays_a_learner() {
    let mut cluster = Cluster::start(stable_leader).await;
    let member = cluster.start_empty_node(4).await;
    let leader = find_leader(&cluster).await;
    let consensus = cluster.nodes[&leader].consensus.clone();
    consensus.add_learner(4, member, None, soon()).await.unwrap();
    let voters: Vec<u64> = (1..=4).filter(|id| *id != leader).collect();
    consensus.change_voters(ids(&voters), None, soon()).await.unwrap();
    // openraft keeps a demoted leader in place until it is told to transfer leadership.
    assert!(consensus.leadership().is_some());
    let next = consensus.transfer_leadership(None, &BTreeSet::new(), soon()).await.unwrap().node;
    assert!(voters.contains(&next));
    wait_for("the successor to lead", || cluster.nodes[&next].consensus.leadership()).await;
    let status = cluster.nodes[&next].consensus.status();
    assert!(status.membership.members.contains_key(&leader), "the old leader remains a member");
    cluster.propose(&register(1, 10)).await;
    cluster.settle().await;
    cluster.assert_equal_states();
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_are_never_reused_across_changes_and_failovers() {
    let cluster = Cluster::start(|_| {}).await;
    let owner = MembershipOwner::Autopilot.into();
    let mut allocated = ids(&[1, 2, 3]);
    for round in 0..50_u64 {
        // The same name and address in every round, with a new disk.
        let member = MemberSpec { raft_id: 0, disk_id: spec(100 + round).disk_id, ..spec(4) };
        let add = command(Operation::AddMember(AddMember { member: Some(member), owner }));
        let raft_id = loop {
            // Retrying is safe, because the same disk gets the same ID.
            let reply = cluster.propose(&add).await.applied.reply.clone();
            let Reply::MemberAdded { raft_id, .. } = reply else { panic!("{reply:?}") };
            let consensus = &cluster.nodes[&cluster.leader().await].consensus;
            if add_and_remove(consensus, raft_id, owner).await.is_ok() {
                break raft_id;
            }
        };
        assert!(allocated.insert(raft_id), "id {raft_id} was reused");
        let leader = cluster.leader().await;
        let again = cluster.nodes[&leader].consensus.propose(&add, soon()).await;
        if let Ok(again) = again {
            let reply = &again.applied.reply;
            assert!(matches!(reply, Reply::Rejected(_)), "a tombstoned disk was readmitted: {reply:?}");
        }
        if round % 10 == 9 {
            // The transfer may fail on a busy machine, in which case the leader stays.
            let _ =
                cluster.nodes[&leader].consensus.transfer_leadership(None, &BTreeSet::new(), soon()).await;
        }
    }
    assert_eq!(allocated.len(), 53);
    cluster.settle().await;
    cluster.assert_equal_states();
    let leader = cluster.leader().await;
    let membership = cluster.nodes[&leader].consensus.status().membership;
    assert_eq!(membership.voters(), ids(&[1, 2, 3]));
}

/// Every call from a removed member is rejected. Its open streams are closed, so that it reconnects and
/// learns of its removal (P/N5).
#[tokio::test(flavor = "multi_thread")]
async fn removing_a_member_closes_its_streams() {
    let cluster = Cluster::start(stable_leader).await;
    let leader = cluster.leader().await;
    let consensus = &cluster.nodes[&leader].consensus;
    let owner = MembershipOwner::Autopilot.into();
    let add = AddMember { member: Some(MemberSpec { raft_id: 0, ..spec(4) }), owner };
    propose(consensus, &command(Operation::AddMember(add))).await;

    let channel =
        Channel::new(Arc::new(TcpDial::default()), cluster.endpoint(leader), ConnectionOptions::default());
    let mut client = PeerServiceClient::new(channel);
    let header =
        pb::PeerHeader { cluster_id: CLUSTER.into(), from_raft_id: 4, to_raft_id: leader, process_nonce: 1 };
    let first = pb::ForwardRenewalsRequest { header: Some(header), ..pb::ForwardRenewalsRequest::default() };
    let (requests, sent) = mpsc::channel(1);
    requests.send(first.clone()).await.unwrap();
    let mut responses = client.forward_renewals(ReceiverStream::new(sent)).await.unwrap().into_inner();
    assert!(responses.message().await.unwrap().is_some());

    let remove = RemoveMembers { raft_ids: vec![4], owner };
    propose(consensus, &command(Operation::RemoveMembers(remove))).await;
    requests.send(pb::ForwardRenewalsRequest::default()).await.unwrap();
    let ended = responses.message().await.unwrap_err();
    assert_eq!(PeerError::reason_of(&ended), Some(PeerErrorReason::Removed), "{ended}");
    let again = client.forward_renewals(futures::stream::iter([first])).await.unwrap_err();
    assert_eq!(PeerError::reason_of(&again), Some(PeerErrorReason::Removed), "{again}");
}

/// Adds a learner, tombstones it and removes it from Raft. Fails if leadership moved before the tombstone.
async fn add_and_remove(consensus: &Consensus, raft_id: u64, owner: i32) -> Result<(), ChangeError> {
    consensus.add_learner(raft_id, unreachable_member(raft_id), None, soon()).await?;
    let remove = RemoveMembers { raft_ids: vec![raft_id], owner };
    if consensus.propose(&command(Operation::RemoveMembers(remove)), soon()).await.is_ok() {
        // A failure leaves a tombstoned member in Raft, for the next leader to find.
        let _ = consensus.remove_learners(&ids(&[raft_id]), None, soon()).await;
        return Ok(());
    }
    Err(ChangeError::OutcomeUnknown)
}
