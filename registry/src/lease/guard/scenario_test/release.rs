//! Releasing protected leases and rearming the guard.

use registry_state::command::{LeaseVersion, Protect};
use tokio::time::timeout;

use super::*;
use crate::lease::forward::Forwarder;
use crate::lease::renewals::Renewals;

#[tokio::test(start_paused = true)]
async fn ending_protection_expires_silent_leases_on_time() {
    let testbed = leader().await;
    owners(&testbed, "a", 20).await;
    until("protection", TTL + LATE, || protected(&testbed) == 20).await;
    let ended = Instant::now();
    end_protection(&testbed, "a");
    until("expiry", EARLY + LATE, || total(&testbed) == 0).await;
    // The last owner renewed a third of the TTL after the first, and the guard takes up to 1 s to notice.
    assert!(ended.elapsed() > EARLY / 4, "{:?}", ended.elapsed());
}

/// The previous leader may have acknowledged a renewal whose `Unprotect` was lost.
#[tokio::test(start_paused = true)]
async fn ending_protection_during_failover_grants_a_full_ttl() {
    for ends_before in [false, true] {
        let testbed = leader().await;
        owners(&testbed, "a", 20).await;
        until("protection", TTL + LATE, || protected(&testbed) == 20).await;
        if ends_before {
            // The leader that handled the request steps down before it can expire anything.
            testbed.leadership.send_replace(None);
            end_protection(&testbed, "a");
            sleep(seconds(1)).await;
        }
        fail_over(&testbed).await;
        if !ends_before {
            end_protection(&testbed, "a");
        }
        sleep(TTL / 2).await;
        assert_eq!(total(&testbed), 20);
        until("expiry", TTL + LATE, || total(&testbed) == 0).await;
    }
}

/// Registers five owners, and a permanent instance that keeps the service in existence.
fn five_owners(testbed: &Testbed, service: &str, ttl_ms: u64) -> Vec<u64> {
    testbed.register(service, "permanent", 0);
    (0..5).map(|id| testbed.register(service, &id.to_string(), ttl_ms)).collect()
}

/// Disarms the guard by protecting silent leases and then ending the protection.
fn disarm(testbed: &Testbed, service: &str, leases: &[u64]) {
    let versions =
        leases.iter().map(|lease_id| LeaseVersion { lease_id: *lease_id, version: 1, silent_for_ms: 0 });
    testbed.apply(Operation::Protect(Protect { hold_ms: 60_000, leases: versions.collect() }));
    end_protection(testbed, service);
    assert_eq!(guard(testbed, service), GuardState::Disarmed);
}

#[tokio::test(start_paused = true)]
async fn guard_rearms_behind_many_that_must_stay_disarmed() {
    let testbed = leader().await;
    let silent: Vec<_> = (0..64)
        .map(|number| format!("a{number:02}"))
        .map(|service| (five_owners(&testbed, &service, 600_000), service))
        .collect();
    sleep(seconds(420)).await;
    let last = five_owners(&testbed, "z", TTL_MS);
    sleep(TTL * 3 / 4).await;
    silent.iter().for_each(|(leases, service)| disarm(&testbed, service, leases));
    disarm(&testbed, "z", &last);
    until("rearming of the last guard", 3 * TTL, || guard(&testbed, "z") == GuardState::Armed).await;
    assert_eq!(guard(&testbed, "a00"), GuardState::Disarmed);
}

#[tokio::test(start_paused = true)]
async fn renewal_of_released_lease_waits_for_unprotect() {
    let testbed = leader().await;
    let leases = owners(&testbed, "a", 20).await;
    until("protection", TTL + LATE, || protected(&testbed) == 20).await;
    testbed.proposal_outcome.send_replace(ProposalOutcome::Pending);
    end_protection(&testbed, "a");
    let renewals = Renewals::new(testbed.leases.clone(), testbed.clone(), Forwarder::disconnected());
    let received = renewals.receive(&leases[..1]);
    let deadline = Instant::now() + seconds(60);
    let renewal = renewals.renew(&leases[..1], received, deadline);
    tokio::pin!(renewal);
    assert!(timeout(seconds(1), &mut renewal).await.is_err(), "acknowledged before its Unprotect");
    testbed.proposal_outcome.send_replace(ProposalOutcome::Applied);
    assert_eq!(timeout(seconds(2), renewal).await.unwrap().unwrap(), Vec::<u64>::new());
    assert_eq!(instances_with_event(&testbed, EventCause::Recovered), ["0".to_owned()].into());
    sleep(EARLY + LATE).await;
    assert_eq!(total(&testbed), 1, "the others are gone");
}

#[tokio::test(start_paused = true)]
async fn ended_guard_does_not_rearm_immediately() {
    let testbed = leader().await;
    owners(&testbed, "a", 20).await;
    until("protection", TTL + LATE, || protected(&testbed) == 20).await;
    end_protection(&testbed, "a");
    until("expiry", EARLY + LATE, || total(&testbed) == 0).await;
    let again = owners(&testbed, "a", 20).await;
    assert_eq!(guard(&testbed, "a"), GuardState::Disarmed, "20 of 40 expired a moment ago");
    renew_until(&testbed, &again, Instant::now() + TTL + seconds(4)).await;
    assert_eq!(guard(&testbed, "a"), GuardState::Armed);
}

#[tokio::test(start_paused = true)]
async fn disabled_guard_releases_leases_and_protects_none() {
    let testbed = leader().await;
    owners(&testbed, "a", 20).await;
    until("protection", TTL + LATE, || protected(&testbed) == 20).await;
    settings(&testbed, GuardSettings { enabled: false, ..ClusterSettings::DEFAULT.guard });
    until("expiry", EARLY + LATE + seconds(2), || total(&testbed) == 0).await;
    owners(&testbed, "b", 20).await;
    until("expiry", TTL + LATE, || total(&testbed) == 0).await;
    assert_eq!(instances_with_event(&testbed, EventCause::Protected).len(), 20);
}
