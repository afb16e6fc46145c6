//! Backup files. An input is chunks: `m` and a manifest, and `r` and a record, which are packed into a file with
//! valid checksums; or `f` and a complete file.

use prost::Message;
use registry_backup::format::{Encoder, Reader};
use registry_backup::{Error, Manifest};
use registry_state::snapshot::{NewCluster, RecordScanner};
use registry_state::{MemberSpec, MembershipOwner};

use super::{chunks, state};

/// Reads a backup file and restores it.
pub fn file(input: &[u8]) -> bool {
    let chunks = chunks::split(input);
    let of = |kind: u8| chunks.iter().filter_map(move |chunk| chunk.strip_prefix(&[kind]));
    let content = match (of(b'f').next(), of(b'm').next().map(Manifest::decode)) {
        (Some(file), _) => file.to_vec(),
        (None, Some(Ok(manifest))) => pack(&manifest, of(b'r').map(<[u8]>::to_vec).collect()),
        _ => return false,
    };
    let Ok(records) = read(&content) else { return false };
    let cluster = NewCluster {
        cluster_id: "new".into(),
        epoch: 7,
        now_unix_ms: 0,
        member: MemberSpec { raft_id: 1, ..MemberSpec::default() },
        membership_owner: MembershipOwner::Autopilot,
        voters_target: 1,
    };
    let mut scanner = RecordScanner::default();
    let restored =
        state::load(records.iter().map(|record| scanner.rewrite(record, &cluster).expect("it was verified")));
    restored.inspect(|state| assert_eq!(state.members().count(), 1)).is_some()
}

/// Encodes a file.
pub fn pack(manifest: &Manifest, records: Vec<Vec<u8>>) -> Vec<u8> {
    Encoder::new(manifest, records.into_iter()).unwrap().flat_map(Result::unwrap).collect()
}

fn read(file: &[u8]) -> Result<Vec<Vec<u8>>, Error> {
    let mut reader = Reader::new(file)?;
    std::iter::from_fn(|| reader.next_record().map(|record| record.map(<[u8]>::to_vec)).transpose()).collect()
}
