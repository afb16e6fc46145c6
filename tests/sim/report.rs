//! The result that a run reports to its campaign. Each run needs its own process: tokio numbers tasks
//! process-wide, and drops those of a crashed node in an order that depends on these numbers.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::coverage::RareEvent;
use crate::run::Outcome;

/// The variable that holds the seed of a run.
pub const SEED: &str = "SIM_SEED";
/// The command that replays a seed when that variable is set.
pub const REPEAT: &str = "cargo test --workspace --test sim invariants_hold -- --ignored --nocapture";
/// The prefix of the report line.
const PREFIX: &str = "REPORT ";
/// The CPU time limit of a run; a healthy one takes a few seconds. A task that spins would hang the run
/// forever, because simulated time stops while it works.
const CPU_LIMIT: &str = "--cpu=120";
/// The number of output lines kept from a failed run.
const EXCERPT_LINES: usize = 30;

/// The result of a successful run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// A hash of the log of all nodes, including its timestamps.
    pub digest: u64,
    /// Simulated time.
    pub took: Duration,
    /// The number of client calls.
    pub calls: u64,
    /// Faults by kind.
    pub faults: BTreeMap<String, u64>,
    /// The rare events that the run reached.
    pub coverage: BTreeSet<String>,
}

impl Report {
    /// Prints the report for the parent process.
    pub fn print(outcome: &Outcome) {
        let mut hasher = DefaultHasher::new();
        outcome.log.text().hash(&mut hasher);
        let faults: BTreeMap<String, u64> =
            outcome.faults.iter().map(|(fault, count)| (format!("{fault:?}"), *count)).collect();
        let coverage: Vec<String> = RareEvent::of(outcome).iter().map(|event| format!("{event:?}")).collect();
        let report = json!({
            "digest": hasher.finish(),
            "took_ms": u64::try_from(outcome.took.as_millis()).expect("a short run"),
            "calls": outcome.history.operations.len(),
            "faults": faults,
            "coverage": coverage,
        });
        println!("{PREFIX}{report}");
    }

    /// Runs a seed in a child process, optionally with a `registry_bug` hook enabled.
    ///
    /// # Errors
    /// An excerpt of the process's output if it fails.
    pub fn of(seed: u64, bug: Option<&str>) -> Result<Self, String> {
        let program = std::env::current_exe().expect("the path of this executable");
        // With a seed set, the campaign test runs only that seed.
        let mut command = Command::new("prlimit");
        command.envs(bug.map(|bug| ("REGISTRY_BUG", bug)));
        let output = command
            .arg(CPU_LIMIT)
            .arg(program)
            .args(["--exact", "campaign::invariants_hold_for_every_seed", "--ignored", "--nocapture"])
            .env(SEED, seed.to_string())
            // A backtrace would push the cause out of the excerpt.
            .env("RUST_BACKTRACE", "0")
            .output()
            .map_err(|error| error.to_string())?;
        let stdout = String::from_utf8_lossy(&output.stdout);
        let line = stdout.lines().find_map(|line| line.split_once(PREFIX)).map(|(_, report)| report);
        match line.and_then(|line| serde_json::from_str::<Value>(line).ok()) {
            Some(report) if output.status.success() => Ok(Self::from_json(&report)),
            _ => {
                let all = format!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
                let lines: Vec<&str> = all.lines().collect();
                let last = lines.len().saturating_sub(EXCERPT_LINES);
                // Later panics are consequences of the first.
                let from = lines.iter().position(|line| line.contains("panicked at")).unwrap_or(last);
                let why = lines[from..].iter().take(EXCERPT_LINES).copied().collect::<Vec<_>>().join("\n");
                Err(format!("{why}\n{}", output.status))
            }
        }
    }

    fn from_json(report: &Value) -> Self {
        let number = |name: &str| report[name].as_u64().unwrap_or_default();
        let faults = report["faults"].as_object().into_iter().flatten();
        let coverage = report["coverage"].as_array().into_iter().flatten();
        Self {
            digest: number("digest"),
            took: Duration::from_millis(number("took_ms")),
            calls: number("calls"),
            faults: faults.map(|(fault, n)| (fault.clone(), n.as_u64().unwrap_or_default())).collect(),
            coverage: coverage.filter_map(Value::as_str).map(str::to_owned).collect(),
        }
    }
}
