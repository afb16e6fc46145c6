//! Applies and reads RegistryClusters as plain JSON, the way users do.

use std::time::{Duration, Instant};

use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube::{Api, Error};
use serde_json::{Value, json};

use super::command::kubectl;
use super::fixture::Kube;
use super::pods::is_ready;
use super::wait::{until, until_true};

/// The field manager of the tests.
pub const MANAGER: &str = "registry-tests";

/// Timeout for a change of a whole cluster on a busy machine.
pub const SETTLE_TIMEOUT: Duration = Duration::from_secs(300);

impl Kube {
    /// The RegistryClusters of the namespace.
    pub fn clusters(&self) -> Api<DynamicObject> {
        let kind = GroupVersionKind::gvk("registry.dev", "v1alpha1", "RegistryCluster");
        let resource = ApiResource::from_gvk_with_plural(&kind, "registryclusters");
        Api::namespaced_with(self.client.clone(), &self.namespace, &resource)
    }

    /// Creates or updates a cluster with this `spec` by server-side apply.
    pub async fn try_apply(&self, name: &str, spec: &Value) -> Result<DynamicObject, Error> {
        let object = json!({
            "apiVersion": "registry.dev/v1alpha1",
            "kind": "RegistryCluster",
            "metadata": {"name": name},
            "spec": spec,
        });
        self.clusters().patch(name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(object)).await
    }

    /// Like [`Self::try_apply`], but asserts success.
    pub async fn apply(&self, name: &str, spec: &Value) -> DynamicObject {
        self.try_apply(name, spec).await.unwrap_or_else(|error| panic!("{name} is not accepted: {error}"))
    }

    /// Applies a merge patch to a cluster.
    pub async fn patch(&self, name: &str, patch: &Value) -> DynamicObject {
        self.clusters()
            .patch(name, &PatchParams::default(), &Patch::Merge(patch))
            .await
            .unwrap_or_else(|error| panic!("{name} cannot be changed: {error}"))
    }

    /// The `status` of a cluster, or null if it has none yet.
    pub async fn status(&self, name: &str) -> Result<Value, Error> {
        Ok(self.clusters().get(name).await?.data["status"].clone())
    }

    /// Waits until a condition has this status for the current generation. Returns the time that took.
    pub async fn wait_for_condition(
        &self,
        name: &str,
        kind: &str,
        status: &str,
        limit: Duration,
    ) -> Duration {
        let started = Instant::now();
        until(&format!("{name} to have {kind}={status}"), limit, || async {
            let object = self.clusters().get(name).await.map_err(|error| error.to_string())?;
            let condition = condition(&object.data["status"], kind);
            let is_current = condition["observedGeneration"].as_i64() >= object.metadata.generation;
            let holds = is_current && condition["status"] == status;
            if holds { Ok(()) } else { Err(object.data["status"].to_string()) }
        })
        .await;
        started.elapsed()
    }

    /// Waits until the cluster has exactly `members` healthy voters and is neither progressing nor degraded.
    /// Prints the time since `started` and returns the status.
    pub async fn wait_until_settled(
        &self,
        name: &str,
        members: usize,
        what: &str,
        started: Instant,
    ) -> Value {
        let status = until(&format!("{name} to settle with {members} members"), SETTLE_TIMEOUT, || async {
            let object = self.clusters().get(name).await.map_err(|error| error.to_string())?;
            let status = &object.data["status"];
            let voters = status["members"].as_array().is_some_and(|all| {
                let healthy = |member: &&Value| member["role"] == "Voter" && member["healthy"] == true;
                all.len() == members && all.iter().filter(healthy).count() == members
            });
            let is_settled =
                [("Available", "QuorumHealthy"), ("Progressing", "Idle"), ("Degraded", "AsExpected")]
                    .iter()
                    .all(|(kind, reason)| {
                        let condition = condition(status, kind);
                        let is_current =
                            condition["observedGeneration"].as_i64() >= object.metadata.generation;
                        is_current && condition["reason"] == *reason
                    });
            let pods = self.pods(name).await;
            let ready = pods.len() == members && pods.iter().all(is_ready);
            if voters && is_settled && ready { Ok(status.clone()) } else { Err(status.to_string()) }
        })
        .await;
        println!("TIME {what}: {:.1} s", started.elapsed().as_secs_f64());
        status
    }

    /// Creates a cluster with small volumes, waits until it has converged, and returns its status.
    pub async fn bootstrap(&self, name: &str, members: usize) -> Value {
        let started = Instant::now();
        self.apply(name, &json!({"replicas": members, "storage": {"size": "1Gi"}})).await;
        self.wait_until_settled(name, members, &format!("bootstrap of {members}"), started).await
    }

    /// Deletes a cluster with kubectl and waits until its pods are gone.
    pub async fn delete_cluster(&self, name: &str) {
        let started = Instant::now();
        let args = ["delete", "rcl", name, "--wait", "--timeout=120s", "--namespace", &self.namespace];
        kubectl(&args).await;
        until_true("the pods to be deleted", SETTLE_TIMEOUT, || async { self.pods(name).await.is_empty() })
            .await;
        println!("TIME deletion of {name}: {:.1} s", started.elapsed().as_secs_f64());
    }

    /// Waits until a condition has this reason, and returns the condition.
    pub async fn wait_for_reason(&self, name: &str, kind: &str, reason: &str, limit: Duration) -> Value {
        until(&format!("{name} to have {kind} with reason {reason}"), limit, || async {
            let status = self.status(name).await.map_err(|error| error.to_string())?;
            let condition = condition(&status, kind);
            if condition["reason"] == reason { Ok(condition) } else { Err(status.to_string()) }
        })
        .await
    }
}

/// The condition of this type, or null.
pub fn condition(status: &Value, kind: &str) -> Value {
    let conditions = status["conditions"].as_array();
    conditions
        .and_then(|all| all.iter().find(|condition| condition["type"] == kind))
        .cloned()
        .unwrap_or_default()
}

/// A member's entry in the status, or null.
pub fn member(status: &Value, name: &str) -> Value {
    let members = status["members"].as_array();
    members.and_then(|all| all.iter().find(|member| member["name"] == name)).cloned().unwrap_or_default()
}

/// The name of a follower's pod, according to the status.
pub fn follower(status: &Value) -> &str {
    let members = status["members"].as_array().into_iter().flatten();
    let mut names = members.filter_map(|member| member["name"].as_str());
    names.find(|name| *name != leader(status)).expect("a cluster of more than one has a follower")
}

/// The name of the leader's pod, according to the status.
pub fn leader(status: &Value) -> &str {
    status["leader"].as_str().expect("a converged cluster has a leader")
}
