//! What others do to a cluster is told by its conditions, as long as it lasts.

use std::time::Instant;

use serde_json::json;

use crate::support::command::kubectl;
use crate::support::objects::SETTLING;
use crate::support::stage::{Turn, on_kubernetes};

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn a_quota_and_a_foreign_budget_are_told_until_they_are_gone() {
    on_kubernetes("reasons", Turn::Shared, async |kube| {
        let here = ["--namespace", kube.namespace.as_str()];
        // Before the cluster: a new quota refuses nothing until its controller has counted.
        kubectl(&[&["create", "quota", "one-pod", "--hard=pods=1"], &here[..]].concat()).await;
        kube.bootstrap("orders", 1).await;

        let begun = Instant::now();
        let budget = ["create", "pdb", "all", "--selector=registry.dev/cluster=orders", "--min-available=1"];
        kubectl(&[&budget[..], &here].concat()).await;
        kube.patch("orders", &json!({"spec": {"replicas": 3}})).await;
        let refused = kube.wait_for_reason("orders", "Progressing", "FailedCreate", SETTLING).await;
        assert!(refused["message"].to_string().contains("exceeded quota: one-pod"), "{refused}");
        let foreign = kube.wait_for_reason("orders", "Degraded", "ForeignDisruptionBudget", SETTLING).await;
        assert!(foreign["message"].to_string().contains("disruption budget all "), "{foreign}");
        println!("TIME quota and foreign budget until they are told: {:.1} s", begun.elapsed().as_secs_f64());

        let begun = Instant::now();
        kubectl(&[&["delete", "quota/one-pod", "pdb/all"], &here[..]].concat()).await;
        kube.wait_until_settled("orders", 3, "the same gone until a scale from 1 to 3 is done", begun).await;
    })
    .await;
}
