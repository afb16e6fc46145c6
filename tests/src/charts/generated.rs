//! Files generated from the charts: the values schema of registry-cluster, the manifests and the values
//! tables.

use super::{Helm, Render, chart_directory, read, spec_schema, table, values_schema};

/// Examples of the chart registry-cluster that become samples.
const SAMPLES: [&str; 4] = ["minimal", "secure", "production", "development"];

const INSTALL_HEADER: &str = "\
# The CRDs and the operator, in the namespace registry-system:
#   kubectl apply -f manifests/install.yaml
# The image is never pulled: load it onto every node first (docs/kubernetes/install.md).
# Generated from charts/registry-operator by manifests/render. Do not edit.
---
apiVersion: v1
kind: Namespace
metadata:
  name: registry-system
  labels:
    pod-security.kubernetes.io/enforce: restricted
    pod-security.kubernetes.io/warn: restricted
";

/// Returns each generated file as its path from the repository root and its expected content.
pub fn generated(helm: &Helm) -> Vec<(String, String)> {
    let schema = values_schema::of_cluster(&spec_schema());
    let mut files = vec![("charts/registry-cluster/values.schema.json".to_owned(), schema)];
    files.push(("manifests/install.yaml".to_owned(), install(helm)));
    for sample in SAMPLES {
        files.push((format!("manifests/samples/{sample}.yaml"), self::sample(helm, sample)));
    }
    for chart in ["registry-operator", "registry-cluster"] {
        let readme = format!("charts/{chart}/README.md");
        let values = read(&format!("charts/{chart}/values.yaml"));
        let text = table::replace(&read(&readme), &table::of_values(&values));
        files.push((readme, text));
    }
    files
}

fn install(helm: &Helm) -> String {
    let render = Render { namespace: "registry-system", skip_tests: true, ..Render::default() };
    let text = helm.render(&chart_directory("registry-operator"), &render).unwrap_or_else(|e| panic!("{e}"));
    format!("{INSTALL_HEADER}{}", without_helm(&text))
}

/// Renders an example and keeps its leading comment. Omits the namespace, so that `kubectl -n` can set it.
fn sample(helm: &Helm, name: &str) -> String {
    let values = read(&format!("charts/registry-cluster/examples/{name}.yaml"));
    let comment: Vec<&str> = values.lines().take_while(|line| line.starts_with('#')).collect();
    let render = Render { values: &values, skip_tests: true, ..Render::default() };
    let text = helm.render(&chart_directory("registry-cluster"), &render).unwrap_or_else(|e| panic!("{e}"));
    let text = without_helm(&text).replace("  namespace: default\n", "");
    format!("{}\n{}", comment.join("\n"), text.trim_start_matches("---\n"))
}

/// Removes the comments and labels that mark rendered objects as managed by Helm.
fn without_helm(text: &str) -> String {
    // Helm 4 ends each document with a blank line; Helm 3 does not.
    let text = text.replace("\n\n---\n", "\n---\n");
    let markers = ["# Source: ", "helm.sh/chart: ", "app.kubernetes.io/managed-by: Helm"];
    let kept =
        text.lines().filter(|line| !markers.iter().any(|marker| line.trim_start().starts_with(marker)));
    kept.flat_map(|line| [line, "\n"]).collect()
}
