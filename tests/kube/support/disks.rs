//! Listing and deleting the members' volumes.

use std::time::Instant;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{DeleteParams, ListParams};
use serde_json::Value;

use super::fixture::Kube;
use super::objects::{SETTLE_TIMEOUT, member};
use super::pods::uid;
use super::wait::until;

impl Kube {
    /// The UIDs of all PVCs in the namespace, ordered by name. A recreated PVC has a new UID.
    pub async fn disks(&self) -> Vec<String> {
        let claims = self.api::<PersistentVolumeClaim>().list(&ListParams::default()).await.expect("a list");
        claims.items.into_iter().filter_map(|claim| claim.metadata.uid).collect()
    }

    /// Deletes a member's PVC and pod, as a user would after a disk failure. Waits until the member has
    /// rejoined with a higher Raft ID than in the status `before`, and returns the converged status.
    pub async fn lose_disk(&self, cluster: &str, pod: &str, before: &Value) -> Value {
        let old = uid(&self.pod(pod).await).to_owned();
        let started = Instant::now();
        let claims = self.api::<PersistentVolumeClaim>();
        claims.delete(&format!("data-{pod}"), &DeleteParams::default()).await.expect("the claim exists");
        self.api::<Pod>().delete(pod, &DeleteParams::default()).await.expect("the pod exists");
        until(&format!("{pod} to be recreated"), SETTLE_TIMEOUT, || async {
            let pods = self.pods(cluster).await;
            let successor = pods.iter().find(|candidate| candidate.metadata.name.as_deref() == Some(pod));
            if successor.is_some_and(|candidate| uid(candidate) != old) {
                Ok(())
            } else {
                Err(self.status(cluster).await)
            }
        })
        .await;
        let old_id = member(before, pod)["raftID"].as_i64().expect("an id");
        let status = until(&format!("{pod} to be a member with a new id"), SETTLE_TIMEOUT, || async {
            let status = self.status(cluster).await.expect("the cluster exists");
            let id = member(&status, pod)["raftID"].as_i64();
            if id.is_some_and(|id| id > old_id) { Ok(status) } else { Err(status.to_string()) }
        })
        .await;
        println!("{pod}: raft id {old_id}, then {}", member(&status, pod)["raftID"]);
        let members = before["members"].as_array().expect("members").len();
        self.wait_until_settled(cluster, members, &format!("repair of the disk of {pod}"), started).await
    }
}
