//! Reports a caller's identity and permissions. Credentials are checked in every mode, so that policies can
//! be tested before they are enforced.

use registry_proto::v1;

use super::action::verb_name;
use super::{Action, Call, Resource};
use crate::error::Error;
use crate::model::convert;
use crate::service::{Context, Result, Service};

/// Bounds the size of a WhoAmI response.
const LISTED_RULES: usize = 1_000;

impl Service {
    /// Returns the caller's identity and rules.
    pub async fn who_am_i(&self, context: &Context) -> Result<v1::WhoAmIResponse> {
        let call = self.inspect(context, "WhoAmI").await?;
        let principal = &call.requester.principal;
        let grants = self.with_state(|state| call.access().grants.of(principal, state));
        let rules = grants.rules().take(LISTED_RULES).map(|rule| v1::PolicyRule {
            verbs: rule.verbs.clone(),
            namespace: rule.namespace.clone(),
            service_prefix: rule.service_prefix.clone(),
        });
        Ok(v1::WhoAmIResponse {
            header: call.header(),
            subject: principal.subject.to_string(),
            expires_at: principal.expires_at.map(Into::into),
            mode: call.access().mode().into(),
            encrypted: context.credentials.is_encrypted(),
            superuser: principal.is_superuser(),
            rules: rules.collect(),
        })
    }

    /// Returns whether Strict mode grants the caller a permission.
    pub async fn can_i(&self, context: &Context, request: v1::CanIRequest) -> Result<v1::CanIResponse> {
        let call = self.inspect(context, "CanI").await?;
        let (verb, scope) = convert::can_i(&request).map_err(|error| call.error(error))?;
        let (principal, resource) = (&call.requester.principal, Resource::of(&scope));
        let allowed =
            self.with_state(|state| call.access().grants.of(principal, state).allows(verb, resource));
        let (subject, has) = (principal.subject.to_string(), if allowed { "has" } else { "lacks" });
        Ok(v1::CanIResponse {
            header: call.header(),
            allowed,
            reason: format!("{subject} {has} the {} permission on {resource}", verb_name(verb)),
            subject,
            mode: call.access().mode().into(),
        })
    }

    async fn inspect<'a>(&'a self, context: &'a Context, method: &'static str) -> Result<Call<'a>> {
        let mut call = Call::anonymous(self, context, method);
        call.authenticate().await;
        let backend = self.ready_backend().map_err(|error| call.error(error))?;
        let deny = |error: Error| call.error(call.access().deny(&call.requester, Action::Inspect, error));
        if call.failure.is_some() || !call.requester.principal.is_anonymous() {
            self.with_state(|state| call.decide(Action::Inspect, state)).map_err(deny)?;
            if let Some(limits) = &call.access().rate_limits {
                limits.check(&call.requester).map_err(deny)?;
            }
            // Shows a policy that was just changed. Without a quorum, the local policies are the ones in force.
            if backend.consensus.status().leader.is_some() {
                let _ = call.catch_up().await;
            }
        }
        Ok(call)
    }
}

impl Call<'_> {
    fn header(&self) -> Option<v1::ResponseHeader> {
        let is_hidden = self.access().is_strict() && self.requester.principal.is_anonymous();
        (!is_hidden).then(|| self.service.status_header())
    }
}
