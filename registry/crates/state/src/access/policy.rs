//! Policies: their validation, and how subjects and rules match a request.

use prost::Message;

use super::{ALL_NAMESPACES, check_namespace};
use crate::feature::Feature;
use crate::limits::{
    NAME_BYTES_MAX, POLICY_BYTES_MAX, POLICY_ENTRIES_MAX, POLICY_NAME_BYTES_MAX, SUBJECT_BYTES_MAX,
};
use crate::validate::{Violations, fields};

/// The subject of a caller without credentials. In a policy, it matches every caller.
pub const ANONYMOUS: &str = "anonymous";

/// In a policy, matches every caller except [`ANONYMOUS`].
pub const AUTHENTICATED: &str = "authenticated";

/// A class of operations. The numbers are those of `registry.v1.Verb`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum Verb {
    /// Invalid in a policy.
    Unspecified = 0,
    /// Discover, list and watch.
    Read = 1,
    /// Register, renew, update and deregister instances.
    Register = 2,
    /// Manage overrides and act as an operator.
    Operate = 3,
    /// Implies the other verbs.
    Admin = 4,
}

/// Grants every rule to every subject.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Policy {
    /// Unique name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Subjects, in the syntax of `registry.internal.v1.Policy`.
    #[prost(string, repeated, tag = "2")]
    pub subjects: Vec<String>,
    /// The permissions granted.
    #[prost(message, repeated, tag = "3")]
    pub rules: Vec<Rule>,
}

/// Allows verbs on a set of services.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Rule {
    /// The allowed verbs.
    #[prost(enumeration = "Verb", repeated, tag = "1")]
    pub verbs: Vec<i32>,
    /// A namespace, or [`ALL_NAMESPACES`].
    #[prost(string, tag = "2")]
    pub namespace: String,
    /// Empty matches every service.
    #[prost(string, tag = "3")]
    pub service_prefix: String,
}

impl Rule {
    /// Whether the rule allows `verb` on every service in `namespace` whose name starts with `service`.
    /// `namespace` may be [`ALL_NAMESPACES`].
    pub fn allows(&self, verb: Verb, namespace: &str, service: &str) -> bool {
        (self.namespace == ALL_NAMESPACES || self.namespace == namespace)
            && service.starts_with(&self.service_prefix)
            && self.verbs().any(|granted| granted == verb || granted == Verb::Admin)
    }

    fn check(&self, found: &mut Violations) {
        let is_known = |verb: &i32| (Verb::Read as i32..=Verb::Admin as i32).contains(verb);
        found.require(
            (1..=4).contains(&self.verbs.len()) && self.verbs.iter().all(is_known),
            "verbs",
            || "must be 1 to 4 of read, register, operate and admin".into(),
        );
        check_namespace(found, "namespace", &self.namespace);
        let is_allowed = |c| fields::is_service_name_char(c, Feature::AccessControl.level());
        let problem = fields::text_problem(&self.service_prefix, NAME_BYTES_MAX, is_allowed);
        fields::report(found, "service_prefix", problem);
    }
}

impl Policy {
    /// Reports every invalid field.
    pub fn check(&self, found: &mut Violations) {
        check_name(found, &self.name);
        for (field, count) in [("subjects", self.subjects.len()), ("rules", self.rules.len())] {
            found.require(count > 0, field, || "must not be empty".into());
            fields::count(found, field, count, POLICY_ENTRIES_MAX);
        }
        for (index, subject) in self.subjects.iter().take(POLICY_ENTRIES_MAX).enumerate() {
            check_subject(found, &format!("subjects[{index}]"), subject);
        }
        for (index, rule) in self.rules.iter().take(POLICY_ENTRIES_MAX).enumerate() {
            let mut invalid = Violations::new();
            rule.check(&mut invalid);
            found.adopt(invalid, || format!("rules[{index}]."));
        }
        let bytes = self.encoded_len();
        found.require(bytes <= POLICY_BYTES_MAX, "policy", || {
            format!("must be at most {POLICY_BYTES_MAX} bytes, got {bytes}")
        });
    }
}

pub(super) fn check_name(found: &mut Violations, name: &str) {
    let problem = fields::required_problem(name, POLICY_NAME_BYTES_MAX, |c| c.is_ascii_graphic());
    fields::report(found, "name", problem);
}

fn check_subject(found: &mut Violations, field: &str, subject: &str) {
    if let Some((namespace, name)) = service_account(subject) {
        fields::name(found, field, namespace);
        if name != "*" {
            fields::name(found, field, name);
        }
    } else if let Some(name) = subject.strip_prefix("token:") {
        fields::name(found, field, name);
    } else if subject.strip_prefix("spiffe://").is_some_and(|id| !id.is_empty()) {
        // A `*` would look like a wildcard, but match nothing.
        let problem = fields::text_problem(subject, SUBJECT_BYTES_MAX, |c| c.is_ascii_graphic() && c != '*');
        fields::report(found, field, problem);
    } else if subject.strip_prefix("cn:").is_some_and(|name| !name.is_empty()) {
        fields::text(found, field, subject, SUBJECT_BYTES_MAX);
    } else {
        found.require(matches!(subject, ANONYMOUS | AUTHENTICATED), field, || {
            "must be serviceaccount:NAMESPACE/NAME, spiffe://DOMAIN/PATH, cn:NAME, token:NAME, \
             authenticated or anonymous"
                .into()
        });
    }
}

fn service_account(subject: &str) -> Option<(&str, &str)> {
    subject.strip_prefix("serviceaccount:")?.split_once('/')
}

/// The policy subjects that match a caller, most specific first.
pub(super) fn matching_subjects(subject: &str) -> Vec<String> {
    let mut subjects = vec![subject.to_owned()];
    subjects.extend(service_account(subject).map(|(namespace, _)| format!("serviceaccount:{namespace}/*")));
    if subject != ANONYMOUS {
        subjects.extend([AUTHENTICATED.to_owned(), ANONYMOUS.to_owned()]);
    }
    subjects
}
