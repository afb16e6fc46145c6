//! Snapshot files. An input is chunks: `h` and a header, and `r` and a record, which are packed into a file
//! with valid checksums; or `f` and a complete file.

use registry::raft::reread;
use registry_state::{Command, Deregister, Expire, LeaseVersion, Operation, State, Target};

use super::chunks;
use super::state::{self, CLUSTER};

/// A snapshot file.
pub fn file(input: &[u8]) -> bool {
    let chunks = chunks::split(input);
    let of =
        |kind: u8| chunks.iter().filter_map(move |chunk| chunk.split_first().filter(|(is, _)| **is == kind));
    let content = match of(b'f').next() {
        Some((_, file)) => file.to_vec(),
        None => {
            let header = of(b'h').next().map_or(&[][..], |(_, header)| header);
            pack(header, of(b'r').map(|(_, record)| record))
        }
    };
    let Ok((name, written)) = reread::snapshot(&content, CLUSTER) else { return false };
    let again = reread::snapshot(&written, CLUSTER);
    assert!(again == Ok((name, written)), "the snapshot does not round-trip");
    if let Some(state) = state::load(of(b'r').map(|(_, record)| record)) {
        apply_commands(state);
    }
    true
}

/// Encodes a file from a header and records.
pub fn pack<'a>(header: &[u8], records: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let length = |bytes: &[u8]| u32::try_from(bytes.len()).expect("the length fits").to_le_bytes();
    let sum = |bytes: &[u8]| crc32c::crc32c(bytes).to_le_bytes();
    let (mut frame, mut count) = (Vec::new(), 0_u64);
    for record in records {
        frame.extend(length(record));
        frame.extend(record);
        count += 1;
    }
    let mut file = [&b"REGSNAP\n"[..], &length(header)[..], header, &sum(header)].concat();
    if !frame.is_empty() {
        let packed = zstd::bulk::compress(&frame, 1).expect("memory suffices");
        file.extend([&length(&packed)[..], &sum(&packed), &packed].concat());
    }
    file.extend(0_u32.to_le_bytes());
    file.extend(count.to_le_bytes());
    file.extend(blake3::hash(&file).as_bytes());
    file
}

/// Any state that loads must also be able to apply further commands.
fn apply_commands(mut state: State) {
    let leases: Vec<_> = state.leases().take(4).map(|lease| (lease.id, lease.version)).collect();
    let instances = state.services_from(None).flat_map(|service| service.instances());
    let instances: Vec<_> = instances.take(4).cloned().collect();
    let mut apply = |operation| {
        state.apply(&Command { proposed_at_unix_ms: u64::MAX, request: None, operation });
    };
    for (lease_id, version) in leases {
        let lease = LeaseVersion { lease_id, version, silent_for_ms: 1 };
        apply(Operation::Expire(Expire { leases: vec![lease] }));
    }
    for instance in instances {
        let target = Target {
            namespace: instance.service.namespace.to_string(),
            service_name: instance.service.name.to_string(),
            instance_id: instance.instance_id.to_string(),
            ..Target::default()
        };
        apply(Operation::Deregister(Deregister { target: Some(target), by_operator: true }));
    }
}
