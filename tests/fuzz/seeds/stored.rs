//! Stored data: log segments, entries and snapshots.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use registry_proto::internal as pb;
use registry_state::*;
use registry_wal::sim_disk::SimDisk;
use registry_wal::{Disk, Entry, NoObserver, Opened, Options, Purged, open};

use super::Seed;
use super::node::membership;
use crate::targets::log::{IDENTITY, SEGMENT_BYTES};
use crate::targets::state::{CLUSTER, records};
use crate::targets::{chunks, snapshot};
use crate::wire::{self, Field, Value};

/// Logs as a node writes them.
pub(super) fn segments() -> Vec<Seed> {
    let disk = SimDisk::new();
    let mut log = start(&disk);
    append(&mut log, 0, b"first");
    let small = to_input(&disk);

    log.wal.set_vote(Bytes::from_static(b"a vote"), Box::new(drop)).expect("a short vote");
    (1..6).for_each(|index| append(&mut log, index, b"entry"));
    log.wal.truncate_after(Some(3)).expect("the index exists");
    log.wal.purge(Purged { index: 1, mark: Bytes::from_static(b"a mark") }).expect("a short mark");
    log.wal.set_committed(Some(2)).expect("the log is open");
    append(&mut log, 4, b"again");
    let changed = to_input(&disk);

    // A restart starts a new generation. Each frame takes at least a page, so these entries fill three files.
    drop(log);
    disk.kill();
    let mut log = start(&disk);
    (5..40).for_each(|index| append(&mut log, index, b"more"));
    vec![("small".into(), small), ("changed".into(), changed), ("three-files".into(), to_input(&disk))]
}

fn start(disk: &SimDisk) -> Opened {
    open(Arc::new(disk.clone()), Options::small(), IDENTITY, Some([9; 16]), Arc::new(NoObserver))
        .expect("the log is intact")
}

fn append(log: &mut Opened, index: u64, content: &'static [u8]) {
    let entry = Entry { index, bytes: Bytes::from_static(content) };
    log.wal.append(vec![entry], Box::new(drop)).expect("the index is consecutive");
    while let Some(batch) = log.writer.take_batch() {
        log.writer.run_once(batch).expect("the disk does not fail");
    }
}

/// Converts the frames of all segments into an input of the target.
fn to_input(disk: &SimDisk) -> Vec<u8> {
    let mut input = Vec::new();
    for name in disk.list().expect("a list") {
        let Some(number) = name.strip_prefix("segment-") else { continue };
        let number: u8 = number.parse().expect("a small segment number");
        let file = disk.read_file(&name).expect("the file exists");
        assert_eq!(file.len(), SEGMENT_BYTES);
        for (page, bytes) in file.chunks(4 << 10).enumerate().filter(|(_, bytes)| bytes.starts_with(b"RWAL"))
        {
            // All of these frames fit into a page.
            let length = u32::from_le_bytes(bytes[64..68].try_into().expect("four bytes")) as usize;
            let position = [b'f', number - 1, u8::try_from(page).expect("16 pages")];
            let records = chunks::split(&bytes[72..72 + length]);
            let records = records.into_iter().map(|record| [&b"r"[..], record].concat());
            input.extend([[&position[..], &bytes[..72]].concat()].into_iter().chain(records));
        }
    }
    chunks::join(input)
}

/// An entry for each command, plus a blank and a membership entry.
pub(super) fn entries() -> Vec<Seed> {
    use pb::log_entry::Payload;
    let entry = |name: &str, payload| {
        let log_id = Some(pb::LogId { term: 3, raft_id: 1, index: 9 });
        let entry = pb::LogEntry { log_id, payload }.encode_to_vec();
        (name.to_owned(), chunks::join([&[1][..], &entry]))
    };
    let mut seeds = vec![entry("blank", None), entry("membership", Some(Payload::Membership(membership())))];
    for (name, operation) in [operations(), super::access::operations(), super::checks::operations()].concat()
    {
        let request = RequestKey { client: "client-3".into(), serial: 1, done_below: 1, hash: 7 };
        let command = Command { proposed_at_unix_ms: 1, request: Some(request), operation };
        seeds.push(entry(name, Some(Payload::Command(command.encode().into()))));
    }
    seeds
}

/// The commands that the registry itself proposes. The request target covers client writes.
fn operations() -> Vec<(&'static str, Operation)> {
    let lease = |lease_id| LeaseVersion { lease_id, version: 1, silent_for_ms: 12_000 };
    let version = OverrideVersion {
        namespace: "default".into(),
        service_name: "web".into(),
        instance_id: "10.0.0.1:80".into(),
        version: 2,
    };
    let service = ServiceName { namespace: "default".into(), service_name: "api".into() };
    let decision = |action| GuardDecision { service: Some(service.clone()), action: Some(action) };
    let member = MemberSpec {
        raft_id: 0,
        node_id: "node-5".into(),
        disk_id: "disk-5".into(),
        peer_endpoint: "10.0.1.5:9080".into(),
        client_endpoint: "10.0.1.5:8080".into(),
    };
    let owner = MembershipOwner::Autopilot as i32;
    let settings = ClusterSettings { default_ttl_ms: 20_000, ..ClusterSettings::DEFAULT };
    let init = InitCluster {
        cluster_id: CLUSTER.into(),
        epoch: 42,
        settings: Some(ClusterSettings::DEFAULT),
        members: vec![MemberSpec { raft_id: 1, ..member.clone() }],
        next_raft_id: 2,
    };
    let tick = OverrideTick { target: Some(version.clone()), remaining_ms: 1_000 };
    let decisions = vec![decision(GuardAction::Hold(9_000)), decision(GuardAction::End(true))];
    vec![
        ("init-cluster", Operation::InitCluster(init)),
        ("tick-overrides", Operation::TickOverrides(TickOverrides { overrides: vec![tick] })),
        ("end-overrides", Operation::EndOverrides(EndOverrides { overrides: vec![version] })),
        ("protect", Operation::Protect(Protect { hold_ms: 300_000, leases: vec![lease(73), lease(70)] })),
        ("unprotect", Operation::Unprotect(Unprotect { leases: vec![lease(71)] })),
        ("guard-tick", Operation::GuardTick(GuardTick { services: decisions })),
        ("expire", Operation::Expire(Expire { leases: vec![lease(73), lease(72)] })),
        ("add-member", Operation::AddMember(AddMember { member: Some(member), owner })),
        ("remove-members", Operation::RemoveMembers(RemoveMembers { raft_ids: vec![4], owner })),
        (
            "update-settings",
            Operation::UpdateSettings(UpdateSettings { expected_version: 2, settings: Some(settings) }),
        ),
    ]
}

/// The same state in several encodings.
pub(super) fn snapshots() -> Vec<Seed> {
    let field = |tag, value| Field { tag, value };
    let at = pb::LogId { term: 3, raft_id: 1, index: 9 }.encode_to_vec();
    let header = wire::encode(&[
        field(1, Value::Varint(1)),
        field(2, Value::Bytes(CLUSTER.into())),
        field(3, Value::Bytes(at.clone())),
        field(4, Value::Bytes(membership().encode_to_vec())),
        field(5, Value::Bytes(at)),
    ]);
    let file = snapshot::pack(&header, records().into_iter());
    let input = |records: &[Vec<u8>]| {
        let records = records.iter().map(|record| [&b"r"[..], &record[..]].concat());
        chunks::join([[&b"h"[..], &header[..]].concat()].into_iter().chain(records))
    };
    let items: Vec<Field> =
        records().into_iter().flat_map(|record| wire::parse(record).expect("a record")).collect();
    // One record per item, and no state hash, so that no check masks a mutation.
    let mut loose: Vec<Vec<u8>> = items.iter().map(|item| wire::encode(std::slice::from_ref(item))).collect();
    let mut end = items.last().expect("an end").clone();
    if let Value::Message(item) = &mut end.value
        && let Value::Message(end) = &mut item[0].value
    {
        end.retain(|field| field.tag != 3);
    }
    loose.pop();
    loose.push(wire::encode(&[end]));
    let whole: Vec<Vec<u8>> = records().into_iter().map(<[u8]>::to_vec).collect();
    vec![
        ("whole".into(), input(&whole)),
        ("loose".into(), input(&loose)),
        ("file".into(), chunks::join([[&b"f"[..], &file[..]].concat()])),
    ]
}
