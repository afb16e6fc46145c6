//! Guard scenarios with owners, a leader and its log, in simulated time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use registry_state::command::Operation;
use registry_state::{
    ClusterSettings, EndProtection, EventCause, EventKind, GuardSettings, GuardState, UpdateSettings,
};
use tokio::time::{Instant, sleep};

use crate::lease::expiry;
use crate::lease::table::Renewal;
use crate::raft::Leadership;
use crate::testbed::{LEADERSHIP, ProposalOutcome, Testbed, register};

mod deployments;
mod release;
mod shared_lease;

const TTL: Duration = Duration::from_secs(6);
const TTL_MS: u64 = 6_000;
const LATE: Duration = Duration::from_secs(2);
/// The guard protects leases up to this long before their TTL ends. A released lease gets the remainder.
const EARLY: Duration = Duration::from_secs(2);

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

async fn leader() -> Arc<Testbed> {
    let testbed = Testbed::new(10_000);
    tokio::spawn(expiry::run(testbed.leases.clone(), testbed.clone()));
    while testbed.leases.leadership() != Some(LEADERSHIP) {
        sleep(Duration::from_millis(10)).await;
    }
    testbed
}

/// Registers owners that renew once, spread over a third of their TTL.
async fn owners(testbed: &Testbed, service: &str, count: u32) -> Vec<u64> {
    let leases: Vec<_> = (0..count).map(|id| testbed.register(service, &id.to_string(), TTL_MS)).collect();
    sleep(TTL / 6).await;
    for lease in &leases {
        testbed.leases.renewed_by_write(*lease, Instant::now());
        sleep(TTL / 3 / count).await;
    }
    leases
}

/// Renews new leases once, which makes them eligible for protection.
async fn establish(testbed: &Testbed, leases: &[u64]) {
    sleep(TTL / 6).await;
    for lease in leases {
        testbed.leases.renewed_by_write(*lease, Instant::now());
    }
}

/// Renews the leases every third of their TTL until `end`.
async fn renew_until(testbed: &Testbed, leases: &[u64], end: Instant) {
    while Instant::now() < end {
        for lease in leases {
            testbed.leases.renewed_by_write(*lease, Instant::now());
        }
        sleep(TTL / 3).await;
    }
}

fn total(testbed: &Testbed) -> u32 {
    testbed.state().counts().total
}

fn protected(testbed: &Testbed) -> u32 {
    testbed.state().counts().protected
}

fn guard(testbed: &Testbed, service: &str) -> GuardState {
    testbed.state().service("default", service).unwrap().guard()
}

/// The IDs of the instances that have had an event with this cause.
fn instances_with_event(testbed: &Testbed, cause: EventCause) -> BTreeSet<String> {
    let state = testbed.state();
    let revisions: Vec<_> = state.history_since(0).unwrap().cloned().collect();
    let events = revisions.iter().flat_map(|revision| &revision.events);
    events.filter(|event| event.cause == cause).map(|event| event.instance.instance_id.to_string()).collect()
}

fn end_protection(testbed: &Testbed, service: &str) {
    let (namespace, service_name) = ("default".to_owned(), service.to_owned());
    testbed.apply(Operation::EndProtection(EndProtection { service_name, namespace, all_namespaces: false }));
}

fn settings(testbed: &Testbed, guard: GuardSettings) {
    let expected_version = testbed.state().settings().version;
    let settings = Some(ClusterSettings { guard, ..ClusterSettings::DEFAULT });
    testbed.apply(Operation::UpdateSettings(UpdateSettings { expected_version, settings }));
}

async fn until(description: &str, limit: Duration, condition: impl Fn() -> bool) -> Duration {
    let start = Instant::now();
    while !condition() {
        sleep(Duration::from_millis(20)).await;
        assert!(start.elapsed() <= limit, "{description} within {limit:?}");
    }
    start.elapsed()
}

/// Makes this node lose its leadership and win a new one.
async fn fail_over(testbed: &Testbed) {
    testbed.leadership.send_replace(None);
    sleep(Duration::from_millis(500)).await;
    let next =
        Leadership { term: testbed.leases.leadership().map_or(2, |elected| elected.term + 1), node: 1 };
    testbed.leadership.send_replace(Some(next));
    until("a new leadership", seconds(2), || testbed.leases.leadership() == Some(next)).await;
}

#[tokio::test(start_paused = true)]
async fn mass_failure_is_protected_until_the_hold_time_ends() {
    let testbed = leader().await;
    owners(&testbed, "a", 200).await;
    let died = Instant::now();
    until("protection", TTL + LATE, || protected(&testbed) == 200).await;
    let took = died.elapsed();
    assert!(took >= TTL * 2 / 3 && took <= TTL + LATE, "{took:?}");
    assert_eq!(instances_with_event(&testbed, EventCause::Protected).len(), 200);
    let silent: Vec<_> = testbed
        .state()
        .service("default", "a")
        .unwrap()
        .instances()
        .map(|instance| instance.protection.as_ref().unwrap().silent_for_ms)
        .collect();
    assert!(silent.iter().all(|ms| (TTL_MS * 2 / 3..=TTL_MS + 2_000).contains(ms)), "{silent:?}");

    let hold = Duration::from_millis(ClusterSettings::DEFAULT.guard.hold_ms);
    sleep(hold - seconds(2)).await;
    assert_eq!((total(&testbed), instances_with_event(&testbed, EventCause::Expired).len()), (200, 0));
    until("expiry", seconds(5), || total(&testbed) == 0).await;
    assert_eq!(guard(&testbed, "a"), GuardState::Disarmed, "recent expiries still count");
    until("rearming", TTL + seconds(5), || guard(&testbed, "a") == GuardState::Armed).await;
}

#[tokio::test(start_paused = true)]
async fn small_failures_expire_on_time() {
    for (count, dying) in [(200, 2), (2, 2), (4, 4), (20, 10)] {
        let testbed = leader().await;
        let leases = owners(&testbed, "a", count).await;
        let died = Instant::now();
        let alive = &leases[dying as usize..];
        renew_until(&testbed, alive, died + TTL + LATE).await;
        assert_eq!(total(&testbed), count - dying, "{dying} of {count}");
        assert_eq!(instances_with_event(&testbed, EventCause::Protected).len(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn returning_owners_recover_and_others_stay_protected() {
    let testbed = leader().await;
    let leases = owners(&testbed, "a", 20).await;
    until("protection", TTL + LATE, || protected(&testbed) == 20).await;
    testbed.leases.renewed_by_write(leases[3], Instant::now());
    testbed.apply(register("a", "7", TTL_MS, ""));
    assert_eq!(protected(&testbed), 19, "a registration ends protection immediately");
    until("recovery", seconds(1), || protected(&testbed) == 18).await;
    assert_eq!(
        instances_with_event(&testbed, EventCause::Recovered),
        ["3".to_owned(), "7".to_owned()].into()
    );
    // When they fall silent again, they are protected for as long as the guard holds.
    sleep(TTL + LATE).await;
    assert_eq!((total(&testbed), protected(&testbed)), (20, 20));
}

#[tokio::test(start_paused = true)]
async fn renewal_during_in_flight_protect_is_not_lost() {
    let testbed = leader().await;
    let leases = owners(&testbed, "a", 20).await;
    testbed.proposal_outcome.send_replace(ProposalOutcome::Pending);
    sleep(TTL + LATE).await;
    assert_eq!(testbed.leases.renewed_by_write(leases[5], Instant::now()), Renewal::Moved);
    testbed.proposal_outcome.send_replace(ProposalOutcome::Applied);
    until("recovery", seconds(1), || instances_with_event(&testbed, EventCause::Recovered).len() == 1).await;
    assert_eq!(protected(&testbed), 19);
}

#[tokio::test(start_paused = true)]
async fn lease_with_unknown_expire_outcome_is_not_protected() {
    let testbed = leader().await;
    let first = testbed.register("a", "first", TTL_MS);
    establish(&testbed, &[first]).await;
    sleep(TTL / 3).await;
    let others = owners(&testbed, "a", 8).await;
    testbed.proposal_outcome.send_replace(ProposalOutcome::Unknown);
    renew_until(&testbed, &others, Instant::now() + TTL).await;
    assert_eq!(testbed.leases.renewed_by_write(first, Instant::now()), Renewal::Expiring);
    sleep(TTL + LATE).await;
    assert_eq!(testbed.leases.renewed_by_write(first, Instant::now()), Renewal::Expiring);
    testbed.proposal_outcome.send_replace(ProposalOutcome::Applied);
    until("protection", seconds(2), || protected(&testbed) == 8).await;
    assert_eq!(instances_with_event(&testbed, EventCause::Expired), ["first".to_owned()].into());
}

#[tokio::test(start_paused = true)]
async fn new_leader_inherits_the_remaining_hold_time() {
    let testbed = leader().await;
    settings(&testbed, GuardSettings { hold_ms: 100_000, ..ClusterSettings::DEFAULT.guard });
    owners(&testbed, "a", 20).await;
    until("protection", TTL + LATE, || protected(&testbed) == 20).await;
    let held = Instant::now();
    // The remaining time is logged after 30 and 60 s.
    sleep(seconds(65)).await;
    fail_over(&testbed).await;
    sleep(TTL * 3).await;
    assert_eq!(protected(&testbed), 20, "protected leases have no deadline under the new leader");
    until("expiry", seconds(60), || total(&testbed) == 0).await;
    let took = held.elapsed();
    assert!(took >= seconds(100) && took <= seconds(140), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn inherited_guard_holds_for_at_least_one_ttl() {
    let testbed = leader().await;
    settings(&testbed, GuardSettings { hold_ms: 1_000, ..ClusterSettings::DEFAULT.guard });
    owners(&testbed, "a", 20).await;
    until("protection", TTL + LATE, || protected(&testbed) == 20).await;
    fail_over(&testbed).await;
    let elected = Instant::now();
    until("expiry", TTL + seconds(4), || total(&testbed) == 0).await;
    assert!(elected.elapsed() >= TTL - Duration::from_millis(200), "{:?}", elected.elapsed());
}

#[tokio::test(start_paused = true)]
async fn many_leases_are_protected_in_bounded_entries() {
    let testbed = leader().await;
    owners(&testbed, "a", 1_000).await;
    let before = testbed.state().revision();
    until("protection", TTL + LATE, || protected(&testbed) == 1_000).await;
    let entries = testbed.state().revision() - before;
    assert!((4..=8).contains(&entries), "1,000 leases in {entries} entries of at most 256");
}

/// Each entry takes 50 ms to commit, and 79 are needed.
#[tokio::test(start_paused = true)]
async fn slow_disks_do_not_delay_mass_protection_or_release() {
    let testbed = leader().await;
    *testbed.commit_latency.lock().unwrap() = Duration::from_millis(50);
    let leases: Vec<_> = (0..20_000).map(|id| testbed.register("a", &id.to_string(), TTL_MS)).collect();
    establish(&testbed, &leases).await;
    until("protection", TTL + LATE, || protected(&testbed) == 20_000).await;
    end_protection(&testbed, "a");
    until("expiry", LATE, || total(&testbed) == 0).await;
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]
    /// Owners renew every third of their TTL, in any phase, and some of them die at the same moment.
    #[test]
    fn protection_is_independent_of_renewal_phase(
        phases_ms in prop::collection::vec(0_u64..2_000, 1..60), dying_percent in 0_usize..=100, run_ms in 2_000_u64..9_000,
    ) {
        let count = phases_ms.len();
        let dying = count * dying_percent / 100;
        // Close to the threshold, the result depends on millisecond ordering.
        let meets_threshold = dying >= 5 && dying * 100 > count * 55;
        let is_few = dying < 5 || dying * 100 < count * 45;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        let (removed, protected_count) = runtime.block_on(async {
            let testbed = leader().await;
            let leases: Vec<u64> =
                (0..count).map(|number| testbed.register("a", &number.to_string(), TTL_MS)).collect();
            establish(&testbed, &leases).await;
            let start = Instant::now();
            let end = start + Duration::from_millis(run_ms);
            let last = end + TTL + LATE;
            let owners = leases.iter().zip(&phases_ms).enumerate().map(|(number, (lease, phase))| {
                let (testbed, until) = (testbed.clone(), if number < dying { end } else { last });
                async move {
                    sleep(Duration::from_millis(*phase)).await;
                    renew_until(&testbed, &[*lease], until).await;
                }
            });
            tokio::join!(futures::future::join_all(owners), tokio::time::sleep_until(last));
            let state = testbed.state();
            let revisions: Vec<_> = state.history_since(0).unwrap().cloned().collect();
            let gone = revisions.iter().flat_map(|r| &r.events).filter(|e| e.kind == EventKind::Removed).count();
            (gone, usize::try_from(state.counts().protected).unwrap())
        });
        if meets_threshold {
            prop_assert_eq!((removed, protected_count), (0, dying), "of {}", count);
        } else if is_few {
            prop_assert_eq!((removed, protected_count), (dying, 0), "of {}", count);
        } else {
            prop_assert_eq!(removed + protected_count, dying, "of {}", count);
        }
    }
}
