//! The generated files match the charts and the CRD.

use registry_tests::charts::{documents, generated, helm, read};

use super::{of_kind, only};

#[test]
#[ignore = "needs Helm: tests/kube/tools"]
fn generated_files_are_up_to_date() {
    let helm = helm();
    let drifted: Vec<String> = generated::generated(&helm)
        .into_iter()
        .filter(|(path, text)| read(path) != *text)
        .map(|(path, _)| path)
        .collect();
    assert!(drifted.is_empty(), "run manifests/render, then review and commit the changes: {drifted:?}");
}

#[test]
fn install_yaml_starts_with_the_namespace_and_omits_helm() {
    let text = read("manifests/install.yaml");
    let objects = documents(&text);
    assert_eq!(objects[0]["kind"], "Namespace");
    assert_eq!(objects[0]["metadata"]["name"], "registry-system");
    assert_eq!(only(&objects, "Deployment")["metadata"]["namespace"], "registry-system");
    assert!(of_kind(&objects, "Pod").is_empty() && of_kind(&objects, "RegistryCluster").is_empty());
    assert!(!text.contains("Helm"), "no object claims to be managed by Helm");
    // A Helm release that later adopts the CRDs must keep them too.
    let crds = of_kind(&objects, "CustomResourceDefinition");
    let kept = crds.iter().filter(|crd| crd["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep");
    assert_eq!(kept.count(), 2);
}

#[test]
fn each_sample_is_one_cluster_without_a_namespace() {
    for sample in ["minimal", "secure", "production", "development"] {
        let objects = documents(&read(&format!("manifests/samples/{sample}.yaml")));
        let [cluster] = &objects[..] else { panic!("{sample}: {objects:?}") };
        assert_eq!(cluster["kind"], "RegistryCluster");
        assert!(cluster["metadata"]["namespace"].is_null());
    }
    let minimal = documents(&read("manifests/samples/minimal.yaml"));
    assert!(minimal[0]["spec"]["replicas"].is_null(), "replicas is left to kubectl scale");
}
