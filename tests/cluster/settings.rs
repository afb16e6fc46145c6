//! Cluster settings change online, at the same log index on all nodes (P/S1).

use std::process::{Command, Output};
use std::time::Duration;

use registry_proto::internal::{ClusterSettings, HistorySettings, QuotaSettings};
use registry_proto::v1::{self, MemberHealth, WatchKind};
use registry_tests::api::{duration, from_duration, reason, registration, retry_transient};
use registry_tests::binaries::binaries;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::wait;
use serde_json::json;
use tonic_types::StatusExt;

/// Registers without a TTL and returns the TTL that the registry chose.
async fn default_ttl_of(cluster: &Cluster, node: usize, port: u32) -> Duration {
    let request = registration("orders", "127.0.0.1", port);
    let response = cluster.api(node).register_with_retries(&request).await;
    from_duration(response.instance.unwrap().ttl.unwrap())
}

/// A registration that outlives the test.
fn permanent(service: &str, port: u32) -> v1::ServiceRegisterRequest {
    v1::ServiceRegisterRequest {
        ttl: Some(duration(Duration::ZERO)),
        ..registration(service, "127.0.0.1", port)
    }
}

async fn exceeded_quota(cluster: &Cluster, node: usize, service: &str, port: u32) -> String {
    let api = cluster.api(node);
    let rejected = retry_transient("a rejection", || api.register(permanent(service, port))).await;
    let status = rejected.unwrap_err();
    assert_eq!(reason(&status), "QUOTA_EXCEEDED", "{status:?}");
    status.get_details_error_info().unwrap().metadata["quota"].clone()
}

/// For each revision from 1 to `newest`, whether a watch can resume from it on this node.
async fn resumable(cluster: &Cluster, node: usize, epoch: u64, newest: u64) -> Vec<bool> {
    let mut found = Vec::new();
    for revision in 1..=newest {
        let request = v1::WatchRequest {
            service_name: "orders".into(),
            resume: Some(v1::Position { epoch, revision }),
            // A watch at the newest revision receives nothing but bookmarks.
            bookmark_interval: Some(duration(Duration::from_secs(1))),
            ..Default::default()
        };
        let mut stream = cluster.api(node).open_watch(&request).await;
        let message = tokio::time::timeout(wait::WAIT_TIMEOUT, stream.message()).await.unwrap();
        found.push(message.unwrap().unwrap().kind() != WatchKind::Compacted);
    }
    found
}

fn quotas(settings: &mut ClusterSettings) -> &mut QuotaSettings {
    settings.quotas.as_mut().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn ttl_and_quota_changes_apply_on_every_node() {
    let cluster = Cluster::start(Options::mostly_idle()).await;
    assert_eq!(default_ttl_of(&cluster, 0, 1).await, Duration::from_secs(15));
    cluster.change_settings(|settings| settings.default_ttl = Some(duration(Duration::from_secs(600)))).await;
    for node in 0..3 {
        let port = u32::try_from(node).unwrap() + 10;
        assert_eq!(default_ttl_of(&cluster, node, port).await, Duration::from_secs(600));
    }

    // One service has instances. Lowering any single quota makes every node reject the next registration.
    for (service, expected, lower) in [
        ("orders", "instances_per_service", lower_per_service as fn(&mut QuotaSettings)),
        ("more", "instances", |quotas| quotas.instances = 1),
        ("more", "services", |quotas| quotas.services = 1),
        ("more", "user_data_bytes", |quotas| quotas.user_data_bytes = 1),
    ] {
        let before = cluster.change_settings(|settings| lower(quotas(settings))).await;
        for node in 0..3 {
            let quota = exceeded_quota(&cluster, node, service, 99).await;
            assert!(quota.ends_with(expected), "{quota} for {expected}");
        }
        let raised = cluster
            .change_settings(|settings| {
                *quotas(settings) = QuotaSettings {
                    instances: 1_000,
                    services: 1_000,
                    instances_per_service: 1_000,
                    overrides: 1_000,
                    user_data_bytes: 1 << 20,
                };
            })
            .await;
        assert_eq!(raised.version, before.version + 1);
    }
    cluster.api(1).register_with_retries(&permanent("orders", 99)).await;
}

fn lower_per_service(quotas: &mut QuotaSettings) {
    quotas.instances_per_service = 1;
}

#[tokio::test(flavor = "multi_thread")]
async fn shorter_history_compacts_to_one_revision_on_all_nodes() {
    let cluster = Cluster::start(Options::mostly_idle()).await;
    for port in 1..=12 {
        cluster.api(0).register_with_retries(&permanent("orders", port)).await;
    }
    cluster
        .change_settings(|settings| {
            settings.history = Some(HistorySettings { max_events: 5, max_bytes: 1 << 20 });
        })
        .await;
    // The new limit takes effect with the next revision.
    let response = cluster.api(1).register_with_retries(&permanent("orders", 13)).await;
    let header = response.header.unwrap();
    let mut seen = Vec::new();
    for node in 0..3 {
        cluster.caught_up(node).await;
        seen.push(resumable(&cluster, node, header.epoch, header.revision).await);
    }
    assert_eq!(
        seen[0].iter().filter(|can| **can).count(),
        6,
        "five events and the newest revision: {seen:?}"
    );
    assert!(seen.iter().all(|of_node| *of_node == seen[0]), "{seen:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_survive_restarts_and_reach_a_node_by_snapshot() {
    let file = json!({ "log": { "segment_bytes": 4 << 20 }, "raft": {
        "election_timeout_min": 150, "election_timeout_max": 300, "heartbeat_interval": 50,
        "max_in_snapshot_log_to_keep": 0 } });
    let mut cluster = Cluster::start(Options { file, ..Options::mostly_idle() }).await;
    let stopped = cluster.followers().await[0];
    cluster.nodes[stopped].kill();
    let changed = cluster
        .change_settings(|settings| settings.default_ttl = Some(duration(Duration::from_secs(77))))
        .await;
    for port in 1..=20 {
        let node = (stopped + 1) % 3;
        cluster.api(node).register_with_retries(&permanent("orders", port)).await;
    }
    // Purge the logs, so that the stopped node can catch up only by snapshot.
    for node in (0..3).filter(|node| *node != stopped) {
        let admin = cluster.admin(node);
        retry_transient("a snapshot", || admin.snapshot()).await.unwrap();
        wait::until_true("the log to be purged", wait::WAIT_TIMEOUT, || async {
            admin.status().await.is_ok_and(|status| status.raft.unwrap().purged.is_some())
        })
        .await;
    }
    cluster.start_node(stopped);
    cluster.ready().await;
    assert_eq!(cluster.admin(stopped).settings().await.unwrap(), changed);
    let snapshot = cluster.admin(stopped).status().await.unwrap().raft.unwrap().snapshot;
    assert!(snapshot.is_some(), "the node caught up by snapshot");

    cluster.kill_all();
    cluster.start_all();
    cluster.ready().await;
    for node in 0..3 {
        assert_eq!(cluster.admin(node).settings().await.unwrap(), changed);
        assert_eq!(default_ttl_of(&cluster, node, 100).await, Duration::from_secs(77));
        // The file, which has the defaults, applies only at bootstrap. Nodes log that it differs from the
        // cluster's settings.
        let log = cluster.nodes[node].log_text();
        let warning =
            log.lines().rev().find(|line| line.contains("cluster_settings of the configuration differ"));
        assert!(warning.is_some_and(|line| line.contains("default_ttl")), "{warning:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_versions_and_invalid_fields_are_rejected() {
    let cluster = Cluster::start(Options::mostly_idle()).await;
    let current = || cluster.at_leader("a leader", |admin| async move { admin.settings().await });
    let update = |expected_version: u64, settings: ClusterSettings| {
        cluster.at_leader("the leader to update the settings", move |admin| async move {
            admin.update_settings(expected_version, settings).await
        })
    };
    let read = current().await.unwrap();
    let with =
        |seconds| ClusterSettings { default_ttl: Some(duration(Duration::from_secs(seconds))), ..read };
    let (one, other) = tokio::join!(update(read.version, with(20)), update(read.version, with(30)));
    // Find the winner from the stored settings. If the winner's response is lost, its retry is rejected too.
    let applied = wait::until("one update to be applied", wait::WAIT_TIMEOUT, || async {
        let now = current().await.unwrap();
        let is_applied = [with(20), with(30)].iter().any(|wanted| wanted.default_ttl == now.default_ttl);
        if is_applied { Ok(now) } else { Err(now) }
    })
    .await;
    for outcome in [one, other] {
        match outcome {
            Ok(won) => assert_eq!(won, applied, "exactly one update wins"),
            Err(rejected) => assert_eq!(reason(&rejected), "SETTINGS_CHANGED", "{rejected:?}"),
        }
    }
    let late = update(read.version, with(40)).await.unwrap_err();
    assert_eq!(reason(&late), "SETTINGS_CHANGED", "the version is stale: {late:?}");
    // Writing identical settings, as after a lost response, changes nothing.
    assert_eq!(update(applied.version, applied).await.unwrap(), applied);

    let mut bad = ClusterSettings { voters_target: 4, membership_owner: 9, ..applied };
    bad.default_ttl = Some(duration(Duration::from_millis(999)));
    bad.promote_after = Some(duration(Duration::from_secs(3_601)));
    bad.guard.as_mut().unwrap().percent = 101;
    bad.history.as_mut().unwrap().max_events = 0;
    quotas(&mut bad).services = 0;
    let status = update(applied.version, bad).await.unwrap_err();
    assert_eq!(reason(&status), "INVALID_FIELD");
    let named: Vec<String> = status
        .get_details_bad_request()
        .unwrap()
        .field_violations
        .into_iter()
        .map(|violation| violation.field)
        .collect();
    for field in [
        "default_ttl",
        "guard.percent",
        "promote_after",
        "history.max_events",
        "quotas.services",
        "membership_owner",
        "voters_target",
    ] {
        assert!(named.contains(&format!("settings.{field}")), "{field} is not in {named:?}");
    }
    assert_eq!(
        update(applied.version, applied).await.unwrap(),
        applied,
        "the invalid update changed nothing"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn registryctl_sets_dead_member_after_through_a_follower() {
    let mut cluster = Cluster::start(Options::mostly_idle()).await;
    let follower = cluster.followers().await[0];
    let endpoint = cluster.nodes[follower].endpoint();
    // Retry failures that are not caused by the request: a stalled disk can leave the cluster without a
    // leader.
    let ctl = async |arguments: &[&str]| -> Output {
        wait::until("a response", wait::WAIT_TIMEOUT, || async {
            let mut command = Command::new(&binaries().registryctl);
            command.env_remove("REGISTRY_ADMIN_TOKEN_FILE");
            command.args(["--endpoints", &endpoint, "--no-color"]).args(arguments);
            let output = command.output().unwrap();
            if matches!(output.status.code(), Some(0 | 2)) { Ok(output) } else { Err(output) }
        })
        .await
    };
    let text = |output: &Output| String::from_utf8_lossy(&output.stdout).into_owned();
    let set = ctl(&["settings", "set", "dead_member_after=1s", "promote_after=1s"]).await;
    assert!(set.status.success(), "{set:?}");
    assert_eq!(
        text(&set),
        "SETTING            BEFORE  AFTER\n\
         dead_member_after  1min    1s\n\
         promote_after      10s     1s\n"
    );
    let bad = ctl(&["settings", "set", "quotas.services=0", "history.events=0"]).await;
    assert_eq!(bad.status.code(), Some(2), "{bad:?}");
    let stderr = String::from_utf8_lossy(&bad.stderr).into_owned();
    assert!(stderr.contains("quotas.services") && stderr.contains("history."), "{stderr}");
    let list = ctl(&["member", "list", "-o", "name"]).await;
    assert_eq!(text(&list), "registry-node-1\nregistry-node-2\nregistry-node-3\n", "{list:?}");

    let killed = cluster.followers().await[1];
    cluster.nodes[killed].kill();
    let name = cluster.nodes[killed].name.clone();
    wait::until("the killed member to be dead at every node", wait::WAIT_TIMEOUT, || async {
        for node in (0..3).filter(|node| *node != killed) {
            let status = cluster.api(node).status(false).await.map_err(|status| status.to_string())?;
            let member = status.members.iter().find(|member| member.node_id == name);
            if member.is_none_or(|member| member.health() != MemberHealth::Dead) {
                return Err(format!("{member:?}"));
            }
        }
        Ok(())
    })
    .await;
}
