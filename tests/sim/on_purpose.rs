//! The simulation finds bugs that are put in on purpose, as far as a client can notice them under its faults. For each
//! bug there is a smaller test, too (`tests/bugs.rs`); here the checkers have to see it from outside.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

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
/// Runs in which a bug has to show itself. Most do in the first, the rarest in every tenth.
const SEEDS: std::ops::Range<u64> = 0..64;

/// How a run fails because of a bug: by what its clients have seen, because its nodes never come back, or because Raft
/// notices that what it holds cannot be.
const FAILURES: [&str; 3] = ["broken promises", "for the cluster to heal", "invalid state"];

/// The seed that fails with a bug.
fn find(bug: &str) -> Option<u64> {
    let fails = |seed: &u64| {
        let found = Report::of(*seed, Some(bug));
        found.is_err_and(|why| FAILURES.iter().any(|failure| why.contains(failure)))
    };
    SEEDS.into_iter().find(fails)
}

#[test]
#[ignore = "long: simulations for each injected bug"]
fn bugs_that_clients_can_notice_are_found() {
    let (drawn, missed) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    on_all_cores(|| {
        while let Some(bug) = BUGS.get(drawn.fetch_add(1, Ordering::Relaxed)) {
            let found = find(bug);
            println!("{bug}: found by seed {found:?}");
            if found.is_none() {
                missed.lock().expect("no panic inside").push(bug);
            }
        }
    });
    let missed = missed.into_inner().expect("no panic inside");
    assert!(missed.is_empty(), "no run of {SEEDS:?} fails with {missed:?}");
}
