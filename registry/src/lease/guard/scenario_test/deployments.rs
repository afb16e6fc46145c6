//! Deployments must release dead instances, and outages must not. Owners use the default TTL and settings.

use std::ops::Range;

use tokio::task::JoinSet;

use super::*;

const TTL: Duration = Duration::from_secs(15);
const TTL_MS: u64 = 15_000;

/// Owners that renew every `period` until the set is dropped.
fn renewing(testbed: &Arc<Testbed>, leases: &[u64], period: Duration) -> JoinSet<()> {
    let renew = |&lease| {
        let testbed = testbed.clone();
        async move {
            loop {
                sleep(period).await;
                testbed.leases.renewed_by_write(lease, Instant::now());
            }
        }
    };
    leases.iter().map(renew).collect()
}

fn open(testbed: &Testbed, ids: Range<u32>) -> Vec<u64> {
    ids.map(|id| testbed.register("a", &id.to_string(), TTL_MS)).collect()
}

fn replicas(testbed: &Arc<Testbed>, ids: Range<u32>) -> JoinSet<()> {
    renewing(testbed, &open(testbed, ids), TTL / 3)
}

/// A leader with replicas that have run for a while.
async fn running(count: u32) -> (Arc<Testbed>, JoinSet<()>) {
    let testbed = leader().await;
    let owners = replicas(&testbed, 0..count);
    sleep(seconds(21)).await;
    (testbed, owners)
}

async fn assert_stay_protected(testbed: &Testbed, count: u32) {
    sleep(TTL * 8).await;
    assert_eq!(protected(testbed), count);
}

#[tokio::test(start_paused = true)]
async fn eight_replicas_replaced_by_three_are_never_protected() {
    for overlap in [0, 10, 110] {
        let (testbed, old) = running(8).await;
        let _new = replicas(&testbed, 8..11);
        sleep(seconds(overlap)).await;
        drop(old);
        until("expiry", TTL + LATE, || total(&testbed) == 3).await;
        assert_eq!(instances_with_event(&testbed, EventCause::Protected).len(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn recreated_replicas_end_protection_and_are_guarded_in_turn() {
    let (testbed, old) = running(6).await;
    drop(old);
    sleep(seconds(20)).await;
    assert_eq!(protected(&testbed), 6);
    let new = replicas(&testbed, 6..12);
    until("expiry", TTL + LATE, || total(&testbed) == 6).await;
    sleep(TTL).await;
    drop(new);
    assert_stay_protected(&testbed, 6).await;
}

#[tokio::test(start_paused = true)]
async fn crash_loop_on_new_ports_is_never_protected() {
    for (lifetime_ms, period_ms) in
        [(2_000, 5_000), (500, 10), (2_000, 1_900), (3_000, 2_500), (6_000, 5_000)]
    {
        let testbed = leader().await;
        for id in 0..40 {
            let _replica = renewing(&testbed, &open(&testbed, id..id + 1), Duration::from_millis(period_ms));
            sleep(Duration::from_millis(lifetime_ms)).await;
        }
        let _stable = replicas(&testbed, 40..41);
        until("expiry", TTL + LATE, || total(&testbed) == 1).await;
        assert_eq!(
            instances_with_event(&testbed, EventCause::Protected).len(),
            0,
            "lifetime {lifetime_ms} ms"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn crash_of_a_new_replica_does_not_trigger_protection() {
    for delay in [0, 8] {
        let (testbed, old) = running(8).await;
        let (_new, crashing) = (replicas(&testbed, 8..11), replicas(&testbed, 11..12));
        sleep(seconds(6)).await;
        drop(old);
        sleep(seconds(delay)).await;
        drop(crashing);
        until("expiry", TTL + LATE, || total(&testbed) == 3).await;
    }
}

#[tokio::test(start_paused = true)]
async fn owners_that_renew_by_writing_count_as_replacements() {
    let (testbed, old) = running(8).await;
    drop(old);
    for zone in ["a", "b", "c", "d"] {
        testbed.apply(register("a", "8", TTL_MS, zone));
        testbed.apply(register("a", "9", TTL_MS, zone));
        sleep(seconds(4)).await;
    }
    assert_eq!(total(&testbed), 2);
}

#[tokio::test(start_paused = true)]
async fn releasing_200_cut_off_owners_takes_50_replacements() {
    let (testbed, old) = running(200).await;
    drop(old);
    let _one = replicas(&testbed, 200..201);
    assert_stay_protected(&testbed, 200).await;
    let _more = replicas(&testbed, 201..249);
    assert_stay_protected(&testbed, 200).await;
    let _fiftieth = replicas(&testbed, 249..250);
    until("expiry", TTL + LATE, || total(&testbed) == 50).await;
}

#[tokio::test(start_paused = true)]
async fn unrenewed_registrations_neither_end_nor_join_protection() {
    let (testbed, old) = running(20).await;
    drop(old);
    sleep(TTL + LATE).await;
    open(&testbed, 20..60);
    assert_stay_protected(&testbed, 20).await;
    assert_eq!(total(&testbed), 20);
}

#[tokio::test(start_paused = true)]
async fn survivors_of_an_earlier_scale_up_are_not_replacements() {
    let (testbed, old) = running(20).await;
    let _survivors = replicas(&testbed, 20..35);
    sleep(seconds(130)).await;
    drop(old);
    assert_stay_protected(&testbed, 20).await;
}

#[tokio::test(start_paused = true)]
async fn owners_that_return_first_are_not_replacements() {
    let (testbed, old) = running(20).await;
    let leases = open(&testbed, 20..35);
    let newer = renewing(&testbed, &leases, TTL / 3);
    sleep(seconds(6)).await;
    drop((old, newer));
    until("protection", TTL + LATE, || protected(&testbed) == 35).await;
    let _returned = renewing(&testbed, &leases, TTL / 3);
    assert_stay_protected(&testbed, 20).await;
}

#[tokio::test(start_paused = true)]
async fn cut_off_owners_with_a_longer_ttl_are_not_replacements() {
    let (testbed, old) = running(20).await;
    let leases: Vec<_> = (20..30).map(|id| testbed.register("a", &id.to_string(), 60_000)).collect();
    let newer = renewing(&testbed, &leases, seconds(20));
    sleep(seconds(21)).await;
    drop((old, newer));
    assert_stay_protected(&testbed, 30).await;
}

/// Ten owners of `a` are also registered in `b`, which has `others` more owners of its own.
#[tokio::test(start_paused = true)]
async fn only_a_mostly_silent_service_releases_shared_leases() {
    for (others, remaining) in [(0, 0), (40, 20)] {
        let testbed = leader().await;
        let in_b = |ids: Range<u32>| {
            let leases: Vec<_> = ids.map(|id| testbed.register("b", &id.to_string(), TTL_MS)).collect();
            renewing(&testbed, &leases, TTL / 3)
        };
        let shared: Vec<_> =
            (0..10).map(|id| shared_lease::register_in_both(&testbed, ["a", "b"], id)).collect();
        let _others = in_b(10..10 + others);
        establish(&testbed, &shared).await;
        until("protection", TTL, || protected(&testbed) == 20).await;
        let _new = in_b(50..55);
        assert_stay_protected(&testbed, remaining).await;
    }
}

/// Silences `old` owners at 30 s and starts `new` ones at `start`. Returns the number of old instances that remain
/// TTL + 2 s after the last event.
async fn simulate(old: u32, new: u32, start: Duration, period: Duration, failover: Option<Duration>) -> u32 {
    let testbed = leader().await;
    let mut owners = Vec::new();
    for id in 0..old {
        owners.push(replicas(&testbed, id..id + 1));
        sleep(TTL / 3 / old).await;
    }
    let silence = async {
        sleep(seconds(30)).await;
        drop(owners);
    };
    let deploy = async {
        sleep(start).await;
        let new = renewing(&testbed, &open(&testbed, old..old + new), period);
        sleep(period).await;
        new
    };
    let elect = async {
        if let Some(delay) = failover {
            sleep(delay).await;
            fail_over(&testbed).await;
        }
    };
    let _running = tokio::join!(silence, deploy, elect);
    sleep(TTL + LATE).await;
    total(&testbed) - new
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]
    #[test]
    fn silent_owners_expire_exactly_when_a_quarter_are_replaced(
        old in 5_u32..80, new in 0_u32..20, start_ms in 2_000_u64..90_000, period_ms in 2_000_u64..7_500,
        failover_ms in prop::option::of(0_u64..90_000),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        let ms = Duration::from_millis;
        let remaining = runtime.block_on(simulate(old, new, ms(start_ms), ms(period_ms), failover_ms.map(ms)));
        prop_assert_eq!(remaining, if new * 4 >= old { 0 } else { old });
    }
}
