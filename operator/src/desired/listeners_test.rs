//! Rendering of the optional listeners and the health check policy.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};

use super::platform_test::{pod, render, server_config};
use crate::crd::RegistryClusterSpec;

fn rules(spec: Value, direction: &str) -> Vec<Value> {
    json!(render(spec).network_policy)["spec"][direction].as_array().unwrap().clone()
}

#[test]
fn settings_reach_the_server() {
    let config = server_config(json!({
        "consul": { "enabled": true, "datacenter": "eu-1", "idScope": "Cluster" },
        "dns": { "enabled": true, "zone": "SD.example.org.", "ttlSeconds": 3600 },
        "console": { "enabled": true, "allowedHosts": ["a.example.org", "B.example.org."] },
        "checks": { "consulHideAfterSeconds": 1, "consulRemoveAfterSeconds": 2_592_000 },
    }));
    let addresses = [config.consul.listen, config.dns.listen, config.console.listen].map(Option::unwrap);
    assert_eq!(addresses, ["[::]:8500", "[::]:8600", "[::]:8700"]);
    assert_eq!(config.consul.datacenter, "eu-1");
    assert_eq!(config.consul.id_scope, registry::config::IdScope::Cluster);
    assert_eq!(config.dns.zone, "sd.example.org");
    assert_eq!(config.dns.ttl, Duration::from_secs(3600));
    assert_eq!(config.console.allowed_hosts, ["a.example.org", "b.example.org"]);
    assert_eq!(config.checks.consul_hide_after, Duration::from_secs(1));
    assert_eq!(config.checks.consul_remove_after, Duration::from_secs(2_592_000));
}

#[test]
fn settings_of_disabled_listeners_leave_the_pod_unchanged() {
    let spec = json!({
        "consul": { "datacenter": "eu", "idScope": "Cluster" },
        "dns": { "zone": "example.org", "ttlSeconds": 0 },
        "console": { "allowedHosts": ["example.org"] },
        "sync": { "enabled": true },
    });
    assert_eq!(pod(&render(spec)), pod(&render(json!({}))));
}

#[test]
fn listeners_admit_clients_and_the_cluster_resolver() {
    let on = json!({ "enabled": true });
    let mut spec = json!({ "consul": on, "dns": on, "console": on });
    let dns_ports = json!([{ "port": 8600, "protocol": "UDP" }, { "port": 8600, "protocol": "TCP" }]);
    assert_eq!(rules(spec.clone(), "ingress")[4], json!({ "ports": dns_ports }));

    spec["networkPolicy"] = json!({ "clientNamespaces": { "team": "shop" } });
    let clients = json!({ "namespaceSelector": { "matchLabels": { "team": "shop" } } });
    let named =
        |name| json!({ "namespaceSelector": { "matchLabels": { "kubernetes.io/metadata.name": name } } });
    let expected = [
        json!({ "from": [clients], "ports": [{ "port": 8500, "protocol": "TCP" }] }),
        json!({ "from": [clients, named("kube-system"), named("openshift-dns")], "ports": dns_ports }),
        json!({ "from": [clients], "ports": [{ "port": 8700, "protocol": "TCP" }] }),
    ];
    assert_eq!(rules(spec, "ingress")[3..], expected);
}

#[test]
fn sync_admits_the_operator_to_the_client_port() {
    for enabled in [false, true] {
        let rule = rules(json!({ "sync": { "enabled": enabled } }), "ingress").remove(1);
        assert_eq!(rule.to_string().contains("registry-operator"), enabled);
    }
}

#[test]
fn probe_egress_matches_the_networks_of_the_server() {
    for spec in [
        json!({ "consul": { "enabled": true } }),
        json!({ "checks": { "allowedNetworks": ["private", "192.0.2.7"] } }),
        json!({ "checks": { "allowedNetworks": ["192.0.2.7/24", "2001:DB8::/32"] } }),
    ] {
        let rule = rules(spec.clone(), "egress").remove(2);
        let peers = rule["to"].as_array().unwrap().iter();
        let blocks: BTreeSet<_> =
            peers.filter_map(|it| Some(it["ipBlock"]["cidr"].as_str()?.to_owned())).collect();
        assert_eq!(
            blocks,
            server_config(spec).checks.allowed_networks.iter().map(|it| it.trunc().to_string()).collect()
        );
    }
    let none = json!({ "consul": { "enabled": true }, "checks": { "allowedNetworks": ["none"] } });
    assert_eq!(rules(none.clone(), "egress").len(), 2);
    assert!(server_config(none).checks.allowed_networks.is_empty());
}

#[test]
fn invalid_networks_stop_reconciliation() {
    let mut spec = RegistryClusterSpec::default();
    spec.checks.allowed_networks = vec!["fd00:::/8".into()];
    assert!(spec.violation().unwrap().contains(r#""fd00:::/8" is not a CIDR"#));
}
