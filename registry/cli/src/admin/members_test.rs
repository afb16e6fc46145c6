use registry_proto::internal::{NodeIdentity, RaftStatus, ReplicationStatus};

use super::*;

fn member(raft_id: u64, node_id: &str, place: MemberPlace) -> MemberStatus {
    MemberStatus {
        identity: Some(NodeIdentity { raft_id, node_id: node_id.into(), ..Default::default() }),
        place: place.into(),
        state: NodeState::Voter.into(),
        ..Default::default()
    }
}

fn caught_up(raft_id: u64, node_id: &str) -> MemberStatus {
    MemberStatus {
        caught_up_for: Some(prost_types::Duration::default()),
        ..member(raft_id, node_id, MemberPlace::Learner)
    }
}

fn status(members: Vec<MemberStatus>, voters_target: u32) -> api::StatusResponse {
    api::StatusResponse {
        raft: Some(RaftStatus { leader_raft_id: 1, ..Default::default() }),
        members,
        membership_owner: MembershipOwner::Autopilot.into(),
        voters_target,
        ..Default::default()
    }
}

fn three_voters() -> Vec<MemberStatus> {
    ["a", "b", "c"].iter().zip(1..).map(|(name, id)| member(id, name, MemberPlace::Voter)).collect()
}

fn words(given: &[&str]) -> Vec<String> {
    given.iter().map(|word| (*word).to_owned()).collect()
}

#[test]
fn resolves_names_and_ids_and_reports_all_problems() {
    let mut members = three_voters();
    members.push(member(9, "2", MemberPlace::Learner));
    assert_eq!(resolve(&members, &words(&["c", "1", "a"])).unwrap(), [3, 1], "duplicates are removed");
    assert_eq!(resolve(&members, &words(&["2"])).unwrap(), [9], "a name takes precedence over an ID");
    members.push(member(7, "b", MemberPlace::Learner));
    let problems = resolve(&members, &words(&["b", "x", "8", "c"])).unwrap_err();
    assert_eq!(problems, ["b matches IDs 2 and 7: specify the ID", "x is not a member", "8 is not a member"]);
}

#[test]
fn removal_prompt_describes_the_effects() {
    let mut five = three_voters();
    five.push(MemberStatus { dead: true, ..member(4, "d", MemberPlace::Voter) });
    five.push(member(5, "e", MemberPlace::Voter));
    let text = describe_removal(&status(five, 5), &[1, 4]).join("\n");
    assert!(
        text.contains("a (id 1) will be permanently removed: voter, alive, current leader (leadership is transferred first)"),
        "{text}"
    );
    assert!(text.contains("d (id 4) will be permanently removed: voter, dead"), "{text}");
    assert!(text.contains("from 5 to 3: quorum will require 2 voters"), "{text}");
    assert!(text.contains("stop it first"), "{text}");
}

#[test]
fn added_node_passes_through_all_phases() {
    let mut members = three_voters();
    assert_eq!(Phase::of(&status(members.clone(), 5), 4), Phase::Gone);
    members.push(member(4, "d", MemberPlace::Admitted));
    members.push(caught_up(5, "e"));
    assert_eq!(Phase::of(&status(members.clone(), 5), 4), Phase::Admitted);
    members[3] = MemberStatus { lag_entries: Some(12), ..member(4, "d", MemberPlace::Learner) };
    let mut current = status(members.clone(), 5);
    assert_eq!(Phase::of(&current, 4).describe(), "is a learner, 12 entries behind");
    current.replication =
        vec![ReplicationStatus { raft_id: 4, installing_snapshot: true, ..Default::default() }];
    assert_eq!(Phase::of(&current, 4).describe(), "is a learner, receiving a snapshot");
    let words = Phase::Snapshot { percent: Some(40) }.describe();
    assert_eq!(words, "is a learner, receiving a snapshot (40%)");
    members[3] = caught_up(4, "d");
    let phase = Phase::of(&status(members.clone(), 5), 4);
    assert!(phase == Phase::CaughtUp && !phase.is_final(), "{phase:?}");
    members[3] = member(4, "d", MemberPlace::Voter);
    let phase = Phase::of(&status(members, 5), 4);
    assert!(phase == Phase::Voter && phase.is_final(), "{phase:?}");
}

#[test]
fn learner_without_automatic_promotion_is_blocked() {
    let mut members = three_voters();
    members.push(caught_up(4, "d"));
    let reason = |current: &api::StatusResponse| match Phase::of(current, 4) {
        Phase::Blocked(reason) => reason,
        other => panic!("{other:?}"),
    };
    assert!(reason(&status(members.clone(), 5)).contains("one more node"), "a fifth member is needed");
    assert!(reason(&status(members.clone(), 3)).contains("standby"));
    let manual = api::StatusResponse {
        membership_owner: MembershipOwner::Manual.into(),
        ..status(members.clone(), 5)
    };
    assert!(reason(&manual).contains("member promote"));
    members[3] = caught_up(4, "b");
    assert_eq!(Phase::of(&status(members, 3), 4), Phase::CaughtUp, "the learner replaces the old b");
}
