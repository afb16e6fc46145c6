use proptest::prelude::*;
use registry_state::ClusterSettings;

use super::*;

const GUARD: GuardSettings = ClusterSettings::DEFAULT.guard;

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn census(overdue: u64, leases: u64) -> Census {
    Census { leases, overdue }
}

#[test]
fn lease_is_overdue_after_two_thirds_of_its_ttl() {
    assert!(!is_overdue(seconds(10), seconds(15)));
    assert!(is_overdue(Duration::from_millis(10_001), seconds(15)));
}

#[test]
fn protection_needs_five_leases_and_a_majority() {
    for (overdue, leases) in [(5, 9), (200, 200), (101, 200), (5, 5)] {
        assert!(census(overdue, leases).meets_threshold(&GUARD), "{overdue} of {leases}");
    }
    for (overdue, leases) in [(2, 2), (4, 4), (5, 10), (2, 200), (100, 200), (0, 0)] {
        assert!(!census(overdue, leases).meets_threshold(&GUARD), "{overdue} of {leases}");
    }
    assert!(!census(200, 200).meets_threshold(&GuardSettings { enabled: false, ..GUARD }));
    let all = GuardSettings { percent: 100, ..GUARD };
    assert!(census(200, 200).meets_threshold(&all) && !census(199, 200).meets_threshold(&all));
}

#[test]
fn guard_rearms_below_a_quarter_overdue() {
    assert!(!census(50, 200).allows_rearming());
    assert!(census(49, 200).allows_rearming());
    assert!(census(0, 0).allows_rearming());
    assert!(!census(1, 1).allows_rearming());
}

#[test]
fn expired_lease_counts_for_one_ttl() {
    let (a, b) = (Arc::new(ServiceKey::new("d", "a")), Arc::new(ServiceKey::new("d", "b")));
    let mut recent = Recent::default();
    recent.expired(&a, seconds(100), seconds(15));
    recent.expired(&a, seconds(101), seconds(5));
    recent.expired(&b, seconds(101), seconds(60));
    assert_eq!((recent.count(&a, seconds(105)), recent.count(&b, seconds(105))), (2, 1));
    assert_eq!(recent.count(&a, seconds(106)), 1);
    assert_eq!((recent.count(&a, seconds(115)), recent.count(&b, seconds(160))), (0, 1));
    assert_eq!(recent.count(&b, seconds(161)), 0);
    assert!(recent.counts.is_empty() && recent.until.is_empty());
}

proptest! {
    #[test]
    fn stopping_the_count_early_never_changes_the_result(
        alive in 0_u64..300, overdue in 0_u64..300, more in prop::collection::vec(any::<bool>(), 0..300),
        min_leases in 1_u32..20, percent in 1_u32..=100,
    ) {
        let guard = GuardSettings { min_leases, percent, ..GUARD };
        let seen = census(overdue, alive + overdue);
        let dead = more.iter().filter(|dead| **dead).count() as u64;
        let whole = census(overdue + dead, seen.leases + more.len() as u64);
        if seen.cannot_be_mass(more.len() as u64, &guard) {
            prop_assert!(!whole.meets_threshold(&guard), "{whole:?} after {seen:?}");
        }
    }

    #[test]
    fn default_rearm_and_trigger_thresholds_do_not_overlap(overdue in 0_u64..1_000, alive in 0_u64..1_000) {
        let census = census(overdue, overdue + alive);
        prop_assert!(!(census.allows_rearming() && census.meets_threshold(&GUARD)));
    }
}
