use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

const TTL: Duration = Duration::from_secs(5);
const NONE: [u64; 0] = [];

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Ticks every 250 ms up to `to`, with a quorum, and returns the leases that are due.
fn run(table: &mut Table, from: u64, to: u64) -> Vec<u64> {
    for at in (from..=to).step_by(250) {
        table.tick(ms(at), ms(at));
    }
    let taken = table.take_overdue(|_| 1);
    table.settled(&taken, Outcome::Certain);
    taken.into_iter().map(|lease| lease.id).collect()
}

#[test]
fn silent_lease_expires_after_its_ttl() {
    let mut table = Table::new(ms(0));
    table.opened(7, 1, TTL, ms(0));
    assert_eq!(run(&mut table, 0, 4_750), NONE);
    assert_eq!(run(&mut table, 5_000, 6_000), [7]);
}

#[test]
fn renewal_counts_from_arrival_at_the_contacted_node() {
    let mut table = Table::new(ms(0));
    table.opened(7, 1, TTL, ms(0));
    run(&mut table, 0, 4_000);
    assert_eq!(table.renew(7, ms(3_900)), Renewal::Moved);
    assert_eq!(run(&mut table, 4_250, 8_750), NONE);
    assert_eq!(run(&mut table, 9_000, 10_000), [7]);
}

#[test]
fn a_renewal_after_the_slot_fired_saves_the_lease() {
    let mut table = Table::new(ms(0));
    table.opened(7, 1, TTL, ms(0));
    for at in (0..=6_000).step_by(250) {
        table.tick(ms(at), ms(at));
    }
    assert_eq!(table.renew(7, ms(6_000)), Renewal::Moved);
    assert!(table.take_overdue(|_| 1).is_empty());
    assert_eq!(run(&mut table, 6_250, 10_750), NONE);
    assert_eq!(run(&mut table, 11_000, 12_000), [7]);
}

#[test]
fn long_freeze_advances_lease_time_by_at_most_2s() {
    let mut table = Table::new(ms(0));
    table.opened(7, 1, TTL, ms(0));
    // The quorum round is fresh; only the tick is late.
    table.tick(ms(60_000), ms(60_000));
    assert!(table.take_overdue(|_| 1).is_empty());
    assert_eq!(run(&mut table, 60_250, 62_750), NONE);
    assert_eq!(run(&mut table, 63_000, 64_000), [7]);
}

#[test]
fn lease_time_stops_without_a_quorum() {
    let mut table = Table::new(ms(0));
    table.opened(7, 1, TTL, ms(0));
    for at in (0..60_000).step_by(250) {
        table.tick(ms(at), ms(0));
    }
    assert!(table.take_overdue(|_| 1).is_empty());
    assert_eq!(run(&mut table, 60_000, 63_500), NONE);
    assert_eq!(run(&mut table, 63_750, 66_000), [7]);
}

#[test]
fn in_flight_expire_blocks_renewal() {
    let mut table = Table::new(ms(0));
    table.opened(7, 1, TTL, ms(0));
    for at in (0..=6_000).step_by(250) {
        table.tick(ms(at), ms(at));
    }
    let taken = table.take_overdue(|_| 1);
    assert_eq!(taken, [Overdue { id: 7, version: 1, late: ms(1_000), again: false }]);
    assert_eq!(table.renew(7, ms(6_001)), Renewal::Expiring);
    // Seeing the same version again, as after a reload, does not unblock the lease.
    table.opened(7, 1, TTL, ms(6_001));
    assert_eq!(table.renew(7, ms(6_001)), Renewal::Expiring);
    // A write by the owner does, because the `Expire` names the older version.
    table.opened(7, 2, TTL, ms(6_002));
    assert_eq!(table.renew(7, ms(6_003)), Renewal::Moved);
    table.settled(&taken, Outcome::Certain);
    assert!(table.take_overdue(|_| 1).is_empty());
}

#[test]
fn expire_with_unknown_outcome_blocks_renewal_and_retries() {
    let mut table = Table::new(ms(0));
    table.opened(7, 1, TTL, ms(0));
    for at in (0..=6_000).step_by(250) {
        table.tick(ms(at), ms(at));
    }
    let taken = table.take_overdue(|_| 1);
    table.settled(&taken, Outcome::Unknown);
    assert_eq!(table.renew(7, ms(6_001)), Renewal::Expiring);
    assert_eq!(table.take_overdue(|_| 1), [Overdue { again: true, ..taken[0] }]);
    table.settled(&taken, Outcome::Certain);
    assert_eq!(table.renew(7, ms(6_002)), Renewal::Moved);
    assert!(table.take_overdue(|_| 1).is_empty());
}

#[test]
fn an_entry_is_bounded_in_leases_and_in_instances() {
    let mut table = Table::new(ms(0));
    for id in 1..=600 {
        table.opened(id, 1, TTL, ms(0));
    }
    for at in (0..=6_000).step_by(250) {
        table.tick(ms(at), ms(at));
    }
    assert_eq!(table.take_overdue(|_| 1).len(), EXPIRE_LEASES);
    assert_eq!(table.take_overdue(|_| 100).len(), EXPIRE_INSTANCES / 100);
    assert_eq!(table.take_overdue(|_| 5_000).len(), 1);
}

#[test]
fn permanent_and_protected_leases_never_expire() {
    let mut table = Table::new(ms(0));
    table.opened(1, 1, Duration::ZERO, ms(0));
    table.held(2, 1, TTL);
    assert_eq!(run(&mut table, 0, 60_000), NONE);
    assert_eq!(table.renew(1, ms(60_000)), Renewal::Unknown);
    assert_eq!(table.renew(2, ms(60_000)), Renewal::Moved);
}

#[test]
fn released_lease_is_due_immediately() {
    let mut table = Table::new(ms(0));
    table.opened(1, 1, TTL, ms(0));
    run(&mut table, 0, 4_000);
    table.held(1, 1, TTL);
    assert_eq!(run(&mut table, 4_250, 60_000), NONE);
    table.released(1, 1, TTL);
    assert_eq!(run(&mut table, 60_250, 61_500), [1]);
}

#[test]
fn released_lease_keeps_the_rest_of_its_ttl() {
    let mut table = Table::new(ms(0));
    table.opened(1, 1, TTL, ms(0));
    run(&mut table, 0, 4_000);
    assert_eq!(table.renew(1, ms(4_000)), Renewal::Moved);
    run(&mut table, 4_250, 7_500);
    table.held(1, 1, TTL);
    table.held(1, 1, TTL);
    table.released(1, 1, TTL);
    assert_eq!(run(&mut table, 7_750, 8_750), NONE);
    assert_eq!(run(&mut table, 9_000, 10_000), [1]);
}

#[test]
fn lease_renewed_during_protect_recovers() {
    let mut table = Table::new(ms(0));
    (1..=3).for_each(|id| table.opened(id, 1, TTL, ms(0)));
    run(&mut table, 0, 4_000);
    assert_eq!(table.renew(2, ms(4_000)), Renewal::Moved);
    (1..=2).for_each(|id| table.held(id, 1, TTL));
    assert_eq!(table.take_recovered(|_| 1), [(2, 1)]);
    assert!(!table.has_recovered());
    // The `Unprotect` fails, and the other owner renews too.
    table.unprotected(&[(2, 1)]);
    assert_eq!(table.renew(1, ms(4_100)), Renewal::Moved);
    assert_eq!(table.renew(1, ms(4_200)), Renewal::Moved);
    assert_eq!(table.take_recovered(|_| 1), [(1, 1), (2, 1)]);
    // Only lease 1 is unprotected.
    table.opened(1, 2, TTL, ms(4_300));
    table.unprotected(&[(1, 1), (2, 1)]);
    assert_eq!(table.take_recovered(|_| 1), [(2, 1)]);
    assert_eq!(run(&mut table, 4_250, 9_000), [3]);
}

#[test]
fn renewals_wait_for_unprotect_during_and_after_release() {
    let mut table = Table::new(ms(0));
    (1..=3).for_each(|id| table.opened(id, 1, TTL, ms(0)));
    run(&mut table, 0, 4_000);
    (1..=3).for_each(|id| table.held(id, 1, TTL));
    table.set_releasing(true);
    assert_eq!(table.renew(1, ms(4_000)), Renewal::Expiring);
    table.released(2, 1, TTL);
    assert_eq!(table.renew(2, ms(4_000)), Renewal::Expiring);
    table.released(3, 1, TTL);
    table.set_releasing(false);
    assert_eq!(run(&mut table, 4_250, 5_000), [3], "renewed leases do not expire");
    assert_eq!(table.renew(1, ms(5_000)), Renewal::Moved);
    assert_eq!(table.renew(2, ms(5_000)), Renewal::Expiring);
    table.opened(2, 2, TTL, ms(5_000));
    assert_eq!(table.renew(2, ms(5_000)), Renewal::Moved);
}

#[test]
fn released_lease_gets_full_ttl_after_failover() {
    let mut table = Table::new(ms(0));
    (1..=2).for_each(|id| table.released(id, 1, TTL));
    assert_eq!(run(&mut table, 0, 4_750), NONE);
    assert_eq!(table.renew(2, ms(4_750)), Renewal::Expiring);
    assert_eq!(run(&mut table, 5_000, 9_000), [1]);
}

#[test]
fn shortened_ttl_reschedules_the_lease() {
    let mut table = Table::new(ms(0));
    table.opened(1, 1, Duration::from_secs(3_600), ms(0));
    table.opened(1, 2, TTL, ms(1_000));
    assert_eq!(run(&mut table, 0, 5_750), NONE);
    assert_eq!(run(&mut table, 6_000, 7_000), [1]);
}

/// An operation on the table.
#[derive(Debug, Clone)]
enum Step {
    /// Time passes and the table ticks, with or without a fresh quorum round.
    Tick {
        after_ms: u64,
        quorum: bool,
    },
    /// The owner writes with this TTL.
    Write {
        id: u64,
        ttl_ms: u64,
    },
    Renew {
        id: u64,
        waited_ms: u64,
    },
    Close {
        id: u64,
    },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (1_u64..600).prop_map(|after_ms| Step::Tick { after_ms, quorum: true }),
        1 => (1_u64..70_000, any::<bool>()).prop_map(|(after_ms, quorum)| Step::Tick { after_ms, quorum }),
        2 => (1_u64..6, 1_000_u64..9_000).prop_map(|(id, ttl_ms)| Step::Write { id, ttl_ms }),
        4 => (1_u64..6, 0_u64..1_000).prop_map(|(id, waited_ms)| Step::Renew { id, waited_ms }),
        1 => (1_u64..6).prop_map(|id| Step::Close { id }),
    ]
}

/// The model of a lease. `counted_ms` is the time since the last renewal that the lease clock has certainly
/// counted.
#[derive(Debug)]
struct ModelLease {
    renewed_ms: u64,
    ttl_ms: u64,
    version: u64,
    counted_ms: u64,
}

proptest! {
    #[test]
    fn lease_expires_neither_early_nor_late(steps in prop::collection::vec(step(), 1..400)) {
        let mut table = Table::new(ms(100_000));
        let mut model: BTreeMap<u64, ModelLease> = BTreeMap::new();
        let (mut now, mut quorum_at, mut version) = (100_000_u64, 100_000_u64, 0);
        for step in steps {
            match step {
                Step::Tick { after_ms, quorum } => {
                    now += after_ms;
                    if quorum {
                        quorum_at = now;
                    }
                    table.tick(ms(now), ms(quorum_at));
                    if now - quorum_at <= 1_000 {
                        model.values_mut().for_each(|lease| lease.counted_ms += after_ms.min(2_000));
                    }
                    let taken = table.take_overdue(|_| 1);
                    for Overdue { id, version, .. } in &taken {
                        let lease = model.remove(id).expect("only known leases expire");
                        prop_assert_eq!(*version, lease.version);
                        prop_assert!(now - lease.renewed_ms >= lease.ttl_ms, "early: {:?} at {}", lease, now);
                        table.closed(*id);
                    }
                    table.settled(&taken, Outcome::Certain);
                    // The allowed lateness is one slot (1 s), plus one clock step (2 s) that a renewal
                    // between ticks may gain.
                    for (id, lease) in &model {
                        prop_assert!(lease.counted_ms < lease.ttl_ms + 3_000, "{} is late: {:?}", id, lease);
                    }
                }
                Step::Write { id, ttl_ms } => {
                    version += 1;
                    table.opened(id, version, ms(ttl_ms), ms(now));
                    model.insert(id, ModelLease { renewed_ms: now, ttl_ms, version, counted_ms: 0 });
                }
                Step::Renew { id, waited_ms } => {
                    let arrived = now - waited_ms;
                    let known = model.get_mut(&id);
                    prop_assert_eq!(table.renew(id, ms(arrived)) == Renewal::Moved, known.is_some());
                    if let Some(lease) = known && arrived > lease.renewed_ms {
                        lease.renewed_ms = arrived;
                        lease.counted_ms = 0;
                    }
                }
                Step::Close { id } => {
                    table.closed(id);
                    model.remove(&id);
                }
            }
            prop_assert_eq!(table.len(), model.len());
        }
    }
}
