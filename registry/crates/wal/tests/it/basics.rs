//! The log's behavior in the absence of faults.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use registry_wal::sim_disk::SimDisk;
use registry_wal::{Error, Identity, NoObserver, Options, open};

use crate::support::{IDENTITY, LOG, Log, Outcome, entry, names, numbered, purged, segments};

#[test]
fn new_log_is_empty_and_reported_as_created() {
    let log = Log::open(&SimDisk::new()).unwrap();
    assert!(log.recovered.created);
    assert_eq!(log.wal.state(), log.recovered.state);
    assert_eq!(log.wal.state().last, None);
    let log = log.reopen();
    assert!(!log.recovered.created);
    assert_eq!((log.recovered.log, log.recovered.generation, log.recovered.cut), (LOG, 2, None));
}

#[test]
fn entries_are_readable_before_they_are_acknowledged() {
    let mut log = Log::open(&SimDisk::new()).unwrap();
    let outcome = log.queue(0, 3);
    assert_eq!(log.indexes(), [0, 1, 2]);
    assert_eq!(outcome.get(), None);
    log.drive().unwrap();
    assert!(outcome.is_ok());
    let log = log.reopen();
    assert_eq!(log.all(), (0..3).map(numbered).collect::<Vec<_>>());
}

#[test]
fn log_starts_at_any_index_and_rejects_gaps() {
    let mut log = Log::open(&SimDisk::new()).unwrap();
    log.queue(5, 7);
    let result = log.wal.append(vec![numbered(8)], Outcome::new().callback());
    assert!(matches!(result, Err(Error::OutOfOrder { index: 8, .. })), "{result:?}");
    let result = log.wal.append(vec![numbered(7), numbered(9)], Outcome::new().callback());
    assert!(matches!(result, Err(Error::OutOfOrder { index: 9, .. })), "{result:?}");
    assert_eq!(log.indexes(), [5, 6]);
    log.drive().unwrap();
    let log = log.reopen();
    assert_eq!(log.indexes(), [5, 6]);
    assert_eq!(log.wal.state().first, Some(5));
}

#[test]
fn callbacks_run_in_order_after_one_sync() {
    let mut log = Log::open(&SimDisk::new()).unwrap();
    let order = Arc::new(Mutex::new(Vec::new()));
    let record = |name: &'static str| {
        let order = Arc::clone(&order);
        Box::new(move |result: std::io::Result<()>| {
            result.unwrap();
            order.lock().unwrap().push(name);
        })
    };
    log.wal.append(vec![numbered(0), numbered(1)], record("append")).unwrap();
    log.wal.set_vote(Bytes::from_static(b"vote"), record("vote")).unwrap();
    log.wal.append(Vec::new(), record("nothing")).unwrap();
    log.wal.truncate_after(Some(0)).unwrap();
    log.wal.barrier(record("barrier")).unwrap();
    let syncs = log.disk.syncs();
    log.drive().unwrap();
    assert_eq!(*order.lock().unwrap(), ["append", "vote", "nothing", "barrier"]);
    assert_eq!(log.disk.syncs(), syncs + 1);
    assert_eq!(log.wal.queued_bytes(), 0);
}

#[test]
fn barrier_alone_writes_nothing() {
    let mut log = Log::open(&SimDisk::new()).unwrap();
    let (outcome, frames) = (Outcome::new(), log.wal.statistics().frames);
    log.wal.barrier(outcome.callback()).unwrap();
    log.drive().unwrap();
    assert!(outcome.is_ok());
    assert_eq!(log.wal.statistics().frames, frames);
}

#[test]
fn commit_index_is_stored_lazily_and_clamped_to_the_log() {
    let mut log = Log::open(&SimDisk::new()).unwrap();
    log.write(0, b"a");
    let syncs = log.disk.syncs();
    log.wal.set_committed(Some(0)).unwrap();
    log.drive().unwrap();
    assert_eq!(log.disk.syncs(), syncs, "the commit index causes no sync");
    let mut log = log.reopen();
    assert_eq!(log.wal.state().committed, None, "no later frame stored it");
    log.wal.set_committed(Some(9)).unwrap();
    assert_eq!(log.wal.state().committed, Some(9));
    log.write(1, b"b");
    assert_eq!(log.reopen().wal.state().committed, Some(1));
}

#[test]
fn latest_vote_survives_restarts() {
    let mut log = Log::open(&SimDisk::new()).unwrap();
    for vote in [&b"one"[..], b"two"] {
        log.wal.set_vote(Bytes::from_static(vote), Outcome::new().callback()).unwrap();
    }
    log.drive().unwrap();
    let log = log.reopen().reopen();
    assert_eq!(log.wal.state().vote.as_deref(), Some(&b"two"[..]));
}

#[test]
fn truncated_entries_are_replaced_by_new_ones() {
    let mut log = Log::open(&SimDisk::new()).unwrap();
    log.queue(0, 10);
    log.drive().unwrap();
    log.wal.truncate_after(Some(4)).unwrap();
    log.wal.append(vec![entry(5, b"new")], Outcome::new().callback()).unwrap();
    for _ in 0..2 {
        assert_eq!(log.indexes(), [0, 1, 2, 3, 4, 5]);
        assert_eq!(log.all()[5], entry(5, b"new"));
        log.drive().unwrap();
    }
    let log = log.reopen();
    assert_eq!((log.indexes(), &log.all()[5]), (vec![0, 1, 2, 3, 4, 5], &entry(5, b"new")));
}

#[test]
fn fully_truncated_log_may_start_at_another_index() {
    let mut log = Log::open(&SimDisk::new()).unwrap();
    log.queue(5, 10);
    log.drive().unwrap();
    log.wal.truncate_after(None).unwrap();
    assert_eq!((log.indexes(), log.wal.state().last), (vec![], None));
    log.queue(8, 9);
    assert_eq!(log.indexes(), [8]);
    log.drive().unwrap();
    assert_eq!(log.indexes(), [8]);
    assert_eq!(log.reopen().indexes(), [8]);
}

#[test]
fn purge_removes_entries_and_keeps_the_mark() {
    let mut log = Log::open(&SimDisk::new()).unwrap();
    log.queue(0, 10);
    log.wal.purge(purged(3)).unwrap();
    log.wal.purge(purged(2)).unwrap();
    assert_eq!(log.indexes(), [4, 5, 6, 7, 8, 9]);
    log.drive().unwrap();
    let mut log = log.reopen();
    assert_eq!(log.indexes(), [4, 5, 6, 7, 8, 9]);
    assert_eq!(log.wal.state().purged, Some(purged(3)));
    let result = log.wal.truncate_after(Some(2));
    assert!(matches!(result, Err(Error::OutOfOrder { .. })), "{result:?}");
    log.wal.truncate_after(Some(3)).unwrap();
    log.drive().unwrap();
    let log = log.reopen();
    assert_eq!((log.wal.state().first, log.wal.state().last), (None, Some(3)));
}

#[test]
fn purge_beyond_the_end_advances_the_log() {
    let mut log = Log::open(&SimDisk::new()).unwrap();
    log.queue(0, 3);
    log.wal.purge(purged(100)).unwrap();
    assert_eq!((log.indexes(), log.wal.state().last), (vec![], Some(100)));
    log.queue(101, 103);
    log.drive().unwrap();
    assert_eq!(log.indexes(), [101, 102]);
    assert_eq!(log.reopen().indexes(), [101, 102]);
}

#[test]
fn read_is_bounded_by_bytes_but_returns_at_least_one_entry() {
    let options = || Options { cache_bytes: 3 * 1064, ..Options::small() };
    let mut log = Log::open_with(&SimDisk::new(), options()).unwrap();
    for index in 0..10 {
        log.write(index, &[index as u8; 1000]);
    }
    assert_eq!(log.wal.statistics().cached_entries, 3);
    for (range, max_bytes, expected) in [
        (0..10, 0, 0..1),
        (0..10, 2500, 0..2),
        (2..5, u64::MAX, 2..5),
        (5..10, 3100, 5..8),
        (5..10, 4100, 5..9),
        (8..10, 1, 8..9),
        (8..99, 5000, 8..10),
        (10..20, 5000, 0..0),
    ] {
        let read = log.wal.read(range.clone(), max_bytes).unwrap();
        let expected: Vec<_> = expected.map(|index| entry(index, &[index as u8; 1000])).collect();
        assert_eq!(read, expected, "{range:?}, {max_bytes} bytes");
    }
}

#[test]
fn accepts_the_largest_entry_and_rejects_larger_values() {
    let mut log = Log::open(&SimDisk::new()).unwrap();
    let limit = log.wal.max_entry_bytes();
    log.write(0, b"small");
    log.write(1, &vec![5; limit as usize]);
    let result = log.wal.append(vec![entry(2, &vec![5; limit as usize + 1])], Outcome::new().callback());
    assert!(matches!(result, Err(Error::TooLarge { limit_bytes, .. }) if limit_bytes == limit), "{result:?}");
    log.write(2, b"small");
    let log = log.reopen();
    assert_eq!(log.all().iter().map(|entry| entry.bytes.len()).collect::<Vec<_>>(), [5, limit as usize, 5]);
    let result = log.wal.set_vote(Bytes::from(vec![0; 1025]), Outcome::new().callback());
    assert!(matches!(result, Err(Error::TooLarge { what: "vote", .. })), "{result:?}");
}

#[test]
fn large_append_is_split_into_batches_and_acknowledged_once() {
    let mut log = Log::open(&SimDisk::new()).unwrap();
    let outcome = Outcome::new();
    let entries: Vec<_> = (0..300).map(|index| entry(index, &[index as u8; 1000])).collect();
    log.wal.append(entries.clone(), outcome.callback()).unwrap();
    let batch = log.writer.take_batch().unwrap();
    log.writer.run_once(batch).unwrap();
    assert_eq!(outcome.get(), None);
    log.drive().unwrap();
    assert!(outcome.is_ok());
    assert_eq!(log.all(), entries);
    assert_eq!(log.reopen().all(), entries);
}

#[test]
fn purged_segments_are_recycled() {
    let mut log = Log::open(&SimDisk::new()).unwrap();
    log.wal.set_vote(Bytes::from_static(b"vote"), Outcome::new().callback()).unwrap();
    for index in 0..500 {
        log.write(index, &[index as u8; 2000]);
        if index % 10 == 9 {
            log.wal.purge(purged(index - 5)).unwrap();
        }
        log.settle();
    }
    log.drive().unwrap();
    let files = names(&log.disk);
    assert!(files.len() <= 6, "{files:?}");
    assert!(segments(&log.disk)[0].as_str() > "segment-00000000000000000020", "{files:?}");
    let log = log.reopen();
    assert_eq!(log.indexes(), [495, 496, 497, 498, 499]);
    assert_eq!(log.wal.state().vote.as_deref(), Some(&b"vote"[..]));
}

#[test]
fn segment_size_can_change_between_restarts() {
    let disk = SimDisk::new();
    let mut log = Log::open(&disk).unwrap();
    log.queue(0, 3);
    log.drive().unwrap();
    log.settle();
    drop(log);
    let larger = || Options { segment_bytes: 256 * 1024, ..Options::small() };
    let mut log = Log::open_with(&disk, larger()).unwrap();
    log.write(3, &[1; 200_000]);
    log.settle();
    let log = Log::open_with(&disk, larger()).unwrap();
    assert_eq!(log.indexes(), [0, 1, 2, 3]);
    assert_eq!(log.wal.statistics().segment_bytes, (64 + 256) * 1024);
}

#[test]
fn missing_log_is_an_error_unless_creation_is_allowed() {
    let missing = open(Arc::new(SimDisk::new()), Options::small(), IDENTITY, None, Arc::new(NoObserver));
    assert!(matches!(missing, Err(Error::Missing { .. })), "{missing:?}");
}

#[test]
fn rejects_another_identity_and_names_the_field() {
    let disk = SimDisk::new();
    drop(Log::open(&disk).unwrap());
    for (identity, name) in [
        (Identity { cluster_id: [3; 16], ..IDENTITY }, "cluster id"),
        (Identity { raft_id: 8, ..IDENTITY }, "raft id"),
        (Identity { disk_id: [3; 16], ..IDENTITY }, "disk id"),
    ] {
        let before = disk.read_file(&segments(&disk)[0]);
        let result =
            open(Arc::new(disk.clone()), Options::small(), identity, Some(LOG), Arc::new(NoObserver));
        assert!(matches!(result, Err(Error::Foreign { field, .. }) if field == name), "{result:?}");
        assert_eq!(disk.read_file(&segments(&disk)[0]), before, "nothing was changed");
    }
}

#[test]
fn rejects_options_out_of_range() {
    for segment_bytes in [0, 4096, 65537, 2 << 30] {
        let result = Log::open_with(&SimDisk::new(), Options { segment_bytes, ..Options::small() });
        assert!(matches!(result, Err(Error::Option { name: "segment_bytes", .. })), "{result:?}");
    }
}

#[test]
fn closed_log_drains_its_queue_and_rejects_new_writes() {
    let mut log = Log::open(&SimDisk::new()).unwrap();
    let outcome = log.queue(0, 2);
    log.wal.close();
    let result = log.wal.append(vec![numbered(2)], Outcome::new().callback());
    assert!(matches!(result, Err(Error::Closed)), "{result:?}");
    log.drive().unwrap();
    assert!(outcome.is_ok());
    assert_eq!(log.reopen().indexes(), [0, 1]);
}

#[test]
fn dropping_the_writer_fails_pending_callbacks() {
    let log = Log::open(&SimDisk::new()).unwrap();
    let outcome = log.queue(0, 2);
    drop(log.writer);
    assert_eq!(outcome.get(), Some(Err(std::io::ErrorKind::BrokenPipe)));
}

#[test]
fn hook_runs_for_every_queued_operation() {
    let log = Log::open(&SimDisk::new()).unwrap();
    let calls = Arc::new(Mutex::new(0));
    let count = Arc::clone(&calls);
    log.wal.on_queued(Box::new(move || *count.lock().unwrap() += 1));
    log.queue(0, 1);
    log.wal.set_vote(Bytes::new(), Outcome::new().callback()).unwrap();
    log.wal.truncate_after(Some(0)).unwrap();
    log.wal.purge(purged(0)).unwrap();
    log.wal.barrier(Outcome::new().callback()).unwrap();
    assert_eq!(*calls.lock().unwrap(), 5);
}
