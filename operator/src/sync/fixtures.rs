//! Objects for the sync tests, in the namespace `shop`.

use serde_json::{Value, json};

use super::binding::{Annotated, Binding};
use super::slice::SERVICE_NAME;

pub(super) fn service(name: &str, annotations: Value) -> Value {
    json!({
        "metadata": { "name": name, "namespace": "shop", "uid": format!("uid-{name}"), "annotations": annotations },
        "spec": {
            "ipFamilies": ["IPv4", "IPv6"],
            "ports": [{ "name": "http", "port": 80 }, { "name": "admin", "port": 90 }],
        },
    })
}

pub(super) fn parse(service: Value) -> Option<Annotated> {
    Annotated::parse(&serde_json::from_value(service).unwrap())
}

pub(super) fn binding(annotations: Value) -> Binding {
    parse(service("web", annotations)).unwrap().binding.unwrap()
}

/// A slice of the Service `web`. Each pod has a number and the conditions ready and terminating.
pub(super) fn slice(name: &str, pods: &[(u8, bool, bool)]) -> Value {
    let endpoints = pods.iter().map(|(pod, ready, terminating)| {
        json!({
            "addresses": [format!("10.0.0.{pod}")],
            "conditions": { "ready": ready, "terminating": terminating },
            "targetRef": { "kind": "Pod", "name": format!("web-{pod}"), "uid": format!("pod-{pod}") },
            "zone": "east",
        })
    });
    json!({
        "metadata": { "name": name, "namespace": "shop", "labels": { SERVICE_NAME: "web" } },
        "addressType": "IPv4",
        "ports": [{ "name": "admin", "port": 9090 }, { "name": "http", "port": 8080 }],
        "endpoints": endpoints.collect::<Value>(),
    })
}
