//! Runs `tests/scripts/*.txt`, which contain commands and queries with their expected output.
//!
//! A line that starts with `> ` is a command or query, a line that starts with `#` is a comment, and the
//! lines after a command are its output. `REWRITE=1 cargo test -p registry-state --test scripts` writes the
//! actual output to the files; review the diff before you commit it.
//!
//! After each command, the test also checks the invariants and a snapshot round trip.

#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::disallowed_methods,
    reason = "a test fails by panicking, and reads its files"
)]

#[path = "language/parse.rs"]
mod parse;
#[path = "language/show.rs"]
mod show;
#[path = "language/words.rs"]
mod words;

use std::fmt::Write as _;
use std::path::Path;

use parse::{Line, parse};
use registry_state::{SnapshotError, State, StateDecoder};

#[test]
fn scripts_match_expected_output() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts");
    let rewrite = std::env::var_os("REWRITE").is_some();
    let mut paths: Vec<_> =
        std::fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    assert!(paths.len() >= 10, "scripts are missing in {}", directory.display());
    let (mut differing, mut states) = (Vec::new(), Vec::new());
    for path in paths {
        let expected = std::fs::read_to_string(&path).unwrap();
        let actual = run_script(&expected, &path, &mut states);
        if actual == expected {
            continue;
        }
        if rewrite {
            std::fs::write(&path, &actual).unwrap();
            continue;
        }
        differing.push(format!("{}:\n{}", path.display(), first_difference(&expected, &actual)));
    }
    assert!(differing.is_empty(), "{}\nREWRITE=1 writes the actual output.", differing.join("\n"));
    // Invariants are checked last, because a difference in the output shows the user-visible effect of a bug.
    for (location, state) in states {
        check(&location, &state);
    }
}

/// Returns the script with its actual output. Appends the location and resulting state of each command to
/// `states`.
fn run_script(script: &str, path: &Path, states: &mut Vec<(String, State)>) -> String {
    let mut state = State::default();
    let mut last_lease_id = 0;
    let mut out = String::new();
    // Blank lines and comments are preserved.
    for (number, line) in script.lines().enumerate() {
        let Some(text) = line.strip_prefix("> ") else {
            if line.is_empty() || line.starts_with('#') {
                writeln!(out, "{line}").unwrap();
            }
            continue;
        };
        writeln!(out, "{line}").unwrap();
        let location = format!("{}:{}: {line}", path.display(), number + 1);
        let parsed = parse(text, &mut last_lease_id).unwrap_or_else(|error| panic!("{location}: {error}"));
        match parsed {
            Line::Command(command) => {
                let applied = state.apply(&command);
                out.push_str(&show::applied(&applied));
            }
            Line::Query(query) => out.push_str(&show::query_result(&state, &query)),
            Line::Reload => match reloaded(&state) {
                Ok(loaded) => state = loaded,
                Err(error) => writeln!(out, "refused: {error}").unwrap(),
            },
        }
        states.push((location, state.clone()));
    }
    out
}

fn check(location: &str, state: &State) {
    state.check_invariants().unwrap_or_else(|error| panic!("{location}: {error}"));
    let restored = reloaded(state).unwrap_or_else(|error| panic!("{location} (reloaded): {error}"));
    restored.check_invariants().unwrap_or_else(|error| panic!("{location} (reloaded): {error}"));
    assert_eq!(restored.state_hash(), state.state_hash(), "{location}");
    assert!(restored.records().eq(state.records()), "{location}: the snapshot changed after a round trip");
}

fn reloaded(state: &State) -> Result<State, SnapshotError> {
    let mut decoder = StateDecoder::new();
    for record in state.records() {
        decoder.push(&record)?;
    }
    decoder.finish()
}

fn first_difference(expected: &str, actual: &str) -> String {
    let mut expected = expected.lines();
    let mut actual = actual.lines();
    let mut number = 0;
    loop {
        number += 1;
        match (expected.next(), actual.next()) {
            (None, None) => return "  (only line ends differ)".into(),
            (e, a) if e != a => {
                let (e, a) = (e.unwrap_or("(end)"), a.unwrap_or("(end)"));
                return format!("  line {number}\n  expected {e}\n  actual   {a}");
            }
            _ => {}
        }
    }
}
