//! Data directories of every format must open with their full contents.
//!
//! `data/format-N.tar.gz` is the directory of a single node that was killed at feature level N: a snapshot, a
//! log tail, and `expected.json` with the state that the node last reported. Format 1 was written by 011a1d1.
//! `REWRITE=1 tests/upgrade/run fixtures` creates missing archives. Never replace an existing one.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use registry_proto::v1;
use registry_state::FEATURE_LEVEL;
use registry_tests::api::{duration, reason, request_id, settled};
use registry_tests::cluster::Cluster;
use serde_json::{Value, json};

use crate::support::Version::{New, Old};
use crate::support::*;
use crate::{access, checks};

/// The services written before and after the snapshot.
const SERVICES: [&str; 2] = ["in-snapshot", "in-log"];

fn archive(format: u32) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("upgrade/data/format-{format}.tar.gz"))
}

async fn open(format: u32, auto_finalize: bool) -> Cluster {
    let mut cluster = prepare(&[New]).await;
    let node = &mut cluster.nodes[0];
    std::fs::create_dir_all(&node.data).unwrap();
    let tar = Command::new("tar").arg("-xzf").arg(archive(format)).current_dir(&node.data).status();
    assert!(tar.unwrap().success());
    node.set_env(AUTO_FINALIZE, auto_finalize.to_string());
    node.enable_listeners();
    node.start();
    node.ready().await;
    cluster
}

fn detailed(service: &str) -> v1::ServiceRegisterRequest {
    v1::ServiceRegisterRequest {
        request_id: request_id(service, 1),
        ttl: Some(duration(Duration::from_secs(3600))),
        zone: "eu-1".into(),
        tags: vec!["blue".into()],
        metadata: [("city".into(), "Zürich".into())].into(),
        ..permanent(service, "10.0.0.1")
    }
}

async fn summary(cluster: &Cluster) -> Value {
    let status = cluster.admin(0).status_with_hash().await.unwrap();
    json!({
        "revision": status.revision,
        "state_hash": format!("{:x}", status.state_hash),
        "snapshot_index": status.raft.unwrap().snapshot.unwrap().index,
    })
}

async fn populate(cluster: &Cluster, version: Version, service: &str) {
    cluster.api(0).register_until_answered(&detailed(service)).await;
    for host in ["Web.Example.com", "web.example.com", "2001:db8:0:0:0:0:0:1", "removed"] {
        cluster.api(0).register_until_answered(&permanent(service, host)).await;
    }
    for command in [
        format!("deregister {service} --host removed --port 80"),
        format!("state {service} 10.0.0.1:80 draining"),
        format!("override set {service} 10.0.0.1:80 --weight 7 --actor admin"),
    ] {
        version.ctl(cluster, &command).await.unwrap();
    }
    cluster.change_settings(|settings| settings.guard.as_mut().unwrap().percent += 1).await;
    if let New = version {
        access::populate(cluster, service).await;
        checks::populate(cluster, service).await;
        let request = v1::ServiceRegisterRequest {
            tags: vec!["t".repeat(2000)],
            metadata: [("notes".into(), "one\n\ttwo".into())].into(),
            ..permanent(QUALIFIED_NAME, service)
        };
        cluster.api(0).register_until_answered(&request).await;
    }
}

async fn verify(cluster: &Cluster, format: u32) {
    assert_eq!(summary(cluster).await, read_json(&cluster.nodes[0].data.join("expected.json")));
    wait_for_level(&cluster.nodes[0], format).await;
    let api = cluster.api(0);
    for service in SERVICES {
        let instances = api.instances(service).await;
        // At level 1, the two spellings of web.example.com are different instances.
        assert_eq!(instances.len(), if format == 1 { 4 } else { 3 });
        let first = &instances[0];
        assert_eq!((first.state(), first.weight), (v1::InstanceState::Draining, Some(7)));
        assert_eq!(first.metadata, detailed(service).metadata);
        let retried = api.register_until_answered(&detailed(service)).await;
        assert!(retried.header.unwrap().replayed, "request hashes are the same across versions");
        if format >= 4 {
            checks::verify(cluster, service).await;
        }
        if format >= 3 {
            access::verify(cluster, service).await;
        }
    }
    assert_eq!(api.instances(QUALIFIED_NAME).await.len(), if format == 1 { 0 } else { 2 });
}

#[tokio::test]
async fn every_format_opens_with_its_full_state() {
    for format in 1..=FEATURE_LEVEL {
        verify(&open(format, false).await, format).await;
    }
}

#[tokio::test]
async fn finalize_enables_new_features_on_released_data() {
    let cluster = open(1, false).await;
    let (api, admin) = (cluster.api(0), cluster.admin(0));
    let requests = [permanent(QUALIFIED_NAME, "a"), checks::checked("web")];
    for request in &requests {
        let refused = settled("a response", || api.register(request.clone())).await.unwrap_err();
        assert_eq!(reason(&refused), "FEATURE_NOT_ENABLED");
    }
    assert_eq!(reason(&access::put_policy(&cluster, "web").await.unwrap_err()), "VERSION_UNSUPPORTED");
    for previous in [1, FEATURE_LEVEL] {
        let response = settled("finalization", || admin.finalize()).await.unwrap();
        assert_eq!((response.previous_feature_level, response.feature_level), (previous, FEATURE_LEVEL));
    }
    for request in &requests {
        api.register_until_answered(request).await;
    }
    access::put_policy(&cluster, "web").await.unwrap();
    for verb in ["heartbeat", "deregister"] {
        New.ctl(&cluster, &format!("{verb} in-snapshot --host 2001:db8::1 --port 80")).await.unwrap();
    }
    assert_eq!(api.instances("in-snapshot").await.len(), 3);
}

#[tokio::test]
async fn released_data_is_finalized_automatically() {
    wait_for_level(&open(1, true).await.nodes[0], FEATURE_LEVEL).await;
}

#[tokio::test]
#[ignore = "needs the released binaries: tests/upgrade/run"]
async fn freshly_written_directories_open() {
    for (version, format) in [(Old, 1), (New, FEATURE_LEVEL)] {
        let mut cluster = prepare(&[version]).await;
        if let New = version {
            cluster.nodes[0].enable_listeners();
        }
        cluster.start_all();
        cluster.ready().await;
        populate(&cluster, version, SERVICES[0]).await;
        cluster.admin(0).snapshot().await.unwrap();
        populate(&cluster, version, SERVICES[1]).await;
        let expected = summary(&cluster).await;
        let node = &mut cluster.nodes[0];
        node.kill();
        std::fs::write(node.data.join("expected.json"), expected.to_string()).unwrap();
        if std::env::var_os("REWRITE").is_some() && !archive(format).exists() {
            let mut tar = Command::new("tar");
            tar.args(["--numeric-owner", "-czf"]).arg(archive(format)).arg(".").current_dir(&node.data);
            assert!(tar.status().unwrap().success());
        }
        launch(node, New);
        cluster.ready().await;
        verify(&cluster, format).await;
    }
}
