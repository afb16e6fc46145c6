//! Leases with several instances, in one service or in many.

use registry_state::command::Register;

use super::*;

/// Registers an instance under an existing lease.
fn register_under(testbed: &Testbed, lease: u64, service: &str, id: u32) {
    let mut operation = register(service, &id.to_string(), TTL_MS, "");
    if let Operation::Register(Register { registration: Some(registration), .. }) = &mut operation {
        registration.lease_id = lease;
    }
    testbed.apply(operation);
}

#[tokio::test(start_paused = true)]
async fn shared_lease_is_protected_as_a_whole() {
    let testbed = leader().await;
    let shared = testbed.register("a", "0", TTL_MS);
    register_under(&testbed, shared, "b", 0);
    let alive: Vec<u64> = (1..10).map(|id| testbed.register("b", &id.to_string(), TTL_MS)).collect();
    let others = (1..10).map(|id| testbed.register("a", &id.to_string(), TTL_MS));
    establish(&testbed, &others.chain([shared]).collect::<Vec<_>>()).await;
    renew_until(&testbed, &alive, Instant::now() + TTL + LATE).await;
    assert_eq!((total(&testbed), protected(&testbed)), (20, 11));
    assert!(matches!(guard(&testbed, "b"), GuardState::Holding { .. }));
}

/// Registers an instance in two services under one lease.
pub(super) fn register_in_both(testbed: &Testbed, services: [&str; 2], id: u32) -> u64 {
    let shared = testbed.register(services[0], &id.to_string(), TTL_MS);
    register_under(testbed, shared, services[1], id);
    shared
}

/// Each host is registered in `node` and in one application service.
#[tokio::test(start_paused = true)]
async fn shared_leases_do_not_extend_protection_forever() {
    let testbed = leader().await;
    settings(&testbed, GuardSettings { hold_ms: 20_000, ..ClusterSettings::DEFAULT.guard });
    // Ten hosts die at once, then one every 8 s. Most stay alive.
    let mass: Vec<_> = (0..10).map(|id| register_in_both(&testbed, ["pay", "node"], id)).collect();
    let dying = (1..=6).map(|number| (register_in_both(&testbed, ["web", "node"], 10 + number), number * 8));
    let living = (0..40).map(|id| (register_in_both(&testbed, ["web", "node"], 100 + id), 90));
    let owners: Vec<_> = dying.chain(living).collect();
    establish(&testbed, &mass).await;
    let start = Instant::now();
    let renewals = owners.iter().map(|(lease, until)| {
        let until = start + seconds(u64::from(*until));
        let testbed = &testbed;
        async move { renew_until(testbed, &[*lease], until).await }
    });
    let observe = async {
        until("protection", TTL + LATE, || protected(&testbed) > 0).await;
        let held = |service: &str| matches!(guard(&testbed, service), GuardState::Holding { .. });
        tokio::time::sleep_until(start + TTL + LATE + seconds(22)).await;
        while start.elapsed() < seconds(80) {
            assert!(!held("node") && !held("web"), "{:?}", start.elapsed());
            sleep(seconds(1)).await;
        }
    };
    tokio::join!(futures::future::join_all(renewals), observe);
}

#[tokio::test(start_paused = true)]
async fn owner_of_many_instances_counts_as_one_failure() {
    let testbed = leader().await;
    let lease = testbed.register("a", "0", TTL_MS);
    for id in 1..100 {
        register_under(&testbed, lease, "a", id);
    }
    establish(&testbed, &[lease]).await;
    until("expiry", TTL + LATE, || total(&testbed) == 0).await;
}
