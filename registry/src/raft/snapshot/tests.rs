use std::fs::{self, File};
use std::path::Path;

use openraft::testing::log_id;
use registry_state::{ClusterSettings, Command, InitCluster, Operation, State};
use tempfile::TempDir;

use super::*;
use crate::raft::types::{StoredMembership, TypeConfig as C};

const CLUSTER: &str = "3f0b8c1e-7a58-4d0c-9a55-0b6f3f9a7c11";

fn frozen(index: u64) -> FrozenState {
    let mut state = State::default();
    state.apply(&Command {
        proposed_at_unix_ms: 1,
        request: None,
        operation: Operation::InitCluster(InitCluster {
            cluster_id: CLUSTER.into(),
            epoch: 42,
            settings: Some(ClusterSettings::DEFAULT),
            members: vec![],
            next_raft_id: 4,
        }),
    });
    FrozenState {
        state,
        last_log_id: Some(log_id::<C>(2, 1, index)),
        membership: StoredMembership::default(),
    }
}

fn hash(file: &SnapshotFile) -> u64 {
    file.decoded.as_ref().unwrap().state_hash()
}

fn names(directory: &Path) -> Vec<String> {
    let mut names: Vec<String> = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

#[test]
fn snapshot_round_trips() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("a.snap");
    let frozen = frozen(7);
    let written = write(&path, CLUSTER, &frozen).unwrap();
    let found = read(&path, CLUSTER).unwrap();
    assert_eq!(found.meta, frozen.meta());
    assert_eq!((found.size_bytes, found.digest), (written.size_bytes, written.digest));
    assert_eq!(found.size_bytes, fs::metadata(&path).unwrap().len());
    assert_eq!(hash(&found), frozen.state.state_hash());
}

#[test]
fn rejects_every_flipped_byte() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("a.snap");
    write(&path, CLUSTER, &frozen(7)).unwrap();
    let intact = fs::read(&path).unwrap();
    for at in 0..intact.len() {
        let mut corrupt = intact.clone();
        corrupt[at] ^= 0x20;
        fs::write(&path, &corrupt).unwrap();
        let error = read(&path, CLUSTER).unwrap_err();
        assert!(!matches!(error, SnapshotError::Io { .. }), "byte {at}: {error}");
    }
}

#[test]
fn rejects_truncated_and_extended_files() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("a.snap");
    write(&path, CLUSTER, &frozen(7)).unwrap();
    let intact = fs::read(&path).unwrap();
    for length in 0..intact.len() {
        fs::write(&path, &intact[..length]).unwrap();
        assert!(matches!(read(&path, CLUSTER).unwrap_err(), SnapshotError::Corrupt { .. }), "{length} bytes");
    }
    fs::write(&path, [intact.as_slice(), &[0]].concat()).unwrap();
    assert!(read(&path, CLUSTER).is_err());
}

#[test]
fn rejects_snapshot_of_another_cluster() {
    let directory = TempDir::new().unwrap();
    let path = directory.path().join("a.snap");
    write(&path, CLUSTER, &frozen(7)).unwrap();
    let error = read(&path, "9d2c1f10-0000-4000-8000-000000000000").unwrap_err();
    assert!(error.to_string().contains("belongs to cluster"), "{error}");
}

#[test]
fn reopens_newest_snapshot_and_removes_older_ones() {
    let directory = TempDir::new().unwrap();
    let store = SnapshotStore::open(directory.path(), CLUSTER).unwrap();
    assert!(store.current().is_none());
    store.write(&frozen(5)).unwrap();
    store.write(&frozen(9)).unwrap();
    fs::write(directory.path().join("build.tmp"), b"unfinished").unwrap();

    let store = SnapshotStore::open(directory.path(), CLUSTER).unwrap();
    assert_eq!(store.current_index(), Some(9));
    assert!(store.current().unwrap().decoded.is_some(), "the restore needs the content");
    assert!(store.current().unwrap().decoded.is_none(), "the content is released afterwards");
    assert_eq!(names(directory.path()).len(), 2);
    store.remove_older().unwrap();
    assert_eq!(names(directory.path()).len(), 1);
}

#[test]
fn prepared_snapshot_becomes_current_when_taken() {
    let directory = TempDir::new().unwrap();
    let store = SnapshotStore::open(directory.path(), CLUSTER).unwrap();
    store.prepare(&frozen(5)).unwrap();
    assert!(store.current().is_none());
    assert_eq!(store.take_prepared().unwrap().meta.last_log_id.unwrap().index, 5);
    assert_eq!(store.current_index(), Some(5));
    assert!(store.take_prepared().is_none());
}

fn source(directory: &Path) -> (Vec<u8>, SnapshotFile) {
    let path = directory.join("source");
    let file = write(&path, CLUSTER, &frozen(7)).unwrap();
    (fs::read(&path).unwrap(), file)
}

#[test]
fn interrupted_transfer_resumes() {
    let (other, directory) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (bytes, file) = source(other.path());
    let store = SnapshotStore::open(directory.path(), CLUSTER).unwrap();
    let half = bytes.len() / 2;

    let mut incoming = store.receive(file.digest, file.size_bytes).unwrap();
    incoming.push(0, &bytes[..half], crc32c::crc32c(&bytes[..half])).unwrap();
    assert!(matches!(incoming.finish(), Err(SnapshotError::Io { .. })), "the file is incomplete");

    let mut incoming = store.receive(file.digest, file.size_bytes).unwrap();
    assert_eq!(incoming.next_offset(), half as u64);
    incoming.push(half as u64, &bytes[half..], crc32c::crc32c(&bytes[half..])).unwrap();
    assert!(incoming.is_complete());
    let received = incoming.finish().unwrap();
    assert_eq!(hash(&received), frozen(7).state.state_hash());
    store.adopt(received).unwrap();
    assert_eq!(SnapshotStore::open(directory.path(), CLUSTER).unwrap().current_index(), Some(7));
}

#[test]
fn rejects_invalid_chunks_and_content() {
    let (other, directory) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (mut bytes, file) = source(other.path());
    let store = SnapshotStore::open(directory.path(), CLUSTER).unwrap();

    let mut incoming = store.receive(file.digest, file.size_bytes).unwrap();
    assert!(incoming.push(1, &bytes[1..2], crc32c::crc32c(&bytes[1..2])).is_err(), "gap");
    assert!(incoming.push(0, &bytes[..9], 0).is_err(), "wrong checksum");
    assert!(incoming.push(0, &[], 0).is_err(), "empty chunk");
    let longer = [bytes.as_slice(), b"more"].concat();
    assert!(incoming.push(0, &longer, crc32c::crc32c(&longer)).is_err(), "oversized chunk");

    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    incoming.push(0, &bytes, crc32c::crc32c(&bytes)).unwrap();
    assert!(matches!(incoming.finish(), Err(SnapshotError::Corrupt { .. })));
    let again = store.receive(file.digest, file.size_bytes).unwrap();
    assert_eq!(again.next_offset(), 0, "a corrupt transfer is not resumed");
}

#[test]
fn transfer_restarts_after_a_failed_sync() {
    let (other, directory) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (bytes, file) = source(other.path());
    let store = SnapshotStore::open(directory.path(), CLUSTER).unwrap();
    let mut incoming = store.receive(file.digest, file.size_bytes).unwrap();
    incoming.push(0, &bytes, crc32c::crc32c(&bytes)).unwrap();

    // `/dev/null` accepts writes but fails to sync.
    incoming.file = File::options().write(true).open("/dev/null").unwrap();
    assert!(matches!(incoming.finish(), Err(SnapshotError::Io { .. })));
    let again = store.receive(file.digest, file.size_bytes).unwrap();
    assert_eq!(again.next_offset(), 0, "the next sync would succeed without having written anything");
}
