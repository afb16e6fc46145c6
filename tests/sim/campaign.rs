//! Runs many seeds in parallel, and checks their combined results and coverage.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use registry_tests::counts::Counts;

use crate::coverage::RareEvent;
use crate::plan::Plan;
use crate::report::{REPEAT, Report, SEED};
use crate::run::run;

/// Seeds that always run.
const FIXED_SEEDS: std::ops::Range<u64> = 0..16;
/// Seeds that have found bugs, which also always run.
const REGRESSION_SEEDS: [u64; 3] =
    [5_481_973_347_110_380_485, 4_318_369_719_628_313_751, 7_103_658_298_123_998_879];
/// The number of new random seeds per campaign.
const FRESH_SEEDS: usize = 4;
/// From this many runs on, a campaign must also reach the rare events.
const RUNS_FOR_RARE_EVENTS: u64 = 500;
/// The number of log lines that a single run prints, unless `SIM_LOG` is set.
const LAST_LINES: usize = 60;

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// The combined results of the runs.
#[derive(Debug, Default)]
struct Totals {
    runs: u64,
    simulated: Duration,
    calls: u64,
    faults: BTreeMap<String, u64>,
    /// The number of runs that reached each event.
    coverage: BTreeMap<String, u64>,
    failed: Vec<u64>,
}

impl Totals {
    fn add(&mut self, seed: u64, report: Result<Report, String>) {
        self.runs += 1;
        let mut counts = Counts::for_simulation();
        match report {
            Ok(report) => {
                counts.add("simulated_s", usize::try_from(report.took.as_secs()).expect("a short run"));
                for (fault, count) in &report.faults {
                    counts
                        .add(&format!("simulated.{fault}"), usize::try_from(*count).expect("the value fits"));
                }
                self.simulated += report.took;
                self.calls += report.calls;
                for event in report.coverage {
                    *self.coverage.entry(event).or_default() += 1;
                }
                for (fault, count) in report.faults {
                    *self.faults.entry(fault).or_default() += count;
                }
            }
            Err(why) => {
                counts.add("simulated_violations", 1);
                println!("FAILED: {SEED}={seed} {REPEAT}\n{why}");
                self.failed.push(seed);
            }
        }
        println!("{counts}");
    }
}

/// Runs `work` once per core in parallel, and waits for all of them.
pub fn on_all_cores(work: impl Fn() + Sync) {
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(&work);
        }
    });
}

/// Runs the seeds that `next` returns until it returns `None`.
fn run_seeds(next: impl Fn() -> Option<u64> + Sync) -> Totals {
    let sum = Mutex::new(Totals::default());
    on_all_cores(|| {
        while let Some(seed) = next() {
            let report = Report::of(seed, None);
            sum.lock().add(seed, report);
        }
    });
    sum.into_inner()
}

#[test]
#[ignore = "long: 23 simulations; same_seed_gives_same_run checks one by default"]
fn invariants_hold_for_every_seed() {
    if let Some(seed) = env_number(SEED) {
        return run_one(seed);
    }
    let started = Instant::now();
    let known: Vec<u64> = FIXED_SEEDS.chain(REGRESSION_SEEDS).collect();
    let first_fresh: u64 = rand::random_range(1_000_000..u64::MAX / 2);
    let limit = env_number("SIM_MINUTES").map(|minutes| Duration::from_secs(60 * minutes));
    // Print the seeds even if the test passes, bypassing the runner's output capture.
    let seeds = format!("seeds {known:?}, and from {first_fresh} on; {SEED}=N {REPEAT} repeats one");
    writeln!(std::io::stderr(), "{seeds}").expect("stderr is writable");
    let next_index = AtomicUsize::new(0);
    let sum = run_seeds(|| {
        let number = next_index.fetch_add(1, Ordering::Relaxed);
        let continues = limit.map_or(number < known.len() + FRESH_SEEDS, |limit| started.elapsed() < limit);
        let fresh = || first_fresh + (number - known.len()) as u64;
        continues.then(|| known.get(number).copied().unwrap_or_else(fresh))
    });
    let faults: u64 = sum.faults.values().sum();
    println!(
        "{} runs, {:?} simulated in {:?}, {} calls",
        sum.runs,
        sum.simulated,
        started.elapsed(),
        sum.calls
    );
    println!("{faults} faults: {:?}", sum.faults);
    println!("reached {:?}", sum.coverage);
    assert!(sum.failed.is_empty(), "failed; {SEED}=N {REPEAT} repeats one: {:?}", sum.failed);
    let rare = RareEvent::RARE.into_iter().filter(|_| sum.runs >= RUNS_FOR_RARE_EVENTS);
    let expected = RareEvent::COMMON.into_iter().chain(rare).map(|event| format!("{event:?}"));
    let missed: Vec<String> = expected.filter(|event| !sum.coverage.contains_key(event)).collect();
    assert!(missed.is_empty(), "no run reached {missed:?}");
}

/// Runs one seed in this process, and prints its log and report.
fn run_one(seed: u64) {
    let plan = Plan::of(seed);
    println!("{plan:?}");
    let outcome = run(&plan);
    let log = outcome.log.text();
    let lines: Vec<&str> = log.lines().collect();
    let from = if std::env::var_os("SIM_LOG").is_some() { 0 } else { lines.len().saturating_sub(LAST_LINES) };
    println!("{}", lines[from..].join("\n"));
    Report::print(&outcome);
    let violations: Vec<String> = outcome.violations.iter().take(20).map(ToString::to_string).collect();
    assert!(
        violations.is_empty(),
        "{} invariant violations:\n{}",
        outcome.violations.len(),
        violations.join("\n")
    );
}

#[test]
fn same_seed_gives_same_run() {
    let [first, second] = [3, 3].map(|seed| Report::of(seed, None).expect("the run passes"));
    assert_eq!(first, second, "compare the logs of two runs with {SEED}=3 and SIM_LOG=registry=trace");
}
