//! Objects for OpenShift, service meshes, default-deny namespaces, dual stack and memory limits.

use serde_json::{Value, json};

use super::testing::{defaults, owner, shape};
use super::*;

pub(super) fn render(spec: Value) -> Objects {
    objects(&owner(), &serde_json::from_value(spec).unwrap(), &defaults(), &shape())
}

pub(super) fn pod(objects: &Objects) -> Value {
    json!(objects.stateful_set)["spec"]["template"].take()
}

/// The configuration that the server loads from the rendered file and environment.
pub(super) fn server_config(spec: Value) -> registry::config::ValidConfig {
    let objects = render(spec);
    let env = pod(&objects)["spec"]["containers"][0]["env"].take();
    let literal = |var: &Value| Some((var["name"].as_str()?.to_owned(), var["value"].as_str()?.to_owned()));
    let environment: Vec<_> = env.as_array().unwrap().iter().filter_map(literal).collect();
    for (name, _) in &environment {
        assert!(registry::config::is_own_variable(name), "the server ignores {name}");
    }
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join(config_map::FILE);
    std::fs::write(&file, &objects.config_map.data.unwrap()[config_map::FILE]).unwrap();
    let sources =
        registry::config::Sources { file, environment, node_id: Some(owner().pod(0)), ..Default::default() };
    registry::config::load(&sources).unwrap()
}

#[test]
fn environment_settings_reach_the_server() {
    let config = server_config(json!({}));
    assert_eq!(config.peer_bind(), "[::]:9080");
    assert!(config.upgrade.auto_finalize);
    for (max, per_address) in [(1, 1_000_000), (1_000_000, 1)] {
        let connections = json!({ "max": max, "maxPerAddress": per_address });
        let config =
            server_config(json!({ "connections": connections, "update": { "autoFinalize": false } }));
        assert_eq!((config.limits.connections, config.limits.connections_per_address), (max, per_address));
        assert!(!config.upgrade.auto_finalize);
    }
}

#[test]
fn default_quotas_follow_the_memory_limit() {
    for (memory, quotas, expected) in [
        ("1Gi", json!({}), (368_640, 120 << 20)),
        ("256Mi", json!({}), (73_728, 24 << 20)),
        ("16Mi", json!({}), (3_072, 1 << 20)),
        ("8Gi", json!({}), (1_000_000, 512 << 20)),
        ("0", json!({}), (1_000_000, 512 << 20)),
        ("1Gi", json!({ "instances": 500_000, "userData": "200Mi" }), (500_000, 200 << 20)),
    ] {
        let spec =
            json!({ "resources": { "limits": { "memory": memory } }, "registry": { "quotas": quotas } });
        let quotas = server_config(spec).cluster_settings.quotas;
        assert_eq!((quotas.instances, quotas.user_data_bytes), expected, "{memory}");
    }
}

#[test]
fn ids_come_from_the_spec_then_the_platform_then_the_image() {
    for (platform_assigns_ids, ids, expected) in [
        (true, json!({}), json!([null, null, null])),
        (true, json!({ "fsGroup": 7 }), json!([null, null, 7])),
        (false, json!({ "runAsUser": 1000, "runAsGroup": 0 }), json!([1000, 0, 65_532])),
    ] {
        let spec = serde_json::from_value(json!({ "podTemplate": { "securityContext": ids } })).unwrap();
        let shape = Shape { profile: Profile { platform_assigns_ids, ..Profile::default() }, ..shape() };
        let context = &pod(&objects(&owner(), &spec, &defaults(), &shape))["spec"]["securityContext"];
        assert_eq!(json!([context["runAsUser"], context["runAsGroup"], context["fsGroup"]]), expected);
        assert_eq!(context["runAsNonRoot"], true);
    }
}

#[test]
fn placeholder_domain_is_pulled_only_on_request() {
    for (spec, expected) in [
        (json!({ "image": "registry.dev/registry:0.1.0" }), "Never"),
        (json!({ "image": "registry.dev/registry:0.1.0", "imagePullPolicy": "Always" }), "Always"),
        (json!({ "image": "registry.dev.example.com/registry:0.1.0" }), "IfNotPresent"),
    ] {
        assert_eq!(pod(&render(spec))["spec"]["containers"][0]["imagePullPolicy"], expected);
    }
}

#[test]
fn pods_stay_out_of_meshes_by_default() {
    let metadata = &pod(&render(json!({})))["metadata"];
    assert_eq!(metadata["annotations"]["linkerd.io/inject"], "disabled");
    assert_eq!(metadata["labels"]["sidecar.istio.io/inject"], "false");
    assert_eq!(metadata["labels"]["istio.io/dataplane-mode"], "none");
}

#[test]
fn joining_a_mesh_removes_the_opt_out_and_the_egress_rules() {
    for (map, key, value) in [
        ("annotations", "linkerd.io/inject", "enabled"),
        ("annotations", "sidecar.istio.io/inject", "true"),
        ("labels", "istio.io/dataplane-mode", "ambient"),
        ("labels", "istio.io/rev", "canary"),
    ] {
        let objects = render(json!({ "podTemplate": { map: { key: value } } }));
        let metadata = &pod(&objects)["metadata"];
        assert_eq!(metadata[map][key], value);
        assert_eq!(metadata["labels"].get("sidecar.istio.io/inject"), None, "{key}");
        assert_eq!(json!(objects.network_policy)["spec"]["policyTypes"], json!(["Ingress"]), "{key}");
    }
}

#[test]
fn egress_rules_allow_members_and_dns() {
    let policy = |spec| json!(render(spec).network_policy)["spec"].take();
    let port = |port: u16, protocol: &str| json!({ "port": port, "protocol": protocol });
    let expected = json!([
        { "to": [{ "podSelector": owner().selector() }], "ports": [port(9080, "TCP"), port(8080, "TCP")] },
        { "ports": [port(53, "UDP"), port(53, "TCP"), port(5353, "UDP"), port(5353, "TCP")] },
    ]);
    assert_eq!(policy(json!({}))["egress"], expected);
    assert_eq!(policy(json!({}))["policyTypes"], json!(["Ingress", "Egress"]));
    assert_eq!(policy(json!({ "networkPolicy": { "egress": false } }))["policyTypes"], json!(["Ingress"]));
}

#[test]
fn ip_family_policy_applies_to_the_client_service_only() {
    let objects = render(json!({ "service": { "ipFamilyPolicy": "PreferDualStack" } }));
    assert_eq!(objects.clients.spec.unwrap().ip_family_policy.as_deref(), Some("PreferDualStack"));
    assert_eq!(objects.peers.spec.unwrap().ip_family_policy, None);
}
