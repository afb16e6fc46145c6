use openraft::Membership as OpenMembership;

use super::*;
use crate::raft::types::TypeConfig;

type Payload = openraft::alias::PayloadOf<TypeConfig>;

fn log_id(term: u64, node: u64, index: u64) -> LogId {
    LogId::new(RaftLeaderId::new(term, node), index)
}

fn member(name: &str) -> Member {
    Member {
        name: name.into(),
        peer_endpoint: format!("{name}:9080"),
        client_endpoint: format!("{name}:8080"),
        disk_id: format!("disk of {name}"),
    }
}

fn joint() -> RaftMembership {
    let members = (1..=4).map(|id| (id, member(&format!("node-{id}")))).collect::<BTreeMap<_, _>>();
    OpenMembership::new(vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 4])], members).unwrap()
}

fn entries() -> Vec<Entry> {
    let payloads: [Payload; 4] = [
        EntryPayload::Blank,
        EntryPayload::Normal(CommandBytes(Bytes::from_static(b"command"))),
        EntryPayload::Normal(CommandBytes(Bytes::new())),
        EntryPayload::Membership(joint()),
    ];
    (0..).zip(payloads).map(|(index, payload)| Entry { log_id: log_id(3, 2, index), payload }).collect()
}

#[test]
fn entries_round_trip_through_storage() {
    for entry in entries() {
        assert_eq!(entry_from_bytes(Bytes::from(entry_to_bytes(&entry))).unwrap(), entry);
    }
}

#[test]
fn entries_round_trip_through_protobuf() {
    for entry in entries() {
        assert_eq!(entry_from_proto(entry_to_proto(&entry)).unwrap(), entry);
    }
}

#[test]
fn decoded_command_shares_the_buffer() {
    let stored = Bytes::from(entry_to_bytes(&entries()[1]));
    let range = stored.as_ptr_range();
    let EntryPayload::Normal(command) = entry_from_bytes(stored).unwrap().payload else { panic!() };
    assert!(range.contains(&command.0.as_ptr()));
}

#[test]
fn votes_and_log_ids_round_trip() {
    for committed in [false, true] {
        let vote = RaftVote { leader_id: RaftLeaderId::new(7, 3), committed };
        assert_eq!(vote_from_bytes(Bytes::from(vote_to_bytes(&vote))).unwrap(), vote);
    }
    let id = log_id(u64::MAX, 1, u64::MAX);
    assert_eq!(log_id_from_bytes(Bytes::from(log_id_to_bytes(&id))).unwrap(), id);
}

#[test]
fn empty_membership_round_trips() {
    let empty = RaftMembership::default();
    assert_eq!(membership_from_proto(membership_to_proto(&empty)).unwrap(), empty);
}

#[test]
fn distinguishes_newer_format_from_corruption() {
    let mut stored = entry_to_bytes(&entries()[0]);
    stored[0] = FORMAT + 1;
    let newer = entry_from_bytes(Bytes::from(stored)).unwrap_err();
    assert_eq!(newer, CodecError::Newer { what: "log entry", found: FORMAT + 1 });
    for corrupt in [&b""[..], &[FORMAT, 0xff], &[FORMAT]] {
        let error = entry_from_bytes(Bytes::copy_from_slice(corrupt)).unwrap_err();
        assert!(matches!(error, CodecError::Malformed { .. }), "{error}");
    }
}

#[test]
fn rejects_voter_that_is_not_a_member() {
    let mut message = membership_to_proto(&joint());
    message.members.retain(|member| member.raft_id != 4);
    assert!(membership_from_proto(message).is_err());
}
