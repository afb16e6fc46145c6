//! Bodies, URLs and filters of the Consul API. They have many lines, because the mutator works on lines.

use serde_json::json;

use super::Seed;

pub(super) fn bodies() -> Vec<Seed> {
    let service = json!({
        "ID": "web 1/a", "Name": "web", "Address": "10.0.0.7", "Port": 80, "Tags": ["b", "", "b"],
        "Meta": { "env": "prod" }, "Weights": { "Passing": 3, "Warning": 1 }, "Connect": null,
        "tagged_addresses": { "grpc": { "address": "grpc://10.0.0.7:90", "port": 90 } },
    });
    let checks = json!({
        "name": "api",
        "check": { "ttl": "1m30.5s", "status": "passing", "deregister_critical_service_after": "1h" },
        "checks": [
            { "HTTP": "https://u:p@[::1]:81/up?a=1", "Interval": "10s", "Header": { "A": ["1"] } },
            { "TCP": "10.0.0.7:80", "Interval": 2_000_000_000, "FailuresBeforeCritical": 3 },
            { "GRPC": "localhost:90/a.B", "GRPCUseTLS": true, "Interval": "5s", "Timeout": "1500µs" },
        ],
    });
    let check = json!({ "Name": "free disk", "ID": "disk", "ServiceID": "web", "TTL": "30s" });
    let report = json!({ "Status": "warning", "Output": "slow" });
    [("service", service), ("checks", checks), ("check", check), ("report", report)]
        .map(|(name, body)| (name.into(), format!("{body:#}\n").into()))
        .into()
}

pub(super) fn urls() -> Vec<Seed> {
    lines(&[
        ("health", "/v1/health/service/web passing=1 tag=a index=7 wait=1m30.5s dc=dc1 max_stale=20ms"),
        ("state", "/v1/health/state/any consistent filter=Status+%3D%3D+passing ns=shop"),
        ("node", "/v1/catalog/node/ip-10-0-0-7 stale= filter=a+in+Tags"),
        ("maintenance", "/v1/agent/service/maintenance/web%201/a enable=True reason=x token=t"),
        ("prometheus", "/prometheus/sd service=web state=up namespace=default"),
    ])
}

pub(super) fn filters() -> Vec<Seed> {
    lines(&[
        ("tags", "a in Service.Tags and not Service.Tags contains `c`"),
        ("meta", r#"Service.Meta["env"]=="\u00e4\"" or Service.Meta.v is not empty"#),
        ("nested", "not ( Service.Port!=80 or ( Checks.Status==passing and Node.Address!=10.0.0.1 ) )"),
    ])
}

fn lines(seeds: &[(&str, &str)]) -> Vec<Seed> {
    seeds.iter().map(|(name, words)| ((*name).into(), (words.replace(' ', "\n") + "\n").into())).collect()
}
