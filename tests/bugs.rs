//! Every protection is missed when it is gone: each bug of `registry_bug` makes a named test fail.
//!
//! The tests are those of the workspace, built once and run here one by one with the bug switched on. Each is the
//! cheapest that shows what its bug does; none needs a process. That they pass without the bug is seen where all
//! tests run. `ONLY_BUG=name` runs one.

// A release has no bugs of this kind.
#![cfg(debug_assertions)]

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use futures::StreamExt;
use registry_tests::repository::{root, rust_sources};
use tokio::time::timeout;

/// Longest time for one test: most take a moment, none more than some seconds, and no bug here makes one hang.
const TIME_LIMIT: Duration = Duration::from_secs(60);

/// As many at a time as a small machine has cores.
const AT_A_TIME: usize = 2;

/// What a test program ends with when a test has failed.
const TEST_FAILED: i32 = 101;

/// A bug, what it breaks, and the test that finds it: package, target and name.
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

/// A test of nodes that consist of Raft, all in one process.
const fn raft(test: &'static str) -> [&'static str; 3] {
    ["registry", "raft", test]
}

/// A test of requests at whole nodes, all in one process.
const fn requests(test: &'static str) -> [&'static str; 3] {
    ["registry", "requests", test]
}

const STATE_SCRIPTS: [&str; 3] = ["registry-state", "scripts", "scripts_give_the_output_that_they_hold"];

const BUGS: &[Bug] = &[
    bug(
        "no-sync",
        "I1: an entry is acknowledged before it is on the disk",
        ["registry-wal", "it", "crash::every_subset_of_the_pages_of_an_unsynced_batch_may_survive"],
    ),
    bug(
        "checksum-without-segment",
        "P/W1: an old frame in a recycled segment verifies",
        ["registry-wal", "registry_wal", "frame::tests::a_frame_of_another_segment_number_does_not_verify"],
    ),
    bug("lost-tombstones", "P/N5: a removed disk comes back after a snapshot", STATE_SCRIPTS),
    bug("snapshot-without-clients", "P/R3: a repeated write is done twice after a snapshot", STATE_SCRIPTS),
    bug("snapshot-without-leases", "I10: leases are gone after a snapshot", STATE_SCRIPTS),
    bug("compaction-off-by-one", "I6: a resume skips the revision that was evicted last", STATE_SCRIPTS),
    bug(
        "kept-position-refused",
        "I8: a watch cannot resume from the oldest position that is kept",
        STATE_SCRIPTS,
    ),
    bug("incarnation-begins-anew", "I13: a new owner has the incarnation of a former one", STATE_SCRIPTS),
    bug("suppression-keeps-the-incarnation", "P/R2: a second owner is taken for the first", STATE_SCRIPTS),
    bug(
        "answer-before-commit",
        "I1: a write is answered that no majority has",
        raft("partition::a_leader_that_is_cut_off_is_replaced_and_catches_up"),
    ),
    bug(
        "answer-before-applied",
        "a write is answered before its state is published and its events are told",
        raft("lone::a_proposal_is_answered_after_its_entry_is_published_and_told"),
    ),
    bug(
        "entries-applied-twice",
        "I12: after a restart the log is applied again to the state of a snapshot",
        raft("lone::after_a_restart_no_entry_takes_effect_again"),
    ),
    bug(
        "snapshot-before-the-log-is-synced",
        "P/W6: a truncation is lost behind a durable snapshot",
        unit("raft::storage_test::a_snapshot_takes_its_place_after_everything_that_the_log_has_queued"),
    ),
    bug(
        "wiped-node-keeps-its-id",
        "P/N1: a voter that forgot its votes votes again",
        raft("lone::a_member_whose_log_is_gone_does_not_begin_a_new_one"),
    ),
    bug(
        "foreign-cluster-accepted",
        "P/N2: a node takes calls of another cluster",
        unit("api::grpc::peer::raft::tests::calls_of_another_cluster_or_for_another_node_are_refused"),
    ),
    bug(
        "foreign-node-accepted",
        "P/N2: a node takes calls for another one",
        unit("api::grpc::peer::raft::tests::calls_of_another_cluster_or_for_another_node_are_refused"),
    ),
    bug(
        "stale-leader-read",
        "I2: a leader that is cut off reads by its lease, without a quorum round",
        raft("partition::a_leader_that_is_cut_off_is_replaced_and_catches_up"),
    ),
    bug(
        "follower-reads-its-own-state",
        "I2: a follower does not wait for what the leader had",
        raft("rounds::a_follower_reads_once_it_has_applied_what_the_leader_had"),
    ),
    bug(
        "stale-read-goes-back",
        "I3: a stale read lacks the revision that its session has seen",
        requests("reads::a_revision_from_elsewhere_is_refused"),
    ),
    bug(
        "round-shared-with-later-reads",
        "P/V1: a read is answered by a round that was sent before it came",
        raft("rounds::a_read_that_comes_while_a_round_is_under_way_waits_for_the_next"),
    ),
    bug(
        "age-from-heartbeats",
        "P/V2: data seems fresh while a leader without quorum is heard",
        raft("rounds::a_leader_that_is_only_heard_says_nothing_about_the_age_of_the_data"),
    ),
    bug(
        "suppression-despite-a-proposal",
        "P/R2: an instance that is about to be removed is called unchanged",
        raft("lone::a_proposal_is_under_way_until_it_is_certain"),
    ),
    bug(
        "suppression-by-a-follower",
        "P/R2: a follower answers an unchanged registration from its own state",
        requests("writes::an_unchanged_registration_makes_no_revision_and_a_changed_one_does"),
    ),
    bug(
        "renewal-without-a-round",
        "P/L1: a deposed leader acknowledges renewals",
        unit("lease::renewals::tests::no_renewal_is_acknowledged_without_a_quorum"),
    ),
    bug(
        "lease-shortened-at-failover",
        "P/L3: a new leader gives less than the time to live",
        unit("lease::tests::failover_resets_every_lease_to_its_full_ttl"),
    ),
    bug(
        "expiry-before-renewals-are-drained",
        "P/L4: a lease ends whose renewal has arrived",
        unit("lease::tests::a_lease_that_is_renewed_before_the_round_of_a_pass_ends_lives_on"),
    ),
    bug(
        "guard-never-ends",
        "P/L6: the dead are kept for ever",
        unit("lease::guard::hold::tests::a_guard_that_took_hold_again_has_its_whole_time"),
    ),
    bug(
        "watch-skips-a-revision",
        "I6: a full queue drops a revision and goes on",
        unit("watch::session::tests::a_reader_that_was_too_slow_misses_nothing_once_it_resumes"),
    ),
    bug(
        "watch-out-of-order",
        "I4: a later revision is told before an earlier one",
        unit("watch::session::tests::a_watch_resumes_with_exactly_what_came_after"),
    ),
    bug(
        "watch-splits-a-revision",
        "I7: a part of a revision is told as if it were the whole",
        unit("watch::session::tests::changes_of_a_batch_too_large_for_a_message_come_in_parts"),
    ),
    bug(
        "bookmark-stands-still",
        "I9: a watch without events keeps a position that will be gone",
        unit("watch::session::tests::without_events_a_bookmark_comes_at_each_interval"),
    ),
    bug(
        "watch-repeats-a-revision",
        "I5: a resumed watch is sent again from its queue what its history had",
        unit("watch::session::tests::what_happens_while_a_resumed_watch_goes_over_to_its_queue_comes_once"),
    ),
    bug(
        "state-before-subscription",
        "P/V4: what comes between the last look at the state and the queue is lost",
        unit("watch::session::tests::what_happens_while_a_resumed_watch_goes_over_to_its_queue_comes_once"),
    ),
    bug(
        "room-without-end",
        "I14: messages that never end and answers that nobody reads take all memory",
        unit("api::grpc::receiving::tests::begun_messages_share_a_room_and_whole_ones_need_none"),
    ),
    bug(
        "one-address-takes-all-seats",
        "I14: one caller keeps all others out",
        unit("api::connection_slots::tests::one_address_cannot_take_all_seats"),
    ),
];

/// The test programs of the workspace by package and target, each with the folder that it runs in.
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
        let folder = Path::new(message["manifest_path"].as_str()?).parent()?.to_owned();
        let manifest = std::fs::read_to_string(folder.join("Cargo.toml")).ok()?;
        let package = manifest.lines().find_map(|line| line.strip_prefix("name = "))?.trim_matches('"');
        let target = message["target"]["name"].as_str()?.to_owned();
        Some(((package.to_owned(), target), (PathBuf::from(message["executable"].as_str()?), folder)))
    };
    built.filter_map(program).collect()
}

/// Runs the test of a bug with the bug: how it fails, or why it does not find it.
async fn find(bug: &Bug, programs: &Programs) -> Result<String, String> {
    let key = (bug.package.to_owned(), bug.target.to_owned());
    let (program, folder) = programs.get(&key).ok_or("there is no such program")?;
    let run = tokio::process::Command::new(program)
        .args(["--exact", bug.test, "--nocapture"])
        .env("REGISTRY_BUG", bug.name)
        .env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "true")
        .current_dir(folder)
        .kill_on_drop(true)
        .output();
    let output = timeout(TIME_LIMIT, run).await.map_err(|_| "it does not end")?;
    let output = output.map_err(|error| error.to_string())?;
    if !String::from_utf8_lossy(&output.stdout).contains("running 1 test") {
        return Err("there is no such test".to_owned());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    match (output.status.code(), said.split_once(" panicked at ")) {
        (Some(0), _) => Err("it passes all the same".to_owned()),
        (Some(TEST_FAILED), Some((_, failure))) => {
            Ok(failure.lines().take(5).map(|line| format!("\n    {line:.150}")).collect())
        }
        // Killed, or broken: that says nothing about the bug.
        _ => Err(format!("it ends with {} and no failed assertion: {said}", output.status)),
    }
}

/// Tells what comes of a bug. Something is returned if it is not found.
async fn judge(bug: &Bug, programs: &Programs) -> Option<String> {
    let begun = Instant::now();
    let found = find(bug, programs).await;
    let (Ok(outcome) | Err(outcome)) = &found;
    let test = format!("{} {} {}", bug.package, bug.target, bug.test);
    println!("{} ({})\n  {test} in {:.1?}: {outcome}", bug.name, bug.breaks, begun.elapsed());
    found.err().map(|why| format!("{}: {test}: {why}", bug.name))
}

#[tokio::test]
#[ignore = "long: reruns a test for each injected bug"]
async fn every_bug_makes_its_test_fail() {
    let programs = programs();
    let only = std::env::var("ONLY_BUG").ok();
    let chosen = BUGS.iter().filter(|bug| only.as_deref().is_none_or(|only| only == bug.name));
    let missed: Vec<String> = futures::stream::iter(chosen)
        .map(|bug| judge(bug, &programs))
        .buffer_unordered(AT_A_TIME)
        .filter_map(std::future::ready)
        .collect()
        .await;
    assert!(missed.is_empty(), "not found:\n{}", missed.join("\n"));
}

#[test]
fn every_bug_of_the_source_is_in_the_table_and_the_other_way_round() {
    let mut named = BTreeSet::new();
    for (file, text) in rust_sources() {
        // Another `bug(…)` takes a sentence.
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
