//! The values schema of the chart registry-cluster: the fields of the CRD, each of which may be null.

use serde_json::{Map, Value, json};

/// Keywords that mean the same in JSON Schema and in a CRD.
const SHARED_KEYWORDS: [&str; 9] = [
    "minimum",
    "maximum",
    "minLength",
    "maxLength",
    "pattern",
    "minItems",
    "maxItems",
    "maxProperties",
    "enum",
];

/// Builds the schema file from the CRD's schema of `spec`.
pub(super) fn of_cluster(spec: &Value) -> String {
    let mut schema = nullable(spec);
    schema["$schema"] = json!("http://json-schema.org/draft-07/schema#");
    schema["title"] = json!("Values of registry-cluster");
    schema["type"] = json!("object");
    let chart_only = [
        ("monitoring", monitoring()),
        ("global", json!({ "type": "object" })),
        (
            "name",
            json!({ "type": ["string", "null"], "maxLength": 40, "pattern": "^[a-z]([-a-z0-9]*[a-z0-9])?$" }),
        ),
        ("labels", json!({ "type": "object", "additionalProperties": { "type": "string" } })),
        ("annotations", json!({ "type": "object", "additionalProperties": { "type": "string" } })),
        (
            "test",
            json!({ "type": "object", "additionalProperties": false, "properties": { "image": { "type": ["string", "null"], "minLength": 1 } } }),
        ),
    ];
    for (name, value) in chart_only {
        let before = schema["properties"].as_object_mut().expect("a map").insert(name.to_owned(), value);
        assert!(before.is_none(), "{name} is a field of the CRD and a value of the chart");
    }
    // Mirrors the CRD's validation rule, so that Helm rejects a bad count before the API server does.
    schema["properties"]["replicas"] = json!({ "enum": [1, 3, 5, 7, null] });
    format!("{:#}\n", schema)
}

fn monitoring() -> Value {
    let strings = json!({ "type": "object", "additionalProperties": { "type": "string" } });
    let matching = |pattern: &str| json!({ "type": "string", "pattern": pattern });
    let resource = |mut properties: Value| {
        properties["enabled"] = json!({ "type": "boolean" });
        properties["labels"] = strings.clone();
        json!({ "type": "object", "properties": properties })
    };
    let properties = json!({
        "podMonitor": resource(json!({ "interval": matching("^([0-9]+m)?[0-9]+s$|^[0-9]+m$") })),
        "prometheusRule": resource(json!({
            "alertLabels": strings,
            "disabled": { "type": "array", "items": { "type": "string" } },
            "runbookURL": matching("^https?://[^# ]+$"),
        })),
        "dashboard": resource(json!({ "namespace": matching("^[-a-z0-9]*$"), "annotations": strings })),
    });
    nullable(&json!({ "type": "object", "properties": properties }))
}

/// Also allows null, for which the chart omits the field.
fn nullable(schema: &Value) -> Value {
    let mut strict = strict(schema);
    if let Some(kind) = strict.get("type").and_then(Value::as_str) {
        strict["type"] = json!([kind, "null"]);
    }
    if let Some(values) = strict.get_mut("enum").and_then(Value::as_array_mut)
        && !values.contains(&Value::Null)
    {
        values.push(Value::Null);
    }
    strict
}

/// Converts a CRD schema: drops Kubernetes extensions and rejects unknown fields.
fn strict(schema: &Value) -> Value {
    if schema["x-kubernetes-int-or-string"] == true {
        return json!({ "type": ["integer", "number", "string"] });
    }
    let mut strict = Map::new();
    if let Some(kind) = schema.get("type") {
        strict.insert("type".to_owned(), kind.clone());
    }
    for name in SHARED_KEYWORDS {
        if let Some(value) = schema.get(name) {
            strict.insert(name.to_owned(), value.clone());
        }
    }
    if let Some(items) = schema.get("items") {
        strict.insert("items".to_owned(), self::strict(items));
        // List items are rendered verbatim, so their required fields must be present.
        if let Some(required) = items.get("required") {
            strict["items"]["required"] = required.clone();
        }
    }
    if let Some(properties) = schema["properties"].as_object() {
        let fields = properties.iter().map(|(name, field)| (name.clone(), nullable(field))).collect();
        strict.insert("properties".to_owned(), Value::Object(fields));
        strict.insert("additionalProperties".to_owned(), json!(false));
    } else if let Some(values) = schema.get("additionalProperties") {
        strict.insert("additionalProperties".to_owned(), self::strict(values));
    }
    Value::Object(strict)
}
