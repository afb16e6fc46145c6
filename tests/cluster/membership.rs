//! Membership changes in a running cluster: scaling up and down, removal of the leader, interrupted changes,
//! and authorization.

use std::collections::BTreeSet;
use std::time::Duration;

use registry_client::Client;
use registry_proto::internal::{
    LogId, MemberPlace, MembershipOwner, PromoteMemberRequest, RemoveMemberRequest,
};
use registry_proto::v1::ServiceDiscoveryRequest;
use registry_tests::admin::{Admin, id_of, name_of};
use registry_tests::api::{Api, reason};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::node::CRASH_POINT;
use registry_tests::wait;
use registry_tests::workload::{Writer, written};
use rustix::process::Signal;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

/// Long enough for a membership change with an injected fault on a busy machine.
const LONG: Duration = Duration::from_secs(100);

fn fast_settings(owner: &str) -> serde_json::Value {
    json!({ "membership_owner": owner, "promote_after": "500ms", "dead_member_after": "20s" })
}

/// Waits until exactly these nodes are voters. Learners are ignored.
async fn wait_for_voters(cluster: &Cluster, names: &BTreeSet<String>) {
    wait::until(&format!("{names:?} to vote"), LONG, || async {
        let members = cluster.members().await;
        let voters = members.iter().filter(|member| member.place() == MemberPlace::Voter);
        let voters: BTreeSet<String> = voters.map(|member| name_of(member).to_owned()).collect();
        if voters == *names { Ok(()) } else { Err(format!("{members:?}")) }
    })
    .await;
}

fn names(cluster: &Cluster, indexes: &[usize]) -> BTreeSet<String> {
    indexes.iter().map(|index| cluster.nodes[*index].name.clone()).collect()
}

/// The Raft IDs under which these nodes currently vote.
async fn voting_ids(cluster: &Cluster, indexes: &[usize]) -> Vec<u64> {
    let names = names(cluster, indexes);
    let members = cluster.members().await;
    let voters = members.iter().filter(|member| member.place() == MemberPlace::Voter);
    voters.filter(|member| names.contains(name_of(member))).map(id_of).collect()
}

/// Sends SIGKILL and restarts the node immediately.
fn crash(cluster: &mut Cluster, index: usize) {
    cluster.nodes[index].kill();
    cluster.start_node(index);
}

/// Suspends a node for a while, like a long pause of its machine.
async fn freeze(cluster: &Cluster, index: usize, duration: Duration) {
    cluster.nodes[index].signal(Signal::STOP);
    sleep(duration).await;
    cluster.nodes[index].signal(Signal::CONT);
}

/// The writer's instances that a node lists, across all pages.
async fn read(api: Api, service: &str) -> Result<BTreeSet<u32>, Status> {
    let (mut present, mut page_token) = (BTreeSet::new(), String::new());
    loop {
        let request = ServiceDiscoveryRequest {
            service_name: service.into(),
            page_size: 5_000,
            page_token,
            ..ServiceDiscoveryRequest::default()
        };
        let page = api.discover(request).await?;
        present.extend(written(&page.instances));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(present);
        }
    }
}

/// Asserts that each of these nodes has every acknowledged write.
async fn assert_nothing_lost(cluster: &Cluster, writer: Writer, indexes: &[usize]) {
    let service = writer.service().to_owned();
    let record = writer.finish().await;
    assert!(record.acknowledged.len() > 100, "too few writes: {}", record.acknowledged.len());
    for index in indexes {
        let present = wait::until(&format!("node {index} to respond"), LONG, || {
            read(cluster.nodes[*index].api(), &service)
        })
        .await;
        let lost: Vec<&u32> = record.acknowledged.difference(&present).collect();
        assert!(lost.is_empty(), "node {index} lost {} acknowledged writes: {lost:?}", lost.len());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: a fault at each step"]
async fn scales_to_five_and_back_under_load_and_faults() {
    let mut cluster =
        Cluster::start(Options { settings: fast_settings("autopilot"), ..Options::default() }).await;
    let client = Client::connect(cluster.endpoints()).await.unwrap();
    let writer = Writer::start(client, "growth", 50);
    let started = Instant::now();

    // Two nodes join. Crash the first during its admission, then the leader.
    let joiners = [cluster.add_joiner(), cluster.add_joiner()];
    for index in joiners {
        cluster.start_node(index);
    }
    sleep(Duration::from_millis(300)).await;
    crash(&mut cluster, joiners[0]);
    cluster.admit(joiners[0]).await;
    let leader = cluster.leader().await;
    crash(&mut cluster, leader);
    assert_eq!(cluster.admit(joiners[1]).await.voters_target, 5, "voters_target includes both");

    // Both are promoted together, while one follower is frozen.
    let frozen = cluster.followers().await.into_iter().find(|index| *index < 3).unwrap();
    freeze(&cluster, frozen, Duration::from_secs(2)).await;
    let five = names(&cluster, &[0, 1, 2, 3, 4]);
    wait_for_voters(&cluster, &five).await;
    println!("three to five with three faults under load: {} ms", started.elapsed().as_millis());
    cluster.ready().await;

    // Remove the leader and one other voter, and crash one of the remaining voters meanwhile.
    let started = Instant::now();
    let leader = cluster.leader().await;
    let other = (0..5).find(|index| *index != leader).unwrap();
    let leaving = voting_ids(&cluster, &[leader, other]).await;
    let stay: Vec<usize> = (0..5).filter(|index| *index != leader && *index != other).collect();
    crash(&mut cluster, stay[0]);
    wait::until("the two to be removed", LONG, || async {
        let removed = cluster.at_leader("the leader to remove members", |admin| {
            let request = RemoveMemberRequest { raft_ids: leaving.clone(), ..RemoveMemberRequest::default() };
            async move { admin.remove(request).await }
        });
        match removed.await {
            Ok(response) => {
                assert_eq!(response.voters_target, 3);
                Ok(())
            }
            // The crashed voter is still restarting.
            Err(status) if reason(&status) == "WOULD_LOSE_QUORUM" => Err(status),
            Err(status) if reason(&status) == "TRANSFER_FAILED" => Err(status),
            Err(status) => panic!("{status:?}"),
        }
    })
    .await;
    let three = names(&cluster, &stay);
    wait_for_voters(&cluster, &three).await;
    println!("five to three, the leader among those removed: {} ms", started.elapsed().as_millis());

    // The removed nodes learn of their removal, reset themselves and rejoin. They stay learners because the
    // voter target is met.
    wait::until("the removed nodes to rejoin as learners", LONG, || async {
        let members = cluster.members().await;
        let rejoined = members.iter().filter(|member| member.place() == MemberPlace::Learner);
        let rejoined: Vec<u64> = rejoined.map(id_of).collect();
        if rejoined.len() != 2 {
            return Err(format!("{members:?}"));
        }
        assert!(rejoined.iter().all(|id| *id > 5), "{rejoined:?}");
        Ok(())
    })
    .await;
    wait_for_voters(&cluster, &three).await;
    assert_nothing_lost(&cluster, writer, &stay).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: a fault at each step"]
async fn leader_crash_during_a_change_ends_in_uniform_membership() {
    let mut cluster =
        Cluster::start(Options { settings: fast_settings("manual"), ..Options::default() }).await;
    let joiners = [cluster.add_joiner(), cluster.add_joiner()];
    for index in joiners {
        cluster.start_node(index);
    }
    for index in joiners {
        cluster.admit(index).await;
    }
    let members = cluster.members().await;
    let learners: Vec<u64> =
        members.iter().filter(|member| member.place() == MemberPlace::Learner).map(id_of).collect();
    assert_eq!(learners.len(), 2, "{members:?}");
    let promote = PromoteMemberRequest { raft_ids: learners, ..PromoteMemberRequest::default() };
    wait::until("the learners to catch up", LONG, || async {
        // The timeout is too short for a response, so the leader dies before, during or after the change.
        let leader = cluster.leader().await;
        let admin = cluster.admin(leader);
        match timeout(Duration::from_millis(4), admin.promote(promote.clone())).await {
            Ok(Err(status)) if reason(&status) == "NOT_CAUGHT_UP" => Err(status),
            _ => Ok(()),
        }
    })
    .await;
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill();
    wait::until("a uniform membership", LONG, || async {
        let status =
            cluster.at_leader("a leader", |admin| async move { admin.status().await }).await.unwrap();
        let view = status.membership.unwrap();
        let sets = view.membership.unwrap().configs.len();
        if view.committed && sets == 1 { Ok(()) } else { Err(format!("{sets} sets")) }
    })
    .await;
    cluster.start_node(leader);
    cluster.ready().await;
    cluster.promote(&promote.raft_ids, &[]).await;
    wait_for_voters(&cluster, &names(&cluster, &[0, 1, 2, 3, 4])).await;
}

/// The number of voter sets in the newest membership in a node's log. Two means joint consensus.
async fn voter_sets(cluster: &Cluster, index: usize) -> Result<usize, Status> {
    let view = cluster.admin(index).status().await?.membership.unwrap_or_default();
    Ok(view.membership.map_or(0, |membership| membership.configs.len()))
}

/// Crash point: the first joint membership entry has reached the node but is not stored yet.
const JOINT_ARRIVED: &str = "two-sets-arrived";

/// Starts a voter change during which the nodes in `die` crash at [`JOINT_ARRIVED`]. The nodes in `have`, the
/// leader first, store the joint entry, but it is never committed.
async fn start_joint_change(
    cluster: &mut Cluster,
    request: PromoteMemberRequest,
    have: [usize; 2],
    die: &[usize],
) {
    let admin = cluster.admin(have[0]);
    let call = tokio::spawn(async move {
        // The request is rejected until all learners have caught up.
        wait::until("the change to start", LONG, || admin.promote(request.clone())).await
    });
    for index in die {
        cluster.nodes[*index].wait_for_crash_at(JOINT_ARRIVED).await;
    }
    for index in have {
        wait::until("two sets of voters", LONG, || async {
            match voter_sets(cluster, index).await {
                Ok(2) => Ok(()),
                other => Err(other),
            }
        })
        .await;
    }
    assert!(!call.is_finished(), "the new voters have no majority");
    call.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn next_leader_completes_an_uncommitted_joint_change() {
    let mut cluster =
        Cluster::start(Options { settings: fast_settings("manual"), ..Options::default() }).await;
    let joiners = [cluster.add_joiner(), cluster.add_joiner()];
    let mut raft_ids = Vec::new();
    for index in joiners {
        cluster.nodes[index].set_env(CRASH_POINT, JOINT_ARRIVED);
        cluster.start_node(index);
        raft_ids.push(cluster.admit(index).await.identity.unwrap().raft_id);
        cluster.nodes[index].ready().await;
    }
    let other = cluster.followers().await[0];
    cluster.nodes[other].kill();
    cluster.nodes[other].set_env(CRASH_POINT, JOINT_ARRIVED);
    cluster.start_node(other);
    cluster.nodes[other].ready().await;
    let leader = cluster.leader().await;
    let successor = 3 - leader - other;
    let die = [other, joiners[0], joiners[1]];

    // With three of five nodes dead, the old voters have a quorum and the new voters do not.
    let request = PromoteMemberRequest { raft_ids, ..PromoteMemberRequest::default() };
    start_joint_change(&mut cluster, request, [leader, successor], &die).await;
    cluster.nodes[leader].kill();
    die.iter().for_each(|index| cluster.start_node(*index));

    // Only the successor has the joint entry, so it must win the election and complete the change.
    wait_for_voters(&cluster, &names(&cluster, &[0, 1, 2, 3, 4])).await;
    for index in (0..5).filter(|index| *index != leader) {
        wait::until("one set of voters", LONG, || async {
            match voter_sets(&cluster, index).await {
                Ok(1) => Ok(()),
                other => Err(other),
            }
        })
        .await;
    }
    cluster.start_node(leader);
    cluster.ready().await;
}

/// The admin token that membership changes require.
const TOKEN: &str = "s3cret";

/// Calls the current leader with the admin token.
async fn as_leader<T, F: Future<Output = Result<T, Status>>>(
    cluster: &Cluster,
    call: impl Fn(Admin) -> F,
) -> Result<T, Status> {
    cluster.at_leader("a leader", |admin| call(admin.with_token(TOKEN))).await
}

/// The error reason with which the leader rejects this removal.
async fn removal_error(cluster: &Cluster, request: RemoveMemberRequest) -> String {
    let removed = as_leader(cluster, |admin| {
        let request = request.clone();
        async move { admin.remove(request).await }
    });
    reason(&removed.await.unwrap_err())
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_require_the_token_and_the_current_membership() {
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(token.path(), format!("{TOKEN}\n")).unwrap();
    let file = json!({ "log": { "segment_bytes": 4 << 20 }, "admin_token_file": token.path() });
    let cluster =
        Cluster::start(Options { settings: fast_settings("autopilot"), file, ..Options::mostly_idle() })
            .await;
    let anonymous = cluster.admin(0);
    let rejected = anonymous.status().await.unwrap_err();
    assert_eq!((rejected.code(), reason(&rejected).as_str()), (tonic::Code::Unauthenticated, "UNAUTHORIZED"));
    let wrong_token = anonymous.clone().with_token("s3cre");
    let remove = |raft_ids: &[u64]| RemoveMemberRequest { raft_ids: raft_ids.to_vec(), ..Default::default() };
    for call in
        [wrong_token.remove(remove(&[1, 2])).await.unwrap_err(), wrong_token.snapshot().await.unwrap_err()]
    {
        assert_eq!(reason(&call), "UNAUTHORIZED");
    }
    assert_eq!(reason(&wrong_token.settings().await.unwrap_err()), "UNAUTHORIZED");

    let status = || as_leader(&cluster, |admin| async move { admin.status().await });
    let before = status().await.unwrap();
    let seen = before.membership.unwrap().log_id.unwrap();
    let stale = RemoveMemberRequest {
        expected_membership: Some(LogId { index: seen.index + 1, ..seen }),
        ..remove(&[1, 2])
    };
    assert_eq!(removal_error(&cluster, stale).await, "MEMBERSHIP_CHANGED");
    let foreign = RemoveMemberRequest { owner: MembershipOwner::Operator.into(), ..remove(&[1, 2]) };
    assert_eq!(removal_error(&cluster, foreign).await, "MEMBERSHIP_OWNED");
    assert_eq!(removal_error(&cluster, remove(&[9])).await, "MEMBER_UNKNOWN");
    assert_eq!(removal_error(&cluster, remove(&[])).await, "INVALID_FIELD");
    let other_id = before.identity.unwrap().raft_id % 3 + 1;
    assert_eq!(
        removal_error(&cluster, remove(&[other_id])).await,
        "INVALID_FIELD",
        "two voters are worse than three"
    );
    wait::until("a follower to name the leader", wait::WAIT_TIMEOUT, || async {
        let follower = cluster.followers().await[0];
        let rejected =
            cluster.admin(follower).with_token(TOKEN).remove(remove(&[other_id])).await.unwrap_err();
        // The follower may have become the leader meanwhile.
        if reason(&rejected) == "NOT_LEADER" { Ok(()) } else { Err(rejected) }
    })
    .await;
    let after = status().await.unwrap().membership.unwrap().log_id.unwrap();
    assert_eq!(after, seen, "the rejected calls changed nothing");
    let snapshot = as_leader(&cluster, |admin| async move { admin.snapshot().await }).await.unwrap();
    assert!(snapshot.size_bytes > 0 && snapshot.last_log_id.is_some());

    // A replaced token takes effect without a restart, and the old one stops working.
    std::fs::write(token.path(), "n3xt\n").unwrap();
    let next = anonymous.clone().with_token("n3xt");
    wait::until("the new token to be accepted", wait::WAIT_TIMEOUT, || next.status()).await;
    let former = anonymous.with_token(TOKEN);
    assert_eq!(reason(&former.status().await.unwrap_err()), "UNAUTHORIZED");
}
