//! The disruption budget, which limits how many voters a node drain can evict.

use std::collections::BTreeMap;

use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::names::Owner;
use crate::crd::{CLUSTER_LABEL, LEARNERS, ROLE_LABEL, VOTER};

/// Renders the budget. `learners` is the result of [`learners`] for the pods that are labeled as learners.
pub fn budget(owner: &Owner, min_available: u32, learners: &str) -> PodDisruptionBudget {
    let selector = [(CLUSTER_LABEL, owner.name.as_str()), (ROLE_LABEL, VOTER)];
    let mut metadata = owner.metadata(&owner.name);
    metadata.annotations = Some(BTreeMap::from([(LEARNERS.to_owned(), learners.to_owned())]));
    PodDisruptionBudget {
        metadata,
        spec: Some(PodDisruptionBudgetSpec {
            min_available: Some(IntOrString::Int(i32::try_from(min_available).unwrap_or(i32::MAX))),
            selector: Some(LabelSelector {
                match_labels: Some(selector.map(|(key, value)| (key.to_owned(), value.to_owned())).into()),
                ..LabelSelector::default()
            }),
            // `AlwaysAllow` would permit evicting two voters that are both still catching up.
            unhealthy_pod_eviction_policy: Some("IfHealthyBudget".into()),
            ..PodDisruptionBudgetSpec::default()
        }),
        ..PodDisruptionBudget::default()
    }
}

/// The number of voters that must remain: all but one, and at least a majority. `None` for a single voter,
/// which a budget would make impossible to drain. The number is absolute because `maxUnavailable` is
/// recalculated when the StatefulSet shrinks.
pub fn min_available(voters: u32) -> Option<u32> {
    let majority = voters / 2 + 1;
    (voters > 1).then(|| majority.max(voters - 1))
}

/// The value of the [`LEARNERS`] annotation, which changes whenever the set of learner pods does.
pub fn learners<'a>(uids: impl IntoIterator<Item = &'a str>) -> String {
    let mut uids: Vec<_> = uids.into_iter().collect();
    uids.sort_unstable();
    uids.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::desired::testing::owner;

    #[test]
    fn evictions_go_one_at_a_time_and_leave_a_majority() {
        assert_eq!((min_available(0), min_available(1)), (None, None));
        for (voters, expected) in [(2, 2), (3, 2), (5, 4), (7, 6)] {
            assert_eq!(min_available(voters), Some(expected), "{voters}");
            assert!(expected > voters / 2);
        }
    }

    #[test]
    fn selects_only_this_clusters_voters() {
        let budget = budget(&owner(), 2, "").spec.unwrap();
        let labels = budget.selector.unwrap().match_labels.unwrap();
        assert_eq!(labels[ROLE_LABEL], "voter");
        assert_eq!(labels[CLUSTER_LABEL], "orders");
        assert_eq!(budget.unhealthy_pod_eviction_policy.as_deref(), Some("IfHealthyBudget"));
        assert_eq!(budget.max_unavailable, None);
    }

    #[test]
    fn annotation_changes_only_with_the_learner_pods() {
        assert_eq!(learners(["a", "b"]), learners(["b", "a"]));
        assert_ne!(learners(["a", "b"]), learners(["a"]));
        // A recreated pod has a new UID.
        assert_ne!(learners(["a"]), learners(["c"]));
    }
}
