//! The result of a planning rule. Each rule examines one concern and proposes a step or a wait.

use crate::crd::status::Progressing;

use super::Step;

/// The current activity, as reported in the `Progressing` condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Activity {
    pub(super) reason: Progressing,
    /// The affected pod.
    pub(super) target: Option<String>,
    /// Must not contain numbers that change on their own.
    pub(super) message: String,
}

impl Activity {
    /// An activity that affects the whole cluster.
    pub(super) fn new(reason: Progressing, message: impl Into<String>) -> Self {
        Self { reason, target: None, message: message.into() }
    }

    /// An activity that affects one pod.
    pub(super) fn on(reason: Progressing, pod: &str, message: impl Into<String>) -> Self {
        Self { reason, target: Some(pod.to_owned()), message: message.into() }
    }
}

/// The result of one rule.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Flow {
    /// The rule has nothing to do.
    Nothing,
    /// Take this step.
    Act(Step, Activity),
    /// The rule is waiting, but later rules may act.
    Wait(Activity),
    /// The rule is waiting, and later rules must not act.
    Hold(Activity),
}

impl Flow {
    /// A step, described by its `Display` text.
    pub(super) fn step(step: Step, reason: Progressing, target: Option<&str>) -> Self {
        let message = step.to_string();
        Self::Act(step, Activity { reason, target: target.map(str::to_owned), message })
    }
}
