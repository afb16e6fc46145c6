//! When the feature level may rise, and what happens to old binaries afterwards.

use registry_state::FEATURE_LEVEL;
use registry_tests::api::{reason, retry_transient};
use registry_tests::cluster::Cluster;
use registry_tests::wait::{self, WAIT_TIMEOUT};

use crate::support::Version::New;
use crate::support::*;

/// Asserts that finalization fails because of this node.
async fn assert_blocked_by(cluster: &Cluster, index: usize, expected: &str) {
    wait::until(expected, WAIT_TIMEOUT, || async {
        let status = cluster.admin(cluster.leader().await).finalize().await.expect_err("must not finalize");
        let matches = reason(&status) == expected && status.message().ends_with(&cluster.nodes[index].name);
        if matches { Ok(()) } else { Err(status) }
    })
    .await;
}

#[tokio::test]
async fn new_cluster_starts_at_the_highest_level() {
    let cluster = start(&[New; 3]).await;
    for node in &cluster.nodes {
        assert_eq!(node.api().status(true).await.unwrap().feature_level, FEATURE_LEVEL);
        wait_for_level(node, FEATURE_LEVEL).await;
    }
}

#[tokio::test]
#[ignore = "needs the released binaries: tests/upgrade/run"]
async fn old_or_offline_voter_blocks_the_upgrade() {
    let mut cluster = prepare(&[New, New, Version::first()]).await;
    cluster.nodes.iter_mut().for_each(|node| node.set_env(AUTO_FINALIZE, "true"));
    cluster.start_all();
    cluster.ready().await;
    // The error is the same whether an old node, another new node or the contacted node leads.
    for leader in [2, 1, 0] {
        make_leader(&cluster, leader).await;
        let api = cluster.api(0);
        let status =
            retry_transient("a response", || api.register(permanent(QUALIFIED_NAME, "a"))).await.unwrap_err();
        assert_eq!(reason(&status), "FEATURE_NOT_ENABLED", "{status}");
        assert!(status.message().contains("registry-node-3"), "{status}");
    }
    wait::until("the status to show each member's level", WAIT_TIMEOUT, || async {
        let status = cluster.api(1).status(false).await.unwrap();
        let levels: Vec<_> = status.members.iter().map(|member| member.supported_feature_level).collect();
        if status.feature_level == 1 && levels == [FEATURE_LEVEL, FEATURE_LEVEL, 1] {
            Ok(())
        } else {
            Err(status)
        }
    })
    .await;
    assert_blocked_by(&cluster, 2, "VERSION_UNSUPPORTED").await;
    cluster.nodes[2].kill();
    assert_blocked_by(&cluster, 2, "PEER_UNREACHABLE").await;
    launch(&mut cluster.nodes[2], New);
    for node in &cluster.nodes {
        wait_for_level(node, FEATURE_LEVEL).await;
    }
}

#[tokio::test]
#[ignore = "needs the released binaries: tests/upgrade/run"]
async fn rolled_back_learner_blocks_the_upgrade() {
    let mut cluster = start(&[Version::first()]).await;
    let learner = cluster.add_joiner();
    for index in [learner, 0] {
        launch(&mut cluster.nodes[index], New);
        cluster.ready().await;
    }
    launch(&mut cluster.nodes[learner], Version::first());
    assert_blocked_by(&cluster, learner, "VERSION_UNSUPPORTED").await;
}

#[tokio::test]
#[ignore = "needs the released binaries: tests/upgrade/run"]
async fn admitting_an_old_node_and_finalizing_exclude_each_other() {
    let mut cluster = start(&[Version::first()]).await;
    Version::first().ctl(&cluster, "settings set membership_owner=manual").await.unwrap();
    launch(&mut cluster.nodes[0], New);
    cluster.ready().await;
    let joiner = cluster.add_joiner();
    launch(&mut cluster.nodes[joiner], Version::first());
    cluster.nodes[joiner].wait_until_unready_with("waiting to be admitted").await;
    let admin = cluster.admin(0);
    match tokio::join!(admin.admit(cluster.admission(joiner)), admin.finalize()) {
        (Ok(_), Err(_)) => wait_for_level(&cluster.nodes[0], 1).await,
        (Err(status), Ok(_)) => assert_eq!(reason(&status), "VERSION_UNSUPPORTED"),
        results => panic!("exactly one must succeed: {results:?}"),
    }
}

#[tokio::test]
#[ignore = "needs the released binaries: tests/upgrade/run"]
async fn only_new_nodes_join_after_finalization() {
    let mut cluster = start(&[New]).await;
    for number in 0..30 {
        cluster.api(0).register_with_retries(&permanent(QUALIFIED_NAME, &format!("host-{number}"))).await;
    }
    cluster.admin(0).snapshot().await.unwrap();
    let joiner = cluster.add_joiner();
    launch(&mut cluster.nodes[joiner], Version::first());
    wait::until_true("the old node to log the refusal", WAIT_TIMEOUT, || async {
        cluster.nodes[joiner].log_text().contains("the cluster is at feature level")
    })
    .await;
    assert_eq!(cluster.members().await.len(), 1);
    launch(&mut cluster.nodes[joiner], New);
    wait_for_level(&cluster.nodes[joiner], FEATURE_LEVEL).await;
    assert_eq!(cluster.nodes[joiner].metric("registry_snapshots_installed_total").await, Some(1.0));
}

#[tokio::test]
#[ignore = "needs the released binaries: tests/upgrade/run"]
async fn member_rolled_back_during_the_raise_is_quarantined_and_recovers() {
    let mut cluster = start(&[New; 3]).await;
    cluster.nodes[2].kill();
    // The directory of a node that received the entry but was killed before it recorded the level.
    let path = cluster.nodes[2].data.join("identity.json");
    let mut identity = read_json(&path);
    identity["format"] = 1.into();
    std::fs::write(path, identity.to_string()).unwrap();
    launch(&mut cluster.nodes[2], Version::first());
    cluster.nodes[2].wait_until_unready_with("upgrade this node").await;
    cluster.api(0).register_with_retries(&permanent(QUALIFIED_NAME, "a")).await;
    launch(&mut cluster.nodes[2], New);
    wait_for_level(&cluster.nodes[2], FEATURE_LEVEL).await;
    assert_eq!(cluster.api(2).instances(QUALIFIED_NAME).await.len(), 1);
}
