use registry_proto::internal::NodeIdentity;

use super::*;

const DIGEST: [u8; 32] = [7; 32];

fn own(node_id: &str, cluster_id: Option<&str>) -> LocalNode {
    LocalNode { node_id: node_id.into(), cluster_id: cluster_id.map(Into::into) }
}

fn empty(offered: Option<&str>) -> PeerState {
    PeerState::Empty { disk_id: "d".into(), offered: offered.map(Into::into) }
}

fn settled(cluster_id: &str) -> PeerState {
    PeerState::Settled { cluster_id: cluster_id.into() }
}

fn responses(list: [(&str, PeerState); 2]) -> BTreeMap<String, PeerState> {
    list.into_iter().map(|(name, response)| (name.to_owned(), response)).collect()
}

#[test]
fn smallest_node_sends_prepare_once_all_others_are_empty() {
    let others = responses([("b", empty(None)), ("c", empty(None))]);
    assert_eq!(decide(&own("a", None), &others), Step::Offer { cluster_id: None });
}

#[test]
fn single_node_bootstraps_alone() {
    assert_eq!(decide(&own("a", None), &BTreeMap::new()), Step::Offer { cluster_id: None });
}

#[test]
fn names_are_compared_as_bytes() {
    let others = responses([("B", empty(None)), ("c", empty(None))]);
    assert!(matches!(decide(&own("a", None), &others), Step::Wait(_)));
    let others = responses([("n-2", empty(None)), ("n-9", empty(None))]);
    assert!(matches!(decide(&own("n-10", None), &others), Step::Offer { .. }));
}

#[test]
fn bootstrap_node_reports_missing_nodes() {
    let others = responses([("b", PeerState::Silent), ("c", empty(None))]);
    assert_eq!(decide(&own("a", None), &others), Step::Wait("bootstrapping cluster; waiting for b".into()));
}

#[test]
fn only_the_smallest_node_bootstraps() {
    for bootstrap_node in [PeerState::Silent, empty(None), empty(Some("x")), PeerState::OtherList] {
        for third in [PeerState::Silent, empty(None), empty(Some("x"))] {
            for cluster in [None, Some("x")] {
                let others = responses([("a", bootstrap_node.clone()), ("c", third.clone())]);
                assert!(matches!(decide(&own("b", cluster), &others), Step::Wait(_)));
            }
        }
    }
}

#[test]
fn wiped_node_joins_instead_of_bootstrapping() {
    for name in ["a", "d"] {
        let others = responses([("b", settled("x")), ("c", PeerState::Silent)]);
        let aside = Step::StandAside { node_id: "b".into(), cluster_id: "x".into() };
        assert_eq!(decide(&own(name, None), &others), aside);
        // The same applies if the node had started to bootstrap another cluster.
        assert_eq!(decide(&own(name, Some("y")), &others), aside);
    }
}

/// The node may have been removed while it was down, before its first vote.
#[test]
fn node_joins_if_its_cluster_started_without_it() {
    let others = responses([("a", settled("x")), ("c", settled("x"))]);
    let aside = Step::StandAside { node_id: "a".into(), cluster_id: "x".into() };
    assert_eq!(decide(&own("b", Some("x")), &others), aside);
}

#[test]
fn wiped_bootstrap_node_waits_for_the_others() {
    let others = responses([("b", PeerState::Silent), ("c", PeerState::Silent)]);
    assert!(matches!(decide(&own("a", None), &others), Step::Wait(_)));
}

#[test]
fn configuration_mismatch_blocks_bootstrap_with_advice() {
    let others =
        responses([("b", PeerState::OtherList), ("c", PeerState::OtherNode { node_id: "z".into() })]);
    let Step::Wait(reason) = decide(&own("a", None), &others) else { panic!("expected Step::Wait") };
    assert!(
        reason.contains("cluster.nodes differs on b") && reason.contains("z responds at the address of c")
    );
}

/// The bootstrap node crashes after each step of P/N3, and restarts with whatever was durable by then.
#[test]
fn bootstrap_recovers_from_a_crash_at_any_step() {
    // Before any Prepare: nothing is durable.
    let others = responses([("b", empty(None)), ("c", empty(None))]);
    assert_eq!(decide(&own("a", None), &others), Step::Offer { cluster_id: None });
    // After some or all Prepares, but before storing its own ID: a new cluster ID replaces the prepared one.
    for c in [None, Some("old")] {
        let others = responses([("b", empty(Some("old"))), ("c", empty(c))]);
        assert_eq!(decide(&own("a", None), &others), Step::Offer { cluster_id: None });
    }
    // After storing its own ID: the same cluster ID is used again.
    let others = responses([("b", empty(Some("x"))), ("c", empty(Some("x")))]);
    let again = Step::Offer { cluster_id: Some("x".into()) };
    assert_eq!(decide(&own("a", Some("x")), &others), again);
    // After the others received a Raft RPC, but before any vote: they have joined, with empty logs.
    let adopted = PeerState::Adopted { disk_id: "d".into(), cluster_id: "x".into() };
    let others = responses([("b", adopted.clone()), ("c", empty(Some("x")))]);
    assert_eq!(decide(&own("a", Some("x")), &others), again);
    // The same, but the bootstrap node has since lost its disk. It must not bootstrap a second cluster.
    assert!(matches!(decide(&own("a", None), &others), Step::StandAside { .. }));
    // A node whose directory was replaced meanwhile is sent its ID again.
    let others = responses([("b", empty(Some("x"))), ("c", empty(None))]);
    assert_eq!(decide(&own("a", Some("x")), &others), again);
}

#[test]
fn bootstrap_node_detects_its_lost_log() {
    let others = responses([("b", settled("x")), ("c", empty(Some("x")))]);
    assert_eq!(decide(&own("a", Some("x")), &others), Step::DiskLost { node_id: "b".into() });
}

#[test]
fn prepare_needs_an_empty_node_with_the_same_list_and_disk() {
    for bits in 0..32u8 {
        let [same_list, same_disk, is_empty, same_id, joined] =
            std::array::from_fn(|bit| bits & (1 << bit) != 0);
        let decision = check_prepare(same_list, same_disk, is_empty, same_id, joined);
        let accepted = matches!(decision, PrepareDecision::Take | PrepareDecision::Known);
        assert_eq!(accepted, same_list && same_disk && is_empty && (same_id || !joined), "{bits:05b}");
        assert_eq!(decision == PrepareDecision::Known, accepted && same_id);
    }
}

#[test]
fn peer_state_is_read_from_hello() {
    let hello = |state: NodeState, cluster_id: &str, digest: [u8; 32]| HelloResponse {
        identity: Some(NodeIdentity {
            node_id: "b".into(),
            disk_id: "d".into(),
            cluster_id: cluster_id.into(),
            ..NodeIdentity::default()
        }),
        state: state.into(),
        nodes_digest: digest.to_vec().into(),
        ..HelloResponse::default()
    };
    let of = |response: &HelloResponse| PeerState::of(response, "b", &DIGEST);
    assert_eq!(of(&hello(NodeState::Pristine, "", DIGEST)), empty(None));
    assert_eq!(of(&hello(NodeState::Prepared, "x", DIGEST)), empty(Some("x")));
    assert_eq!(of(&hello(NodeState::Pristine, "", [8; 32])), PeerState::OtherList);
    for state in [
        NodeState::Voter,
        NodeState::Learner,
        NodeState::DiskLost,
        NodeState::Quarantined,
        NodeState::Removed,
    ] {
        assert_eq!(of(&hello(state, "x", [8; 32])), settled("x"), "a member's node list may differ");
    }
    assert_eq!(
        PeerState::of(&hello(NodeState::Voter, "x", DIGEST), "c", &DIGEST),
        PeerState::OtherNode { node_id: "b".into() }
    );
}
