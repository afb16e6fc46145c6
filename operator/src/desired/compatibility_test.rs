//! Clusters created by the first release keep their pods and their configuration.
//!
//! `fixtures/template-v1.json` holds specs as that release stored them and the objects that its operator
//! rendered. Never regenerate it with newer code.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::testing::{defaults, owner, shape};
use super::*;

fn released() -> [Value; 3] {
    serde_json::from_str(include_str!("fixtures/template-v1.json")).unwrap()
}

fn render(spec: &Value, version: TemplateVersion) -> Objects {
    let shape =
        Shape { profile: Profile { version, platform_assigns_ids: true, ..Profile::default() }, ..shape() };
    objects(&owner(), &serde_json::from_value(spec.clone()).unwrap(), &defaults(), &shape)
}

fn parse(config: &str) -> Value {
    serde_saphyr::from_str(config).unwrap()
}

fn config(objects: &Objects) -> Value {
    parse(&objects.config_map.data.as_ref().unwrap()[config_map::FILE])
}

#[test]
fn configuration_and_network_policy_are_unchanged() {
    for old in released() {
        let new = render(&old["spec"], TemplateVersion::V1);
        assert_eq!(config(&new), parse(old["config"].as_str().unwrap()));
        assert_eq!(json!(new.network_policy), old["networkPolicy"]);
    }
}

/// Covers the spec hash, the arguments and all immutable fields.
#[test]
fn stateful_set_gains_only_what_old_images_ignore() {
    for mut old in released() {
        let template = &mut old["statefulSet"]["spec"]["template"];
        let annotations = &mut template["metadata"]["annotations"];
        annotations["argocd.argoproj.io/sync-options"] = json!("Prune=false,Delete=false");
        annotations["argocd.argoproj.io/compare-options"] = json!("IgnoreExtraneous");
        let env = template["spec"]["containers"][0]["env"].as_array_mut().unwrap();
        env.insert(1, json!({ "name": "REGISTRY_DUAL_STACK", "value": "true" }));
        assert_eq!(json!(render(&old["spec"], TemplateVersion::V1).stateful_set), old["statefulSet"]);
    }
}

fn keys(value: &Value, path: &str) -> BTreeSet<String> {
    match value {
        Value::Object(map) => {
            map.iter().flat_map(|(key, value)| keys(value, &format!("{path}.{key}"))).collect()
        }
        Value::Array(list) => list.iter().flat_map(|value| keys(value, path)).collect(),
        _ => [path.to_owned()].into(),
    }
}

#[test]
fn newer_fields_add_no_configuration_key_or_syntax() {
    let spec = json!({
        "connections": { "max": 50, "maxPerAddress": 20 },
        "update": { "autoFinalize": false },
        "resources": { "limits": { "memory": "1Gi" } },
        "raft": { "electionTimeoutMax": "1.5s", "snapshot": { "maxAge": "1h30m", "minSize": "1.5MiB" } },
    });
    let new = config(&render(&spec, TemplateVersion::V2));
    assert_eq!(keys(&new, ""), keys(&parse(released()[0]["config"].as_str().unwrap()), ""));
    assert_eq!(new["raft"]["election_timeout_max"], "1500ms");
    assert_eq!(new["snapshot"], json!({ "max_age": "90m", "min_bytes": 3 << 19 }));
}
