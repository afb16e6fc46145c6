//! Renders the Helm charts and generates the files derived from them.

pub mod argocd;
pub mod generated;
mod table;
mod values_schema;

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

/// The oldest Kubernetes version that the charts accept, with a vendor suffix as managed clusters report it.
const KUBERNETES: &str = "1.30.0-eks-1";

/// The repository root.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ is in the workspace").to_owned()
}

/// The Helm named by `REGISTRY_TEST_HELM`, or `helm` on the PATH.
pub fn helm() -> Helm {
    Helm(std::env::var_os("REGISTRY_TEST_HELM").unwrap_or_else(|| "helm".into()).into())
}

/// A Helm executable.
#[derive(Debug)]
pub struct Helm(PathBuf);

/// Options of `helm template`.
#[derive(Debug, Default)]
pub struct Render<'a> {
    /// The release name. Defaults to the chart name if empty.
    pub release: &'a str,
    /// The namespace. Defaults to `default` if empty.
    pub namespace: &'a str,
    /// Values as YAML.
    pub values: &'a str,
    /// Omits the pods of `helm test`.
    pub skip_tests: bool,
}

impl Helm {
    /// Runs `helm template` on a chart directory. Returns Helm's error output on failure.
    pub fn render(&self, chart: &Path, render: &Render<'_>) -> Result<String, String> {
        let values = tempfile::NamedTempFile::new().expect("a file for the values");
        std::fs::write(values.path(), render.values).expect("values are written");
        let chart_name = chart.file_name().expect("a directory").to_string_lossy();
        let release = if render.release.is_empty() { &*chart_name } else { render.release };
        let mut helm = Command::new(&self.0);
        helm.args(["template", release]).arg(chart).arg("--values").arg(values.path());
        helm.args(["--kube-version", KUBERNETES]);
        if !render.namespace.is_empty() {
            helm.args(["--namespace", render.namespace]);
        }
        if render.skip_tests {
            helm.arg("--skip-tests");
        }
        let output = helm.output().expect("Helm is required; add the output of tests/kube/tools to PATH");
        if output.status.success() {
            Ok(String::from_utf8(output.stdout).expect("helm prints text"))
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    }

    /// Renders a chart of this repository and returns its objects in order.
    pub fn objects(&self, chart: &str, values: &str) -> Vec<Value> {
        let render = Render { values, namespace: "here", ..Render::default() };
        let text = self.render(&chart_directory(chart), &render).unwrap_or_else(|error| panic!("{error}"));
        documents(&text)
    }

    /// Returns Helm's error message for invalid values. Panics if the chart accepts them.
    pub fn render_error(&self, chart: &str, values: &str) -> String {
        let render = Render { values, ..Render::default() };
        match self.render(&chart_directory(chart), &render) {
            Ok(_) => panic!("{chart} accepts {values}"),
            Err(message) => message,
        }
    }
}

/// The directory of a chart.
pub fn chart_directory(chart: &str) -> PathBuf {
    root().join("charts").join(chart)
}

/// Reads a file, given its path from the repository root.
pub fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Parses the non-empty documents of a YAML stream.
pub fn documents(text: &str) -> Vec<Value> {
    let all: Vec<Value> = serde_saphyr::from_multiple(text).unwrap_or_else(|error| panic!("{error}\n{text}"));
    all.into_iter().filter(|document| !document.is_null()).collect()
}

/// The schema of `spec` in the CRD, as `crdgen` wrote it.
pub fn spec_schema() -> Value {
    let crd = documents(&read(CRD)).remove(0);
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"].clone()
}

/// The CRD in the chart of the operator, written by `crdgen`.
pub const CRD: &str = "charts/registry-operator/files/registryclusters.registry.dev.yaml";
