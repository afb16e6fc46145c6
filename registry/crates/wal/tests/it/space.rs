//! Spare segments, the reserve and the full disk (P/W5).

use std::io;

use registry_wal::sim_disk::{Fault, SimDisk, SimOperation};
use registry_wal::{Error, Headroom, Options};

use crate::support::{Log, Outcome, names, numbered, purged, segments};

const SEGMENT: u64 = 64 * 1024;

fn with_reserve() -> Options {
    Options { reserve_bytes: 3 * SEGMENT, ..Options::small() }
}

#[test]
fn spares_and_reserve_are_allocated_in_the_background() {
    let mut log = Log::open_with(&SimDisk::new(), with_reserve()).unwrap();
    assert_eq!(log.wal.headroom(), Headroom::default());
    log.settle();
    let complete = Headroom { spare_segments: 2, reserve_bytes: 3 * SEGMENT, full: false, stalled: false };
    assert_eq!(log.wal.headroom(), complete);
    assert_eq!(names(&log.disk).len(), 4);
    let log = Log::open_with(&log.disk, with_reserve()).unwrap();
    assert_eq!(log.wal.headroom(), complete, "adopted after a restart");
}

#[test]
fn reserve_can_grow_and_shrink() {
    let mut log = Log::open_with(&SimDisk::new(), with_reserve()).unwrap();
    for bytes in [10 * SEGMENT, SEGMENT] {
        log.wal.set_reserve_bytes(bytes).unwrap();
        log.drive().unwrap();
        log.settle();
        assert_eq!(log.wal.headroom().reserve_bytes, bytes);
    }
}

#[test]
fn full_disk_is_reported_while_spares_and_reserve_are_used() {
    let mut log = Log::open_with(&SimDisk::new(), with_reserve()).unwrap();
    log.settle();
    log.disk.set_capacity(Some(log.disk.used_bytes()));
    assert!(!log.wal.is_full());
    let mut full_at = None;
    let mut index = 0;
    let waiting = loop {
        let outcome = Outcome::new();
        log.wal.append(vec![crate::support::entry(index, &[1; 3000])], outcome.callback()).unwrap();
        log.drive().unwrap();
        if log.wal.headroom().stalled {
            break outcome;
        }
        assert!(outcome.is_ok());
        log.settle();
        if log.wal.is_full() && full_at.is_none() {
            full_at = Some(segments(&log.disk).len());
        }
        index += 1;
    };
    assert_eq!(full_at, Some(2), "as soon as a spare could not be replaced");
    assert_eq!(segments(&log.disk).len(), 1 + 2 + 3, "the first, the spares and the reserve are used up");
    assert_eq!(waiting.get(), None, "the append waits instead of failing");
    log.disk.set_capacity(Some(log.disk.used_bytes() + SEGMENT));
    log.drive().unwrap();
    assert!(waiting.is_ok(), "the append completes once there is space");
    assert!(!log.wal.headroom().stalled && log.wal.is_full());
    log.disk.kill();
    let log = Log::open_with(&log.disk, with_reserve()).unwrap();
    assert_eq!(log.indexes(), (0..=index).collect::<Vec<_>>());
}

#[test]
fn purge_unblocks_earlier_appends() {
    // The second case also purges some of the queued entries.
    for purges_waiting in [0, 5] {
        let mut log = Log::open(&SimDisk::new()).unwrap();
        let (next, waiting) = log.fill();
        let behind = log.queue(next + 1, next + 9);
        log.wal.purge(purged(next - 1 + purges_waiting)).unwrap();
        log.drive().unwrap();
        assert!(waiting.is_ok() && behind.is_ok() && !log.wal.headroom().stalled);
        let kept: Vec<_> = (next + purges_waiting..next + 9).collect();
        assert_eq!(log.indexes(), kept);
        assert_eq!(log.reopen().indexes(), kept);
    }
}

#[test]
fn purge_does_not_overtake_a_truncation() {
    let mut log = Log::open(&SimDisk::new()).unwrap();
    let (next, _) = log.fill();
    log.wal.truncate_after(Some(next - 5)).unwrap();
    log.wal.purge(purged(next - 3)).unwrap();
    log.drive().unwrap();
    assert!(log.wal.headroom().stalled);
    assert_eq!(log.reopen().indexes(), (0..next).collect::<Vec<_>>());
}

#[test]
fn reserve_is_released_while_the_queue_is_stalled() {
    let mut log = Log::open(&SimDisk::new()).unwrap();
    log.fill();
    let released = Outcome::new();
    log.wal.release_reserve(released.callback()).unwrap();
    log.drive().unwrap();
    assert!(released.is_ok() && log.wal.headroom().stalled);
}

#[test]
fn opens_with_a_full_segment_on_a_full_disk() {
    let options = Options { spare_segments: 0, ..Options::small() };
    let mut log = Log::open_with(&SimDisk::new(), options.clone()).unwrap();
    log.disk.set_capacity(Some(log.disk.used_bytes()));
    // The first page holds the head, the last is reserved for a purge, and each entry takes one of the
    // others.
    let pages = SEGMENT / 4096 - 2;
    for index in 0..pages {
        log.write(index, &[1; 3000]);
    }
    let outcome = log.queue(pages, pages + 1);
    log.drive().unwrap();
    assert!(log.wal.headroom().stalled && outcome.get().is_none(), "exactly full");
    for _ in 0..3 {
        log.disk.kill();
        log = Log::open_with(&log.disk, options.clone()).unwrap();
        assert_eq!(log.indexes(), (0..pages).collect::<Vec<_>>());
    }
    let outcome = log.queue(pages, pages + 1);
    log.drive().unwrap();
    assert_eq!(outcome.get(), None, "there is no space to write");
    log.disk.set_capacity(None);
    log.drive().unwrap();
    assert!(outcome.is_ok());
    log.disk.kill();
    let log = Log::open_with(&log.disk, options).unwrap();
    assert_eq!(log.indexes(), (0..=pages).collect::<Vec<_>>());
}

#[test]
fn freed_space_is_used_after_a_retry() {
    let mut log = Log::open_with(&SimDisk::new(), with_reserve()).unwrap();
    log.disk.set_capacity(Some(log.disk.used_bytes() + SEGMENT));
    log.settle();
    assert_eq!(
        log.wal.headroom(),
        Headroom { spare_segments: 1, reserve_bytes: 0, full: true, stalled: false }
    );
    assert!(names(&log.disk).iter().all(|name| !name.ends_with("partial")), "partial spares are removed");
    log.disk.set_capacity(None);
    log.settle();
    assert!(log.wal.is_full(), "allocation is not retried automatically");
    log.wal.retry_allocation().unwrap();
    log.drive().unwrap();
    log.settle();
    assert_eq!(
        log.wal.headroom(),
        Headroom { spare_segments: 2, reserve_bytes: 3 * SEGMENT, full: false, stalled: false }
    );
}

#[test]
fn reserve_can_be_released_and_restored() {
    let mut log = Log::open_with(&SimDisk::new(), with_reserve()).unwrap();
    log.settle();
    let used = log.disk.used_bytes();
    let outcome = Outcome::new();
    log.wal.release_reserve(outcome.callback()).unwrap();
    log.drive().unwrap();
    assert!(outcome.is_ok());
    assert_eq!(log.disk.used_bytes(), used - 3 * SEGMENT);
    log.wal.retry_allocation().unwrap();
    log.drive().unwrap();
    log.settle();
    assert_eq!(
        log.wal.headroom(),
        Headroom { spare_segments: 2, reserve_bytes: 0, full: true, stalled: false }
    );
    log.wal.set_reserve_bytes(SEGMENT).unwrap();
    log.drive().unwrap();
    log.settle();
    assert_eq!(
        log.wal.headroom(),
        Headroom { spare_segments: 2, reserve_bytes: SEGMENT, full: false, stalled: false }
    );
}

#[test]
fn released_reserve_is_not_used_for_spares() {
    let mut log = Log::open_with(&SimDisk::new(), with_reserve()).unwrap();
    log.settle();
    log.disk.set_capacity(Some(log.disk.used_bytes()));
    let mut index = 0;
    while log.wal.headroom().spare_segments > 0 {
        log.write(index, &[1; 3000]);
        log.settle();
        index += 1;
    }
    log.wal.release_reserve(Outcome::new().callback()).unwrap();
    log.drive().unwrap();
    let used = log.disk.used_bytes();
    log.wal.retry_allocation().unwrap();
    log.drive().unwrap();
    log.settle();
    assert_eq!(log.disk.used_bytes(), used);
}

#[test]
fn works_without_a_reserve_if_preallocation_is_unsupported() {
    let mut log = Log::open_with(&SimDisk::new(), with_reserve()).unwrap();
    log.disk.fail(SimOperation::Allocate, 0, Fault::Error(io::ErrorKind::Unsupported));
    log.settle();
    assert_eq!(
        log.wal.headroom(),
        Headroom { spare_segments: 2, reserve_bytes: 0, full: false, stalled: false }
    );
}

#[test]
fn failure_while_filling_a_spare_is_permanent() {
    let mut log = Log::open(&SimDisk::new()).unwrap();
    log.disk.fail(SimOperation::Sync, 0, Fault::Error(io::ErrorKind::Other));
    assert!(log.writer.step().is_err());
    let result = log.wal.append(vec![numbered(0)], Outcome::new().callback());
    assert!(matches!(result, Err(Error::Io { action: "fill", .. })), "{result:?}");
}

#[test]
fn segment_is_created_on_demand_without_a_spare() {
    let mut log = Log::open(&SimDisk::new()).unwrap();
    for index in 0..40 {
        log.write(index, &[2; 5000]);
    }
    assert!(segments(&log.disk).len() > 4);
    assert_eq!(log.reopen().indexes(), (0..40).collect::<Vec<_>>());
}
