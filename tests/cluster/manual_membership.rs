//! Membership owned by the Kubernetes operator or an administrator. A node that lost its membership waits to
//! be admitted, and no manual change may lose the quorum (P/N4, P/N5, P/N7).

use registry_proto::internal::{
    AdmitMemberRequest, LogId, MemberPlace, MembershipOwner, NodeState, PromoteMemberRequest,
    RemoveMemberRequest, TransferLeadershipRequest,
};
use registry_tests::admin::{id_of, name_of};
use registry_tests::api::reason;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::node::CRASH_POINT;
use registry_tests::wait;
use serde_json::json;
use tonic::Status;

const ID: &str = "3b1f0e4e-54a5-4d46-8a0c-6d8a6ad0c003";

/// Readiness message of a node that waits for the membership owner to admit it.
const AWAITING_ADMISSION: &str = "waiting to be admitted to cluster";

/// Starts three nodes with this membership owner.
async fn start(owner: &str) -> Cluster {
    let settings = json!({ "membership_owner": owner, "promote_after": "200ms", "dead_member_after": "1s" });
    let file = json!({
        "log": { "segment_bytes": 4 << 20 },
        "raft": { "heartbeat_interval": 100, "election_timeout_min": 500, "election_timeout_max": 1000 },
    });
    let mut cluster = Cluster::prepare(Options { settings, file, ..Options::mostly_idle() }).await;
    cluster.start_all();
    if owner == "operator" {
        cluster.nodes[0].wait_until_unready_with("waiting for the operator").await;
        let response = cluster.admin(0).initialize(cluster.bootstrap_request(ID), wait::WAIT_TIMEOUT).await;
        assert_eq!(response.expect("bootstrap succeeds").cluster_id, ID);
    }
    cluster.ready().await;
    cluster
}

async fn ids(cluster: &Cluster) -> Vec<u64> {
    cluster.members().await.iter().map(id_of).collect()
}

/// The node's newest Raft ID and its role under that ID.
async fn role_of(cluster: &Cluster, index: usize) -> (u64, MemberPlace) {
    let name = &cluster.nodes[index].name;
    let members = cluster.members().await;
    let own = members.iter().filter(|member| name_of(member) == name);
    own.map(|member| (id_of(member), member.place())).max_by_key(|(id, _)| *id).expect("the node is a member")
}

/// The disk ID and state that the node itself reports.
async fn disk_and_state(cluster: &Cluster, index: usize) -> (String, NodeState) {
    let request_status = || async { cluster.admin(index).status().await };
    let status = wait::until("the node to respond", wait::WAIT_TIMEOUT, request_status).await;
    (status.identity.as_ref().unwrap().disk_id.clone(), status.state())
}

async fn membership_log_id(cluster: &Cluster) -> LogId {
    let status = cluster.at_leader("a leader", |admin| async move { admin.status().await }).await;
    status.unwrap().membership.unwrap().log_id.unwrap()
}

async fn remove(cluster: &Cluster, raft_ids: &[u64]) -> Result<(), Status> {
    let request = RemoveMemberRequest { raft_ids: raft_ids.to_vec(), ..Default::default() };
    let removed = cluster.at_leader("the leader to remove a member", |admin| {
        let request = request.clone();
        async move { admin.remove(request).await }
    });
    removed.await.map(drop)
}

/// Requests admission on behalf of `owner`, conditional on the membership log ID `seen`.
async fn try_admit(
    cluster: &Cluster,
    index: usize,
    seen: LogId,
    owner: MembershipOwner,
) -> Result<u64, String> {
    let request = AdmitMemberRequest {
        expected_membership: Some(seen),
        owner: owner.into(),
        ..cluster.admission(index)
    };
    cluster
        .try_admit(request)
        .await
        .map(|response| response.identity.unwrap().raft_id)
        .map_err(|status| reason(&status))
}

/// Admits a waiting node. Checks that it gets a new Raft ID and disk ID, and keeps its old data in `kept`.
/// Returns the new Raft ID.
async fn assert_readmitted(cluster: &Cluster, index: usize, old: u64, state: NodeState, kept: &str) -> u64 {
    let node = &cluster.nodes[index];
    node.wait_until_unready_with(AWAITING_ADMISSION).await;
    let (disk_id, reported_state) = disk_and_state(cluster, index).await;
    assert_eq!(reported_state, state);
    let leader = cluster.leader().await;
    let [own, known] = [index, leader].map(|index| cluster.api(index));
    let known = known.status(true).await.unwrap().cluster_id;
    assert_eq!(own.status(true).await.unwrap().cluster_id, known, "the node remembers its cluster ID");
    let before = ids(cluster).await;
    let admitted = cluster.admit(index).await.identity.unwrap();
    assert!(
        before.iter().all(|id| admitted.raft_id > *id) && admitted.raft_id > old,
        "Raft IDs are never reused"
    );
    assert_ne!(admitted.disk_id, disk_id, "the old disk ID must not be reused");
    assert_eq!(cluster.admit(index).await.identity.unwrap(), admitted, "admission is idempotent");
    node.ready().await;
    assert_eq!(role_of(cluster, index).await, (admitted.raft_id, MemberPlace::Learner));
    assert_eq!(disk_and_state(cluster, index).await, (admitted.disk_id, NodeState::Learner));
    let kept = node.data.join(kept);
    assert!(kept.exists(), "{} is kept", kept.display());
    admitted.raft_id
}

async fn assert_readmission_by(owner: &str) {
    let (by, other) = match owner {
        "operator" => (MembershipOwner::Operator, MembershipOwner::Manual),
        _ => (MembershipOwner::Manual, MembershipOwner::Operator),
    };
    let mut cluster = start(owner).await;
    let lost = cluster.followers().await[0];
    let (old, _) = role_of(&cluster, lost).await;
    cluster.nodes[lost].kill();
    std::fs::remove_dir_all(cluster.nodes[lost].data.join("log")).unwrap();
    cluster.start_node(lost);
    cluster.nodes[lost].wait_until_unready_with(AWAITING_ADMISSION).await;
    // Admission requires the right owner and the current membership log ID.
    let seen = membership_log_id(&cluster).await;
    assert_eq!(try_admit(&cluster, lost, seen, other).await.unwrap_err(), "MEMBERSHIP_OWNED");
    let stale = LogId { index: seen.index + 1, ..seen };
    assert_eq!(try_admit(&cluster, lost, stale, by).await.unwrap_err(), "MEMBERSHIP_CHANGED");
    assert_eq!(
        disk_and_state(&cluster, lost).await.1,
        NodeState::DiskLost,
        "a rejected call changes nothing"
    );

    let kept = format!("lost-{old}/identity.json");
    let new = assert_readmitted(&cluster, lost, old, NodeState::DiskLost, &kept).await;
    assert_eq!(
        try_admit(&cluster, lost, seen, by).await.unwrap_err(),
        "MEMBERSHIP_CHANGED",
        "a learner was added"
    );
    cluster.promote(&[new], &[old]).await;
    cluster.wait_for_voters(&["registry-node-1", "registry-node-2", "registry-node-3"]).await;

    // A learner that is removed while running also waits for admission, even after a restart.
    let joiner = cluster.add_joiner();
    cluster.start_node(joiner);
    cluster.nodes[joiner].wait_until_unready_with(AWAITING_ADMISSION).await;
    let old = cluster.admit(joiner).await.identity.unwrap().raft_id;
    cluster.nodes[joiner].ready().await;
    remove(&cluster, &[old]).await.unwrap();
    cluster.nodes[joiner].wait_until_unready_with("was removed from the cluster").await;
    cluster.nodes[joiner].kill();
    cluster.start_node(joiner);
    let kept = format!("removed-{old}/identity.json");
    assert_readmitted(&cluster, joiner, old, NodeState::Removed, &kept).await;

    // The same applies to a learner that is removed while it is down.
    let (old, _) = role_of(&cluster, joiner).await;
    cluster.nodes[joiner].kill();
    remove(&cluster, &[old]).await.unwrap();
    cluster.start_node(joiner);
    cluster.nodes[joiner].wait_until_unready_with("was removed from the cluster").await;
    let kept = format!("removed-{old}/identity.json");
    assert_readmitted(&cluster, joiner, old, NodeState::Removed, &kept).await;
    cluster.ready().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_readmits_lost_and_removed_nodes() {
    assert_readmission_by("operator").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn administrator_readmits_lost_and_removed_nodes() {
    assert_readmission_by("manual").await;
}

/// Uses node 0, which as the first listed node must not bootstrap a second cluster.
#[tokio::test(flavor = "multi_thread")]
async fn node_that_crashes_during_admission_keeps_its_new_id() {
    let mut cluster = start("manual").await;
    cluster.nodes[0].kill();
    std::fs::remove_dir_all(&cluster.nodes[0].data).unwrap();
    cluster.nodes[0].set_env(CRASH_POINT, "adopt-stored");
    cluster.start_node(0);
    cluster.nodes[0].wait_until_unready_with(AWAITING_ADMISSION).await;
    // The leader completes an interrupted admission by itself.
    let admitted = cluster.at_leader("the leader to admit a member", |admin| {
        let request = cluster.admission(0);
        async move { admin.admit(request).await }
    });
    admitted.await.expect_err("the node dies");
    cluster.nodes[0].wait_for_crash_at("adopt-stored").await;
    cluster.start_node(0);
    cluster.nodes[0].ready().await;
    assert_eq!(role_of(&cluster, 0).await, (4, MemberPlace::Learner), "one admission, one id");
    assert!(!cluster.nodes[0].data.join("lost-4").exists(), "no data was moved aside");
}

#[tokio::test(flavor = "multi_thread")]
async fn promotion_that_would_lose_quorum_is_rejected() {
    let mut cluster = start("manual").await;
    let joiner = cluster.add_joiner();
    cluster.start_node(joiner);
    cluster.nodes[joiner].wait_until_unready_with(AWAITING_ADMISSION).await;
    let learner = cluster.admit(joiner).await.identity.unwrap().raft_id;
    cluster.nodes[joiner].ready().await;
    let leader = cluster.leader().await;
    let others: Vec<usize> = (0..3).filter(|index| *index != leader).collect();
    let (alive, _) = role_of(&cluster, others[0]).await;
    let (down, _) = role_of(&cluster, others[1]).await;

    // Kill one voter and the learner. Replacing the live voter with the learner would leave two of three
    // voters dead.
    cluster.nodes[others[1]].kill();
    cluster.nodes[joiner].kill();
    let seen = membership_log_id(&cluster).await;
    let promote = |raft_ids: &[u64], replaced: &[u64]| PromoteMemberRequest {
        raft_ids: raft_ids.to_vec(),
        replaced_raft_ids: replaced.to_vec(),
        ..Default::default()
    };
    assert_promotion_rejected(&cluster, promote(&[learner], &[alive]), "WOULD_LOSE_QUORUM").await;
    assert_eq!(membership_log_id(&cluster).await, seen, "no change was started");
    // Unknown members and an even number of voters are rejected.
    assert_promotion_rejected(&cluster, promote(&[99], &[alive]), "MEMBER_UNKNOWN").await;
    assert_promotion_rejected(&cluster, promote(&[learner], &[]), "INVALID_FIELD").await;

    // Once the learner is back, it can replace the dead voter.
    cluster.start_node(joiner);
    cluster.promote(&[learner], &[down]).await;
    let name = |index: usize| cluster.nodes[index].name.as_str();
    cluster.wait_for_voters(&[name(leader), name(others[0]), name(joiner)]).await;
}

async fn assert_promotion_rejected(cluster: &Cluster, request: PromoteMemberRequest, expected: &str) {
    wait::until(&format!("a promotion to be rejected with {expected}"), wait::WAIT_TIMEOUT, || async {
        let promoted = cluster.at_leader("the leader to promote a member", |admin| {
            let request = request.clone();
            async move { admin.promote(request).await }
        });
        match promoted.await {
            // Retry other errors: the leader may not know the other members' health yet.
            Err(status) if reason(&status) == expected => Ok(()),
            Err(status) => Err(status),
            Ok(response) => panic!("{response:?} instead of {expected}"),
        }
    })
    .await;
}

/// Of several changes that expect the same membership, only one succeeds.
#[tokio::test(flavor = "multi_thread")]
async fn only_one_of_two_concurrent_changes_succeeds() {
    let mut cluster = start("manual").await;
    let joiners = [cluster.add_joiner(), cluster.add_joiner()];
    for index in joiners {
        cluster.start_node(index);
        cluster.nodes[index].wait_until_unready_with(AWAITING_ADMISSION).await;
    }
    let seen = membership_log_id(&cluster).await;
    let by = MembershipOwner::Manual;
    let first = cluster.admit(joiners[0]).await.identity.unwrap().raft_id;
    cluster.nodes[joiners[0]].ready().await;
    assert_eq!(try_admit(&cluster, joiners[1], seen, by).await.unwrap_err(), "MEMBERSHIP_CHANGED");
    let expected_membership = Some(seen);
    let promote = PromoteMemberRequest { raft_ids: vec![first], expected_membership, ..Default::default() };
    assert_promotion_rejected(&cluster, promote, "MEMBERSHIP_CHANGED").await;
    let transfer = TransferLeadershipRequest { expected_membership, ..Default::default() };
    let transferred =
        cluster.at_leader("a leader", |admin| async move { admin.transfer_with(transfer).await }).await;
    assert_eq!(reason(&transferred.unwrap_err()), "MEMBERSHIP_CHANGED");

    let seen = membership_log_id(&cluster).await;
    let request =
        RemoveMemberRequest { raft_ids: vec![first], expected_membership: Some(seen), ..Default::default() };
    let remove = cluster.at_leader("the leader to remove a member", |admin| {
        let request = request.clone();
        async move { admin.remove(request).await }
    });
    let (removed, admitted) = tokio::join!(remove, try_admit(&cluster, joiners[1], seen, by));
    let outcomes = [removed.map(drop).map_err(|status| reason(&status)), admitted.map(|_| ())];
    let lost = || Err("MEMBERSHIP_CHANGED".to_owned());
    assert!(outcomes.contains(&lost()), "both changes succeeded");
    assert!(outcomes.iter().all(|outcome| *outcome == Ok(()) || *outcome == lost()), "{outcomes:?}");
    // Both can fail: if the winner's response is lost, its retry is rejected as well.
    assert_ne!(membership_log_id(&cluster).await, seen, "neither change was applied: {outcomes:?}");
}
