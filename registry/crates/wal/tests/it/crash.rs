//! Crash recovery. The last write is torn at every byte or keeps any subset of its pages, on new and recycled
//! segments, and recovery itself may crash. Acknowledged entries always survive, and other frames survive
//! whole or not at all.

use std::io;

use registry_wal::Entry;
use registry_wal::sim_disk::{Fate, Fault, SimDisk, SimOperation};

use crate::support::{Log, Outcome, PAGE, entry, purged, segments};

/// A log with acknowledged entries, on new segments or, if `recycled`, on segments that were reused several
/// times.
fn prepared(recycled: bool) -> (Log, Vec<Entry>) {
    let mut log = Log::open(&SimDisk::new()).unwrap();
    // These counts leave space for a batch in the last segment.
    let rounds = if recycled { 118 } else { 3 };
    for index in 0..rounds {
        log.write(index, &[index as u8; 3000]);
        if recycled && index >= 3 {
            log.wal.purge(purged(index - 3)).unwrap();
            log.drive().unwrap();
        }
        log.settle();
    }
    if recycled {
        assert!(segments(&log.disk)[0].as_str() > "segment-00000000000000000004", "segments were recycled");
    }
    let acknowledged = log.all();
    (log, acknowledged)
}

/// Writes a batch whose sync fails, which leaves its pages written but not durable.
fn leave_unsynced(log: &mut Log, entries: &[Entry]) {
    let outcome = Outcome::new();
    log.wal.append(entries.to_vec(), outcome.callback()).unwrap();
    log.disk.fail(SimOperation::Sync, 0, Fault::Error(io::ErrorKind::Other));
    assert!(log.drive().is_err());
    assert_eq!(outcome.get(), Some(Err(io::ErrorKind::Other)));
}

/// Opens the log and asserts that it has all acknowledged entries, and either all or none of the others.
fn open_and_compare(disk: &SimDisk, acknowledged: &[Entry], unacknowledged: &[Entry], case: &str) -> Log {
    let log = Log::open(disk).unwrap_or_else(|error| panic!("{case}: {error}"));
    let found = log.all();
    let all = [acknowledged, unacknowledged].concat();
    assert!(found == acknowledged || found == all, "{case}: {:?}", log.indexes());
    log
}

/// Runs `open_and_compare`, then checks the log again after a second crash, and after more appends and a
/// third.
fn check(disk: &SimDisk, acknowledged: &[Entry], unacknowledged: &[Entry], case: &str) {
    let mut found = open_and_compare(disk, acknowledged, unacknowledged, case).all();
    disk.crash(|_| 0, |_, _| Fate::Lost);
    let mut log = Log::open(disk).unwrap();
    assert_eq!(log.all(), found, "{case}: a second recovery must find the same entries");
    let next = found.last().map_or(0, |last| last.index + 1);
    for index in next..next + 2 {
        log.write(index, b"afterwards");
        found.push(entry(index, b"afterwards"));
    }
    disk.crash(|_| 0, |_, _| Fate::Lost);
    assert_eq!(Log::open(disk).unwrap().all(), found, "{case}: no entry may reappear or be lost");
}

#[test]
fn write_torn_at_any_byte_loses_no_acknowledged_entry() {
    for recycled in [false, true] {
        let (mut log, acknowledged) = prepared(recycled);
        let next = acknowledged.last().unwrap().index + 1;
        let batch: Vec<_> = (0..2).map(|number| entry(next + number, &[number as u8 + 1; 2500])).collect();
        leave_unsynced(&mut log, &batch);
        let pages = log.disk.unsynced_pages();
        assert_eq!(pages.len(), 2, "{pages:?}");
        let (begin, end) = (pages[0].1 as usize * PAGE, (pages[1].1 as usize + 1) * PAGE);
        for cut in begin..=end {
            let disk = log.disk.fork();
            disk.crash(|_| 0, |_, page| Fate::Torn(cut.saturating_sub(page as usize * PAGE)));
            let case = format!("recycled {recycled}, torn at {cut}");
            // Later behavior depends on the recovered entries and not on the exact byte, so sample every
            // 64th.
            if cut % 64 == 0 {
                check(&disk, &acknowledged, &batch, &case);
            } else {
                open_and_compare(&disk, &acknowledged, &batch, &case);
            }
        }
    }
}

#[test]
fn file_truncated_at_any_byte_keeps_earlier_frames() {
    let (log, acknowledged) = prepared(false);
    let name = segments(&log.disk).pop().unwrap();
    let bytes = log.disk.read_file(&name).unwrap();
    let frames = crate::support::frames(&log.disk, &name);
    let last_two = &frames[frames.len() - 2..];
    for cut in last_two[0].0..=last_two[1].0 + last_two[1].1 {
        let disk = log.disk.fork();
        disk.write_file(&name, bytes[..cut].to_vec());
        let lost =
            last_two.iter().filter(|(offset, used)| cut < offset + used.next_multiple_of(PAGE)).count();
        let kept = &acknowledged[..acknowledged.len() - lost];
        if cut % 64 == 0 {
            check(&disk, kept, &[], &format!("cut at {cut}"));
        } else {
            open_and_compare(&disk, kept, &[], &format!("cut at {cut}"));
        }
    }
}

#[test]
fn recovers_from_any_page_subset_of_an_unsynced_batch() {
    for recycled in [false, true] {
        let (mut log, acknowledged) = prepared(recycled);
        let next = acknowledged.last().unwrap().index + 1;
        let batch: Vec<_> = (0..7).map(|number| entry(next + number, &[number as u8 + 1; 2000])).collect();
        leave_unsynced(&mut log, &batch);
        check_all_subsets(&log.disk, &acknowledged, &batch, "batch");
    }
}

#[test]
fn recovers_from_any_page_subset_of_a_new_segment() {
    for recycled in [false, true] {
        let (mut log, mut acknowledged) = prepared(recycled);
        // Fill the segment until the next batch needs another.
        let before = segments(&log.disk).pop().unwrap();
        let mut next = acknowledged.last().unwrap().index + 1;
        while crate::support::frames(&log.disk, &before).last().unwrap().0 < 64 * 1024 - 4 * PAGE {
            log.write(next, &[7; 3000]);
            acknowledged.push(entry(next, &[7; 3000]));
            next += 1;
        }
        let batch: Vec<_> = (0..7).map(|number| entry(next + number, &[number as u8 + 1; 2000])).collect();
        leave_unsynced(&mut log, &batch);
        let pages = log.disk.unsynced_pages();
        assert!(pages.iter().all(|(name, _)| *name != before), "{pages:?}");
        check_all_subsets(&log.disk, &acknowledged, &batch, "new segment");
    }
}

fn check_all_subsets(disk: &SimDisk, acknowledged: &[Entry], batch: &[Entry], case: &str) {
    let pages = disk.unsynced_pages();
    assert!((4..=6).contains(&pages.len()), "{pages:?}");
    for subset in 0..1_u32 << pages.len() {
        let disk = disk.fork();
        crash_to_subset(&disk, &pages, subset);
        check(&disk, acknowledged, batch, &format!("{case}, subset {subset:b}"));
    }
}

fn crash_to_subset(disk: &SimDisk, pages: &[(String, u64)], subset: u32) {
    let kept = |name: &str, page| {
        let position = pages.iter().position(|(other, number)| other == name && *number == page);
        position.is_some_and(|position| subset & (1 << position) != 0)
    };
    disk.crash(|changes| changes, |name, page| if kept(name, page) { Fate::Kept } else { Fate::Lost });
}

#[test]
fn crash_during_recovery_is_harmless() {
    let (mut log, acknowledged) = prepared(true);
    let next = acknowledged.last().unwrap().index + 1;
    let batch: Vec<_> = (0..5).map(|number| entry(next + number, &[number as u8 + 1; 2000])).collect();
    leave_unsynced(&mut log, &batch);
    let pages = log.disk.unsynced_pages();
    for subset in 0..1_u32 << pages.len() {
        let disk = log.disk.fork();
        crash_to_subset(&disk, &pages, subset);
        // Fail the sync of the new generation's frame. The first sync is for the rewrite of the last write.
        disk.fail(SimOperation::Sync, 1, Fault::Error(io::ErrorKind::Other));
        assert!(Log::open(&disk).is_err());
        let written = disk.unsynced_pages();
        assert_eq!(written.len(), 1);
        for fate in [Fate::Lost, Fate::Kept, Fate::Torn(40), Fate::Torn(100)] {
            let disk = disk.fork();
            disk.crash(|changes| changes, |_, _| fate);
            check(&disk, &acknowledged, &batch, &format!("subset {subset:b}, then {fate:?}"));
        }
    }
}

fn options() -> registry_wal::Options {
    registry_wal::Options { spare_segments: 1, ..registry_wal::Options::small() }
}

#[test]
fn frame_after_a_lost_head_never_reappears() {
    let mut log = Log::open_with(&SimDisk::new(), options()).unwrap();
    for index in 0..14 {
        log.write(index, b"one page each, until the segment is full");
    }
    // The first sync is for zero-filling the new file.
    log.queue(14, 15);
    log.disk.fail(SimOperation::Sync, 1, Fault::Error(io::ErrorKind::Other));
    assert!(log.drive().is_err());
    // The new segment's frame survives, but its head does not.
    assert_eq!(log.disk.unsynced_pages().len(), 2);
    log.disk.crash(|changes| changes, |_, page| if page == 0 { Fate::Lost } else { Fate::Kept });
    for _ in 0..3 {
        // Each recovery reuses the file for the same segment, with a head of the same frame number.
        assert_eq!(Log::open_with(&log.disk, options()).unwrap().indexes(), (0..14).collect::<Vec<_>>());
        log.disk.crash(|_| 0, |_, _| Fate::Lost);
    }
}

/// Truncates the log after `after`, appends two replacement entries and commits them.
fn replace_and_commit(log: &Log, after: u64) {
    log.wal.truncate_after(Some(after)).unwrap();
    let entries = [entry(after + 1, b"another"), entry(after + 2, b"another")];
    log.wal.append(entries.to_vec(), Outcome::new().callback()).unwrap();
    log.wal.set_committed(Some(after + 2)).unwrap();
}

/// Raft applies every entry up to the recovered commit index, and never revisits them.
#[test]
fn surviving_head_does_not_commit_replaced_entries() {
    let mut log = Log::open_with(&SimDisk::new(), options()).unwrap();
    for index in 0..14 {
        log.write(index, b"one page each, until the segment is full");
    }
    replace_and_commit(&log, 9);
    log.disk.fail(SimOperation::Sync, 1, Fault::Error(io::ErrorKind::Other));
    assert!(log.drive().is_err());
    log.disk.crash(|changes| changes, |_, page| if page == 0 { Fate::Kept } else { Fate::Lost });
    let log = Log::open_with(&log.disk, options()).unwrap();
    assert_eq!(log.indexes(), (0..14).collect::<Vec<_>>());
    assert_eq!(log.wal.state().committed, Some(9));
}

#[test]
fn commit_index_never_passes_a_queued_truncation() {
    let mut log = Log::open(&SimDisk::new()).unwrap();
    log.queue(0, 3);
    log.drive().unwrap();
    // More than fits into one batch.
    let large = (3..9).map(|index| entry(index, &[0; 6_000])).collect();
    log.wal.append(large, Outcome::new().callback()).unwrap();
    replace_and_commit(&log, 1);
    let batch = log.writer.take_batch().unwrap();
    log.writer.run_once(batch).unwrap();
    log.disk.crash(|_| 0, |_, _| Fate::Lost);
    let log = Log::open(&log.disk).unwrap();
    assert!(log.indexes().len() > 3);
    assert_eq!(log.wal.state().committed, Some(1));
}

#[test]
fn crash_during_full_disk_purge_loses_only_purged_entries() {
    let mut full = Log::open(&SimDisk::new()).unwrap();
    let (next, _) = full.fill();
    for operation in
        [SimOperation::Write, SimOperation::Sync, SimOperation::Rename, SimOperation::SyncDirectory]
    {
        for after in 0..4 {
            for names_kept in 0..4 {
                for fate in [Fate::Lost, Fate::Kept, Fate::Torn(40), Fate::Torn(80)] {
                    let disk = full.disk.fork();
                    let mut log = Log::open(&disk).unwrap();
                    log.queue(next, next + 1);
                    log.wal.purge(purged(next - 2)).unwrap();
                    disk.fail(operation, after, Fault::Error(io::ErrorKind::Other));
                    let _ = log.drive();
                    disk.crash(|changes| changes.min(names_kept), |_, _| fate);
                    let case = format!("{operation:?} {after}, {names_kept} names kept, {fate:?}");
                    check_purged(&disk, next, &case);
                }
            }
        }
    }
}

/// Asserts that at most the purge up to `next - 2` took effect, possibly followed by the append of `next`,
/// and that the log remains usable on the same full disk.
fn check_purged(disk: &SimDisk, next: u64, case: &str) {
    let mut log = Log::open(disk).unwrap_or_else(|error| panic!("{case}: {error}"));
    let found = log.indexes();
    let allowed = [0..next, next - 1..next, next - 1..next + 1].map(Vec::from_iter);
    assert!(allowed.contains(&found), "{case}: {found:?}");
    let last = *found.last().unwrap();
    let outcome = log.queue(last + 1, last + 2);
    log.wal.purge(purged(last)).unwrap();
    log.drive().unwrap();
    assert!(outcome.is_ok(), "{case}: a purge frees space again");
    disk.crash(|_| 0, |_, _| Fate::Lost);
    assert_eq!(Log::open(disk).unwrap().indexes(), [last + 1], "{case}");
}

#[test]
fn recovery_makes_pages_of_a_failed_sync_durable() {
    let (mut log, acknowledged) = prepared(false);
    let next = acknowledged.last().unwrap().index + 1;
    let batch = vec![entry(next, b"in the page cache")];
    leave_unsynced(&mut log, &batch);
    log.disk.kill();
    let log = Log::open(&log.disk).unwrap();
    let found = log.all();
    assert_eq!(found, [acknowledged, batch].concat());
    log.disk.crash(|_| 0, |_, _| Fate::Lost);
    assert_eq!(Log::open(&log.disk).unwrap().all(), found);
}

#[test]
fn log_can_be_created_after_a_crash_during_creation() {
    let mut errors = 0;
    for operation in [
        SimOperation::Create,
        SimOperation::Write,
        SimOperation::Sync,
        SimOperation::Rename,
        SimOperation::SyncDirectory,
    ] {
        for after in 0..3 {
            for names_kept in 0..4 {
                for fate in [Fate::Lost, Fate::Kept, Fate::Torn(80)] {
                    let disk = SimDisk::new();
                    disk.fail(operation, after, Fault::Error(io::ErrorKind::Other));
                    errors += usize::from(Log::open(&disk).is_err());
                    disk.crash(|changes| changes.min(names_kept), |_, _| fate);
                    check(&disk, &[], &[], &format!("{operation:?} {after} {fate:?}"));
                }
            }
        }
    }
    assert!(errors > 50, "{errors}");
}
