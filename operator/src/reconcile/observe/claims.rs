//! Converts a claim and its volume to the planner's types. No I/O.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::ResourceExt as _;

use crate::crd::values::quantity_bytes;
use crate::desired::argo_cd;
use crate::desired::names::is_cluster;
use crate::observed::{ObservedClaim, Volume};
use crate::stores::HOSTNAME;

/// Converts a claim. The caller fills in `can_grow` and `growth_refused`.
pub(super) fn of(claim: &PersistentVolumeClaim, ordinal: u32, volume: Volume) -> ObservedClaim {
    let owners = claim.owner_references().iter().filter(|owner| is_cluster(owner));
    let meta = &claim.metadata;
    let requested = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
    let actual = claim.status.as_ref().and_then(|status| status.capacity.as_ref());
    ObservedClaim {
        name: meta.name.clone().unwrap_or_default(),
        ordinal,
        uid: meta.uid.clone().unwrap_or_default(),
        deleting: meta.deletion_timestamp.is_some(),
        owners: owners.map(|owner| owner.uid.clone()).collect(),
        prune_protected: argo_cd::protected(claim.annotations().clone()) == *claim.annotations(),
        volume,
        asked_bytes: storage(requested),
        actual_bytes: storage(actual),
        can_grow: None,
        growth_refused: None,
        resize_trouble: resize_trouble(claim),
    }
}

fn storage(sizes: Option<&BTreeMap<String, Quantity>>) -> u64 {
    sizes.and_then(|sizes| quantity_bytes(&sizes.get("storage")?.0)).unwrap_or_default()
}

/// The volume's state according to the claim. `None` if it is bound, so that only the volume can tell more.
pub(super) fn volume(claim: &PersistentVolumeClaim) -> Option<Volume> {
    match claim.status.as_ref().and_then(|status| status.phase.as_deref()) {
        Some("Bound") => None,
        Some("Lost") => Some(Volume::Lost),
        _ => Some(Volume::Unbound),
    }
}

/// Name of the volume, once bound.
pub(super) fn volume_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.volume_name.as_deref().filter(|name| !name.is_empty())
}

/// Whether the volume is usable on an existing host. Only hostname affinity is checked, because a wider
/// topology such as a zone has other hosts.
pub(super) fn reachable(volume: Option<&PersistentVolume>, host_exists: impl Fn(&str) -> bool) -> Volume {
    let Some(volume) = volume else { return Volume::Lost };
    let hosts = hosts(volume);
    match hosts.is_empty() || hosts.iter().any(|host| host_exists(host)) {
        true => Volume::Bound,
        false => Volume::HostGone,
    }
}

/// Whether `host` is the node's hostname label, which local volumes select.
pub(super) fn is_host(node: &Node, host: &str) -> bool {
    node.labels().get(HOSTNAME).is_some_and(|label| label == host)
}

fn hosts(volume: &PersistentVolume) -> Vec<&str> {
    let affinity = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref());
    let terms = affinity.and_then(|affinity| affinity.required.as_ref()).map(|it| &it.node_selector_terms);
    let expressions = terms.into_iter().flatten().flat_map(|term| term.match_expressions.iter().flatten());
    expressions
        .filter(|expression| expression.key == HOSTNAME && expression.operator == "In")
        .flat_map(|expression| expression.values.iter().flatten().map(String::as_str))
        .collect()
}

fn resize_trouble(claim: &PersistentVolumeClaim) -> Option<String> {
    let status = claim.status.as_ref()?;
    let error = status.conditions.iter().flatten().find(|condition| {
        matches!(condition.type_.as_str(), "ControllerResizeError" | "NodeResizeError")
            && condition.status == "True"
    });
    if let Some(error) = error {
        return Some(error.message.clone().unwrap_or_else(|| error.type_.clone()));
    }
    let resize = status.allocated_resource_statuses.as_ref()?.get("storage")?;
    resize.ends_with("Infeasible").then(|| resize.clone())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn claim(phase: &str) -> PersistentVolumeClaim {
        serde_json::from_value(json!({
            "metadata": { "name": "data-demo-1", "uid": "u" },
            "spec": { "volumeName": "pv-1", "resources": { "requests": { "storage": "2Gi" } } },
            "status": { "phase": phase, "capacity": { "storage": "1Gi" } },
        }))
        .unwrap()
    }

    fn local_volume(host: &str) -> PersistentVolume {
        serde_json::from_value(json!({
            "metadata": { "name": "pv-1" },
            "spec": { "nodeAffinity": { "required": { "nodeSelectorTerms": [{ "matchExpressions": [
                { "key": "kubernetes.io/hostname", "operator": "In", "values": [host] },
            ]}]}}},
        }))
        .unwrap()
    }

    #[test]
    fn converts_sizes_and_phases() {
        let seen = of(&claim("Bound"), 1, Volume::Bound);
        assert_eq!((seen.asked_bytes, seen.actual_bytes), (2 << 30, 1 << 30));
        assert_eq!(volume(&claim("Bound")), None);
        assert_eq!(volume(&claim("Pending")), Some(Volume::Unbound));
        assert_eq!(volume(&claim("Lost")), Some(Volume::Lost));
        assert_eq!(volume_name(&claim("Bound")), Some("pv-1"));
    }

    #[test]
    fn local_volume_is_unreachable_without_its_host() {
        let local = local_volume("a");
        assert_eq!(reachable(Some(&local), |host| host == "a"), Volume::Bound);
        assert_eq!(reachable(Some(&local), |_| false), Volume::HostGone);
        assert_eq!(reachable(Some(&PersistentVolume::default()), |_| false), Volume::Bound);
        assert_eq!(reachable(None, |_| true), Volume::Lost);
    }

    #[test]
    fn host_is_matched_by_label_not_node_name() {
        let node: Node = serde_json::from_value(json!({
            "metadata": { "name": "a.example.com", "labels": { "kubernetes.io/hostname": "a" } },
        }))
        .unwrap();
        assert_eq!(reachable(Some(&local_volume("a")), |host| is_host(&node, host)), Volume::Bound);
        assert_eq!(reachable(Some(&local_volume("b")), |host| is_host(&node, host)), Volume::HostGone);
    }

    #[test]
    fn failed_expansion_is_reported() {
        let mut failed = claim("Bound");
        assert_eq!(of(&failed, 1, Volume::Bound).resize_trouble, None);
        failed.status.as_mut().unwrap().allocated_resource_statuses =
            Some([("storage".to_owned(), "ControllerResizeInfeasible".to_owned())].into());
        let trouble = of(&failed, 1, Volume::Bound).resize_trouble;
        assert_eq!(trouble.as_deref(), Some("ControllerResizeInfeasible"));
    }
}
