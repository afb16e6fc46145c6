//! Typed cluster conditions and their conversion to Kubernetes conditions.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use k8s_openapi::jiff::Timestamp;

use super::reason::{Available, ConditionStatus, Degraded, Paused, Progressing, Reason, UpgradePending};

/// A condition's reason and message. The message must not contain numbers that change on their own, such as
/// lag or elapsed time, because each change causes a status write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation<R> {
    /// The machine-readable reason.
    pub reason: R,
    /// The human-readable details.
    pub message: String,
}

impl<R> Explanation<R> {
    /// Combines a reason and a message.
    pub fn new(reason: R, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

/// The core conditions. Each is always present, so that `kubectl wait` never waits for a missing one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conditions {
    /// Whether clients can write.
    pub available: Explanation<Available>,
    /// Whether a change is in progress.
    pub progressing: Explanation<Progressing>,
    /// Whether the cluster has a problem.
    pub degraded: Explanation<Degraded>,
    /// Whether a restart would apply changes that the spec does not ask for.
    pub upgrade_pending: Explanation<UpgradePending>,
    /// Whether reconciliation is paused.
    pub paused: Explanation<Paused>,
}

impl Conditions {
    /// Builds the Kubernetes conditions for `generation`. A condition keeps its transition time from `before`
    /// if its status is unchanged.
    pub fn merge(&self, before: &[Condition], generation: i64, now: Timestamp) -> Vec<Condition> {
        let context = (before, generation, now);
        vec![
            condition(&self.available, context),
            condition(&self.progressing, context),
            condition(&self.degraded, context),
            condition(&self.upgrade_pending, context),
            condition(&self.paused, context),
        ]
    }
}

/// The schema's limit on a message, in bytes.
pub const MESSAGE_MAX: usize = 4096;

pub(crate) fn condition<R: Reason>(
    because: &Explanation<R>,
    context: (&[Condition], i64, Timestamp),
) -> Condition {
    render(R::CONDITION, because.reason.truth(), because.reason.as_str(), &because.message, context)
}

/// Builds a condition, keeping the previous transition time if its status is unchanged.
pub(super) fn render(
    type_: &str,
    truth: ConditionStatus,
    reason: &str,
    message: &str,
    (before, generation, now): (&[Condition], i64, Timestamp),
) -> Condition {
    let status = truth.as_str();
    let last = before.iter().find(|old| old.type_ == type_ && old.status == status);
    Condition {
        type_: type_.into(),
        status: status.into(),
        reason: reason.into(),
        message: truncate(message, MESSAGE_MAX).to_owned(),
        observed_generation: Some(generation),
        last_transition_time: last.map_or(Time(now), |old| old.last_transition_time.clone()),
    }
}

/// Truncates `text` to at most `max` bytes at a character boundary.
pub(crate) fn truncate(text: &str, max: usize) -> &str {
    &text[..text.floor_char_boundary(max)]
}

#[doc(hidden)]
#[deprecated(note = "use `Explanation`")]
pub type Because<R> = Explanation<R>;

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(seconds).unwrap()
    }

    fn conditions(available: Available, message: &str) -> Conditions {
        Conditions {
            available: Explanation::new(available, message),
            progressing: Explanation::new(Progressing::Idle, ""),
            degraded: Explanation::new(Degraded::AsExpected, ""),
            upgrade_pending: Explanation::new(UpgradePending::UpToDate, ""),
            paused: Explanation::new(Paused::Active, ""),
        }
    }

    fn available(list: &[Condition]) -> &Condition {
        list.iter().find(|condition| condition.type_ == "Available").unwrap()
    }

    #[test]
    fn all_five_conditions_have_the_generation() {
        let list = conditions(Available::QuorumHealthy, "").merge(&[], 7, at(1));
        let types: Vec<_> = list.iter().map(|condition| condition.type_.as_str()).collect();
        assert_eq!(types, ["Available", "Progressing", "Degraded", "UpgradePending", "Paused"]);
        assert!(list.iter().all(|condition| condition.observed_generation == Some(7)));
    }

    #[test]
    fn transition_time_changes_only_with_the_status() {
        let first = conditions(Available::QuorumHealthy, "").merge(&[], 1, at(1));
        let same = conditions(Available::QuorumAtRisk, "one is down").merge(&first, 2, at(2));
        assert_eq!(available(&same).last_transition_time, Time(at(1)));
        assert_eq!(available(&same).reason, "QuorumAtRisk");
        let lost = conditions(Available::QuorumLost, "").merge(&same, 2, at(3));
        assert_eq!(available(&lost).last_transition_time, Time(at(3)));
        let back = conditions(Available::QuorumHealthy, "").merge(&lost, 2, at(4));
        assert_eq!(available(&back).last_transition_time, Time(at(4)));
    }

    #[test]
    fn same_conditions_yield_an_unchanged_status() {
        let first = conditions(Available::QuorumLost, "2 of 3 voters do not answer").merge(&[], 1, at(1));
        let again = conditions(Available::QuorumLost, "2 of 3 voters do not answer").merge(&first, 1, at(99));
        assert_eq!(first, again);
    }

    #[test]
    fn message_is_truncated_at_a_character_boundary() {
        let long = "ä".repeat(3000);
        let list = conditions(Available::QuorumLost, &long).merge(&[], 1, at(1));
        assert_eq!(available(&list).message.len(), MESSAGE_MAX);
        assert_eq!(truncate("aä", 2), "a");
    }

    #[test]
    fn reasons_are_valid_and_unique() {
        fn check<R: Reason>() {
            let words: std::collections::BTreeSet<_> = R::ALL.iter().map(|reason| reason.as_str()).collect();
            assert_eq!(words.len(), R::ALL.len());
            assert!(words.iter().all(|word| word.chars().all(|c| c.is_ascii_alphanumeric())));
            assert!(words.iter().all(|word| word.starts_with(|c: char| c.is_ascii_uppercase())));
        }
        check::<Available>();
        check::<Progressing>();
        check::<Degraded>();
        check::<UpgradePending>();
        check::<Paused>();
    }
}
