//! The changes that the console can make, and their forms.

use std::time::Duration;

use registry_proto::v1;
use registry_state::ServiceKey;
use serde::Deserialize;

use crate::widgets::{Badge, parse_state};
use crate::{Outcome, Problem};

/// The author of overrides on plaintext connections. With TLS, the node records the caller's subject.
const ACTOR: &str = "console";

/// The longest wait for a drain to reach all watchers.
const DRAIN_WAIT: Duration = Duration::from_secs(3);

/// A confirmed change.
#[derive(Debug)]
pub enum Command {
    /// Drains an instance with an override.
    Drain(v1::DrainRequest),
    /// Overrides the state or weight of an instance.
    SetOverride(v1::SetInstanceOverrideRequest),
    /// Removes an override.
    ClearOverride(v1::ClearInstanceOverrideRequest),
    /// Removes an instance.
    Deregister(v1::ServiceDeregisterRequest),
    /// Ends the mass-expiry protection of a service.
    EndProtection(v1::EndProtectionRequest),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Drain,
    SetOverride,
    ClearOverride,
    Deregister,
    EndProtection,
}

/// The fields as they were typed, so that a rejected form can be shown again.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Form {
    /// Limits a drain or deregistration to the owner at the time of the confirmation.
    pub(crate) incarnation: u64,
    pub(crate) state: String,
    pub(crate) weight: String,
    pub(crate) minutes: String,
    pub(crate) comment: String,
}

impl Action {
    pub(crate) fn from_route(route: &str) -> Option<Self> {
        let all =
            [Self::Drain, Self::SetOverride, Self::ClearOverride, Self::Deregister, Self::EndProtection];
        all.into_iter().find(|action| action.route() == route)
    }

    pub(crate) fn route(self) -> &'static str {
        match self {
            Self::Drain => "drain",
            Self::SetOverride => "override",
            Self::ClearOverride => "clear-override",
            Self::Deregister => "deregister",
            Self::EndProtection => "end-protection",
        }
    }

    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Drain => "Drain instance",
            Self::SetOverride => "Set override",
            Self::ClearOverride => "Clear override",
            Self::Deregister => "Deregister instance",
            Self::EndProtection => "End protection",
        }
    }

    pub(crate) fn command(self, key: &ServiceKey, instance: &str, form: &Form) -> Result<Command, Problem> {
        let (namespace, service_name) = (key.namespace.to_string(), key.name.to_string());
        let (instance_id, incarnation) = (instance.to_owned(), form.incarnation);
        Ok(match self {
            Self::Drain => Command::Drain(v1::DrainRequest {
                namespace,
                service_name,
                instance_id,
                incarnation,
                by_operator: true,
                actor: ACTOR.to_owned(),
                timeout: DRAIN_WAIT.try_into().ok(),
                ..Default::default()
            }),
            Self::SetOverride => Command::SetOverride(v1::SetInstanceOverrideRequest {
                namespace,
                service_name,
                instance_id,
                operator_override: Some(form.operator_override()?),
                ttl: optional_number("duration", &form.minutes)?
                    .and_then(|minutes| Duration::from_mins(minutes.into()).try_into().ok()),
                ..Default::default()
            }),
            Self::ClearOverride => Command::ClearOverride(v1::ClearInstanceOverrideRequest {
                namespace,
                service_name,
                instance_id,
                ..Default::default()
            }),
            Self::Deregister => Command::Deregister(v1::ServiceDeregisterRequest {
                namespace,
                service_name,
                instance_id,
                incarnation,
                by_operator: true,
                ..Default::default()
            }),
            Self::EndProtection => Command::EndProtection(v1::EndProtectionRequest {
                namespace,
                service_name,
                ..Default::default()
            }),
        })
    }

    /// The `done` parameter that selects the [`notice`] for an outcome.
    pub(crate) fn done(self, outcome: Outcome) -> &'static str {
        match outcome {
            Outcome::Applied => self.route(),
            Outcome::Incomplete => "incomplete",
            Outcome::Unchanged => "unchanged",
        }
    }
}

/// The message after an action. The URL only selects it, so a link cannot put its own text there.
pub(crate) fn notice(done: &str) -> Option<Badge> {
    Some(match done {
        "incomplete" => {
            Badge::warn("The instance is draining, but some watchers may not have been notified yet.")
        }
        "unchanged" => Badge::info("Nothing changed: the instance, override or protection was already gone."),
        route => Badge::good(match Action::from_route(route)? {
            Action::Drain => "The instance is draining. The change was sent to all watchers.",
            Action::SetOverride => "The override was set.",
            Action::ClearOverride => "The override was cleared.",
            Action::Deregister => "The instance was deregistered.",
            Action::EndProtection => "Protection has ended. Leases that are not renewed will expire.",
        }),
    })
}

impl Form {
    fn operator_override(&self) -> Result<v1::InstanceOverride, Problem> {
        let (state, weight) = (parse_state(&self.state), optional_number("weight", &self.weight)?);
        if state.is_none() && !self.state.is_empty() {
            return Err(Problem::invalid("The state must be up, starting, draining or down."));
        }
        if state.is_none() && weight.is_none() {
            return Err(Problem::invalid("Choose a state, a weight or both."));
        }
        Ok(v1::InstanceOverride {
            state: state.unwrap_or_default().into(),
            weight,
            comment: self.comment.trim().to_owned(),
            actor: ACTOR.to_owned(),
            ..Default::default()
        })
    }
}

fn optional_number(name: &str, text: &str) -> Result<Option<u32>, Problem> {
    let number = Some(text.trim()).filter(|text| !text.is_empty()).map(str::parse).transpose();
    number.map_err(|error| Problem::invalid(format!("The {name} must be a whole number: {error}.")))
}
