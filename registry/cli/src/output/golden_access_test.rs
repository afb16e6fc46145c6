//! The output of the access, history and backup commands. See `golden_test`.

use registry_backup::{Backup, Entry, Manifest, Saved};
use registry_proto::{internal as api, v1};

use super::backup;
use super::golden_test::{ago, check_all, check_formats};

#[test]
fn access_output() {
    let verbs = vec![v1::Verb::Read.into(), v1::Verb::Register.into()];
    let rules = vec![v1::PolicyRule { verbs, namespace: "*".into(), service_prefix: "pay".into() }];
    let policy = api::Policy { name: "ci".into(), subjects: vec!["token:ci".into()], rules: rules.clone() };
    check_all("policy-get", &policy);
    let mode = v1::SecurityMode::Permissive.into();
    check_all("whoami", &v1::WhoAmIResponse { subject: "cn:a\nb".into(), mode, rules, ..Default::default() });
    check_all("can-i", &v1::CanIResponse { mode, reason: "no rule matches".into(), ..Default::default() });

    let token =
        |name: &str, expires_at| api::TokenInfo { name: name.into(), created_at: ago(7200), expires_at };
    check_all(
        "token-create",
        &api::CreateTokenResponse { token: Some(token("ci", None)), secret: "SECRET".into() },
    );
    check_all(
        "token-list",
        &api::ListTokensResponse { tokens: vec![token("ci", None), token("old", ago(60))] },
    );
    let quota = api::NamespaceQuota {
        namespace: "shop".into(),
        instances: None,
        bytes: Some(1 << 20),
        watches: Some(0),
    };
    let quotas = vec![api::QuotaUsage { quota: Some(quota), used_instances: 3, used_bytes: 700 }];
    check_all("quota-list", &api::ListQuotasResponse { quotas });
}

#[test]
fn history_output() {
    let instance = |state: v1::InstanceState| v1::Instance {
        instance_id: "a".into(),
        host: "h".into(),
        port: 1,
        state: state.into(),
        ..Default::default()
    };
    let event = v1::InstanceEvent {
        kind: v1::EventKind::Updated.into(),
        instance: Some(instance(v1::InstanceState::Up)),
        previous: Some(instance(v1::InstanceState::Starting)),
        cause: v1::EventCause::Registered.into(),
    };
    let time = Some(prost_types::Timestamp { seconds: 1_700_000_000, nanos: 0 });
    let changes = vec![v1::Change { revision: 9, event: Some(event), time }];
    check_all("history", &v1::ListChangesResponse { changes, oldest_revision: 4, ..Default::default() });
}

#[test]
fn backup_output() {
    let (location, cluster_id, created_at_unix_ms) = ("d/new".to_owned(), "c1".to_owned(), 1_700_000_000_000);
    let manifest = Manifest {
        cluster_id: cluster_id.clone(),
        created_at_unix_ms,
        epoch: u64::MAX,
        revision: 9,
        instances: 3,
        ..Default::default()
    };
    let file = Backup {
        location: location.clone(),
        format: 1,
        manifest,
        encrypted: true,
        size_bytes: 2048,
        checksum: "ab".into(),
    };
    let saved = Saved { backup: file, pruned: vec!["d/old".into()] };
    check_formats("backup-save", |rendering| backup::saved(&saved, rendering).unwrap());
    let entries =
        [Entry { location, cluster_id, revision: 9, created_at_unix_ms, encrypted: true, size_bytes: 2048 }];
    check_formats("backup-list", |rendering| backup::listed(&entries, rendering).unwrap());
}
