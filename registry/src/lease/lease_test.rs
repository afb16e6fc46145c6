use std::collections::HashMap;
use std::sync::Arc;

use tokio::time::{advance, sleep};

use super::expiry;
use super::replication::Replication;
use super::table::Renewal;
use super::*;
use crate::testbed::{LEADERSHIP, ProposalOutcome, Testbed, register};

const TTL: Duration = Duration::from_secs(5);
const TTL_MS: u64 = 5_000;

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// A leader that runs the expiry task.
async fn leader() -> Arc<Testbed> {
    let testbed = Testbed::new(1_000);
    tokio::spawn(expiry::run(testbed.leases.clone(), testbed.clone()));
    while testbed.leases.leadership() != Some(LEADERSHIP) {
        sleep(Duration::from_millis(10)).await;
    }
    testbed
}

fn alive(testbed: &Testbed, id: &str) -> bool {
    testbed.state().instance("default", "a", id).is_some()
}

/// Time until an instance is gone.
async fn gone_after(testbed: &Testbed, id: &str) -> Duration {
    let start = Instant::now();
    while alive(testbed, id) {
        sleep(Duration::from_millis(10)).await;
        assert!(start.elapsed() < seconds(3_600), "the instance never expired");
    }
    start.elapsed()
}

#[tokio::test(start_paused = true)]
async fn silent_instance_expires_within_two_seconds_of_its_ttl() {
    let testbed = leader().await;
    for delay_ms in [0, 130, 470, 999] {
        sleep(Duration::from_millis(delay_ms)).await;
        testbed.register("a", "1", TTL_MS);
        let gone = gone_after(&testbed, "1").await;
        assert!(gone >= TTL && gone <= TTL + seconds(2), "{gone:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn owner_write_counts_as_renewal() {
    let testbed = leader().await;
    testbed.register("a", "1", TTL_MS);
    sleep(seconds(4)).await;
    testbed.apply(register("a", "1", TTL_MS, "other"));
    let gone = gone_after(&testbed, "1").await;
    assert!(gone >= TTL && gone <= TTL + seconds(2), "{gone:?}");
}

#[tokio::test(start_paused = true)]
async fn permanent_instances_never_expire() {
    let testbed = leader().await;
    testbed.register("a", "1", 0);
    sleep(seconds(3_600)).await;
    assert!(alive(&testbed, "1"));
}

#[tokio::test(start_paused = true)]
async fn nothing_expires_while_there_is_no_quorum() {
    let testbed = leader().await;
    testbed.register("a", "1", TTL_MS);
    sleep(seconds(2)).await;
    testbed.quorum.send_replace(false);
    sleep(seconds(600)).await;
    assert!(alive(&testbed, "1"));
    testbed.quorum.send_replace(true);
    let gone = gone_after(&testbed, "1").await;
    // Two of the five seconds had passed, and the clock ran for one more before it noticed the lost quorum.
    assert!(gone >= seconds(2) && gone <= seconds(5), "{gone:?}");
}

/// A pass expires nothing until a fresh quorum round has given pending renewals time to arrive (P/L4).
#[tokio::test(start_paused = true)]
async fn renewal_during_the_expiry_round_saves_the_lease() {
    let testbed = leader().await;
    let lease = testbed.register("a", "1", TTL_MS);
    // The TTL has passed, but the lease's wheel slot has not fired yet.
    sleep(TTL + Duration::from_millis(900)).await;
    testbed.quorum.send_replace(false);
    sleep(seconds(10)).await;
    testbed.leases.renewed_by_write(lease, Instant::now());
    testbed.quorum.send_replace(true);
    let gone = gone_after(&testbed, "1").await;
    assert!(gone >= TTL, "{gone:?}");
}

#[tokio::test(start_paused = true)]
async fn frozen_leader_gives_owners_time_to_renew() {
    let testbed = leader().await;
    testbed.register("a", "1", TTL_MS);
    advance(seconds(60)).await;
    let gone = gone_after(&testbed, "1").await;
    assert!(gone >= seconds(3), "{gone:?}");
}

#[tokio::test(start_paused = true)]
async fn failover_resets_every_lease_to_its_full_ttl() {
    let testbed = leader().await;
    testbed.register("a", "1", TTL_MS);
    sleep(seconds(4)).await;
    testbed.leadership.send_replace(None);
    sleep(seconds(1)).await;
    assert_eq!(testbed.leases.leadership(), None);
    let next = Leadership { term: 2, node: 1 };
    testbed.leadership.send_replace(Some(next));
    let gone = gone_after(&testbed, "1").await;
    assert!(gone >= TTL && gone <= TTL + seconds(3), "{gone:?}");
    assert_eq!(testbed.leases.leadership(), Some(next));
}

#[tokio::test]
async fn changes_during_table_initialization_are_not_missed() {
    let testbed = Testbed::new(1_000);
    for id in 0..10_000 {
        testbed.register("a", &id.to_string(), TTL_MS);
    }
    let leases = testbed.leases.clone();
    let source = testbed.clone();
    let loading = leases
        .initialize(LEADERSHIP, Instant::now(), move || crate::watch::Source::published(source.as_ref()));
    tokio::pin!(loading);
    // Loading yields between chunks. Apply changes during one of those yields.
    assert!(futures::poll!(loading.as_mut()).is_pending());
    let new = testbed.register("b", "new", TTL_MS);
    testbed.deregister("a", "17");
    loading.await;
    let now = Instant::now();
    assert_eq!(leases.renewed_by_write(new, now), Renewal::Moved);
    let state = testbed.state();
    let lost = state.instance("default", "a", "17");
    assert_eq!(lost, None);
    let count =
        state.leases().filter(|lease| leases.renewed_by_write(lease.id, now) == Renewal::Moved).count();
    assert_eq!(count, 10_000);
}

#[tokio::test(start_paused = true)]
async fn many_leases_expire_in_bounded_entries() {
    let testbed = leader().await;
    for id in 0..1_000 {
        // These services are too small to trigger the guard.
        testbed.register(&format!("a{}", id / 4), &id.to_string(), TTL_MS);
    }
    let before = testbed.state().revision();
    sleep(TTL + seconds(2)).await;
    assert_eq!(testbed.state().counts().total, 0);
    assert_eq!(testbed.state().revision() - before, 4, "1,000 leases in entries of 256");
}

#[tokio::test(start_paused = true)]
async fn expire_with_unknown_outcome_is_retried() {
    let testbed = leader().await;
    testbed.register("a", "1", TTL_MS);
    testbed.proposal_outcome.send_replace(ProposalOutcome::Unknown);
    sleep(TTL + seconds(5)).await;
    assert!(alive(&testbed, "1"));
    testbed.proposal_outcome.send_replace(ProposalOutcome::Applied);
    assert!(gone_after(&testbed, "1").await <= seconds(1));
}

#[tokio::test(start_paused = true)]
async fn renewal_during_table_initialization_counts() {
    let testbed = Testbed::new(1_000);
    // Enough leases for loading to yield.
    let ids: Vec<u64> =
        (0..LOAD_CHUNK + 10).map(|number| testbed.register("a", &number.to_string(), TTL_MS)).collect();
    let (silent, renewed) = (ids[0], ids[1]);
    let arrived = Instant::now() + seconds(1);
    let published = || Replication::published(testbed.as_ref());
    let loading = testbed.leases.initialize(LEADERSHIP, Instant::now(), published);
    tokio::join!(loading, async { testbed.leases.touch([(renewed, arrived)].into_iter()) });

    let mut overdue = HashMap::new();
    for half_seconds in 1..20 {
        let now = Instant::now() + Duration::from_millis(500) * half_seconds;
        testbed.leases.record_quorum(LEADERSHIP, now);
        testbed.leases.tick(LEADERSHIP, now);
        loop {
            let taken = testbed.leases.take_overdue(LEADERSHIP, |_| 1);
            if taken.is_empty() {
                break;
            }
            overdue.extend(taken.iter().map(|lease| (lease.id, now)));
        }
    }
    assert!(overdue[&silent] < arrived + TTL, "the silent lease's TTL starts with the leadership");
    assert!(overdue[&renewed] >= arrived + TTL, "the renewed lease's TTL starts with the renewal");
}
