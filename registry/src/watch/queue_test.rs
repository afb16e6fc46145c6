use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::watch::encode::{PART_BYTES, framed};

/// A revision with `events` events of `event_bytes` each.
fn revision(number: u64, events: usize, event_bytes: usize) -> Arc<Encoded> {
    Arc::new(Encoded::new(number, &vec![Bytes::from(vec![0; event_bytes]); events], None))
}

fn live() -> Queue {
    let mut queue = Queue::new(0);
    queue.enter(Mode::Joining);
    assert_eq!(queue.mode(), Mode::Joining);
    queue.enter(Mode::Live);
    queue
}

const UNLIMITED: usize = usize::MAX;

/// Like `revision`, but published at `at`.
fn published(number: u64, events: usize, event_bytes: usize, at: Instant) -> Arc<Encoded> {
    Arc::new(Encoded::new(number, &vec![Bytes::from(vec![0; event_bytes]); events], Some(at)))
}

#[test]
fn burst_may_exceed_the_limits_eightfold_for_one_second() {
    let start = Instant::now();
    let later = start + Duration::from_secs(1);
    let mut burst = live();
    for number in 1..=8 {
        assert_eq!(burst.offer(&published(number, 1_024, 100, start), UNLIMITED, start), Offer::Queued);
    }
    assert!(!burst.is_too_full(start) && burst.is_too_full(later));
    assert_eq!(burst.offer(&published(9, 1, 100, later), UNLIMITED, later), Offer::Overflow);
    let mut taken = live();
    for number in 1..=8 {
        taken.offer(&published(number, 1_024, 100, start), UNLIMITED, start);
    }
    assert_eq!(
        taken.offer(&published(9, 1, 100, start), UNLIMITED, start),
        Offer::Overflow,
        "the burst limit is reached"
    );
    let mut single = live();
    single.offer(&published(1, 5_000, 100, start), UNLIMITED, start);
    assert!(!single.is_too_full(later), "a single revision never overflows the queue");
}

#[test]
fn queue_holds_exactly_1024_events() {
    let now = Instant::now();
    let mut queue = live();
    for number in 1..=1_024 {
        assert_eq!(queue.offer(&revision(number, 1, 10), UNLIMITED, now), Offer::Queued);
    }
    assert_eq!(queue.offer(&revision(1_025, 1, 10), UNLIMITED, now), Offer::Overflow);
    assert_eq!((queue.mode(), queue.bytes()), (Mode::Cut(now), 0), "freed immediately");
    assert_eq!(queue.offer(&revision(1_026, 1, 10), UNLIMITED, now), Offer::NotWanted);
    queue.enter(Mode::Live);
    assert_eq!(queue.mode(), Mode::Cut(now), "a cut is final");
}

#[test]
fn queue_is_limited_to_1_mib_and_the_node_budget() {
    let now = Instant::now();
    let mut queue = live();
    for number in 1..=15 {
        assert_eq!(queue.offer(&revision(number, 1, 64 << 10), UNLIMITED, now), Offer::Queued);
    }
    assert_eq!(queue.offer(&revision(16, 1, 64 << 10), UNLIMITED, now), Offer::Overflow);
    let mut queue = live();
    assert_eq!(
        queue.offer(&revision(1, 1, 100), 0, now),
        Offer::Queued,
        "an empty queue accepts any revision"
    );
    assert_eq!(queue.offer(&revision(2, 1, 100), 50, now), Offer::Overflow);
}

#[test]
fn empty_queue_accepts_an_oversized_revision() {
    let mut queue = live();
    assert_eq!(queue.offer(&revision(5, 2_000, 2_000), UNLIMITED, Instant::now()), Offer::Queued);
    let mut parts = 0;
    while let Some(batch) = queue.take(0) {
        assert!(batch.parts.iter().map(Bytes::len).sum::<usize>() <= 1 << 20);
        parts += batch.parts.len();
        if batch.complete.is_none() {
            assert!(queue.has_unsent(5), "the revision is only partially sent");
            assert_eq!(queue.sent, 0);
        }
    }
    assert!(parts >= 4);
    assert_eq!((queue.sent, queue.bytes()), (5, 0));
}

#[test]
fn several_revisions_share_a_message() {
    let mut queue = live();
    for number in 1..=3 {
        queue.offer(&revision(number, 1, 10), UNLIMITED, Instant::now());
    }
    let batch = queue.take(1).unwrap();
    assert_eq!((batch.parts.len(), batch.complete), (2, Some(3)), "revision 1 was in the snapshot");
    assert!(queue.take(1).is_none());
}

#[test]
fn owes_reports_unsent_revisions_in_every_mode() {
    let mut queue = Queue::new(0);
    assert!(queue.has_unsent(7), "the watch is still reading its snapshot");
    queue.enter(Mode::Joining);
    queue.mark_sent(7);
    assert!(!queue.has_unsent(7) && queue.has_unsent(8));
    queue.enter(Mode::Live);
    assert!(!queue.has_unsent(8), "the revision is out of scope or not published yet");
    queue.offer(&revision(8, 1, 10), UNLIMITED, Instant::now());
    assert!(queue.has_unsent(8) && !queue.has_unsent(7));
    queue.take(0);
    assert!(!queue.has_unsent(8));
    queue.enter(Mode::Reset);
    assert!(queue.has_unsent(9));
    queue.cut(Instant::now());
    assert!(!queue.has_unsent(9), "a cut watch does not delay a drain");
}

proptest! {
    #[test]
    fn queued_revisions_come_out_once_in_order_and_complete(
        sizes in prop::collection::vec((1_usize..40, 1_usize..60_000), 1..40),
        takes in prop::collection::vec(any::<bool>(), 1..200),
    ) {
        let mut queue = live();
        let mut sizes = sizes.into_iter().enumerate();
        let (mut expected, mut got, mut last) = (Vec::new(), Vec::new(), 0);
        for take in takes {
            if take {
                let Some(batch) = queue.take(0) else { continue };
                prop_assert!(batch.parts.iter().map(|part| framed(part.len())).sum::<usize>() <= PART_BYTES + 64);
                got.extend(batch.parts);
                if let Some(complete) = batch.complete {
                    prop_assert!(complete > last);
                    last = complete;
                }
            } else if let Some((number, (events, bytes))) = sizes.next() {
                let next = revision(u64::try_from(number).unwrap() + 1, events, bytes);
                match queue.offer(&next, UNLIMITED, Instant::now()) {
                    Offer::Queued => expected.extend(next.parts.clone()),
                    Offer::Overflow => {
                        prop_assert_eq!(queue.bytes(), 0);
                        return Ok(());
                    }
                    Offer::NotWanted => prop_assert!(false, "the queue is live"),
                }
            }
        }
        while let Some(batch) = queue.take(0) {
            got.extend(batch.parts);
        }
        prop_assert_eq!(got, expected);
        prop_assert_eq!((queue.bytes(), queue.waiting.events), (0, 0));
    }
}
