//! The notes that Helm prints after an installation. `helm template` omits them, so the tests render them as
//! an object.

use std::path::Path;

use registry_tests::charts::{Helm, Render, chart_directory, documents, helm};

use super::{CLUSTER, OPERATOR, only};

const AS_OBJECT: &str = "kind: Notes\ntext: {{ tpl (.Files.Get \"notes.txt\") . | quote }}\n";

pub fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("a directory");
    for entry in std::fs::read_dir(from).expect("the chart exists").map(|entry| entry.expect("an entry")) {
        if entry.path().is_dir() {
            copy(&entry.path(), &to.join(entry.file_name()));
        } else {
            std::fs::copy(entry.path(), to.join(entry.file_name())).expect("a copy");
        }
    }
}

fn notes(helm: &Helm, chart: &str, values: &str) -> String {
    let dir = tempfile::tempdir().expect("a directory");
    let copied = dir.path().join(chart);
    copy(&chart_directory(chart), &copied);
    std::fs::rename(copied.join("templates/NOTES.txt"), copied.join("notes.txt")).expect("the notes");
    std::fs::write(copied.join("templates/notes.yaml"), AS_OBJECT).expect("a template");
    let render = Render { values, namespace: "here", ..Render::default() };
    let text = helm.render(&copied, &render).unwrap_or_else(|error| panic!("{error}"));
    only(&documents(&text), "Notes")["text"].as_str().expect("text").to_owned()
}

#[test]
#[ignore = "needs Helm: tests/kube/tools"]
fn operator_notes_explain_crd_adoption() {
    let helm = helm();
    let text = notes(&helm, OPERATOR, "");
    for part in ["--take-ownership", "install.yaml", "helm test registry-operator -n here", "all namespaces"]
    {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(!text.contains("WARNING"), "{text}");
    let limited = notes(&helm, OPERATOR, "watchNamespaces: [a, b]\ncrds: {keep: false}");
    assert!(
        limited.contains("manages a, b") && limited.contains("DELETE every RegistryCluster"),
        "{limited}"
    );
    let without = notes(&helm, OPERATOR, "crds: {create: false}");
    assert!(without.contains("waits until the CRD") && !without.contains("--take-ownership"), "{without}");
}

#[test]
#[ignore = "needs Helm: tests/kube/tools"]
fn cluster_notes_show_the_address_and_first_commands() {
    let helm = helm();
    let text = notes(&helm, CLUSTER, "name: orders");
    for part in [
        "orders.here.svc:8080",
        "wait --for=condition=Ready rcl/orders",
        "scale rcl/orders",
        "registryctl status",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    let fixed = notes(&helm, CLUSTER, "replicas: 5");
    assert!(fixed.contains("sets replicas to 5") && !fixed.contains("kubectl -n here scale"), "{fixed}");
}

#[test]
#[ignore = "needs Helm: tests/kube/tools"]
fn coredns_stub_has_the_configured_zone_and_address() {
    let text = notes(&helm(), CLUSTER, "dns: {enabled: true, zone: SD.example.org., clusterIP: 10.96.0.53}");
    assert!(
        text.contains("sd.example.org:53 consul:53 {") && text.contains("forward . 10.96.0.53"),
        "{text}"
    );
    assert!(!notes(&helm(), CLUSTER, "dns: null").contains("Corefile"));
}
