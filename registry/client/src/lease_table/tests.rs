use proptest::prelude::*;

use super::*;

const TTL: Duration = Duration::from_secs(15);

fn none() -> BTreeSet<u64> {
    BTreeSet::new()
}

#[test]
fn lease_is_due_within_a_third_of_its_ttl_from_sending() {
    let mut table = LeaseTable::default();
    let start = Instant::now();
    let state = table.add(7, TTL, start);
    assert_eq!(state.borrow().valid_until, start + TTL);
    let due = table.next_event().unwrap();
    assert!(due <= start + TTL / 3 && due >= start + TTL / 4);
    assert_eq!(table.take_due(start), None);
    let (sequence, leases) = table.take_due(due).unwrap();
    assert_eq!(leases, [7]);
    assert_eq!(table.take_due(due), None, "a lease in flight is not sent twice");
    assert_eq!(table.complete_batch(sequence, &none()), 1);
    assert_eq!(state.borrow().valid_until, due + TTL);
    assert!(table.next_event().unwrap() > due);
}

#[test]
fn shorter_ttl_makes_the_lease_due_sooner() {
    let mut table = LeaseTable::default();
    let (start, short) = (Instant::now(), TTL / 15);
    let state = table.add(7, TTL, start);
    drop(table.add(7, short, start));
    assert_eq!(state.borrow().valid_until, start + short);
    let due = table.next_event().unwrap();
    assert!(due <= start + short / 3, "the lease would expire before its original renewal");
    let (sequence, _) = table.take_due(due).unwrap();
    assert_eq!(table.complete_batch(sequence, &none()), 1);
    assert_eq!(state.borrow().valid_until, due + short);
}

#[test]
fn closed_stream_makes_its_leases_due_immediately() {
    let mut table = LeaseTable::default();
    let start = Instant::now();
    let state = table.add(7, TTL, start);
    let now = start + TTL / 3;
    let (sequence, _) = table.take_due(now).unwrap();
    table.requeue_all(now);
    assert_eq!(table.complete_batch(sequence, &none()), 0, "a response from an abandoned stream is ignored");
    assert_eq!(state.borrow().valid_until, start + TTL);
    let (resent, leases) = table.take_due(now).unwrap();
    assert_ne!(resent, sequence);
    assert_eq!(leases, [7]);
}

#[test]
fn expired_lease_is_reported_and_never_resent() {
    let mut table = LeaseTable::default();
    let start = Instant::now();
    let (lost, kept) = (table.add(1, TTL, start), table.add(2, TTL, start));
    let now = start + TTL / 3;
    let (sequence, leases) = table.take_due(now).unwrap();
    assert_eq!(leases.iter().copied().collect::<BTreeSet<_>>(), BTreeSet::from([1, 2]));
    assert_eq!(table.complete_batch(sequence, &BTreeSet::from([1])), 1);
    assert!(lost.borrow().expired && !kept.borrow().expired);
    let (_, leases) = table.take_due(now + TTL).unwrap();
    assert_eq!(leases, [2]);
    table.remove(1);
    table.remove(2);
    assert!(table.is_empty());
}

#[test]
fn shared_lease_is_renewed_until_both_holders_release_it() {
    let mut table = LeaseTable::default();
    let start = Instant::now();
    let _first = table.add(7, TTL, start);
    let _second = table.add(7, TTL, start + Duration::from_secs(1));
    table.remove(7);
    assert_eq!(table.take_due(start + TTL).unwrap().1, [7]);
    table.remove(7);
    assert!(table.is_empty());
}

proptest! {
    /// After any mix of responses, losses and rejections, every lease is either scheduled or in flight.
    #[test]
    fn no_lease_is_ever_forgotten(steps in prop::collection::vec((0_u8..5, 0_u64..40), 1..300)) {
            let mut table = LeaseTable::default();
            let mut now = Instant::now();
            let mut sent: Vec<(u64, Vec<u64>)> = Vec::new();
            let mut alive = BTreeSet::new();
            for (action, which) in steps {
                now += Duration::from_millis(500);
                match action {
                    0 if alive.insert(which) => {
                        table.add(which, TTL, now);
                    }
                    1 => sent.extend(table.take_due(now)),
                    2 if !sent.is_empty() => {
                        let (sequence, _) = sent.swap_remove(which as usize % sent.len());
                        table.complete_batch(sequence, &none());
                    }
                    3 if !sent.is_empty() => {
                        let (sequence, _) = sent.swap_remove(which as usize % sent.len());
                        table.requeue(sequence, now);
                    }
                    4 if alive.remove(&which) => table.remove(which),
                    _ => {}
                }
                for lease in &alive {
                    let entry = &table.leases[lease];
                    prop_assert_eq!(entry.batch.is_none(), table.due.contains(&(entry.due, *lease)));
                }
                prop_assert_eq!(table.leases.len(), alive.len());
            }
    }
}

#[test]
fn denied_lease_is_renewed_again_only_after_a_later_grant() {
    let (mut table, start, ttl) = (LeaseTable::default(), Instant::now(), Duration::from_secs(9));
    let state = table.add(1, ttl, start);
    let (batch, _) = table.take_due(start + ttl / 3).unwrap();
    table.complete_batch(batch, &BTreeSet::from([1]));
    table.add(1, ttl, start);
    assert!(state.borrow().expired);
    table.add(1, ttl, start + ttl / 2);
    assert!(!state.borrow().expired);
    assert_eq!(table.take_due(start + ttl).unwrap().1, [1]);
}
