//! The time limit of protection. The leader counts it down on the lease clock and logs the remaining time
//! periodically, so that the next leader can continue from there (P/L6).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use registry_bug::bug;
use registry_state::command::{GuardAction, GuardDecision, ServiceName};
use registry_state::{GuardState, ServiceKey};

/// How often the remaining time is logged (P/L6). A failover extends protection by at most this, plus the
/// time without a leader.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// The holding guards and their end times on the lease clock. Belongs to one leadership.
#[derive(Debug, Default)]
pub struct Holds {
    services: BTreeMap<Arc<ServiceKey>, Hold>,
    logged_at: Duration,
    initialized: bool,
}

#[derive(Debug, Clone, Copy)]
struct Hold {
    /// The remaining time in the replicated state that `end` corresponds to.
    logged_ms: u64,
    end: Duration,
}

/// The result of [`Holds::step`].
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Step {
    /// The decisions to propose.
    pub decisions: Vec<GuardDecision>,
    /// Guards that have ended since the last step, for example by timeout or by an administrator's request.
    pub ended: Vec<Arc<ServiceKey>>,
    /// Disarmed guards, which wait to be rearmed.
    pub disarmed: Vec<Arc<ServiceKey>>,
}

impl Holds {
    /// Updates the timers from `guards`, which lists all guards that are not armed. `now` is lease time.
    ///
    /// `longest_ttl` returns the longest TTL among the protected leases of a service. An inherited guard
    /// holds for at least that long, because the previous leader may have acknowledged renewals that never
    /// reached the log (P/L3).
    pub fn step<'a>(
        &mut self,
        guards: impl Iterator<Item = (&'a Arc<ServiceKey>, GuardState)>,
        now: Duration,
        enabled: bool,
        longest_ttl: impl Fn(&ServiceKey) -> Duration,
    ) -> Step {
        let should_log = now >= self.logged_at + LOG_INTERVAL && self.initialized;
        let mut step = Step::default();
        // Entries left in `before` after the loop are guards that have stopped holding.
        let mut before = std::mem::take(&mut self.services);
        for (key, guard) in guards {
            let GuardState::Holding { remaining_ms } = guard else {
                step.disarmed.push(key.clone());
                continue;
            };
            let known = before.remove(key).filter(|hold| hold.logged_ms == remaining_ms);
            let hold = known.unwrap_or_else(|| {
                let left = Duration::from_millis(remaining_ms);
                let left = if self.initialized { left } else { left.max(longest_ttl(key)) };
                Hold { logged_ms: remaining_ms, end: now + left }
            });
            let left = hold.end.saturating_sub(now);
            if (left.is_zero() && !bug("guard-never-ends")) || !enabled {
                step.decisions.push(decision(key, GuardAction::End(true)));
            } else if should_log {
                step.decisions.push(decision(key, GuardAction::Hold(millis(left))));
            }
            self.services.insert(key.clone(), hold);
        }
        step.ended = before.into_keys().collect();
        if should_log || !self.initialized {
            self.logged_at = now;
            self.initialized = true;
        }
        step
    }

    /// Records that these decisions have been applied to the replicated state.
    pub fn applied(&mut self, decisions: &[GuardDecision]) {
        for decision in decisions {
            if let (Some(name), Some(GuardAction::Hold(left))) = (&decision.service, decision.action)
                && let Some(hold) =
                    self.services.get_mut(&ServiceKey::new(&name.namespace, &name.service_name))
            {
                // Mirrors the state machine, which never increases the remaining time. An inherited guard may
                // therefore hold for longer than the logged value.
                hold.logged_ms = hold.logged_ms.min(left);
            }
        }
    }

    /// The remaining time of a guard, if this leader tracks it.
    pub fn left(&self, key: &ServiceKey, now: Duration) -> Option<Duration> {
        self.services.get(key).map(|hold| hold.end.saturating_sub(now))
    }

    /// Whether a step is needed even if all guards are armed.
    pub fn wants_step(&self) -> bool {
        !self.initialized || !self.services.is_empty()
    }
}

/// Builds the decision to apply `action` to the guard of a service.
pub fn decision(key: &ServiceKey, action: GuardAction) -> GuardDecision {
    let service = ServiceName { namespace: key.namespace.to_string(), service_name: key.name.to_string() };
    GuardDecision { service: Some(service), action: Some(action) }
}

/// Converts to whole milliseconds, saturating.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(name: &str) -> Arc<ServiceKey> {
        Arc::new(ServiceKey::new("default", name))
    }

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn actions(step: &Step) -> Vec<GuardAction> {
        step.decisions.iter().filter_map(|decision| decision.action).collect()
    }

    fn step(holds: &mut Holds, remaining_ms: u64, now: u64) -> Vec<GuardAction> {
        let guard = (&key("a"), GuardState::Holding { remaining_ms });
        let step = holds.step([guard].into_iter(), seconds(now), true, |_| Duration::ZERO);
        holds.applied(&step.decisions);
        actions(&step)
    }

    #[test]
    fn guard_logs_remaining_time_every_30s_until_it_ends() {
        let mut holds = Holds::default();
        holds.step(std::iter::empty(), seconds(99), true, |_| Duration::ZERO);
        let mut remaining_ms = 300_000;
        let mut logged = Vec::new();
        for now in 100..400 {
            match step(&mut holds, remaining_ms, now).as_slice() {
                [] => {}
                [GuardAction::Hold(left)] => {
                    assert_eq!(*left, (400 - now) * 1_000);
                    remaining_ms = *left;
                    logged.push(now);
                }
                other => panic!("{other:?} at {now}"),
            }
        }
        assert_eq!(logged.len(), 10, "{logged:?}");
        assert_eq!(step(&mut holds, remaining_ms, 400), [GuardAction::End(true)]);
        assert_eq!(step(&mut holds, remaining_ms, 401), [GuardAction::End(true)], "repeated until applied");
    }

    #[test]
    fn inherited_guard_holds_for_logged_time_or_one_ttl() {
        for (longest, end) in [(0, 107), (5, 107), (15, 115)] {
            let mut holds = Holds::default();
            let mut at = |now| {
                let guard = (&key("a"), GuardState::Holding { remaining_ms: 7_000 });
                actions(&holds.step([guard].into_iter(), seconds(now), true, |_| seconds(longest)))
            };
            assert_eq!(at(100), []);
            assert_eq!(at(end - 1), []);
            assert_eq!(at(end), [GuardAction::End(true)]);
        }
    }

    #[test]
    fn logging_does_not_move_the_end_of_an_inherited_guard() {
        let mut holds = Holds::default();
        let mut remaining_ms = 7_000;
        let end = (100..200).find(|now| {
            let guard = (&key("a"), GuardState::Holding { remaining_ms });
            let step = holds.step([guard].into_iter(), seconds(*now), true, |_| seconds(60));
            holds.applied(&step.decisions);
            match actions(&step).as_slice() {
                [] => false,
                [GuardAction::Hold(left)] => {
                    // The state machine never increases the remaining time.
                    remaining_ms = remaining_ms.min(*left);
                    false
                }
                _ => true,
            }
        });
        assert_eq!(end, Some(160));
    }

    #[test]
    fn retriggered_guard_gets_its_full_hold_time() {
        let mut holds = Holds::default();
        assert_eq!(step(&mut holds, 5_000, 100), []);
        assert_eq!(step(&mut holds, 20_000, 104), []);
        assert_eq!(step(&mut holds, 20_000, 123), []);
        assert_eq!(step(&mut holds, 20_000, 124), [GuardAction::End(true)]);
    }

    #[test]
    fn disabled_guard_ends_and_is_reported_once() {
        let mut holds = Holds::default();
        let guards = || [(key("a"), GuardState::Holding { remaining_ms: 5_000 })];
        let found = guards();
        let off = holds.step(found.iter().map(|(k, g)| (k, *g)), seconds(1), false, |_| seconds(9));
        assert_eq!(actions(&off), [GuardAction::End(true)]);
        let disarmed = [(key("a"), GuardState::Disarmed)];
        let next = holds.step(disarmed.iter().map(|(k, g)| (k, *g)), seconds(2), false, |_| seconds(9));
        let expected = Step { decisions: vec![], ended: vec![key("a")], disarmed: vec![key("a")] };
        assert_eq!(next, expected);
        let last = holds.step(disarmed.iter().map(|(k, g)| (k, *g)), seconds(3), false, |_| seconds(9));
        assert_eq!(last.ended, []);
    }
}
