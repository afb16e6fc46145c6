//! Rendering tests for the Helm charts. They need no cluster:
//! `PATH="$(tests/kube/tools):$PATH" cargo test --workspace --test charts -- --include-ignored`

mod argocd;
mod cluster;
mod generated;
mod monitoring;
mod notes;
mod operator;
mod permissions;
mod platforms;

use serde_json::Value;

const OPERATOR: &str = "registry-operator";
const CLUSTER: &str = "registry-cluster";

/// The objects of a kind.
fn of_kind<'a>(objects: &'a [Value], kind: &str) -> Vec<&'a Value> {
    objects.iter().filter(|object| object["kind"] == kind).collect()
}

/// The only object of a kind.
fn only<'a>(objects: &'a [Value], kind: &str) -> &'a Value {
    match of_kind(objects, kind)[..] {
        [object] => object,
        ref others => panic!("{} objects of kind {kind}", others.len()),
    }
}

/// The specs of all pods, including those of `helm test`.
fn pods(objects: &[Value]) -> Vec<&Value> {
    let templates =
        of_kind(objects, "Deployment").into_iter().map(|object| &object["spec"]["template"]["spec"]);
    templates.chain(of_kind(objects, "Pod").into_iter().map(|object| &object["spec"])).collect()
}

/// Asserts that the pod satisfies Pod Security `restricted` and has a read-only root filesystem.
fn assert_restricted(pod: &Value) {
    assert_eq!(pod["securityContext"]["runAsNonRoot"], true);
    for id in ["runAsUser", "runAsGroup", "fsGroup"] {
        assert!(pod["securityContext"][id].is_null(), "OpenShift rejects a fixed {id}");
    }
    assert_eq!(pod["securityContext"]["seccompProfile"]["type"], "RuntimeDefault");
    for container in pod["containers"].as_array().expect("containers") {
        let context = &container["securityContext"];
        assert_eq!(context["allowPrivilegeEscalation"], false);
        assert_eq!(context["readOnlyRootFilesystem"], true);
        assert_eq!(context["capabilities"]["drop"], serde_json::json!(["ALL"]));
        assert!(container["resources"]["requests"]["memory"].is_string(), "{container}");
    }
    assert!(pod["volumes"].is_null() && pod["hostNetwork"].is_null());
}
