use super::*;

/// A boot clock that the test sets.
#[derive(Debug, Default)]
struct ManualClock(AtomicU64);

impl ManualClock {
    fn set(&self, ms: u64) {
        self.0.store(ms, Ordering::Relaxed);
    }
}

impl Clock for ManualClock {
    fn boot(&self) -> Duration {
        Duration::from_millis(self.0.load(Ordering::Relaxed))
    }

    fn unix_ms(&self) -> u64 {
        0
    }
}

fn at(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn age(started_ms: u64) -> (Arc<ManualClock>, AgeTracker) {
    let clock = Arc::<ManualClock>::default();
    clock.set(started_ms);
    (clock.clone(), AgeTracker::new(clock))
}

#[test]
fn age_is_a_lower_bound_before_the_first_round() {
    let (clock, age) = age(5_000);
    clock.set(7_500);
    assert_eq!(age.now(), Age { bound: at(2_500), unknown: true });
}

#[test]
fn age_runs_from_the_send_time_of_the_last_round() {
    let (clock, age) = age(5_000);
    age.confirm(at(6_000));
    clock.set(6_700);
    assert_eq!(age.now(), Age { bound: at(700), unknown: false });
    // An older round that is applied late does not increase the age.
    age.confirm(at(5_500));
    assert_eq!(age.now().bound, at(700));
    // Time spent in suspend counts.
    clock.set(66_000);
    assert_eq!(age.now().bound, at(60_000));
}

#[test]
fn leaderless_time_runs_from_the_loss_of_the_leader() {
    let (clock, age) = age(5_000);
    assert!(!age.is_leaderless_for(at(2_000)));
    clock.set(7_000);
    assert!(age.is_leaderless_for(at(2_000)), "no leader since startup");
    age.set_leader_known(true);
    assert!(!age.is_leaderless_for(at(0)));
    age.set_leader_known(false);
    clock.set(8_000);
    age.set_leader_known(false);
    clock.set(9_000);
    assert!(age.is_leaderless_for(at(2_000)));
    assert!(!age.is_leaderless_for(at(2_001)));
}
