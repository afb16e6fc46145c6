//! Counters that a run prints for `tests/faults/campaign`, which aggregates many runs.
//!
//! A test prints one line per checked run: `COUNT name=value name=value …`. Values are integers. A name that
//! ends in `_ms` is a duration, for which the campaign reports percentiles; all others are summed.
//!
//! | Name | Meaning |
//! |---|---|
//! | `runs` | checked runs on real processes |
//! | `fault.KIND` | injected faults |
//! | `change.KIND` | membership changes |
//! | `crashes` | processes killed with SIGKILL |
//! | `power_losses` | power losses that discarded unsynced log data |
//! | `failover_ms` | time from the loss of a leader to the first write after it |
//! | `violations` | invariant violations |
//! | `failed` | test runs that failed for any reason; counted by the campaign |
//! | `simulated_runs`, `simulated_s` | checked simulation runs, and their simulated seconds |
//! | `simulated.KIND` | faults injected in simulations |
//! | `simulated_violations` | simulation runs that violated an invariant |
//! | `simulated_failed` | like `failed`, for simulations |

use std::fmt;
use std::time::Duration;

/// The counts of one run, printed by [`Display`](fmt::Display).
#[derive(Debug, Clone)]
pub struct Counts(Vec<(String, u64)>);

impl Counts {
    /// Starts the counters of one run on real processes.
    pub fn for_run() -> Self {
        Self(vec![("runs".into(), 1)])
    }

    /// Starts the counters of one simulation run.
    pub fn for_simulation() -> Self {
        Self(vec![("simulated_runs".into(), 1)])
    }

    /// Adds `count` to a counter.
    pub fn add(&mut self, name: &str, count: usize) {
        self.0.push((name.into(), count as u64));
    }

    /// Counts one fault of this kind.
    pub fn fault(&mut self, kind: impl fmt::Debug) {
        self.add(&format!("fault.{kind:?}"), 1);
    }

    /// Records the duration of a failover.
    pub fn failover(&mut self, took: Duration) {
        self.0.push(("failover_ms".into(), u64::try_from(took.as_millis()).unwrap_or(u64::MAX)));
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("COUNT")?;
        self.0.iter().try_for_each(|(name, value)| write!(f, " {name}={value}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_one_line_of_names_and_values() {
        #[derive(Debug)]
        struct KillLeader;
        let mut counts = Counts::for_run();
        counts.fault(KillLeader);
        counts.failover(Duration::from_millis(312));
        counts.add("violations", 0);
        assert_eq!(counts.to_string(), "COUNT runs=1 fault.KillLeader=1 failover_ms=312 violations=0");
    }
}
