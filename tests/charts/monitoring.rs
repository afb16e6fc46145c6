//! The optional monitoring resources of the cluster chart.

use registry_tests::charts::{documents, helm, read};
use serde_json::{Value, json};

use super::{CLUSTER, only};

#[test]
#[ignore = "needs Helm: tests/kube/tools"]
fn monitoring_is_opt_in() {
    // The key is missing after `helm upgrade --reuse-values` from the first release.
    for values in ["", "monitoring: null"] {
        let kinds: Value = helm().objects(CLUSTER, values).iter().map(|it| it["kind"].clone()).collect();
        assert_eq!(kinds, json!(["RegistryCluster", "Pod"]));
    }
}

#[test]
#[ignore = "needs Helm: tests/kube/tools"]
fn chart_ships_the_tested_files_for_the_job_of_its_pod_monitor() {
    let on = json!({ "enabled": true });
    let values = json!({ "name": "orders", "monitoring": { "podMonitor": on, "prometheusRule": on, "dashboard": on } });
    let objects = helm().objects(CLUSTER, &values.to_string());
    assert_eq!(only(&objects, "RegistryCluster")["spec"], json!({}));
    let job = &only(&objects, "PodMonitor")["spec"]["podMetricsEndpoints"][0]["relabelings"][0];
    assert_eq!([&job["targetLabel"], &job["replacement"]], ["job", "here/orders"]);

    let alerts = read("charts/registry-cluster/files/alerts.yaml")
        .replace(r#"job="registry""#, r#"job="here/orders""#)
        .replace("{severity:", "{namespace: here, severity:");
    assert_eq!(only(&objects, "PrometheusRule")["spec"], documents(&alerts)[0]);
    let dashboard = only(&objects, "ConfigMap");
    assert_eq!(dashboard["metadata"]["labels"]["grafana_dashboard"], "1");
    assert_eq!(
        dashboard["data"]["service-registry.json"],
        read("charts/registry-cluster/files/dashboard.json")
    );
}

#[test]
#[ignore = "needs Helm: tests/kube/tools"]
fn alerts_can_be_labelled_linked_and_disabled() {
    let values = "monitoring: {prometheusRule: {enabled: true, labels: {release: a}, alertLabels: {team: b}, \
        disabled: [RegistryNoQuorum], runbookURL: 'https://example.org/runbooks.md'}}";
    let objects = helm().objects(CLUSTER, values);
    let resource = only(&objects, "PrometheusRule");
    assert_eq!(resource["metadata"]["labels"]["release"], "a");
    let first = &resource["spec"]["groups"][0]["rules"][0];
    assert_eq!(first["labels"], json!({ "namespace": "here", "severity": "critical", "team": "b" }));
    assert_eq!(first["annotations"]["runbook_url"], "https://example.org/runbooks.md#registrydown");
    let misspelled = values.replace("NoQuorum", "Quorum");
    assert!(helm().render_error(CLUSTER, &misspelled).contains("no alert is named RegistryQuorum"));
}
