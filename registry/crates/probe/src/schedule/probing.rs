//! Starts probes and applies the thresholds to their results.

use std::sync::Arc;
use std::time::Duration;

use super::{Action, Entry, Key, Queue, Scheduler, Status};
use crate::{Outcome, Probe, Verdict};

/// Probes in flight per queue.
pub(super) const SLOTS: usize = 384;
/// A probe that takes this long moves its check to the slow queue.
const SLOW: Duration = Duration::from_secs(1);

/// A probe to run. It occupies a slot until it is passed to [`Scheduler::finish`].
#[derive(Debug)]
pub struct Job<I> {
    /// The request.
    pub probe: Arc<Probe>,
    /// How long it waited beyond its scheduled time.
    pub late: Duration,
    key: Key<I>,
    generation: u64,
    queue: Queue,
    started: Duration,
    confirms: bool,
}

/// Consecutive results.
#[derive(Debug, Default)]
pub(super) struct Streak {
    last: Option<Status>,
    same: u32,
    not_critical: u32,
}

impl Streak {
    pub(super) fn is_failing(&self) -> bool {
        self.last == Some(Status::Critical)
    }
}

impl Entry {
    /// Counts a result. Returns true if it reaches the threshold for a status change.
    fn record(&mut self, result: Status) -> bool {
        let streak = &mut self.streak;
        streak.same =
            if streak.last.replace(result) == Some(result) { streak.same.saturating_add(1) } else { 1 };
        streak.not_critical = if streak.is_failing() { 0 } else { streak.not_critical.saturating_add(1) };
        match (self.stored.status, result) {
            (stored, _) if stored == result => false,
            (Status::Critical, _) => streak.not_critical >= self.spec.success_threshold,
            (_, Status::Passing) => streak.same >= self.spec.success_threshold,
            _ => streak.same >= self.spec.failure_threshold,
        }
    }
}

impl<I: Ord + Clone> Scheduler<I> {
    /// Takes up to `limit` due probes for which there is a slot, the longest overdue first.
    pub fn start(&mut self, limit: usize) -> Vec<Job<I>> {
        let mut due = Vec::new();
        for queue in [Queue::Fast, Queue::Slow] {
            let free = limit.min(SLOTS - self.in_flight[queue as usize]);
            due.extend(self.due(queue).take(free).map(|(at, key)| (at, key, queue)));
        }
        due.sort_by_key(|(at, ..)| *at);
        let jobs = due.into_iter().take(limit).filter_map(|(at, key, queue)| {
            self.set_timer(&key, None);
            let entry = self.entries.get_mut(&key)?;
            let (probe, generation) = (entry.spec.probe.clone()?, entry.generation);
            let confirms = std::mem::take(&mut entry.confirming);
            self.in_flight[queue as usize] += 1;
            Some(Job { probe, late: self.now - at, key, generation, queue, started: self.now, confirms })
        });
        jobs.collect()
    }

    /// Records the result of a probe and schedules the next one.
    pub fn finish(&mut self, job: Job<I>, outcome: Outcome) {
        self.in_flight[job.queue as usize] -= 1;
        if self.entries.get(&job.key).is_none_or(|entry| entry.generation != job.generation) {
            return;
        }
        self.evaluate(&job, outcome);
        let Some(entry) = self.entries.get_mut(&job.key) else { return };
        // A check that is about to fail must not wait behind instances that are known to be dead.
        let is_urgent = entry.streak.is_failing()
            && entry.stored.status != Status::Critical
            && !self.probe_hold.is_active;
        entry.confirming &= is_urgent;
        let queue = if self.now - job.started >= SLOW && !is_urgent { Queue::Slow } else { Queue::Fast };
        let next = if entry.confirming { self.now } else { self.now.max(job.started + entry.spec.period) };
        self.set_timer(&job.key, Some((queue, next)));
    }

    fn evaluate(&mut self, job: &Job<I>, Outcome { verdict, reason }: Outcome) {
        let Some(entry) = self.entries.get_mut(&job.key) else { return };
        let status = match verdict {
            Verdict::Passing => Status::Passing,
            Verdict::Warning => Status::Warning,
            _ if self.interrupted_at >= Some(job.started) => return,
            _ => Status::Critical,
        };
        let changed = verdict != Verdict::Inconclusive && entry.record(status);
        let is_silent = matches!(verdict, Verdict::Refused | Verdict::Unreachable);
        // A check that starts critical gets one reason, so that its owner can see why it stays critical.
        let explains =
            status == Status::Critical && entry.stored.status == status && !entry.stored.has_reason;
        if status != Status::Critical {
            self.changes.remove(&job.key);
            self.suspects.remove(&job.key);
        }
        if changed && is_silent && self.guard.is_some() && (!job.confirms || self.probe_hold.is_active) {
            self.suspects.insert(job.key.clone());
        } else if changed || explains {
            self.changes.insert(job.key.clone(), Action::Set(status, reason));
        }
    }
}
