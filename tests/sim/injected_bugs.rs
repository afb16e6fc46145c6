//! Checks that the simulation detects the injected bugs that clients can observe. `tests/bugs.rs` names a
//! smaller test for each bug; here the history checkers must find it from the outside.

use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

use crate::campaign::on_all_cores;
use crate::report::Report;

const BUGS: [&str; 27] = [
    "age-from-heartbeats",
    "answer-before-commit",
    "bookmark-stands-still",
    "compaction-off-by-one",
    "entries-applied-twice",
    "follower-reads-its-own-state",
    "foreign-node-accepted",
    "guard-never-ends",
    "incarnation-begins-anew",
    "kept-position-refused",
    "lease-shortened-at-failover",
    "lost-tombstones",
    "no-sync",
    "renewal-without-a-round",
    "round-shared-with-later-reads",
    "snapshot-without-clients",
    "snapshot-without-leases",
    "stale-leader-read",
    "stale-read-goes-back",
    "state-before-subscription",
    "suppression-by-a-follower",
    "suppression-keeps-the-incarnation",
    "watch-out-of-order",
    "watch-repeats-a-revision",
    "watch-skips-a-revision",
    "watch-splits-a-revision",
    "wiped-node-keeps-its-id",
];
/// The seeds within which each bug must show. Most show in the first run, the rarest in one of ten.
const SEEDS: std::ops::Range<u64> = 0..64;

/// The failure messages that count as detection: a checker's violation, a cluster that never heals, or Raft
/// detecting an impossible state.
const FAILURES: [&str; 3] = ["invariant violations", "for the cluster to heal", "invalid state"];

/// Returns the first seed that detects the bug.
fn find(bug: &str) -> Option<u64> {
    let fails = |seed: &u64| {
        let found = Report::of(*seed, Some(bug));
        found.is_err_and(|why| FAILURES.iter().any(|failure| why.contains(failure)))
    };
    SEEDS.into_iter().find(fails)
}

#[test]
#[ignore = "long: simulations for each injected bug"]
fn client_visible_bugs_are_detected() {
    let (next_index, missed) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    on_all_cores(|| {
        while let Some(bug) = BUGS.get(next_index.fetch_add(1, Ordering::Relaxed)) {
            let found = find(bug);
            println!("{bug}: found by seed {found:?}");
            if found.is_none() {
                missed.lock().push(bug);
            }
        }
    });
    let missed = missed.into_inner();
    assert!(missed.is_empty(), "no run of {SEEDS:?} fails with {missed:?}");
}
