use registry_proto::internal::NodeState as WireState;

use super::super::identity_test::{Fixture, fixture, id};
use super::*;
use crate::cluster::state::Cause;

fn adopt_request(fixture: &Fixture, cluster: &str, raft_id: u64) -> AdoptRequest {
    let disk_id = fixture.node_state.identity().disk_id;
    AdoptRequest { header: None, cluster_id: id(cluster), raft_id, disk_id }
}

fn refusal(fixture: &Fixture, request: AdoptRequest) -> PeerErrorReason {
    PeerError::reason_of(&fixture.service.handle_adopt(request).unwrap_err()).unwrap()
}

fn renew_request(fixture: &Fixture, cluster: &str, raft_id: u64) -> RenewRequest {
    let disk_id = fixture.node_state.identity().disk_id;
    RenewRequest { header: None, cluster_id: id(cluster), raft_id, disk_id }
}

fn renewal_refusal(fixture: &Fixture, request: &RenewRequest) -> PeerErrorReason {
    PeerError::reason_of(&fixture.service.handle_renew(request).unwrap_err()).unwrap()
}

#[tokio::test]
async fn adopt_is_idempotent() {
    let fixture = fixture();
    for _ in 0..2 {
        let stored = fixture.service.handle_adopt(adopt_request(&fixture, "c", 4)).unwrap().identity.unwrap();
        assert_eq!((stored.cluster_id, stored.raft_id), (id("c"), 4));
    }
    assert_eq!(fixture.service.state(), WireState::Adopted);
    assert_eq!(refusal(&fixture, adopt_request(&fixture, "c", 5)), PeerErrorReason::NotPristine);
    assert_eq!(refusal(&fixture, adopt_request(&fixture, "other", 4)), PeerErrorReason::NotPristine);
    fixture.node_state.identity_store().join().unwrap();
    fixture.service.handle_adopt(adopt_request(&fixture, "c", 4)).unwrap();
}

#[tokio::test]
async fn adopt_rejects_a_wrong_disk_or_missing_cluster_id() {
    let fixture = fixture();
    let other = AdoptRequest { disk_id: "another".into(), ..adopt_request(&fixture, "c", 4) };
    assert_eq!(refusal(&fixture, other), PeerErrorReason::TargetMismatch);
    let nameless = AdoptRequest { cluster_id: String::new(), ..adopt_request(&fixture, "c", 4) };
    assert_eq!(refusal(&fixture, nameless), PeerErrorReason::InvalidField);
    assert_eq!(refusal(&fixture, adopt_request(&fixture, "c", 0)), PeerErrorReason::InvalidField);
    assert_eq!(fixture.node_state.member(), None);
}

#[tokio::test]
async fn node_with_data_rejects_adopt() {
    let fixture = fixture();
    fixture.node_state.lifecycle().set_log_opened();
    assert_eq!(refusal(&fixture, adopt_request(&fixture, "c", 4)), PeerErrorReason::NotPristine);
    fixture.node_state.lifecycle().quarantine(Cause::DiskLost, "the log is gone".into());
    assert_eq!(refusal(&fixture, adopt_request(&fixture, "c", 4)), PeerErrorReason::NotPristine);
}

#[tokio::test]
async fn member_that_was_not_removed_rejects_a_reset() {
    let fixture = fixture();
    fixture.service.handle_adopt(adopt_request(&fixture, "c", 4)).unwrap();
    fixture.node_state.identity_store().join().unwrap();
    assert_eq!(renewal_refusal(&fixture, &renew_request(&fixture, "c", 4)), PeerErrorReason::NotPristine);
    fixture.node_state.lifecycle().quarantine(Cause::Broken, "damaged".into());
    assert_eq!(renewal_refusal(&fixture, &renew_request(&fixture, "c", 4)), PeerErrorReason::NotPristine);
}

#[tokio::test]
async fn removed_node_resets_only_for_its_exact_identity() {
    let fixture = fixture();
    fixture.service.handle_adopt(adopt_request(&fixture, "c", 4)).unwrap();
    fixture.node_state.identity_store().join().unwrap();
    fixture.node_state.identity_store().remove(70).unwrap();
    fixture.node_state.lifecycle().quarantine(Cause::Removed, "removed".into());
    assert_eq!(fixture.service.state(), WireState::Removed);
    for wrong in [
        renew_request(&fixture, "c", 5),
        renew_request(&fixture, "other", 4),
        RenewRequest { disk_id: "another".into(), ..renew_request(&fixture, "c", 4) },
    ] {
        assert_eq!(renewal_refusal(&fixture, &wrong), PeerErrorReason::TargetMismatch);
    }
    let discarded = fixture.service.handle_renew(&renew_request(&fixture, "c", 4)).unwrap().identity.unwrap();
    assert_eq!(discarded.raft_id, 4);
    fixture.node_state.lifecycle().reset_requested().await;
}
