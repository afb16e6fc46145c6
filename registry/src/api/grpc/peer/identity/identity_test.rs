use registry_proto::internal::PeerHeader;

use super::*;
use crate::cluster::identity::{DataDir, DataDirLock};
use crate::config::{Sources, load};
use crate::process::environment::Environment;

pub(super) struct Fixture {
    pub(super) service: IdentityService,
    pub(super) node_state: NodeState,
    _dir: tempfile::TempDir,
}

pub(super) fn fixture() -> Fixture {
    let dir = tempfile::tempdir().unwrap();
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/examples/cluster.json").into();
    let node_id = Some("registry-node-2".to_owned());
    let config = load(&Sources { file, node_id, ..Sources::default() }).unwrap();
    let random = Environment::system().random;
    let lock = DataDirLock::take(dir.path()).unwrap();
    let data_dir = DataDir::open(dir.path(), lock, "registry-node-2", random.as_ref()).unwrap();
    let node_state = NodeState::new(data_dir, 77);
    node_state.lifecycle().set_started_empty();
    Fixture {
        service: IdentityService::new(&config, node_state.clone(), Hints::default(), CrashPoint::default()),
        node_state,
        _dir: dir,
    }
}

/// A UUID derived from the name.
pub(super) fn id(cluster: &str) -> String {
    uuid::Uuid::from_u128(cluster.bytes().fold(1, |sum, byte| sum * 256 + u128::from(byte))).to_string()
}

fn prepare_request(fixture: &Fixture, cluster: &str) -> PrepareRequest {
    PrepareRequest {
        header: None,
        cluster_id: id(cluster),
        nodes_digest: fixture.service.nodes_digest.to_vec().into(),
        raft_id: 2,
        disk_id: fixture.node_state.identity().disk_id,
    }
}

async fn refusal(fixture: &Fixture, request: PrepareRequest) -> PeerErrorReason {
    PeerError::reason_of(&fixture.service.prepare(request).await.unwrap_err()).unwrap()
}

#[tokio::test]
async fn empty_node_accepts_prepare_until_it_has_joined() {
    let fixture = fixture();
    assert_eq!(fixture.service.hello(HelloRequest::default()).await.unwrap().state(), WireState::Pristine);
    for cluster in ["one", "two", "two"] {
        let stored =
            fixture.service.prepare(prepare_request(&fixture, cluster)).await.unwrap().identity.unwrap();
        assert_eq!((stored.cluster_id, stored.raft_id), (id(cluster), 2));
    }
    let hello = fixture.service.hello(HelloRequest::default()).await.unwrap();
    assert_eq!((hello.state(), hello.process_nonce), (WireState::Prepared, 77));
    fixture.node_state.identity_store().join().unwrap();
    assert_eq!(refusal(&fixture, prepare_request(&fixture, "three")).await, PeerErrorReason::NotReady);
    assert_eq!(fixture.service.own(), OwnIdentity { cluster_id: id("two"), raft_id: 2 });
}

#[tokio::test]
async fn prepare_is_rejected_on_mismatch_or_quarantine() {
    let fixture = fixture();
    let request = PrepareRequest { nodes_digest: vec![0; 32].into(), ..prepare_request(&fixture, "c") };
    assert_eq!(refusal(&fixture, request).await, PeerErrorReason::ConfigMismatch);
    let request = PrepareRequest { disk_id: "other".into(), ..prepare_request(&fixture, "c") };
    assert_eq!(refusal(&fixture, request).await, PeerErrorReason::TargetMismatch);
    for bad in [
        PrepareRequest { raft_id: 0, ..prepare_request(&fixture, "c") },
        PrepareRequest { cluster_id: "c".into(), ..prepare_request(&fixture, "c") },
    ] {
        assert_eq!(refusal(&fixture, bad).await, PeerErrorReason::InvalidField);
    }
    fixture.node_state.lifecycle().quarantine(Cause::Broken, "damaged".into());
    assert_eq!(refusal(&fixture, prepare_request(&fixture, "c")).await, PeerErrorReason::NotPristine);
    assert_eq!(fixture.node_state.member(), None);
}

#[tokio::test]
async fn raft_rpc_starts_only_a_prepared_node() {
    let fixture = fixture();
    let reason = |status: Status| PeerError::reason_of(&status).unwrap();
    assert_eq!(reason(fixture.service.raft().await.unwrap_err()), PeerErrorReason::NotReady);
    assert!(matches!(fixture.node_state.lifecycle().stage(), Stage::Waiting { .. }));
    fixture.service.prepare(prepare_request(&fixture, "c")).await.unwrap();
    assert_eq!(reason(fixture.service.raft().await.unwrap_err()), PeerErrorReason::NotReady);
    assert_eq!(fixture.node_state.lifecycle().stage(), Stage::Called);
    // Raft is starting and may load a vote, so the node cannot accept a Prepare now.
    assert_eq!(refusal(&fixture, prepare_request(&fixture, "d")).await, PeerErrorReason::NotReady);
    fixture.node_state.lifecycle().quarantine(Cause::DiskLost, "gone".into());
    assert_eq!(reason(fixture.service.raft().await.unwrap_err()), PeerErrorReason::DiskLost);
}

#[tokio::test]
async fn first_quarantine_reason_is_reported() {
    let fixture = fixture();
    fixture.node_state.lifecycle().quarantine(Cause::DiskLost, "the log is gone".into());
    fixture.node_state.lifecycle().quarantine(Cause::Broken, "later".into());
    let probe = fixture.service.probe().await.unwrap();
    assert_eq!((probe.state(), probe.quarantine.as_str()), (WireState::DiskLost, "the log is gone"));
    assert_eq!(fixture.service.hello(HelloRequest::default()).await.unwrap().quarantine, "the log is gone");
    assert_eq!(fixture.node_state.readiness(), Err("the log is gone".into()));
}

#[tokio::test]
async fn member_is_stopping_until_a_new_process_sends_hello() {
    let fixture = fixture();
    fixture.service.prepare(prepare_request(&fixture, "c")).await.unwrap();
    let header = |nonce| {
        Some(PeerHeader { cluster_id: id("c"), from_raft_id: 3, to_raft_id: 0, process_nonce: nonce })
    };
    fixture.service.goodbye(GoodbyeRequest { header: header(5), leaving_now: false }).await;
    assert_eq!(fixture.node_state.stopping_peers().ids(), [3]);
    let hello = |nonce| HelloRequest { header: header(nonce), ..HelloRequest::default() };
    fixture.service.hello(hello(5)).await.unwrap();
    assert_eq!(fixture.node_state.stopping_peers().ids(), [3]);
    fixture.service.hello(hello(6)).await.unwrap();
    assert!(fixture.node_state.stopping_peers().ids().is_empty());
}

#[test]
fn timing_mismatch_is_detected() {
    let raft = RaftConfig {
        heartbeat_interval: Duration::from_millis(50),
        election_timeout_min: Duration::from_millis(150),
        election_timeout_max: Duration::from_millis(300),
        max_in_snapshot_log_to_keep: 0,
    };
    let own = compatibility(&raft);
    assert!(same_timings(&own, &compatibility(&RaftConfig { max_in_snapshot_log_to_keep: 9, ..raft })));
    let other = RaftConfig { heartbeat_interval: Duration::from_millis(51), ..raft };
    assert!(!same_timings(&own, &compatibility(&other)));
}

#[test]
fn loopback_sources_are_hints_only_for_loopback_listeners() {
    let mut service = fixture().service;
    for listens_on_loopback in [true, false] {
        service.listens_on_loopback = listens_on_loopback;
        assert!(service.is_peer_address("10.0.0.7".parse().unwrap()));
        for sidecar in ["127.0.0.6", "::1", "::ffff:127.0.0.6"] {
            assert_eq!(service.is_peer_address(sidecar.parse().unwrap()), listens_on_loopback, "{sidecar}");
        }
    }
}
