//! Conditions report interference by other objects for as long as it lasts.

use std::time::Instant;

use serde_json::json;

use crate::support::command::kubectl;
use crate::support::fixture::{Turn, on_kubernetes};
use crate::support::objects::SETTLE_TIMEOUT;

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn quota_and_foreign_budget_are_reported_until_removed() {
    on_kubernetes("reasons", Turn::Shared, async |kube| {
        let here = ["--namespace", kube.namespace.as_str()];
        // Create the quota first, because it rejects nothing until its controller has computed the usage.
        kubectl(&[&["create", "quota", "one-pod", "--hard=pods=1"], &here[..]].concat()).await;
        kube.bootstrap("orders", 1).await;

        let started = Instant::now();
        let budget = ["create", "pdb", "all", "--selector=registry.dev/cluster=orders", "--min-available=1"];
        kubectl(&[&budget[..], &here].concat()).await;
        kube.patch("orders", &json!({"spec": {"replicas": 3}})).await;
        let rejected = kube.wait_for_reason("orders", "Progressing", "FailedCreate", SETTLE_TIMEOUT).await;
        assert!(rejected["message"].to_string().contains("exceeded quota: one-pod"), "{rejected}");
        let foreign =
            kube.wait_for_reason("orders", "Degraded", "ForeignDisruptionBudget", SETTLE_TIMEOUT).await;
        assert!(foreign["message"].to_string().contains("disruption budget all "), "{foreign}");
        println!(
            "TIME quota and foreign budget until they are reported: {:.1} s",
            started.elapsed().as_secs_f64()
        );

        let started = Instant::now();
        kubectl(&[&["delete", "quota/one-pod", "pdb/all"], &here[..]].concat()).await;
        kube.wait_until_settled("orders", 3, "quota and budget removed until scaled to 3", started).await;
    })
    .await;
}
