//! Inspects and controls the pods of a RegistryCluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::{DeleteParams, ListParams, LogParams};
use tokio::time::sleep;

use super::command::{Output, run};
use super::fixture::Kube;
use super::objects::SETTLE_TIMEOUT;

impl Kube {
    /// A typed API for one kind of object in the test's namespace.
    pub fn api<K>(&self) -> Api<K>
    where
        K: kube::Resource<Scope = k8s_openapi::NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        Api::namespaced(self.client.clone(), &self.namespace)
    }

    /// The data pods of a cluster, sorted by name.
    pub async fn pods(&self, cluster: &str) -> Vec<Pod> {
        let selector = ListParams::default().labels(&format!("registry.dev/cluster={cluster}"));
        let mut pods = self.api::<Pod>().list(&selector).await.expect("a list of pods").items;
        pods.sort_by(|one, other| one.metadata.name.cmp(&other.metadata.name));
        pods
    }

    /// The pod of this name, which must exist.
    pub async fn pod(&self, name: &str) -> Pod {
        self.api::<Pod>().get(name).await.unwrap_or_else(|error| panic!("pod {name}: {error}"))
    }

    /// The name, UID and restart count of each data pod. The result changes when a pod is replaced or
    /// restarts.
    pub async fn pod_runs(&self, cluster: &str) -> Vec<(String, String, i32)> {
        let restarts = |pod: &Pod| {
            let containers = pod.status.as_ref().and_then(|status| status.container_statuses.as_ref());
            containers.into_iter().flatten().map(|container| container.restart_count).sum()
        };
        let pods = self.pods(cluster).await;
        pods.iter().map(|pod| (name(pod).to_owned(), uid(pod).to_owned(), restarts(pod))).collect()
    }

    /// Waits until each pod in `before` has been replaced. Returns the names in the order of replacement.
    pub async fn wait_until_replaced(&self, cluster: &str, before: &[(String, String, i32)]) -> Vec<String> {
        let mut pending: BTreeMap<&str, &str> =
            before.iter().map(|(name, uid, _)| (name.as_str(), uid.as_str())).collect();
        let mut order = Vec::new();
        let started = Instant::now();
        while !pending.is_empty() {
            let status = self.status(cluster).await;
            assert!(started.elapsed() < SETTLE_TIMEOUT, "not yet recreated: {pending:?}; {status:?}");
            for pod in self.pods(cluster).await {
                if pending.get(name(&pod)).is_some_and(|old| *old != uid(&pod)) {
                    pending.remove(name(&pod));
                    order.push(name(&pod).to_owned());
                }
            }
            sleep(Duration::from_millis(500)).await;
        }
        order
    }

    /// Deletes a pod with its normal grace period.
    pub async fn delete_pod(&self, name: &str) {
        self.api::<Pod>().delete(name, &DeleteParams::default()).await.expect("the pod exists");
    }

    /// Runs a command in the `registry` container of a pod.
    pub async fn exec(&self, pod: &str, command: &[&str]) -> Output {
        let mut args = vec!["exec", "--namespace", &self.namespace, pod, "--container", "registry", "--"];
        args.extend(command);
        run("kubectl", &args, "").await
    }

    /// The log of the `registry` container of a pod.
    pub async fn logs(&self, pod: &str) -> String {
        let container = LogParams { container: Some("registry".to_owned()), ..LogParams::default() };
        self.api::<Pod>().logs(pod, &container).await.expect("the pod has a log")
    }
}

/// Whether the pod is Ready and not terminating.
pub fn is_ready(pod: &Pod) -> bool {
    let conditions = pod.status.as_ref().and_then(|status| status.conditions.as_ref());
    let ready = conditions.is_some_and(|all| all.iter().any(|c| c.type_ == "Ready" && c.status == "True"));
    ready && pod.metadata.deletion_timestamp.is_none()
}

/// A client for the registry port of a pod or Service IP address.
pub fn client(ip: &str) -> registry_tests::api::Api {
    registry_tests::api::Api::new(&SocketAddr::new(ip.parse().expect("an IP address"), 8080).to_string())
}

/// The pod's name.
pub fn name(pod: &Pod) -> &str {
    pod.metadata.name.as_deref().expect("every pod has a name")
}

/// The pod's current IP address.
pub fn address(pod: &Pod) -> Option<&str> {
    pod.status.as_ref()?.pod_ip.as_deref()
}

/// The node that the pod is scheduled on.
pub fn node(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.node_name.as_deref()
}

/// The UID, which distinguishes a pod from a replacement of the same name.
pub fn uid(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().expect("every pod has a UID")
}
