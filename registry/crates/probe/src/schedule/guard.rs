//! Distinguishes dead instances from a leader that has lost its network.
//!
//! Failures arrive spread over the probe interval, so counting them would detect an outage only after half of
//! the instances were marked critical. Instead, a connection failure triggers a *survey*: TCP connections to a
//! sample of healthy hosts. If the network is intact, the check is probed once more, and that result counts.
//! The second probe covers an outage that ended just before the survey.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{Entry, Key, Queue, Scheduler, Status};
use crate::{Probe, Protocol, Verdict};

const SURVEY_HOSTS: usize = 32;
/// Long enough for one retransmitted SYN.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);
const SURVEY_PAUSE: Duration = Duration::from_secs(1);

/// The definition of a mass failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Guard {
    /// The minimum number of failures.
    pub minimum: u32,
    /// The percentage that failures must exceed. At 100, everything must fail.
    pub percent: u32,
    /// How long a mass failure is withheld.
    pub hold: Duration,
}

impl Guard {
    pub(super) fn trips(&self, failed: u64, total: u64) -> bool {
        failed >= self.minimum.into() && (failed == total || failed * 100 > total * u64::from(self.percent))
    }
}

/// The time limit of one mass failure.
#[derive(Debug, Default)]
pub(super) struct Hold {
    since: Option<Duration>,
    pub(super) is_active: bool,
}

impl Hold {
    pub(super) fn update(&mut self, guard: Option<Guard>, failed: u64, total: u64, now: Duration) {
        match guard.filter(|guard| guard.trips(failed, total)) {
            Some(guard) => self.is_active = now - *self.since.get_or_insert(now) < guard.hold,
            None => *self = Self::default(),
        }
    }
}

/// A survey in flight.
#[derive(Debug)]
pub(super) struct Survey<I> {
    suspects: BTreeSet<Key<I>>,
    hosts: u64,
    has_several_instances: bool,
}

impl<I: Ord + Clone> Scheduler<I> {
    /// Whether failures are being withheld.
    pub fn is_guard_active(&self) -> bool {
        self.probe_hold.is_active || self.ttl_hold.is_active
    }

    /// Starts a survey if one is needed. Pass the results to [`Self::finish_survey`].
    pub fn start_survey(&mut self) -> Option<Vec<Probe>> {
        let is_needed = !self.suspects.is_empty() || self.probe_hold.since.is_some();
        if !is_needed || self.survey.is_some() || self.now < self.next_survey {
            return None;
        }
        let mut hosts = BTreeMap::<&str, &Entry>::new();
        let (mut first, mut has_several_instances) = (None, false);
        for ((instance, _), entry) in &self.entries {
            if entry.spec.probe.is_some() && entry.stored.status != Status::Critical {
                has_several_instances |= *first.get_or_insert(instance) != instance;
                let witness = hosts.entry(&entry.spec.host).or_insert(entry);
                if witness.streak.is_failing() {
                    *witness = entry;
                }
            }
        }
        let sample = hosts.values().step_by(hosts.len().div_ceil(SURVEY_HOSTS).max(1));
        let probes = sample.filter_map(|entry| entry.spec.probe.as_deref().cloned()).map(|probe| Probe {
            tls: None,
            protocol: Protocol::Tcp,
            timeout: SURVEY_TIMEOUT,
            ..probe
        });
        let suspects = std::mem::take(&mut self.suspects);
        self.survey = Some(Survey { suspects, hosts: hosts.len() as u64, has_several_instances });
        Some(probes.collect())
    }

    /// Withholds the suspected failures or schedules their confirmation.
    pub fn finish_survey(&mut self, verdicts: &[Verdict]) {
        let Some(mut survey) = self.survey.take() else { return };
        self.next_survey = self.now + SURVEY_PAUSE;
        let is_isolated =
            !verdicts.iter().any(|verdict| matches!(verdict, Verdict::Passing | Verdict::Refused));
        if is_isolated && survey.has_several_instances && self.guard.is_some() {
            // No time limit: without any response, the only alternative is to empty every service.
            self.probe_hold = Hold { since: Some(self.now), is_active: true };
        } else {
            let failed = verdicts.iter().filter(|verdict| **verdict != Verdict::Passing).count() as u64;
            let estimate = failed * survey.hosts / verdicts.len().max(1) as u64;
            self.probe_hold.update(self.guard, estimate, survey.hosts, self.now);
        }
        survey.suspects.retain(|key| {
            let entry = self.entries.get(key);
            entry.is_some_and(|entry| entry.streak.is_failing() && entry.stored.status != Status::Critical)
        });
        if self.probe_hold.is_active {
            self.suspects.append(&mut survey.suspects);
        }
        for key in survey.suspects {
            let Some(entry) = self.entries.get_mut(&key) else { continue };
            entry.confirming = true;
            if let Some((_, due)) = entry.timer {
                self.set_timer(&key, Some((Queue::Fast, due.min(self.now))));
            }
        }
    }
}
