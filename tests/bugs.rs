//! Every safeguard is tested: each hook of `registry_bug` makes a named test fail.
//!
//! The workspace's tests are built once and rerun here with one bug enabled. Each is the cheapest test that detects
//! its bug, and none starts a node process. The default suite shows that they pass without the bug. `ONLY_BUG=name`
//! selects one bug.

// Release builds have no bug hooks.
#![cfg(debug_assertions)]

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use futures::StreamExt;
use registry_tests::repository::{root, rust_sources};
use tokio::time::timeout;

/// The timeout of one test. None takes more than a few seconds, and no bug makes one hang.
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// The number of cores of a small machine.
const CONCURRENCY: usize = 2;

/// The exit code of a test binary in which a test failed.
const TEST_FAILED: i32 = 101;

/// A bug, what it breaks, and the test that detects it: package, target and name.
struct Bug {
    name: &'static str,
    breaks: &'static str,
    package: &'static str,
    target: &'static str,
    test: &'static str,
}

const fn bug(name: &'static str, breaks: &'static str, [package, target, test]: [&'static str; 3]) -> Bug {
    Bug { name, breaks, package, target, test }
}

/// A unit test of the node.
const fn unit(test: &'static str) -> [&'static str; 3] {
    ["registry", "registry", test]
}

/// A test of Raft-only nodes in one process.
const fn raft(test: &'static str) -> [&'static str; 3] {
    ["registry", "raft", test]
}

/// A test of whole nodes in one process.
const fn requests(test: &'static str) -> [&'static str; 3] {
    ["registry", "requests", test]
}

const STATE_SCRIPTS: [&str; 3] = ["registry-state", "scripts", "scripts_match_expected_output"];

const BUGS: &[Bug] = &[
    bug(
        "no-sync",
        "I1: an entry is acknowledged before it is on the disk",
        ["registry-wal", "it", "crash::recovers_from_any_page_subset_of_an_unsynced_batch"],
    ),
    bug(
        "checksum-without-segment",
        "P/W1: an old frame in a recycled segment passes its checksum",
        ["registry-wal", "registry_wal", "frame::tests::checksum_covers_the_segment_number"],
    ),
    bug("lost-tombstones", "P/N5: a removed disk can rejoin after a snapshot", STATE_SCRIPTS),
    bug("snapshot-without-clients", "P/R3: a retried write is applied twice after a snapshot", STATE_SCRIPTS),
    bug("snapshot-without-leases", "I10: a snapshot loses the leases", STATE_SCRIPTS),
    bug("compaction-off-by-one", "I6: a resume skips the revision that was evicted last", STATE_SCRIPTS),
    bug(
        "kept-position-refused",
        "I8: a watch cannot resume from the oldest retained position",
        STATE_SCRIPTS,
    ),
    bug("incarnation-begins-anew", "I13: a new owner reuses an earlier incarnation", STATE_SCRIPTS),
    bug("suppression-keeps-the-incarnation", "P/R2: a second owner is mistaken for the first", STATE_SCRIPTS),
    bug(
        "answer-before-commit",
        "I1: a write is acknowledged before a majority has it",
        raft("partition::isolated_leader_is_replaced_and_catches_up"),
    ),
    bug(
        "answer-before-applied",
        "a write is acknowledged before its state and events are published",
        raft("single_node::reply_follows_publication_and_notification"),
    ),
    bug(
        "entries-applied-twice",
        "I12: after a restart the log is applied again to the state of a snapshot",
        raft("single_node::restart_does_not_apply_entries_twice"),
    ),
    bug(
        "snapshot-before-the-log-is-synced",
        "P/W6: a truncation is lost behind a durable snapshot",
        unit("raft::storage_test::snapshot_install_waits_for_queued_log_writes"),
    ),
    bug(
        "wiped-node-keeps-its-id",
        "P/N1: a voter that forgot its votes votes again",
        raft("single_node::member_with_a_lost_log_does_not_create_a_new_one"),
    ),
    bug(
        "foreign-cluster-accepted",
        "P/N2: a node accepts calls from another cluster",
        unit("api::grpc::peer::raft::tests::wrong_cluster_target_or_sender_is_rejected"),
    ),
    bug(
        "foreign-node-accepted",
        "P/N2: a node accepts calls addressed to another node",
        unit("api::grpc::peer::raft::tests::wrong_cluster_target_or_sender_is_rejected"),
    ),
    bug(
        "stale-leader-read",
        "I2: an isolated leader serves reads without a quorum round",
        raft("partition::isolated_leader_is_replaced_and_catches_up"),
    ),
    bug(
        "follower-reads-its-own-state",
        "I2: a follower does not wait for the read index",
        raft("rounds::follower_read_waits_until_the_read_index_is_applied"),
    ),
    bug(
        "stale-read-goes-back",
        "I3: a stale read lacks the revision that its session has seen",
        requests("reads::future_revision_and_foreign_epoch_are_rejected"),
    ),
    bug(
        "round-shared-with-later-reads",
        "P/V1: a read is confirmed by a round that started before it arrived",
        raft("rounds::read_arriving_during_a_round_waits_for_the_next"),
    ),
    bug(
        "age-from-heartbeats",
        "P/V2: heartbeats from a leader without quorum make data appear fresh",
        raft("rounds::heartbeats_do_not_establish_the_age_of_the_data"),
    ),
    bug(
        "suppression-despite-a-proposal",
        "P/R2: an instance with a pending removal is reported as unchanged",
        raft("single_node::proposal_stays_pending_until_its_outcome_is_known"),
    ),
    bug(
        "suppression-by-a-follower",
        "P/R2: a follower confirms an unchanged registration from its own state",
        requests("writes::only_a_changed_registration_creates_a_revision"),
    ),
    bug(
        "renewal-without-a-round",
        "P/L1: a deposed leader acknowledges renewals",
        unit("lease::renewals::tests::no_renewal_is_acknowledged_without_a_quorum"),
    ),
    bug(
        "lease-shortened-at-failover",
        "P/L3: a new leader grants less than the full TTL",
        unit("lease::tests::failover_resets_every_lease_to_its_full_ttl"),
    ),
    bug(
        "expiry-before-renewals-are-drained",
        "P/L4: a lease expires although its renewal has arrived",
        unit("lease::tests::renewal_during_the_expiry_round_saves_the_lease"),
    ),
    bug(
        "guard-never-ends",
        "P/L6: dead instances are protected forever",
        unit("lease::guard::hold::tests::retriggered_guard_gets_its_full_hold_time"),
    ),
    bug(
        "watch-skips-a-revision",
        "I6: a full queue drops a revision and continues",
        unit("watch::session::tests::slow_reader_misses_nothing_after_resuming"),
    ),
    bug(
        "watch-out-of-order",
        "I4: a later revision is delivered before an earlier one",
        unit("watch::session::tests::resumed_watch_gets_exactly_the_later_changes"),
    ),
    bug(
        "watch-splits-a-revision",
        "I7: part of a revision is delivered as complete",
        unit("watch::session::tests::oversized_revision_arrives_in_parts"),
    ),
    bug(
        "bookmark-stands-still",
        "I9: an idle watch's position falls behind the history",
        unit("watch::session::tests::idle_watch_gets_a_bookmark_every_interval"),
    ),
    bug(
        "watch-repeats-a-revision",
        "I5: a resumed watch gets a revision from both the history and its queue",
        unit("watch::session::tests::changes_during_switch_to_queue_arrive_exactly_once"),
    ),
    bug(
        "state-before-subscription",
        "P/V4: a change between the last history read and live delivery is lost",
        unit("watch::session::tests::changes_during_switch_to_queue_arrive_exactly_once"),
    ),
    bug(
        "room-without-end",
        "I14: unfinished requests and unread responses exhaust memory",
        unit("api::grpc::receiving::tests::only_partial_messages_use_the_budget"),
    ),
    bug(
        "one-address-takes-all-seats",
        "I14: one client takes every connection slot",
        unit("api::connection_slots::tests::one_address_cannot_take_all_slots"),
    ),
];

/// The test programs of the workspace by package and target, each with its working directory.
type Programs = BTreeMap<(String, String), (PathBuf, PathBuf)>;

fn programs() -> Programs {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["test", "--workspace", "--no-run", "--message-format=json"]).current_dir(root());
    let output = cargo.output().expect("cargo runs");
    assert!(output.status.success(), "cargo test --no-run: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let messages = text.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let built = messages.filter(|message| {
        let kind = message["target"]["kind"][0].as_str();
        message["reason"] == "compiler-artifact"
            && message["profile"]["test"] == true
            && matches!(kind, Some("lib" | "test"))
    });
    let program = |message: serde_json::Value| {
        let directory = Path::new(message["manifest_path"].as_str()?).parent()?.to_owned();
        let manifest = std::fs::read_to_string(directory.join("Cargo.toml")).ok()?;
        let package = manifest.lines().find_map(|line| line.strip_prefix("name = "))?.trim_matches('"');
        let target = message["target"]["name"].as_str()?.to_owned();
        Some(((package.to_owned(), target), (PathBuf::from(message["executable"].as_str()?), directory)))
    };
    built.filter_map(program).collect()
}

/// Runs the test with the bug enabled. Returns the failed assertion, or why the bug was not detected.
async fn detect(bug: &Bug, programs: &Programs) -> Result<String, String> {
    let key = (bug.package.to_owned(), bug.target.to_owned());
    let (program, directory) = programs.get(&key).ok_or("there is no such program")?;
    let run = tokio::process::Command::new(program)
        .args(["--exact", bug.test, "--nocapture"])
        .env("REGISTRY_BUG", bug.name)
        .env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "true")
        .current_dir(directory)
        .kill_on_drop(true)
        .output();
    let output = timeout(TIME_LIMIT, run).await.map_err(|_| "timed out")?;
    let output = output.map_err(|error| error.to_string())?;
    if !String::from_utf8_lossy(&output.stdout).contains("running 1 test") {
        return Err("there is no such test".to_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    match (output.status.code(), stderr.split_once(" panicked at ")) {
        (Some(0), _) => Err("the test passed".to_owned()),
        (Some(TEST_FAILED), Some((_, failure))) => {
            Ok(failure.lines().take(5).map(|line| format!("\n    {line:.150}")).collect())
        }
        // A crash does not show that the test detects the bug.
        _ => Err(format!("the test exited with {} and no failed assertion: {stderr}", output.status)),
    }
}

/// Prints the outcome, and returns a description if the bug was not detected.
async fn report(bug: &Bug, programs: &Programs) -> Option<String> {
    let started = Instant::now();
    let found = detect(bug, programs).await;
    let (Ok(outcome) | Err(outcome)) = &found;
    let test = format!("{} {} {}", bug.package, bug.target, bug.test);
    println!("{} ({})\n  {test} in {:.1?}: {outcome}", bug.name, bug.breaks, started.elapsed());
    found.err().map(|why| format!("{}: {test}: {why}", bug.name))
}

#[tokio::test]
#[ignore = "long: reruns a test for each injected bug"]
async fn every_bug_makes_its_test_fail() {
    let programs = programs();
    let only = std::env::var("ONLY_BUG").ok();
    let chosen = BUGS.iter().filter(|bug| only.as_deref().is_none_or(|only| only == bug.name));
    let missed: Vec<String> = futures::stream::iter(chosen)
        .map(|bug| report(bug, &programs))
        .buffer_unordered(CONCURRENCY)
        .filter_map(std::future::ready)
        .collect()
        .await;
    assert!(missed.is_empty(), "not detected:\n{}", missed.join("\n"));
}

#[test]
fn table_lists_exactly_the_hooks_in_the_source() {
    let mut named = BTreeSet::new();
    for (file, text) in rust_sources() {
        // An unrelated `bug(…)` function takes a sentence.
        let names = text.split("bug(\"").skip(1).filter_map(|rest| rest.split_once('"'));
        let names = names.map(|(name, _)| name.to_owned()).filter(|name| !name.contains(' '));
        if file.starts_with("registry/") && !file.starts_with("registry/crates/bug/") {
            named.extend(names);
        }
    }
    let listed: BTreeSet<String> = BUGS.iter().map(|bug| bug.name.to_owned()).collect();
    assert_eq!(listed.len(), BUGS.len(), "each is listed once");
    assert_eq!(named, listed);
}
