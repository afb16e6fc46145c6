//! Requirements of Flux, OpenShift and service meshes, and the rule for the default image.

use registry_tests::charts::{Render, chart_directory, documents, helm, read};

use super::notes::copy;
use super::{CLUSTER, OPERATOR, only, pods};

#[test]
#[ignore = "needs Helm: tests/kube/tools"]
fn versions_with_build_metadata_give_valid_labels() {
    // The long versions are truncated at a letter or at a dot.
    let long = "a.".repeat(40);
    for metadata in ["0a1b2c3d4e5f".to_owned(), format!("{long}a"), format!("a{long}a")] {
        for chart in [OPERATOR, CLUSTER] {
            let directory = tempfile::tempdir().unwrap();
            let copied = directory.path().join(chart);
            copy(&chart_directory(chart), &copied);
            let mut manifest = documents(&read(&format!("charts/{chart}/Chart.yaml"))).remove(0);
            for field in ["version", "appVersion"] {
                manifest[field] = format!("0.1.0+{metadata}").into();
            }
            std::fs::write(copied.join("Chart.yaml"), manifest.to_string()).unwrap();

            for object in documents(&helm().render(&copied, &Render::default()).unwrap()) {
                for value in object["metadata"]["labels"].as_object().unwrap().values() {
                    let value = value.as_str().unwrap();
                    assert!(value.len() <= 63 && value.ends_with(char::is_alphanumeric), "{value}");
                    assert!(value.chars().all(|c| c.is_alphanumeric() || "-_.".contains(c)), "{value}");
                }
            }
        }
    }
}

#[test]
#[ignore = "needs Helm: tests/kube/tools"]
fn default_image_is_never_pulled() {
    let cases = [
        (OPERATOR, "", Some("Never")),
        (OPERATOR, "image: {tag: latest}", Some("Never")),
        (OPERATOR, "image: {pullPolicy: Always}", Some("Always")),
        (OPERATOR, "image: {repository: registry.dev.example/registry}", Some("IfNotPresent")),
        (CLUSTER, "", Some("Never")),
        (CLUSTER, "image: registry.dev/registry:1\nimagePullPolicy: IfNotPresent", Some("Never")),
        (CLUSTER, "image: registry.dev/registry:1\nimagePullPolicy: Always", Some("Always")),
        (CLUSTER, "imagePullPolicy: Always", Some("Never")),
        (CLUSTER, "image: images.example/registry:1", None),
    ];
    for (chart, values, policy) in cases {
        for pod in pods(&helm().objects(chart, values)) {
            assert_eq!(pod["containers"][0]["imagePullPolicy"].as_str(), policy, "{chart}: {values}");
        }
    }
}

#[test]
#[ignore = "needs Helm: tests/kube/tools"]
fn user_id_is_configurable() {
    let cases = [
        (OPERATOR, "podSecurityContext: {runAsUser: 1000680000}"),
        (CLUSTER, "podTemplate: {securityContext: {runAsUser: 1000680000}}"),
    ];
    for (chart, values) in cases {
        for pod in pods(&helm().objects(chart, values)) {
            assert_eq!(pod["securityContext"]["runAsUser"], 1_000_680_000);
            assert_eq!(pod["securityContext"]["runAsNonRoot"], true);
        }
    }
}

#[test]
#[ignore = "needs Helm: tests/kube/tools"]
fn test_pods_join_a_mesh_only_with_their_cluster() {
    let meshed =
        "podTemplate: {labels: {sidecar.istio.io/inject: 'true'}, annotations: {linkerd.io/inject: enabled}}";
    let cases = [
        (OPERATOR, "", "false", "disabled"),
        (CLUSTER, "", "false", "disabled"),
        (CLUSTER, meshed, "true", "enabled"),
    ];
    for (chart, values, istio, linkerd) in cases {
        let objects = helm().objects(chart, values);
        let metadata = &only(&objects, "Pod")["metadata"];
        assert_eq!(metadata["labels"]["sidecar.istio.io/inject"], istio);
        assert_eq!(metadata["annotations"]["linkerd.io/inject"], linkerd);
    }
}
