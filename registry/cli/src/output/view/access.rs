//! Identities, tokens, policies and quotas.

use registry_client::units::format_size;
use registry_proto::{internal as api, v1};

use super::View;
use crate::output::style::Tone;
use crate::output::table::{Cell, Table};
use crate::output::text::{clean, lines, yes_no};
use crate::output::{Rendering, human};

/// The items of a [`View`] that is implemented on the message itself.
macro_rules! message {
    ($name:literal) => {
        type Message = Self;
        const NAME: &'static str = $name;

        fn message(&self) -> &Self {
            self
        }
    };
}

impl View for v1::WhoAmIResponse {
    message!("registry.v1.WhoAmIResponse");

    fn table(&self, rendering: Rendering, _: bool) -> String {
        let text = lines([
            format!("Subject   {}{}", clean(&self.subject), if self.superuser { " (superuser)" } else { "" }),
            format!("Expires   {}", expiry(self.expires_at)),
            format!("TLS       {}", yes_no(self.encrypted)),
            format!("Security  {}", human::security_mode(self.mode())),
        ]);
        if self.rules.is_empty() {
            return text;
        }
        let mut table = Table::new(["VERBS", "NAMESPACE", "SERVICES"]);
        self.rules.iter().for_each(|rule| table.row(rule_cells(rule)));
        format!("{text}\n{}", table.render(rendering.style))
    }

    fn names(&self) -> Vec<String> {
        vec![clean(&self.subject)]
    }

    fn remarks(&self, _: Rendering) -> Vec<String> {
        Vec::from_iter(
            (self.rules.is_empty() && !self.superuser).then(|| "no policy applies to this subject".into()),
        )
    }
}

impl View for v1::CanIResponse {
    message!("registry.v1.CanIResponse");

    fn table(&self, _: Rendering, _: bool) -> String {
        lines(self.names())
    }

    fn names(&self) -> Vec<String> {
        vec![yes_no(self.allowed).to_owned()]
    }

    fn remarks(&self, _: Rendering) -> Vec<String> {
        let mut remarks =
            Vec::from_iter((!self.allowed && !self.reason.is_empty()).then(|| self.reason.clone()));
        if self.mode() != v1::SecurityMode::Strict {
            remarks.push(format!("the security mode is {}", human::security_mode(self.mode())));
        }
        remarks
    }
}

impl View for api::CreateTokenResponse {
    message!("registry.internal.v1.CreateTokenResponse");

    /// Only the secret, so that stdout can be redirected to a token file.
    fn table(&self, _: Rendering, _: bool) -> String {
        lines(self.names())
    }

    /// The secret would be lost if any format omitted it.
    fn names(&self) -> Vec<String> {
        vec![clean(&self.secret)]
    }

    fn remarks(&self, _: Rendering) -> Vec<String> {
        let api::TokenInfo { name, expires_at, .. } = self.token.clone().unwrap_or_default();
        vec![
            format!("created token {name} (expires: {}); it cannot be shown again", expiry(expires_at)),
            format!("use `policy create` to grant access to the subject token:{name}"),
        ]
    }
}

impl View for api::ListTokensResponse {
    message!("registry.internal.v1.ListTokensResponse");

    fn table(&self, rendering: Rendering, _: bool) -> String {
        let mut table = Table::new(["NAME", "STATUS", "EXPIRES", "AGE"]);
        for token in &self.tokens {
            let expired = token.expires_at.is_some_and(|time| time.seconds <= rendering.now_unix_s);
            table.row(vec![
                token.name.as_str().into(),
                if expired { Cell::toned("expired", Tone::Bad) } else { Cell::toned("active", Tone::Good) },
                expiry(token.expires_at).into(),
                human::age(token.created_at.as_ref(), rendering.now_unix_s).into(),
            ]);
        }
        table.render(rendering.style)
    }

    fn names(&self) -> Vec<String> {
        self.tokens.iter().map(|token| clean(&token.name)).collect()
    }
}

impl View for api::Policy {
    message!("registry.internal.v1.Policy");

    fn table(&self, rendering: Rendering, _: bool) -> String {
        policy_table(std::slice::from_ref(self), rendering)
    }

    fn names(&self) -> Vec<String> {
        vec![clean(&self.name)]
    }
}

impl View for api::ListPoliciesResponse {
    message!("registry.internal.v1.ListPoliciesResponse");

    fn table(&self, rendering: Rendering, _: bool) -> String {
        policy_table(&self.policies, rendering)
    }

    fn names(&self) -> Vec<String> {
        self.policies.iter().flat_map(View::names).collect()
    }
}

/// The result of `policy apply` or `policy create`.
pub(crate) struct AppliedPolicies {
    pub(crate) list: api::ListPoliciesResponse,
    /// One entry per policy.
    pub(crate) changed: Vec<bool>,
}

impl AppliedPolicies {
    /// Marks the policies that the Kubernetes operator manages.
    pub(crate) const OPERATOR_PREFIX: &str = "k8s/";
}

impl View for AppliedPolicies {
    type Message = api::ListPoliciesResponse;
    const NAME: &'static str = api::ListPoliciesResponse::NAME;

    fn message(&self) -> &Self::Message {
        &self.list
    }

    fn table(&self, _: Rendering, _: bool) -> String {
        lines(self.names().iter().zip(&self.changed).map(|(name, changed)| match changed {
            true => format!("applied policy {name}"),
            false => format!("policy {name} is unchanged"),
        }))
    }

    fn names(&self) -> Vec<String> {
        self.list.names()
    }

    fn remarks(&self, _: Rendering) -> Vec<String> {
        let managed = self.names().into_iter().filter(|name| name.starts_with(Self::OPERATOR_PREFIX));
        managed
            .map(|name| format!("the Kubernetes operator manages {name} and will revert changes"))
            .collect()
    }
}

impl View for api::ListQuotasResponse {
    message!("registry.internal.v1.ListQuotasResponse");

    fn table(&self, rendering: Rendering, _: bool) -> String {
        let mut table =
            Table::new(["NAMESPACE", "INSTANCES", "MAX-INSTANCES", "BYTES", "MAX-BYTES", "MAX-WATCHES"]);
        let number =
            |value: Option<u64>| Cell::from(value.map(|value| value.to_string()).unwrap_or_default());
        let size = |value: Option<u64>| Cell::from(value.map(format_size).unwrap_or_default());
        for usage in &self.quotas {
            let Some(quota) = &usage.quota else { continue };
            let used = |amount| (quota.namespace != "*").then_some(amount);
            table.row(vec![
                quota.namespace.as_str().into(),
                number(used(usage.used_instances)),
                number(quota.instances),
                size(used(usage.used_bytes)),
                size(quota.bytes),
                number(quota.watches),
            ]);
        }
        table.render(rendering.style)
    }

    fn names(&self) -> Vec<String> {
        self.quotas.iter().flat_map(|usage| &usage.quota).map(|quota| clean(&quota.namespace)).collect()
    }
}

/// One row per rule.
fn policy_table(policies: &[api::Policy], rendering: Rendering) -> String {
    let mut table = Table::new(["NAME", "VERBS", "NAMESPACE", "SERVICES", "SUBJECTS"]);
    for policy in policies {
        for rule in &policy.rules {
            let mut row = rule_cells(rule);
            row.insert(0, policy.name.as_str().into());
            row.push(policy.subjects.join(",").into());
            table.row(row);
        }
    }
    table.render(rendering.style)
}

fn rule_cells(rule: &v1::PolicyRule) -> Vec<Cell> {
    let verbs: Vec<_> = rule.verbs().map(|verb| verb.as_str_name().trim_start_matches("VERB_")).collect();
    vec![
        verbs.join(",").to_lowercase().into(),
        rule.namespace.as_str().into(),
        format!("{}*", rule.service_prefix).into(),
    ]
}

fn expiry(time: Option<prost_types::Timestamp>) -> String {
    time.map_or_else(|| "never".to_owned(), |time| human::timestamp(time.seconds))
}
