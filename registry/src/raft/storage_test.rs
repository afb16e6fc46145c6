use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use openraft::StorageError;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::testing::{blank_ent, log_id};
use openraft::type_config::TypeConfigExt;
use openraft::{RaftLogReader, RaftSnapshotBuilder, StorageHelper};
use registry_state::State;
use registry_wal::sim_disk::SimDisk;
use registry_wal::{Identity, NoObserver, Options};
use tempfile::TempDir;

use super::log_store::LogStore;
use super::published::Publisher;
use super::snapshot::SnapshotStore;
use super::start::restore;
use super::state_machine::{Shared, StateMachine};
use super::types::{RaftVote, TypeConfig as C};
use crate::process::crash_point::CrashPoint;

const CLUSTER: &str = "3f0b8c1e-7a58-4d0c-9a55-0b6f3f9a7c11";

fn open_log(disk: &SimDisk, create: bool) -> LogStore {
    let identity = Identity { cluster_id: [1; 16], raft_id: 1, disk_id: [2; 16] };
    let create = create.then_some([3; 16]);
    let opened =
        registry_wal::open(Arc::new(disk.clone()), Options::small(), identity, create, Arc::new(NoObserver));
    let opened = opened.unwrap();
    drop(opened.writer.spawn().unwrap());
    LogStore::new(opened.wal)
}

fn machine(directory: &TempDir, log: &LogStore) -> StateMachine {
    let shared = Shared {
        publisher: Arc::new(Publisher::new(State::default())),
        observers: Arc::new([]),
        snapshots: SnapshotStore::open(directory.path(), CLUSTER).unwrap(),
        failure: Arc::new(OnceLock::new()),
        applied_bytes: Arc::new(AtomicU64::new(0)),
        crash: CrashPoint::default(),
    };
    StateMachine::new(shared, log.barrier())
}

struct Builder;

impl StoreBuilder<C, LogStore, StateMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<C>> {
        let directory = TempDir::new().unwrap();
        let log = open_log(&SimDisk::new(), true);
        let machine = machine(&directory, &log);
        Ok((directory, log, machine))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn passes_the_openraft_storage_suite() {
    Suite::test_all(Builder).await.unwrap();
}

#[tokio::test]
async fn vote_purge_and_commit_index_survive_a_restart() {
    let disk = SimDisk::new();
    let mut log = open_log(&disk, true);
    let vote = RaftVote::new_committed(4, 2);
    log.save_vote(&vote).await.unwrap();
    log.blocking_append((0..10).map(|index| blank_ent::<C>(4, 2, index))).await.unwrap();
    log.save_committed(Some(log_id::<C>(4, 2, 7))).await.unwrap();
    log.purge(log_id::<C>(4, 2, 3)).await.unwrap();
    log.blocking_append([blank_ent::<C>(4, 2, 10)]).await.unwrap();
    log.barrier().wait().await.unwrap();
    disk.kill();
    drop(log);

    let mut log = open_log(&disk, false);
    assert_eq!(log.read_vote().await.unwrap(), Some(vote));
    let state = log.get_log_state().await.unwrap();
    assert_eq!(state.last_purged_log_id, Some(log_id::<C>(4, 2, 3)));
    assert_eq!(state.last_log_id, Some(log_id::<C>(4, 2, 10)));
    assert_eq!(log.read_committed().await.unwrap(), Some(log_id::<C>(4, 2, 7)));
    let indexes: Vec<u64> =
        log.try_get_log_entries(..).await.unwrap().iter().map(|entry| entry.index()).collect();
    assert_eq!(indexes, (4..=10).collect::<Vec<_>>());
}

/// A crash can keep a local snapshot and lose a queued truncation. The log must continue from the snapshot.
#[tokio::test]
async fn purge_discards_entries_that_conflict_with_the_snapshot() {
    let mut log = open_log(&SimDisk::new(), true);
    log.blocking_append((0..6).map(|index| blank_ent::<C>(1, 1, index))).await.unwrap();
    log.purge(log_id::<C>(2, 2, 3)).await.unwrap();
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(log_id::<C>(2, 2, 3)));
    log.blocking_append([blank_ent::<C>(2, 2, 4)]).await.unwrap();
}

/// The same situation at startup, before Raft can request a purge. Raft alone would refuse to start.
#[tokio::test]
async fn starts_with_a_log_that_conflicts_with_the_snapshot() {
    let directory = TempDir::new().unwrap();
    let mut log = open_log(&SimDisk::new(), true);
    log.blocking_append((0..6).map(|index| blank_ent::<C>(1, 1, index))).await.unwrap();
    let mut before = machine(&directory, &log);
    apply(&mut before, [blank_ent::<C>(2, 2, 3)]).await;
    before.get_snapshot_builder().await.build_snapshot().await.unwrap();

    let mut after = machine(&directory, &log);
    restore(&mut after, &mut log).await.unwrap();
    let mut helper = StorageHelper::<C, _, _>::new(&mut log, &mut after).with_id(1);
    let state = helper.get_initial_state().await.unwrap();
    assert_eq!(state.local_committed(), Some(&log_id::<C>(2, 2, 3)));
}

/// A deposed leader's unreplicated tail, whose truncation was still queued when the process was killed.
#[tokio::test]
async fn shorter_log_of_a_higher_term_continues_from_the_snapshot() {
    let directory = TempDir::new().unwrap();
    let mut log = open_log(&SimDisk::new(), true);
    log.blocking_append((0..3).map(|index| blank_ent::<C>(3, 1, index))).await.unwrap();
    let mut before = machine(&directory, &log);
    apply(&mut before, [blank_ent::<C>(2, 2, 5)]).await;
    before.get_snapshot_builder().await.build_snapshot().await.unwrap();

    let mut after = machine(&directory, &log);
    restore(&mut after, &mut log).await.unwrap();
    StorageHelper::<C, _, _>::new(&mut log, &mut after).with_id(1).get_initial_state().await.unwrap();
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(log_id::<C>(2, 2, 5)));
    log.blocking_append([blank_ent::<C>(4, 2, 6)]).await.unwrap();
}

#[tokio::test]
async fn commit_index_is_clamped_to_the_log() {
    let mut log = open_log(&SimDisk::new(), true);
    log.blocking_append((0..4).map(|index| blank_ent::<C>(1, 1, index))).await.unwrap();
    log.save_committed(Some(log_id::<C>(1, 1, 3))).await.unwrap();
    log.truncate_after(Some(log_id::<C>(1, 1, 1))).await.unwrap();
    assert_eq!(log.read_committed().await.unwrap(), Some(log_id::<C>(1, 1, 1)));
}

#[tokio::test]
async fn request_is_capped_by_bytes_but_never_empty() {
    let mut log = open_log(&SimDisk::new(), true);
    let mut big = blank_ent::<C>(1, 1, 0);
    big.payload = openraft::EntryPayload::Normal(super::types::CommandBytes(vec![0; 20_000].into()));
    let entries = (0..80).map(|index| {
        let mut entry = big.clone();
        entry.log_id.index = index;
        entry
    });
    log.blocking_append(entries).await.unwrap();
    let capped = log.limited_get_log_entries(0, 80).await.unwrap();
    assert!(!capped.is_empty() && capped.len() < 80, "{} entries", capped.len());
    assert_eq!(log.try_get_log_entries(0..80).await.unwrap().len(), 80);
}

#[tokio::test]
async fn disk_failure_fails_the_callback_and_later_calls() {
    use registry_wal::sim_disk::{Fault, SimOperation};
    let disk = SimDisk::new();
    let mut log = open_log(&disk, true);
    disk.fail(SimOperation::Sync, 0, Fault::Error(std::io::ErrorKind::Other));
    let (sender, flushed) = C::oneshot();
    log.append([blank_ent::<C>(1, 1, 0)], IOFlushed::signal(sender)).await.unwrap();
    assert!(flushed.await.unwrap().is_err());
    assert!(log.save_vote(&RaftVote::new(2, 1)).await.is_err());
}

#[tokio::test]
async fn snapshot_restores_state_and_position_after_a_restart() {
    let directory = TempDir::new().unwrap();
    let log = open_log(&SimDisk::new(), true);
    let mut first = machine(&directory, &log);
    apply(&mut first, [blank_ent::<C>(2, 1, 0), blank_ent::<C>(2, 1, 1)]).await;
    first.get_snapshot_builder().await.build_snapshot().await.unwrap();

    let mut second = machine(&directory, &log);
    let snapshot = second.get_current_snapshot().await.unwrap().unwrap();
    second.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    assert_eq!(second.applied_state().await.unwrap().0, Some(log_id::<C>(2, 1, 1)));
    let again = second.get_current_snapshot().await.unwrap().unwrap();
    assert_eq!(again.meta.last_log_id, Some(log_id::<C>(2, 1, 1)));
}

/// Otherwise a crash could keep the snapshot and lose a truncation, and Raft would not start (P/W6, F2).
#[tokio::test]
async fn snapshot_install_waits_for_queued_log_writes() {
    use registry_wal::sim_disk::{Fault, SimOperation};
    let (leader_directory, follower_directory) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let disk = SimDisk::new();
    let mut log = open_log(&disk, true);
    let mut leader = machine(&leader_directory, &log);
    apply(&mut leader, [blank_ent::<C>(2, 1, 0), blank_ent::<C>(2, 1, 1)]).await;
    let snapshot = leader.get_snapshot_builder().await.build_snapshot().await.unwrap();
    log.blocking_append([blank_ent::<C>(1, 1, 0)]).await.unwrap();

    disk.fail(SimOperation::Sync, 0, Fault::Error(std::io::ErrorKind::Other));
    // This fails immediately if the writer has already hit the fault.
    let _ = log.truncate_after(None).await;
    let mut follower = machine(&follower_directory, &log);
    assert!(follower.install_snapshot(&snapshot.meta, snapshot.snapshot).await.is_err());
    assert_eq!(
        std::fs::read_dir(follower_directory.path()).unwrap().count(),
        0,
        "the snapshot must not be stored"
    );
}

#[tokio::test]
async fn unknown_command_stops_the_state_machine() {
    let directory = TempDir::new().unwrap();
    let log = open_log(&SimDisk::new(), true);
    let mut machine = machine(&directory, &log);
    let mut entry = blank_ent::<C>(1, 1, 0);
    entry.payload = openraft::EntryPayload::Normal(super::types::CommandBytes(vec![0x08, 0x7f].into()));
    let result = machine.apply(futures::stream::iter([Ok((entry, None))])).await;
    assert!(result.unwrap_err().to_string().contains("entry 0 cannot be applied"));
    assert_eq!(machine.applied_state().await.unwrap().0, None);
}

async fn apply(machine: &mut StateMachine, entries: impl IntoIterator<Item = super::types::Entry>) {
    let entries: Vec<_> = entries.into_iter().map(|entry| Ok((entry, None))).collect();
    machine.apply(futures::stream::iter(entries)).await.unwrap();
}
