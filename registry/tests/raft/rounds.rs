//! A follower's ReadIndex rounds, against a leader whose responses the test controls (P/V1, P/V2).

use std::time::Duration;

use registry::error::Error;
use registry::metrics::Metrics;
use registry::process::environment::Environment;
use registry::raft::peers::{Hints, Peers};
use registry::raft::read_index::ReadIndexer;
use registry_proto::internal as pb;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::cluster::{CLUSTER, Cluster, TIMEOUT, init_cluster, propose, wait_for};
use crate::doubles::PendingReadIndex;

const LEADER: u64 = 1;
const FOLLOWER: u64 = 2;

fn soon() -> Instant {
    Instant::now() + TIMEOUT
}

/// Starts a sole voter, which cannot be deposed, and a follower. Returns the follower's `ReadIndexer`.
async fn follower() -> (Cluster, ReadIndexer) {
    let mut cluster = Cluster::new(|_| {});
    let voter = cluster.start_empty_node(LEADER).await;
    let learner = cluster.start_empty_node(FOLLOWER).await;
    let leader = &cluster.nodes[&LEADER].consensus;
    leader.initialize([(LEADER, voter)].into()).await.unwrap();
    propose(leader, &init_cluster()).await;
    wait_for("its membership", || leader.status().membership.committed.then_some(())).await;
    leader.add_learner(FOLLOWER, learner, None, soon()).await.unwrap();
    let consensus = cluster.nodes[&FOLLOWER].consensus.clone();
    wait_for("a known leader", || consensus.status().leader).await;

    let environment = Environment::system();
    let peers = Peers::new(environment.dial, CLUSTER.into(), FOLLOWER, 1, Hints::default());
    peers.set_endpoint(LEADER, cluster.endpoint(LEADER));
    let rounds = ReadIndexer::start(consensus, peers, environment.clock, Metrics::new());
    (cluster, rounds)
}

/// Responds with the given read index and revision.
fn respond(request: PendingReadIndex, index: u64, revision: u64) {
    let position = pb::LogId { term: 1, raft_id: LEADER, index };
    let vote = pb::Vote { term: 1, raft_id: LEADER, committed: true };
    // The follower may already have given up and retried.
    let _ = request.send(pb::ReadIndexResponse { read_log_id: Some(position), vote: Some(vote), revision });
}

/// Runs `read` while the leader gives the same response to every request.
async fn with_responses<T>(
    read: impl Future<Output = T>,
    read_index_requests: &mut mpsc::Receiver<PendingReadIndex>,
    index: u64,
    revision: u64,
) -> T {
    let responder = async {
        while let Some(request) = read_index_requests.recv().await {
            respond(request, index, revision);
        }
    };
    tokio::select! {
        result = read => result,
        () = responder => panic!("the leader has stopped"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_fails_immediately_after_raft_stops() {
    let (mut cluster, rounds) = follower().await;
    cluster.stop_node(FOLLOWER).await;
    let error = rounds.round(soon()).await.unwrap_err();
    assert!(matches!(error, Error::ShuttingDown), "{error:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_arriving_during_a_round_waits_for_the_next() {
    let (mut cluster, rounds) = follower().await;
    let read_index_requests = &mut cluster.nodes.get_mut(&LEADER).unwrap().read_index_requests;
    // The first request comes from the periodic age measurement.
    let first = read_index_requests.recv().await.unwrap();
    let late = rounds.round(soon());
    tokio::pin!(late);
    assert!(futures::poll!(late.as_mut()).is_pending());
    respond(first, 1, 1);
    assert_eq!(with_responses(late, read_index_requests, 1, 2).await.unwrap().revision, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_read_waits_until_the_read_index_is_applied() {
    let (mut cluster, rounds) = follower().await;
    let leader = cluster.nodes.get_mut(&LEADER).unwrap();
    let index = leader.consensus.published().applied_index();
    let (_, published) =
        with_responses(rounds.linearize(soon()), &mut leader.read_index_requests, index, 0).await.unwrap();
    assert!(published.applied_index() >= index);

    let short_deadline = Instant::now() + Duration::from_millis(300);
    let early =
        with_responses(rounds.linearize(short_deadline), &mut leader.read_index_requests, index + 100, 0)
            .await;
    assert!(early.is_err(), "the read returned before its index was applied");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_do_not_establish_the_age_of_the_data() {
    let (mut cluster, rounds) = follower().await;
    let leader = cluster.nodes.get_mut(&LEADER).unwrap();
    // The leader keeps sending heartbeats, but no round is confirmed.
    for _ in 0..3 {
        drop(leader.read_index_requests.recv().await.unwrap());
    }
    assert!(rounds.age().unknown);
    let index = leader.consensus.published().applied_index();
    with_responses(rounds.linearize(soon()), &mut leader.read_index_requests, index, 0).await.unwrap();
    assert!(!rounds.age().unknown);
}
