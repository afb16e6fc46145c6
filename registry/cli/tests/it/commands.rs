//! One-shot commands.

use registry_proto::v1::ErrorReason;
use tokio::net::TcpListener;

use crate::mock::{Behavior, Mock};
use crate::program::{free_port, registryctl};

#[tokio::test]
async fn register_prints_the_instance_and_lease() {
    let mock = Mock::start().await;
    let output =
        registryctl(mock.endpoint(), &["register", "orders", "--host", "127.0.0.1", "--port", "7001"]).await;
    assert_eq!(output.code, 0, "{output:?}");
    assert_eq!(
        output.out,
        "registered orders/127.0.0.1:7001, incarnation 5, lease 0x1f2e3d4c5b6a7988, expires in 15 s\n"
    );
    assert_eq!(output.err, "");
}

#[tokio::test]
async fn register_discover_heartbeat_and_deregister() {
    let mock = Mock::start().await;
    let register = ["register", "orders", "--host", "127.0.0.1", "--port", "7001", "-o", "name"];
    assert_eq!(registryctl(mock.endpoint(), &register).await.out, "127.0.0.1:7001\n");

    let found = registryctl(mock.endpoint(), &["discover", "orders", "-o", "json"]).await;
    let response: serde_json::Value = serde_json::from_str(&found.out).unwrap();
    assert_eq!(response["instances"][0]["state"], "INSTANCE_STATE_UP");

    let renewed = registryctl(mock.endpoint(), &["heartbeat", "orders", "--id", "127.0.0.1:7001"]).await;
    assert_eq!(renewed.out, "renewed lease 0x1f2e3d4c5b6a7988, expires in 15 s, incarnation 5, state UP\n");

    let removed = registryctl(mock.endpoint(), &["deregister", "--lease", "0x1f2e3d4c5b6a7988"]).await;
    assert_eq!((removed.code, removed.out.as_str()), (0, "deregistered 1 instance\n"));
    let again = registryctl(mock.endpoint(), &["deregister", "orders", "--id", "127.0.0.1:7001"]).await;
    assert_eq!((again.code, again.out.as_str()), (0, "there is no such instance, nothing changed\n"));
}

#[tokio::test]
async fn unknown_service_is_not_found() {
    let mock = Mock::start().await;
    let output = registryctl(mock.endpoint(), &["discover", "nobody"]).await;
    assert_eq!((output.code, output.out.as_str()), (3, ""));
    assert_eq!(output.err, "service not found\n");
}

#[tokio::test]
async fn discover_joins_all_pages() {
    let mock = Mock::with(Behavior { page: Some(2), ..Behavior::default() }).await;
    for port in ["7001", "7002", "7003", "7004", "7005"] {
        registryctl(mock.endpoint(), &["register", "orders", "--host", "127.0.0.1", "--port", port]).await;
    }
    let output = registryctl(mock.endpoint(), &["discover", "orders", "-o", "name"]).await;
    assert_eq!(
        output.out,
        "127.0.0.1:7001\n127.0.0.1:7002\n127.0.0.1:7003\n127.0.0.1:7004\n127.0.0.1:7005\n"
    );
}

#[tokio::test]
async fn status_and_members_show_the_leader() {
    let mock = Mock::start().await;
    let status = registryctl(mock.endpoint(), &["status"]).await;
    assert!(status.out.contains("Leader    mock (term 1)\n"), "{status:?}");
    assert_eq!(registryctl(mock.endpoint(), &["members", "-o", "name"]).await.out, "mock\n");
}

#[tokio::test]
async fn rejection_prints_its_reason_and_sets_the_exit_code() {
    for (reason, code) in [
        (ErrorReason::InvalidField, 2),
        (ErrorReason::InstanceNotFound, 3),
        (ErrorReason::NoQuorum, 4),
        (ErrorReason::StaleIncarnation, 5),
        // A write that fails with INTERNAL may have been applied.
        (ErrorReason::Internal, 6),
    ] {
        let mock = Mock::with(Behavior { reject: Some(reason), ..Behavior::default() }).await;
        // NO_QUORUM is retried until the timeout.
        let deregister = ["deregister", "orders", "--id", "x", "--timeout", "500ms"];
        let output = registryctl(mock.endpoint(), &deregister).await;
        let name = reason.as_str_name().trim_start_matches("ERROR_REASON_");
        assert_eq!(output.code, code, "{output:?}");
        assert!(
            output.err.starts_with("registryctl: cannot deregister orders/x: rejected by the mock"),
            "{output:?}"
        );
        assert!(output.err.contains(name) && output.err.lines().count() == 1, "{output:?}");
        assert_eq!(output.out, "");
    }
}

#[tokio::test]
async fn internal_error_in_a_read_exits_with_1() {
    let mock = Mock::with(Behavior { reject: Some(ErrorReason::Internal), ..Behavior::default() }).await;
    let output = registryctl(mock.endpoint(), &["discover", "orders"]).await;
    assert_eq!(output.code, 1, "{output:?}");
    assert!(output.err.contains("(INTERNAL); please report it"), "{output:?}");
}

#[tokio::test]
async fn json_output_prints_errors_as_objects() {
    let mock = Mock::with(Behavior { reject: Some(ErrorReason::QuotaExceeded), ..Behavior::default() }).await;
    let register = ["register", "orders", "--host", "127.0.0.1", "--port", "7001", "-o", "json"];
    let output = registryctl(mock.endpoint(), &register).await;
    let object: serde_json::Value = serde_json::from_str(&output.err).unwrap();
    assert_eq!(object["error"]["reason"], "QUOTA_EXCEEDED");
    assert_eq!(object["error"]["code"], "RESOURCE_EXHAUSTED");
    assert_eq!(object["error"]["exitCode"], 5);
    assert_eq!(output.code, 5);
}

#[tokio::test]
async fn refused_connection_fails_fast_and_names_the_endpoint() {
    let endpoint = format!("127.0.0.1:{}", free_port());
    let output = registryctl(&endpoint, &["status"]).await;
    assert_eq!(output.code, 4, "{output:?}");
    assert!(output.err.contains(&endpoint) && output.err.contains("--endpoints"), "{output:?}");
    assert_eq!(output.err.lines().count(), 1, "{output:?}");
}

#[tokio::test]
async fn timeout_exits_with_124() {
    let mock = Mock::with(Behavior { silent: true, ..Behavior::default() }).await;
    let output = registryctl(mock.endpoint(), &["discover", "orders", "--timeout", "300ms"]).await;
    assert_eq!(output.code, 124, "{output:?}");
    assert!(output.err.contains("--timeout"), "{output:?}");
}

#[tokio::test]
async fn unresponsive_port_fails_and_names_the_endpoint() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = listener.local_addr().unwrap().to_string();
    let output = registryctl(&endpoint, &["status", "--timeout", "500ms"]).await;
    assert!(matches!(output.code, 4 | 124), "{output:?}");
    assert!(output.err.contains(&endpoint), "{output:?}");
}

#[tokio::test]
async fn usage_error_exits_with_2() {
    let output = registryctl("127.0.0.1:1", &["register", "orders"]).await;
    assert_eq!(output.code, 2);
    assert!(output.err.contains("--host"), "{output:?}");
    assert_eq!(registryctl("nowhere", &["status"]).await.code, 2);
    assert_eq!(registryctl("127.0.0.1:1", &["--help"]).await.code, 0);
}

#[tokio::test]
async fn completion_needs_no_registry() {
    let output = registryctl("127.0.0.1:1", &["completion", "bash"]).await;
    assert_eq!(output.code, 0);
    assert!(output.out.contains("_registryctl"), "{}", output.out);
}
