//! The leader's timers for override expiry (P/L7). The remaining time is logged once a minute, so that the
//! next leader can continue from there. The timers use the lease clock, which stops without a quorum, so they
//! never fire early.
//!
//! Setting or clearing an override costs nothing here. A check that finds nothing due costs two comparisons,
//! regardless of the number of overrides.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use registry_state::command::{OverrideTick, OverrideVersion};
use registry_state::limits::TICKS_PER_ENTRY_MAX;
use registry_state::{EndOverrides, Operation, OverrideView, Reply, State, TickOverrides};
use tracing::{debug, info};

use super::pass::Pass;

/// How often the remaining time is logged (P/L7). A failover extends an override by at most this, plus the
/// time without a leader.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Delay before retrying a failed `EndOverrides` proposal.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Maximum new overrides loaded per pass. A new leader needs a few passes for 100,000.
const LOADED_PER_PASS: usize = 16_384;

/// Maximum entries per pass, for ending and for logging separately. Logging 100,000 overrides takes 13
/// passes.
const ENTRIES_PER_PASS: usize = 8;

/// The end times of overrides on the lease clock. Belongs to one leadership.
#[derive(Debug, Default)]
pub struct Timers {
    /// The highest override version loaded so far.
    seen: u64,
    /// The end time and version of each override.
    ends: BTreeSet<(Duration, u64)>,
    /// The next logging time, version and end time of each override. Ordered by logging time, because the
    /// interval is constant.
    logs: VecDeque<(Duration, u64, Duration)>,
}

impl Timers {
    /// Whether an override needs to be loaded, ended or logged.
    pub fn is_due(&self, state: &State, now: Duration) -> bool {
        self.ends.first().is_some_and(|(end, _)| *end <= now)
            || self.logs.front().is_some_and(|(at, ..)| *at <= now)
            || state.timed_overrides_after(self.seen).next().is_some()
    }

    /// Starts timers for the overrides set since the last call. `latest` is an upper bound on the lease time
    /// at which they were set.
    pub fn learn(&mut self, state: &State, latest: Duration) {
        for view in state.timed_overrides_after(self.seen).take(LOADED_PER_PASS) {
            let version = view.operator_override.revision;
            let end = latest + Duration::from_millis(view.remaining_ms.unwrap_or(0));
            self.seen = self.seen.max(version);
            self.ends.insert((end, version));
            self.logs.push_back((latest + LOG_INTERVAL, version, end));
        }
    }

    /// Removes and returns the versions of overrides that are due at `now`, up to the limit of one entry.
    pub fn take_ended(&mut self, now: Duration) -> Vec<u64> {
        let mut ended = Vec::new();
        while let Some(&(end, version)) = self.ends.first()
            && end <= now
            && ended.len() < TICKS_PER_ENTRY_MAX
        {
            self.ends.pop_first();
            ended.push(version);
        }
        ended
    }

    /// Reschedules overrides whose end could not be committed.
    pub fn retry(&mut self, versions: &[u64], now: Duration) {
        self.ends.extend(versions.iter().map(|version| (now + RETRY_DELAY, *version)));
    }

    /// Returns the remaining times that are due to be logged, up to the limit of one entry. Drops the timers
    /// of overrides that no longer exist.
    pub fn take_logs(&mut self, state: &State, now: Duration) -> Vec<OverrideTick> {
        let mut ticks = Vec::new();
        while let Some(&(at, version, end)) = self.logs.front()
            && at <= now
            && ticks.len() < TICKS_PER_ENTRY_MAX
        {
            self.logs.pop_front();
            let Some(view) = state.timed_override_of(version) else {
                self.ends.remove(&(end, version));
                continue;
            };
            self.logs.push_back((now + LOG_INTERVAL, version, end));
            if let Some(left) = end.checked_sub(now) {
                let remaining_ms = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
                ticks.push(OverrideTick { target: Some(override_version(&view)), remaining_ms });
            }
        }
        ticks
    }
}

/// Ends the overrides that are due and logs the remaining time of the others.
pub(crate) async fn maintain(pass: &Pass, timers: &mut Timers) {
    let Some(time) = pass.time() else { return };
    timers.learn(&pass.published().state, time.latest);
    for _ in 0..ENTRIES_PER_PASS {
        let versions = timers.take_ended(time.now);
        if versions.is_empty() {
            break;
        }
        let published = pass.published();
        let active = versions.iter().filter_map(|version| published.state.timed_override_of(*version));
        let overrides: Vec<_> = active.map(|view| override_version(&view)).collect();
        if overrides.is_empty() {
            continue;
        }
        match pass.propose(Operation::EndOverrides(EndOverrides { overrides })).await {
            Ok(Reply::OverridesEnded { ended }) => {
                pass.leases.metrics().overrides_ended(ended.into());
                info!(ended, "overrides expired");
            }
            Ok(_) => {}
            Err(error) => {
                debug!(%error, overrides = versions.len(), "failed to expire overrides; will retry");
                timers.retry(&versions, time.now);
                return;
            }
        }
    }
    for _ in 0..ENTRIES_PER_PASS {
        let overrides = timers.take_logs(&pass.published().state, time.now);
        if overrides.is_empty() {
            return;
        }
        if let Err(error) = pass.propose(Operation::TickOverrides(TickOverrides { overrides })).await {
            debug!(%error, "failed to replicate the remaining time of overrides");
            return;
        }
    }
}

fn override_version(view: &OverrideView<'_>) -> OverrideVersion {
    OverrideVersion {
        namespace: view.key.service.namespace.to_string(),
        service_name: view.key.service.name.to_string(),
        instance_id: view.key.instance_id.to_string(),
        version: view.operator_override.revision,
    }
}

#[cfg(test)]
#[path = "overrides/overrides_test.rs"]
mod tests;
