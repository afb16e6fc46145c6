//! Health checks through `registryctl` and the Rust client.

use std::time::Duration;

use registry_client::{check, v1};
use registry_tests::api::registration;
use registry_tests::backup::ctl;
use registry_tests::cluster::{Cluster, Options};
use registry_tests::wait::{WAIT_TIMEOUT, until};

/// Runs a command and matches its exit code and its output, with whitespace collapsed.
async fn matches(cluster: &Cluster, line: &str, code: i32, pattern: &str) -> Result<(), String> {
    let output = ctl(cluster, line).output().await.unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let matched = output.status.code() == Some(code) && regex::Regex::new(pattern).unwrap().is_match(&words);
    if matched { Ok(()) } else { Err(format!("{line}: {}: {words}", output.status)) }
}

#[tokio::test]
async fn commands_manage_checks_and_maintenance() {
    let cluster = Cluster::start(Options { nodes: 1, listeners: true, ..Options::mostly_idle() }).await;
    let (host, port) = (cluster.nodes[0].listen, cluster.nodes[0].http_port);
    let register = format!("register web --id a --host {host} --port {port} --ttl 0 --check-ttl 1h");
    for (line, code, pattern) in [
        (register.as_str(), 0, "registered web/a"),
        ("discover web", 0, r"DOWN \(check critical\)"),
        ("check warn web a --reason slow", 0, "reported warning"),
        ("check list web", 0, "a ttl TTL 60 min warning .* slow"),
        ("check list web --status critical", 0, "^no checks found$"),
        ("check fail web a ttl --reason broken", 0, "reported critical"),
        ("history web --limit 1", 0, r"UP -> DOWN check changed \S+Z check ttl is critical: broken"),
        ("check pass web a -o json", 0, r#""changed": true"#),
        ("check pass web a other", 3, "check list"),
        ("check pass web a --incarnation 999", 5, "STALE_INCARNATION"),
        ("check list web b", 3, "instance not found"),
        ("check list wbe", 3, "service not found.*web"),
        ("maintenance start web a --reason upgrade", 0, "started"),
        ("discover web -o wide", 0, "DRAINING .* maintenance: upgrade"),
        ("maintenance end web a", 0, "ended"),
        ("check add web a", 2, "exactly one"),
        ("check add web a ready --check-http /readyz --check-interval 1s --check-failures 3", 0, "set"),
        ("check pass web a ready", 2, "TTL"),
        ("check remove web a ttl", 0, "removed"),
        ("check list web -o name", 0, "^a/ready$"),
    ] {
        matches(&cluster, line, code, pattern).await.unwrap();
    }
    let passing = format!("ready http://{host}:{port}/readyz passing .* 1 s 1 s 1 3");
    until("the probe", WAIT_TIMEOUT, || matches(&cluster, "check show web a -o wide", 0, &passing)).await;
}

#[tokio::test]
async fn registration_reports_its_ttl_check_until_it_is_replaced() {
    let cluster = Cluster::start(Options { nodes: 1, ..Options::mostly_idle() }).await;
    let client = cluster.client().await;
    let checks = vec![check::ttl(Duration::from_secs(3600))];
    let request = v1::ServiceRegisterRequest { checks, ..registration("web", "127.0.0.1", 7001) };
    let state = async || cluster.api(0).instances("web").await[0].state();

    let owner = client.keep_registered(request.clone()).await.unwrap();
    assert_eq!(state().await, v1::InstanceState::Down);
    owner.report_check("ttl", v1::CheckStatus::Passing, "").await.unwrap();
    owner.update(|request| request.weight = Some(1)).await.unwrap();
    assert_eq!(state().await, v1::InstanceState::Up);

    cluster.client().await.register(request).await.unwrap();
    let error = owner.report_check("ttl", v1::CheckStatus::Passing, "").await.unwrap_err();
    assert!(error.is(v1::ErrorReason::StaleIncarnation), "{error}");
    assert_eq!(state().await, v1::InstanceState::Down);
}
