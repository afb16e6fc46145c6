//! Runs the client program `tests/examples/kube_workload.rs` in a pod of another namespace.

use std::net::SocketAddr;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::Api;
use kube::api::{DeleteParams, PostParams};
use registry_tests::timing::assert_within;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::command::succeed;
use super::fixture::{Kube, TEST_LABEL};
use super::wait::until;

/// Timeout for the workload's startup and reports. The final report waits for calls in flight and for the
/// watch.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A running workload pod.
pub struct Workload {
    namespaces: Api<Namespace>,
    namespace: String,
    address: SocketAddr,
}

impl Kube {
    /// Starts the workload against a cluster's client Service, and waits until its first writes are
    /// acknowledged. Call it at most once per test.
    pub async fn start_workload(&self, cluster: &str) -> Workload {
        self.start_named_workload(cluster, "orders", |_| ()).await
    }

    /// Like [`Self::start_workload`], on a node that the test will not break.
    pub async fn start_workload_on(&self, cluster: &str, node: &str) -> Workload {
        self.start_named_workload(cluster, "orders", |spec| spec["nodeName"] = json!(node)).await
    }

    /// Starts the workload with TLS, a ServiceAccount token and a policy for the namespace `default`.
    pub async fn start_tls_workload(&self, cluster: &str) -> Workload {
        let here = &self.namespace;
        let policy = json!({
            "apiVersion": "registry.dev/v1alpha1",
            "kind": "RegistryPolicy",
            "metadata": {"name": "workload"},
            "spec": {
                "clusterRef": {"name": cluster},
                "subjects": [format!("serviceaccount:{here}-secure/default")],
                "rules": [{"verbs": ["read", "register"], "namespace": "default"}],
            },
        });
        succeed("kubectl", &["apply", "-n", here, "-f", "-"], &policy.to_string()).await;
        succeed("kubectl", &["wait", "-n", here, "--for=condition=Ready", "rpol/workload"], "").await;
        self.start_named_workload(cluster, "secure", |spec| {
            spec["volumes"] = json!([{"name": "registry", "projected": {"sources": [
                {"configMap": {"name": format!("{cluster}.{here}.ca")}},
                {"serviceAccountToken": {"audience": format!("{cluster}.{here}.svc"), "path": "token"}},
            ]}}]);
            spec["containers"][0]["volumeMounts"] = json!([{"name": "registry", "mountPath": "/registry"}]);
            spec["containers"][0]["env"] = json!([
                {"name": "REGISTRY_CA_FILE", "value": "/registry/ca.crt"},
                {"name": "REGISTRY_TOKEN_FILE", "value": "/registry/token"},
            ]);
        })
        .await
    }

    /// Starts the workload for `service`, which must be unique in the test, after `edit` has changed the pod
    /// spec.
    pub async fn start_named_workload(
        &self,
        cluster: &str,
        service: &str,
        edit: impl FnOnce(&mut Value),
    ) -> Workload {
        let namespace = format!("{}-{service}", self.namespace);
        let namespaces: Api<Namespace> = Api::all(self.client.clone());
        let metadata = json!({"name": namespace, "labels": {TEST_LABEL: ""}});
        let object = serde_json::from_value(json!({"metadata": metadata})).expect("a namespace");
        namespaces.create(&PostParams::default(), &object).await.expect("a new namespace");
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), &namespace);
        let endpoint = format!("{cluster}.{}.svc:8080", self.namespace);
        let (params, manifest) = (PostParams::default(), pod(&endpoint, service, edit));
        // Pods are rejected until the namespace has its default service account.
        until("the workload pod to be admitted", TIMEOUT, || pods.create(&params, &manifest)).await;
        let ip = until("the workload to have an address", TIMEOUT, || async {
            let pod = pods.get("workload").await.map_err(|error| error.to_string())?;
            pod.status.and_then(|status| status.pod_ip).ok_or("none yet".to_owned())
        })
        .await;
        let address = SocketAddr::new(ip.parse().expect("an IP address"), 7000);
        let workload = Workload { namespaces, namespace, address };
        until("the workload's first writes", TIMEOUT, || async {
            let report = workload.request("/").await?;
            if report["acknowledged"].as_u64() > Some(20) { Ok(()) } else { Err(report.to_string()) }
        })
        .await;
        workload
    }
}

impl Workload {
    /// The workload's current report.
    pub async fn progress(&self) -> Value {
        self.request("/").await.expect("the workload responds")
    }

    /// Waits until `more` further writes have been acknowledged.
    pub async fn wait_for_writes(&self, more: u64, limit: Duration) {
        let count = self.progress().await["acknowledged"].as_u64().expect("a number");
        until(&format!("{more} more writes"), limit, || async {
            let report = self.request("/").await?;
            if report["acknowledged"].as_u64() >= Some(count + more) {
                Ok(())
            } else {
                Err(report.to_string())
            }
        })
        .await;
    }

    /// Like [`Self::finish_without_errors`], and also asserts that writes never paused for longer than `pause`.
    pub async fn finish_within(self, pause: Duration) {
        let report = self.finish_without_errors().await;
        let longest = report["longestPauseMillis"].as_u64().expect("a number");
        assert_within("longest pause of the writes", Duration::from_millis(longest), pause);
    }

    /// Stops the workload and returns its report. Asserts that no acknowledged write was lost or missed by
    /// the watch, no live lease expired, and no call failed despite the client's retries.
    pub async fn finish_without_errors(self) -> Value {
        let report = self.finish().await;
        for list in ["failedWrites", "lostWrites", "unwatchedWrites", "failedLookups"] {
            assert_eq!(report[list], json!([]), "{list}: {report}");
        }
        for counter in ["missingLeases", "expiredLeases", "reregistered"] {
            assert_eq!(report[counter], 0, "{counter}: {report}");
        }
        assert!(report["watchEnded"].is_null(), "{report}");
        assert!(report["acknowledged"].as_u64() > Some(0), "{report}");
        report
    }

    /// Stops the workload and returns its report without checking it.
    async fn finish(self) -> Value {
        let report = self.request("/finish").await.expect("the workload responds");
        println!("workload: {report}");
        self.namespaces
            .delete(&self.namespace, &DeleteParams::default())
            .await
            .expect("the namespace exists");
        report
    }

    async fn request(&self, path: &str) -> Result<Value, String> {
        let exchange = async {
            let mut stream = TcpStream::connect(&self.address).await?;
            stream.write_all(format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes()).await?;
            let mut response = String::new();
            stream.read_to_string(&mut response).await?;
            Ok::<_, std::io::Error>(response)
        };
        let response = tokio::time::timeout(TIMEOUT, exchange).await.map_err(|_| "no response".to_owned())?;
        let response = response.map_err(|error| error.to_string())?;
        let body = response.split_once("\r\n\r\n").ok_or("no body")?.1;
        serde_json::from_str(body).map_err(|error| format!("{error}: {body}"))
    }
}

fn pod(endpoint: &str, service: &str, edit: impl FnOnce(&mut Value)) -> Pod {
    let mut pod = json!({
        "metadata": {"name": "workload"},
        "spec": {
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
            "containers": [{
                "name": "workload",
                "image": "registry.dev/kube-workload:test",
                "imagePullPolicy": "Never",
                "command": ["/bin/kube_workload", endpoint, service],
            }],
        },
    });
    edit(&mut pod["spec"]);
    serde_json::from_value(pod).expect("a pod")
}
