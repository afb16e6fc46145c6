//! Arbitrary user IDs and IP families. Set `IP_FAMILIES` to run the test cluster with IPv6.

use std::time::Instant;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Service;
use serde_json::json;

use crate::charts::upgrade_operator;
use crate::support::command::succeed;
use crate::support::fixture::{Turn, on_kubernetes};
use crate::support::objects::SETTLE_TIMEOUT;
use crate::support::pods::client;
use crate::support::wait::until;

/// An ID from the kind of range that OpenShift assigns to a namespace.
const UID: i64 = 1_000_680_000;

/// Makes the API server list the group by which the operator detects OpenShift.
const OPENSHIFT_GROUP: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: markers.security.openshift.io}
spec:
  group: security.openshift.io
  scope: Cluster
  names: {plural: markers, kind: Marker}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
";

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn operator_and_members_run_with_arbitrary_user_ids() {
    on_kubernetes("uid", Turn::Alone, async |kube| {
        succeed("kubectl", &["apply", "-f", "-"], OPENSHIFT_GROUP).await;
        kube.scale_operator(0).await;
        upgrade_operator(&[&format!("--set=podSecurityContext.runAsUser={UID}")]).await;
        kube.apply("unassigned", &json!({"replicas": 1})).await;
        let sets = kube.api::<StatefulSet>();
        let set = json!(until("the StatefulSet", SETTLE_TIMEOUT, || sets.get("unassigned")).await);
        succeed("kubectl", &["delete", "-f", "-"], OPENSHIFT_GROUP).await;
        let context = &set["spec"]["template"]["spec"]["securityContext"];
        assert_eq!(context["runAsNonRoot"], true);
        for id in ["runAsUser", "runAsGroup", "fsGroup"] {
            assert!(context[id].is_null(), "{context}");
        }
        kube.delete_cluster("unassigned").await;

        // No admission plugin assigns IDs here, so the spec sets those that OpenShift would.
        let ids = json!({"runAsUser": UID, "fsGroup": UID});
        kube.apply("orders", &json!({"podTemplate": {"securityContext": ids}})).await;
        kube.wait_until_settled("orders", 3, "bootstrap with an arbitrary UID", Instant::now()).await;
        assert_eq!(json!(kube.pod("orders-0").await)["spec"]["securityContext"]["runAsUser"], UID);
        kube.start_workload("orders").await.finish_without_errors().await;

        kube.scale_operator(0).await;
        upgrade_operator(&[]).await;
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn client_service_serves_every_ip_family() {
    on_kubernetes("families", Turn::Shared, async |kube| {
        kube.apply("orders", &json!({"service": {"ipFamilyPolicy": "PreferDualStack"}})).await;
        kube.wait_until_settled("orders", 3, "bootstrap with PreferDualStack", Instant::now()).await;
        let families = kube.pod("orders-0").await.status.unwrap().pod_ips.unwrap().len();
        let addresses = kube.api::<Service>().get("orders").await.unwrap().spec.unwrap().cluster_ips.unwrap();
        println!("Service addresses: {addresses:?}");
        assert_eq!(addresses.len(), families);
        for address in addresses {
            let api = client(&address);
            assert_eq!(until(&address, SETTLE_TIMEOUT, || api.status(false)).await.members.len(), 3);
        }
        kube.start_workload("orders").await.finish_without_errors().await;
    })
    .await;
}
