//! Smoke test of what all other tests rely on: the image runs in the cluster and resolves its DNS names.

use std::time::Duration;

use crate::support::command::{kubectl, succeed};
use crate::support::fixture::{Kube, Turn, on_kubernetes};
use crate::support::wait::until_true;

/// A pod of the registry image that satisfies Pod Security `restricted`, calls ADDRESS once and exits.
const POD: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: NAME}
spec:
  restartPolicy: Never
  securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
  containers:
  - name: registry
    image: registry.dev/registry:test
    imagePullPolicy: Never
    command: [/bin/registryctl, --timeout=3s, --endpoints=ADDRESS, services]
    securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
"#;

/// Runs the pod until it fails, and returns its log.
async fn run_client_pod(kube: &Kube, name: &str, address: &str) -> String {
    let pod = POD.replace("NAME", name).replace("ADDRESS", address);
    succeed("kubectl", &["apply", "--namespace", &kube.namespace, "-f", "-"], &pod).await;
    until_true("the pod to exit", Duration::from_secs(60), || async {
        let phase = ["get", "pod", name, "--namespace", &kube.namespace, "-o", "jsonpath={.status.phase}"];
        kubectl(&phase).await == "Failed"
    })
    .await;
    kube.logs(name).await
}

/// The image has no `nsswitch.conf`, so the C library's defaults must be enough to resolve names.
#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn image_runs_as_non_root_and_resolves_names() {
    on_kubernetes("smoke", Turn::Shared, async |kube| {
        let present = run_client_pod(kube, "present", "kubernetes.default.svc:443").await;
        let absent = run_client_pod(kube, "absent", "absent.default.svc:443").await;
        println!("present: {present}absent: {absent}");
        let unknown = "failed to lookup address";
        assert!(absent.contains(unknown) && !present.contains(unknown), "{present}{absent}");
    })
    .await;
}
