//! Administrative commands.

use registry_proto::internal::{self as api, MemberPlace};

use crate::mock::Mock;
use crate::mock_admin::{MockAdmin, Script, member, status};
use crate::program::{free_port, registryctl};

fn voters() -> Vec<api::MemberStatus> {
    [(1, "a"), (2, "b"), (3, "c")].map(|(id, name)| member(id, name, MemberPlace::Voter)).to_vec()
}

fn settings() -> api::ClusterSettings {
    api::ClusterSettings {
        version: 7,
        default_ttl: Some(prost_types::Duration { seconds: 15, nanos: 0 }),
        membership_owner: api::MembershipOwner::Autopilot.into(),
        voters_target: 3,
        ..Default::default()
    }
}

#[tokio::test]
async fn settings_set_checks_the_version_and_shows_the_change() {
    let (admin, endpoint) = MockAdmin::start(Script { settings: settings(), ..Script::default() }).await;
    let mock = Mock::with_peers(&endpoint).await;
    let output =
        registryctl(mock.endpoint(), &["settings", "set", "default_ttl=90s", "voters_target=5"]).await;
    assert_eq!(output.code, 0, "{output:?}");
    assert_eq!(
        output.out,
        "SETTING        BEFORE  AFTER\n\
         default_ttl    15s     90s\n\
         voters_target  3       5\n"
    );
    assert_eq!(output.err, "version 8\n");
    assert_eq!(admin.calls(), ["update version 7"]);
    let output = registryctl(mock.endpoint(), &["settings", "get", "default_ttl", "guard"]).await;
    assert!(output.out.contains("default_ttl       90s\n"), "{output:?}");
    assert_eq!(output.out.lines().count(), 6, "{output:?}");

    let stale = ["settings", "set", "voters_target=3", "--expected-version", "7"];
    let output = registryctl(mock.endpoint(), &stale).await;
    assert_eq!(output.code, 5, "{output:?}");
    assert!(output.err.contains("version 8") && admin.calls().len() == 1, "{output:?}");
}

#[tokio::test]
async fn invalid_settings_are_all_reported_without_connecting() {
    let output =
        registryctl("127.0.0.1:1", &["settings", "set", "default_ttl=soon", "x=1", "voters_target=a"]);
    let output = output.await;
    assert_eq!(output.code, 2, "{output:?}");
    for word in ["default_ttl: \"soon\"", "x: no such setting", "voters_target: \"a\""] {
        assert!(output.err.contains(word), "{word} is not in {output:?}");
    }
    assert_eq!(output.err.lines().count(), 1, "{output:?}");
}

#[tokio::test]
async fn token_is_read_from_a_file_and_required_if_missing() {
    let script = Script { token: Some("secret".into()), settings: settings(), ..Script::default() };
    let (_admin, endpoint) = MockAdmin::start(script).await;
    let mock = Mock::with_peers(&endpoint).await;
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "secret\n").unwrap();
    let path = file.path().to_str().unwrap();
    let get = ["settings", "get", "-o", "json", "--admin-token-file", path];
    let output = registryctl(mock.endpoint(), &get).await;
    assert_eq!(output.code, 0, "{output:?}");
    let response: serde_json::Value = serde_json::from_str(&output.out).unwrap();
    assert_eq!(response["settings"]["defaultTtl"], "15s");

    let output = registryctl(mock.endpoint(), &["settings", "get"]).await;
    assert_eq!(output.code, 5, "{output:?}");
    assert!(output.err.contains("--admin-token-file") && output.err.contains("UNAUTHORIZED"), "{output:?}");
    let output = registryctl(mock.endpoint(), &["settings", "get", "--admin-token-file", "/nowhere"]).await;
    assert_eq!(output.code, 2, "{output:?}");
    assert!(!output.err.contains("secret"), "{output:?}");
}

#[tokio::test]
async fn follower_redirects_to_the_leader() {
    let (leader, leader_endpoint) = MockAdmin::start(Script {
        statuses: [status(voters())].into(),
        settings: settings(),
        ..Script::default()
    })
    .await;
    let follower = Script { follows: Some(leader_endpoint), settings: settings(), ..Script::default() };
    let (_follower, follower_endpoint) = MockAdmin::start(follower).await;
    let mock = Mock::with_peers(&follower_endpoint).await;
    let output = registryctl(mock.endpoint(), &["settings", "set", "voters_target=5"]).await;
    assert_eq!(output.code, 0, "{output:?}");
    assert_eq!(leader.calls(), ["update version 7"]);
}

#[tokio::test]
async fn unready_node_is_skipped_unless_it_is_the_last() {
    let out =
        || Script { statuses: [status(voters())].into(), reject: Some("NOT_READY"), ..Script::default() };
    let (_, quarantined) = MockAdmin::start(out()).await;
    let (leader, leader_endpoint) = MockAdmin::start(Script::default()).await;
    let mock = Mock::with_peers(&format!("{quarantined},{leader_endpoint}")).await;
    let output = registryctl(mock.endpoint(), &["member", "transfer-leader"]).await;
    assert_eq!(output.code, 0, "{output:?}");
    assert_eq!(leader.calls(), ["transfer 0"]);
    let alone = Mock::with_peers(&quarantined).await;
    let output = registryctl(alone.endpoint(), &["member", "transfer-leader"]).await;
    assert_eq!(output.code, 4, "{output:?}");
    assert!(output.err.contains("NOT_READY"), "{output:?}");
}

#[tokio::test]
async fn member_add_reports_progress_until_promotion() {
    let with = |fourth: api::MemberStatus| {
        let mut members = voters();
        members.push(member(5, "e", MemberPlace::Learner));
        members.push(fourth);
        status(members)
    };
    let learner = api::MemberStatus { lag_entries: Some(7), ..member(4, "d", MemberPlace::Learner) };
    let statuses = [
        status(voters()),
        with(member(4, "d", MemberPlace::Admitted)),
        with(learner),
        with(member(4, "d", MemberPlace::Voter)),
    ];
    let (admin, endpoint) = MockAdmin::start(Script { statuses: statuses.into(), ..Script::default() }).await;
    let mock = Mock::with_peers(&endpoint).await;
    let output = registryctl(mock.endpoint(), &["member", "add", "d", "127.0.0.1:9083"]).await;
    assert_eq!((output.code, output.out.as_str()), (0, "d (id 4) is a voter\n"), "{output:?}");
    assert_eq!(output.err, "d is admitted with id 4\nd is a learner, 7 entries behind\n");
    assert_eq!(admin.calls(), ["admit d 127.0.0.1:9083, seen 41"]);
}

#[tokio::test]
async fn member_add_timeout_reports_the_last_phase() {
    let mut members = voters();
    members.push(member(4, "d", MemberPlace::Learner));
    let (_admin, endpoint) =
        MockAdmin::start(Script { statuses: [status(members)].into(), ..Script::default() }).await;
    let mock = Mock::with_peers(&endpoint).await;
    let output = registryctl(mock.endpoint(), &["member", "add", "d", "h:1", "--wait", "100ms"]).await;
    assert_eq!(output.code, 124, "{output:?}");
    assert!(
        output.err.contains("is a learner") && output.err.contains("continues in the background"),
        "{output:?}"
    );
}

#[tokio::test]
async fn ctrl_c_stops_only_the_progress_report() {
    let mut members = voters();
    members.push(member(4, "d", MemberPlace::Learner));
    let (admin, endpoint) =
        MockAdmin::start(Script { statuses: [status(members)].into(), ..Script::default() }).await;
    let mock = Mock::with_peers(&endpoint).await;
    let program = crate::program::Program::start(mock.endpoint(), &["member", "add", "d", "h:1"]);
    let called = async {
        while admin.calls().is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(crate::program::TEST_TIMEOUT, called).await.expect("the call arrives");
    program.signal(rustix::process::Signal::INT);
    let output = program.output().await;
    assert_eq!(output.code, 6, "{output:?}");
    assert!(output.err.contains("continues in the background"), "{output:?}");
}

#[tokio::test]
async fn member_remove_is_described_and_needs_confirmation() {
    let script = Script { statuses: [status(voters())].into(), ..Script::default() };
    let (admin, endpoint) = MockAdmin::start(script).await;
    let mock = Mock::with_peers(&endpoint).await;
    // stdin is not a terminal.
    let output = registryctl(mock.endpoint(), &["member", "remove", "b", "3"]).await;
    assert_eq!(output.code, 2, "{output:?}");
    assert!(
        output.err.contains("b (id 2) will be permanently removed") && output.err.contains("--yes"),
        "{output:?}"
    );
    assert!(admin.calls().is_empty());
    let output = registryctl(mock.endpoint(), &["member", "remove", "b", "3", "--yes"]).await;
    assert_eq!(output.code, 0, "{output:?}");
    assert_eq!(admin.calls(), ["remove [2, 3], seen 41"]);
    let output = registryctl(mock.endpoint(), &["member", "remove", "x", "9", "--yes"]).await;
    assert_eq!(output.code, 3, "{output:?}");
    assert!(output.err.contains("x is not a member; 9 is not a member"), "{output:?}");
}

#[tokio::test]
async fn promote_and_transfer_accept_member_names() {
    let mut members = voters();
    members.push(member(4, "d", MemberPlace::Learner));
    let (admin, endpoint) =
        MockAdmin::start(Script { statuses: [status(members)].into(), ..Script::default() }).await;
    let mock = Mock::with_peers(&endpoint).await;
    let promote = ["member", "promote", "d", "--replacing", "c"];
    assert_eq!(registryctl(mock.endpoint(), &promote).await.code, 0);
    let output = registryctl(mock.endpoint(), &["member", "transfer-leader", "c"]).await;
    assert_eq!((output.code, output.out.as_str()), (0, "c is the leader (term 9)\n"), "{output:?}");
    let output = registryctl(mock.endpoint(), &["member", "transfer-leader"]).await;
    assert_eq!(output.out, "b is the leader (term 9)\n", "{output:?}");
    assert_eq!(admin.calls(), ["promote [4] for [3]", "transfer 3", "transfer 0"]);
}

#[tokio::test]
async fn transfer_fails_if_another_member_is_elected() {
    let statuses = [status(voters())].into();
    let (_admin, endpoint) =
        MockAdmin::start(Script { statuses, elects: Some(3), ..Script::default() }).await;
    let mock = Mock::with_peers(&endpoint).await;
    let output = registryctl(mock.endpoint(), &["member", "transfer-leader", "b"]).await;
    assert_eq!((output.code, output.out.as_str()), (5, ""), "{output:?}");
    assert!(output.err.contains("c was elected instead"), "{output:?}");
}

#[tokio::test]
async fn rejected_change_exits_with_the_code_of_its_reason() {
    for (reason, code) in [
        ("WOULD_LOSE_QUORUM", 5),
        ("MEMBERSHIP_CHANGED", 5),
        ("MEMBER_UNKNOWN", 3),
        ("PEER_UNREACHABLE", 4),
        ("OUTCOME_UNKNOWN", 6),
        ("INVALID_FIELD", 2),
    ] {
        let statuses = [status(voters())].into();
        let (_, endpoint) =
            MockAdmin::start(Script { statuses, reject: Some(reason), ..Script::default() }).await;
        let mock = Mock::with_peers(&endpoint).await;
        let output = registryctl(mock.endpoint(), &["member", "remove", "a", "--yes"]).await;
        assert_eq!(output.code, code, "{output:?}");
        assert!(output.err.contains("rejected by the mock") && output.err.contains(reason), "{output:?}");
    }
}

#[tokio::test]
async fn nothing_is_changed_without_a_leader() {
    let (admin, endpoint) = MockAdmin::start(Script::default()).await;
    let mock = Mock::with_peers(&endpoint).await;
    let remove = ["member", "remove", "a", "--yes", "--timeout", "500ms"];
    let output = registryctl(mock.endpoint(), &remove).await;
    assert_eq!(output.code, 4, "{output:?}");
    assert!(output.err.contains("the cluster has no leader") && admin.calls().is_empty(), "{output:?}");
}

/// The timeout is longer than the test waits, so retrying until it elapses fails the test.
#[tokio::test]
async fn unreachable_peer_ports_fail_fast_except_for_member_list() {
    let mock = Mock::with_peers(&format!("127.0.0.1:{},127.0.0.1:{}", free_port(), free_port())).await;
    let output = registryctl(mock.endpoint(), &["member", "list", "-o", "name", "--timeout=1h"]).await;
    assert_eq!((output.code, output.out.as_str()), (0, "mock\nmock-2\n"), "{output:?}");
    assert!(output.err.contains("public cluster status"), "{output:?}");
    for [group, command] in [["settings", "get"], ["member", "transfer-leader"], ["upgrade", "finalize"]] {
        let output = registryctl(mock.endpoint(), &[group, command, "--timeout=1h"]).await;
        assert_eq!(output.code, 4, "{output:?}");
        assert!(
            output.err.contains("kubectl registry") && output.err.contains("--peer-endpoints"),
            "{output:?}"
        );
    }
}

#[tokio::test]
async fn forwarded_follower_serves_reads_and_redirects_changes() {
    let advertised = format!("127.0.0.1:{}", free_port());
    let mock = Mock::with_peers(&advertised).await;
    let (_, follower) =
        MockAdmin::start(Script { follows: Some(advertised.clone()), ..Script::default() }).await;
    let (leader, forwarded) = MockAdmin::start(Script::default()).await;
    let run = async |command: &[&str], peers: &str| {
        registryctl(mock.endpoint(), &[command, &["--timeout=1h", "--peer-endpoints", peers]].concat()).await
    };
    assert_eq!(run(&["settings", "get"], &follower).await.code, 0);
    assert_eq!(run(&["member", "list"], &follower).await.code, 4, "--endpoints is a different cluster");
    let set = ["settings", "set", "voters_target=5"];
    let output = run(&set, &follower).await;
    assert!(
        output.code == 4 && output.err.contains(&format!("leader's peer port ({advertised})")),
        "{output:?}"
    );
    assert_eq!(run(&set, &format!("{follower},{forwarded}")).await.code, 0);
    assert_eq!(leader.calls(), ["update version 0"]);
}

#[tokio::test]
async fn finalize_requires_confirmation() {
    let (admin, endpoint) =
        MockAdmin::start(Script { statuses: [status(voters())].into(), ..Script::default() }).await;
    let mock = Mock::with_peers(&endpoint).await;
    let output = registryctl(mock.endpoint(), &["upgrade", "finalize"]).await;
    assert!(output.code == 2 && output.err.contains("--yes") && admin.calls().is_empty(), "{output:?}");
    let output = registryctl(mock.endpoint(), &["upgrade", "finalize", "--yes"]).await;
    assert_eq!((output.code, output.out.as_str()), (0, "feature level raised from 1 to 2\n"), "{output:?}");
}

#[tokio::test]
async fn old_release_is_at_level_1_and_cannot_finalize() {
    let statuses = [status(voters())].into();
    let (_, endpoint) =
        MockAdmin::start(Script { statuses, predates_feature_levels: true, ..Script::default() }).await;
    let mock = Mock::with_peers(&endpoint).await;
    assert_eq!(registryctl(mock.endpoint(), &["upgrade", "status", "-o", "name"]).await.out, "1\n");
    let output = registryctl(mock.endpoint(), &["upgrade", "finalize", "--yes"]).await;
    assert!(output.code == 5 && output.err.contains("upgrade every member"), "{output:?}");
}
