use registry_state::Command;
use tokio::time::Instant;

use super::*;
use crate::lease::replication::Replication;
use crate::testbed::{LEADERSHIP, Testbed, bootstrapped, register};

const LEASES: usize = 20_000;

/// A leader with one large service whose leases all have a full TTL left, and the ID of one lease.
async fn large_service() -> (std::sync::Arc<Testbed>, u64) {
    let testbed = Testbed::new(100);
    let mut state = bootstrapped(42, 100);
    for number in 0..LEASES {
        let operation = register("a", &number.to_string(), 15_000, "");
        state.apply(&Command { proposed_at_unix_ms: 0, request: None, operation });
    }
    testbed.install(state);
    testbed.leases.initialize(LEADERSHIP, Instant::now(), || Replication::published(testbed.as_ref())).await;
    let first = testbed.state().leases().next().unwrap().id;
    (testbed, first)
}

#[tokio::test]
async fn large_service_scan_yields_and_stops_early() {
    let (testbed, first) = large_service().await;
    let state = testbed.state();
    let mut recent = Recent::default();
    let mut examiner = Examiner::new(&testbed.leases, LEADERSHIP, &mut recent, Duration::ZERO);
    let due = || vec![Overdue { id: first, version: 1, late: Duration::ZERO, again: false }];
    let started = std::time::Instant::now();
    let mut yields = 0;
    let triage = {
        let mut future = std::pin::pin!(examiner.triage(&state, due()));
        loop {
            match futures::poll!(future.as_mut()) {
                std::task::Poll::Ready(triage) => break triage,
                std::task::Poll::Pending => yields += 1,
            }
        }
    };
    println!("one silent lease among {LEASES}: scanned in {:?}", started.elapsed());
    assert_eq!((triage.expire.len(), triage.spare.len()), (1, 0));
    assert_eq!(yields, LEASES / 2 / CHUNK + 1, "the scan stops once half the leases are alive");
    // The verdict is cached for the rest of the pass.
    assert_eq!(examiner.triage(&state, due()).await.expire.len(), 1);
}
