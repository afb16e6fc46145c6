//! The services that a caller may read, in a form that callers with equal rights share.

use std::sync::Arc;

use registry_state::ServiceKey;
use registry_state::access::{ALL_NAMESPACES, Rule, Verb};
use smol_str::SmolStr;

use super::Topic;

/// The read permissions that matter for one topic. Equal values select the same services of that topic.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Visibility {
    All,
    /// Sorted pairs of a namespace, which may be [`ALL_NAMESPACES`], and a service prefix.
    Only(Arc<[(SmolStr, SmolStr)]>),
}

impl Visibility {
    pub(super) fn new<'a>(rules: impl Iterator<Item = &'a Rule>, topic: &Topic) -> Self {
        let wanted = topic.namespace();
        let mut prefixes = Vec::new();
        for rule in rules {
            let namespace = if wanted == ALL_NAMESPACES { &rule.namespace } else { wanted };
            let prefix = rule.service_prefix.as_str();
            let can_match = match topic {
                Topic::Service(key) => {
                    key.name.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
                }
                Topic::Names(_) | Topic::Namespace(_) => true,
            };
            if can_match && rule.allows(Verb::Read, namespace, prefix) {
                if namespace == wanted && prefix.is_empty() {
                    return Self::All;
                }
                prefixes.push((namespace.into(), prefix.into()));
            }
        }
        prefixes.sort_unstable();
        prefixes.dedup();
        Self::Only(prefixes.into())
    }

    pub(super) fn includes(&self, service: &ServiceKey) -> bool {
        let Self::Only(prefixes) = self else { return true };
        prefixes.iter().any(|(namespace, prefix)| {
            (namespace == ALL_NAMESPACES || *namespace == service.namespace)
                && service.name.starts_with(prefix.as_str())
        })
    }

    /// Whether the caller may read nothing in the topic.
    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Self::Only(prefixes) if prefixes.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    fn rule() -> impl Strategy<Value = Rule> {
        let verbs = select(vec![Verb::Read, Verb::Register, Verb::Admin]);
        (verbs, select(vec!["a", "b", "*"]), select(vec!["", "c", "C", "cart", "carts", "x"])).prop_map(
            |(verb, namespace, prefix)| Rule {
                verbs: vec![verb.into()],
                namespace: namespace.into(),
                service_prefix: prefix.into(),
            },
        )
    }

    proptest! {
        #[test]
        fn visibility_agrees_with_the_rules(rules in prop::collection::vec(rule(), 0..4)) {
            for key in [("a", "cart"), ("a", "Cart"), ("b", "x")].map(|(namespace, name)| ServiceKey::new(namespace, name)) {
                let is_allowed = rules.iter().any(|rule| rule.allows(Verb::Read, &key.namespace, &key.name));
                let spelled = ServiceKey::new(&key.namespace, &key.name.to_uppercase());
                for topic in [Topic::Service(spelled), Topic::Names(key.namespace.clone()), Topic::Namespace("*".into())] {
                    prop_assert_eq!(Visibility::new(rules.iter(), &topic).includes(&key), is_allowed, "{:?}", topic);
                }
            }
        }
    }
}
