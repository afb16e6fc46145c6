//! Guards the request paths against performance regressions by counting allocations, which does not depend on the
//! speed of the machine. A count covers three nodes and the client, with one request in flight.
//!
//! The counter is global, so this binary has a single test.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::print_stderr, reason = "test code")]

#[allow(dead_code, reason = "shared with the request tests")]
#[path = "requests/nodes.rs"]
mod nodes;

use std::alloc::System;

use registry_proto::v1;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::nodes::{Nodes, discover, registration, stale};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Allocations per call. Timers and retries only add allocations, so the quietest window is the most accurate.
async fn count(mut call: impl AsyncFnMut()) -> usize {
    const CALLS: usize = 8;
    let mut fewest = usize::MAX;
    for _ in 0..20 {
        let region = Region::new(ALLOCATOR);
        for _ in 0..CALLS {
            call().await;
        }
        let change = region.change();
        fewest = fewest.min((change.allocations + change.reallocations) / CALLS);
    }
    fewest
}

#[tokio::test]
async fn requests_stay_within_their_allocation_budgets() {
    let nodes = Nodes::start().await;
    let (leader, follower) = (nodes.leader().await, nodes.follower().await);
    let mut port = 0;
    let mut register = async |node| {
        port += 1;
        nodes.register(node, registration(port)).await.unwrap().lease_id
    };

    let lease_id = register(leader).await;
    let stale_read = count(async || _ = nodes.discover(leader, stale()).await.unwrap()).await;
    let read = count(async || _ = nodes.discover(leader, discover()).await.unwrap()).await;

    let (requests, outgoing) = mpsc::channel(1);
    let mut responses =
        nodes.registry(leader).keep_alive(ReceiverStream::new(outgoing)).await.unwrap().into_inner();
    let renewal = count(async || {
        requests.send(v1::KeepAliveRequest { sequence: 1, lease_ids: vec![lease_id] }).await.unwrap();
        assert_eq!(responses.message().await.unwrap().unwrap().failures, []);
    })
    .await;

    let write = count(async || _ = register(leader).await).await;
    let forwarded_write = count(async || _ = register(follower).await).await;

    let mut watches = Vec::new();
    for _ in 0..50 {
        let request =
            v1::WatchRequest { service_name: "orders".into(), changes_only: true, ..Default::default() };
        watches.push(nodes.discovery(leader).watch(request).await.unwrap().into_inner());
    }
    let watched_write = count(async || {
        register(leader).await;
        for watch in &mut watches {
            while watch.message().await.unwrap().unwrap().changes.is_empty() {}
        }
    })
    .await;

    // Each budget is about 15% above the measured count.
    let counts = [
        ("stale read", stale_read, 91),
        ("linearizable read", read, 161),
        ("renewal", renewal, 86),
        ("registration", write, 410),
        ("forwarded registration", forwarded_write, 450),
        ("registration with 50 watchers", watched_write, 1_300),
    ];
    eprintln!("(operation, allocations, budget): {counts:?}");
    for (operation, allocations, budget) in counts {
        assert!(
            allocations <= budget,
            "{operation}: {allocations} allocations exceed the budget of {budget}"
        );
        assert!(allocations >= budget / 2, "{operation}: only {allocations} allocations; lower the budget");
    }
}
