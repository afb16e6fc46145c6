//! Bootstrap by the operator's Initialize call: only once, only with the listed nodes, and only on empty
//! disks (P/N3).

use std::time::Duration;

use registry_proto::internal::{InitializeResponse, MembershipOwner};
use registry_tests::api::{reason, registration};
use registry_tests::cluster::{Cluster, Options};
use registry_tests::node::CRASH_POINT;
use registry_tests::wait;
use serde_json::json;
use tonic::Status;
use tonic_types::StatusExt;

const ID: &str = "3b1f0e4e-54a5-4d46-8a0c-6d8a6ad0c001";
const OTHER: &str = "3b1f0e4e-54a5-4d46-8a0c-6d8a6ad0c002";

/// Readiness message of the bootstrap node until Initialize is called.
const AWAITING_INITIALIZE: &str = "waiting for the operator to bootstrap the cluster";

fn options() -> Options {
    Options { settings: json!({ "membership_owner": "operator" }), ..Options::mostly_idle() }
}

/// Calls Initialize on the bootstrap node.
async fn initialize(cluster: &Cluster, cluster_id: &str) -> Result<InitializeResponse, Status> {
    cluster.admin(0).initialize(cluster.bootstrap_request(cluster_id), wait::WAIT_TIMEOUT).await
}

/// Asserts that Initialize is rejected because cluster `known` exists or is being bootstrapped.
async fn assert_already_initialized(cluster: &Cluster, cluster_id: &str, known: &str) -> Status {
    let status = initialize(cluster, cluster_id).await.unwrap_err();
    assert_eq!(reason(&status), "ALREADY_INITIALIZED", "{status:?}");
    assert_eq!(status.get_details_error_info().unwrap().metadata["cluster_id"], known);
    status
}

fn voters(response: &InitializeResponse) -> Vec<u64> {
    let membership = response.membership.as_ref().and_then(|view| view.membership.as_ref()).unwrap();
    assert_eq!(membership.configs.len(), 1, "{response:?}");
    membership.configs[0].raft_ids.clone()
}

async fn is_empty(cluster: &Cluster, index: usize) -> bool {
    cluster.admin(index).status().await.unwrap().identity.unwrap().cluster_id.is_empty()
}

#[tokio::test(flavor = "multi_thread")]
async fn initialize_is_idempotent() {
    let mut cluster = Cluster::prepare(options()).await;
    cluster.start_node(0);
    cluster.start_node(1);
    cluster.nodes[0].wait_until_unready_with("waiting for registry-node-3").await;
    // Invalid requests change nothing.
    let request = cluster.bootstrap_request(ID);
    let timeout = Duration::from_secs(1);
    let wrong_node = cluster.admin(1).initialize(request.clone(), timeout).await.unwrap_err();
    assert_eq!(reason(&wrong_node), "TARGET_MISMATCH", "{wrong_node:?}");
    let mut short = request.clone();
    short.members.pop();
    let short = cluster.admin(0).initialize(short, timeout).await.unwrap_err();
    assert_eq!(reason(&short), "CONFIG_MISMATCH", "{short:?}");
    let no_uuid = cluster.admin(0).initialize(cluster.bootstrap_request("mine"), timeout).await.unwrap_err();
    assert_eq!(reason(&no_uuid), "INVALID_FIELD", "{no_uuid:?}");

    cluster.start_node(2);
    cluster.nodes[0].wait_until_unready_with(AWAITING_INITIALIZE).await;
    for index in 1..3 {
        cluster.nodes[index]
            .wait_until_unready_with("waiting for registry-node-1 to bootstrap the cluster")
            .await;
        assert!(is_empty(&cluster, index).await, "no node joins before Initialize");
    }
    let (one, other) = tokio::join!(initialize(&cluster, ID), initialize(&cluster, ID));
    let (one, other) = (one.unwrap(), other.unwrap());
    assert_eq!([one.cluster_id.as_str(), other.cluster_id.as_str()], [ID, ID]);
    cluster.ready().await;

    let again = initialize(&cluster, ID).await.unwrap();
    assert_eq!((again.cluster_id.as_str(), again.already, voters(&again)), (ID, true, vec![1, 2, 3]));
    assert!(initialize(&cluster, "").await.unwrap().already, "an empty ID matches any cluster");
    assert_already_initialized(&cluster, OTHER, ID).await;
    let settings = cluster.admin(1).settings().await.unwrap();
    assert_eq!(settings.membership_owner(), MembershipOwner::Operator);

    cluster.api(0).register_with_retries(&registration("orders", "127.0.0.1", 1)).await;
    cluster.kill_all();
    cluster.start_all();
    cluster.ready().await;
    let again = initialize(&cluster, ID).await.unwrap();
    assert_eq!((again.already, voters(&again)), (true, vec![1, 2, 3]));
    assert_already_initialized(&cluster, OTHER, ID).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bootstrap_resumes_with_the_same_id_after_a_crash() {
    let mut cluster = Cluster::prepare(options()).await;
    for crash_point in ["places-offered", "founder-prepared", "initialized"] {
        cluster.nodes[0].set_env(CRASH_POINT, crash_point);
        cluster.start_all();
        cluster.nodes[0].wait_until_unready_with(AWAITING_INITIALIZE).await;
        initialize(&cluster, ID).await.expect_err("the bootstrap node crashes");
        cluster.nodes[0].wait_for_crash_at(crash_point).await;
        cluster.start_node(0);
        wait::until_true("the bootstrap node to respond", wait::WAIT_TIMEOUT, || async {
            cluster.admin(0).status().await.is_ok()
        })
        .await;
        // Once the bootstrap node has stored its membership, the cluster ID is final.
        if crash_point != "places-offered" {
            assert_already_initialized(&cluster, OTHER, ID).await;
        }
        let response = initialize(&cluster, ID).await.unwrap();
        assert_eq!((response.cluster_id.as_str(), voters(&response)), (ID, vec![1, 2, 3]), "{crash_point}");
        cluster.ready().await;
        for index in 0..3 {
            assert_eq!(cluster.api(index).status(true).await.unwrap().cluster_id, ID, "{crash_point}");
        }
        cluster.kill_all();
        cluster.nodes.iter().for_each(|node| std::fs::remove_dir_all(&node.data).unwrap());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bootstrap_is_rejected_while_any_node_has_data() {
    let mut cluster = Cluster::prepare(options()).await;
    cluster.start_all();
    cluster.nodes[0].wait_until_unready_with(AWAITING_INITIALIZE).await;
    initialize(&cluster, ID).await.unwrap();
    cluster.ready().await;
    cluster.kill_all();
    for emptied in [0, 2] {
        std::fs::remove_dir_all(&cluster.nodes[emptied].data).unwrap();
    }

    // While the node with data is down, its state is unknown, so bootstrap must wait.
    cluster.start_node(0);
    cluster.start_node(2);
    cluster.nodes[0].wait_until_unready_with("waiting for registry-node-2").await;
    let missing = cluster
        .admin(0)
        .initialize(cluster.bootstrap_request(OTHER), Duration::from_secs(2))
        .await
        .unwrap_err();
    assert_eq!(reason(&missing), "PEER_UNREACHABLE", "{missing:?}");
    assert!(missing.message().contains("waiting for registry-node-2"), "{missing:?}");
    cluster.start_node(1);
    wait::until("Initialize to be rejected", wait::WAIT_TIMEOUT, || async {
        match cluster.admin(0).initialize(cluster.bootstrap_request(OTHER), Duration::from_secs(2)).await {
            Err(status) if reason(&status) == "ALREADY_INITIALIZED" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    let status = assert_already_initialized(&cluster, OTHER, ID).await;
    assert_eq!(status.get_details_error_info().unwrap().metadata["node_id"], "registry-node-2");
    for emptied in [0, 2] {
        assert!(is_empty(&cluster, emptied).await, "a second cluster was bootstrapped");
    }

    // An administrator discards the old cluster. The rejected Initialize was withdrawn, so it must be called
    // again.
    cluster.nodes[1].kill();
    std::fs::remove_dir_all(&cluster.nodes[1].data).unwrap();
    cluster.start_node(1);
    cluster.nodes[0].wait_until_unready_with(AWAITING_INITIALIZE).await;
    assert_eq!(initialize(&cluster, OTHER).await.unwrap().cluster_id, OTHER);
    cluster.ready().await;
}
