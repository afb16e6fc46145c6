//! Controls and inspects the operator under test.

use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::{DeleteParams, ListParams};

use super::command::kubectl;
use super::fixture::Kube;
use super::wait::until;

/// The operator's namespace.
pub const SYSTEM: &str = "registry-system";
/// The name of the operator's Helm release and Deployment.
pub const RELEASE: &str = "registry-operator";
/// The user name of the operator's service account.
pub const ACCOUNT: &str = "system:serviceaccount:registry-system:registry-operator";

/// Patch that adds a volume for the crash point's marker file. The volume outlives the container but not the
/// pod.
const MARKER_VOLUME_PATCH: &str = r#"{"spec":{"template":{"spec":{
    "volumes":[{"name":"marker","emptyDir":{}}],
    "containers":[{"name":"operator","volumeMounts":[{"name":"marker","mountPath":"/marker"}]}]}}}}"#;

impl Kube {
    /// The operator's pods.
    pub async fn operator_pods(&self) -> Vec<Pod> {
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), SYSTEM);
        let selector = ListParams::default().labels("app.kubernetes.io/name=registry-operator");
        pods.list(&selector).await.expect("a list of pods").items
    }

    /// Deletes the operator's pod, which its Deployment then replaces.
    pub async fn delete_operator_pod(&self) {
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), SYSTEM);
        for pod in self.operator_pods().await {
            // The pod may already be terminating.
            let _ =
                pods.delete(pod.metadata.name.as_deref().unwrap_or_default(), &DeleteParams::default()).await;
        }
    }

    /// The total restart count of the operator's containers.
    pub async fn operator_restarts(&self) -> i32 {
        let pods = self.operator_pods().await;
        let containers = pods.iter().filter_map(|pod| pod.status.as_ref()?.container_statuses.as_ref());
        containers.flatten().map(|container| container.restart_count).sum()
    }

    /// Rolls out an operator that crashes once, as if by SIGKILL, right after this step.
    pub async fn crash_operator_after(&self, step: &str) {
        deployment(&["patch", &format!("deployment/{RELEASE}"), "--patch", MARKER_VOLUME_PATCH]).await;
        let at = format!("REGISTRY_OPERATOR_CRASH_AT={step}");
        // A different marker name for each step forces a new pod.
        let marker = format!("REGISTRY_OPERATOR_CRASH_MARKER=/marker/{step}");
        deployment(&["set", "env", &format!("deployment/{RELEASE}"), &at, &marker]).await;
        self.wait_for_operator_rollout().await;
    }

    /// Removes the crash point from the operator.
    pub async fn clear_operator_crash_point(&self) {
        let at = "REGISTRY_OPERATOR_CRASH_AT-";
        let marker = "REGISTRY_OPERATOR_CRASH_MARKER-";
        deployment(&["set", "env", &format!("deployment/{RELEASE}"), at, marker]).await;
        self.wait_for_operator_rollout().await;
    }

    /// Scales the operator's Deployment and waits for that number of pods.
    pub async fn scale_operator(&self, replicas: usize) {
        let wanted = format!("--replicas={replicas}");
        deployment(&["scale", &format!("deployment/{RELEASE}"), &wanted]).await;
        self.wait_for_operators(replicas).await;
    }

    async fn wait_for_operator_rollout(&self) {
        deployment(&["rollout", "status", &format!("deployment/{RELEASE}"), "--timeout=180s"]).await;
        self.wait_for_operators(1).await;
    }

    async fn wait_for_operators(&self, count: usize) {
        until(&format!("{count} operators"), Duration::from_secs(60), || async {
            let pods = self.operator_pods().await;
            if pods.len() == count { Ok(()) } else { Err(pods.len()) }
        })
        .await;
    }
}

/// Whether a line of the operator's log reports an error or a panic.
pub fn is_error(line: &str) -> bool {
    line.contains(r#""level":"ERROR""#) || line.contains("panicked at")
}

async fn deployment(args: &[&str]) {
    kubectl(&[args, &["--namespace", SYSTEM]].concat()).await;
}
