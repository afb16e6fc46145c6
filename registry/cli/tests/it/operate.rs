//! `drain`, `state`, `override`, `protection`.

use registry_proto::v1::ErrorReason;

use crate::mock::{Behavior, FIRST_LEASE, Mock};
use crate::program::registryctl;

#[tokio::test]
async fn drain_exit_code_reports_completeness() {
    let mock = Mock::start().await;
    mock.add_instance("127.0.0.1:7001");
    let output = registryctl(mock.endpoint(), &["drain", "orders", "127.0.0.1:7001"]).await;
    assert_eq!(output.code, 0, "{output:?}");
    assert_eq!(output.out, "DRAINING since revision 6, complete: no watchers\n");
    assert_eq!(output.err, "");

    mock.change(|behavior| behavior.silent_node = Some("registry-node-3".into()));
    let output = registryctl(mock.endpoint(), &["drain", "--lease", &format!("{FIRST_LEASE:#x}")]).await;
    assert_eq!(output.code, 7, "{output:?}");
    assert_eq!(output.out, "DRAINING since revision 6, incomplete: 0 of 0 watchers notified\n");
    assert!(output.err.starts_with("unreachable nodes: registry-node-3"), "{output:?}");
    let output = registryctl(mock.endpoint(), &["drain", "orders", "127.0.0.1:7001", "-o", "json"]).await;
    let response: serde_json::Value = serde_json::from_str(&output.out).unwrap();
    assert_eq!(response["silentNodes"][0], "registry-node-3");
    assert_eq!((output.code, output.err.as_str()), (7, ""), "JSON output has no remarks on stderr");
}

#[tokio::test]
async fn operator_commands_reach_the_registry() {
    let mock = Mock::start().await;
    mock.add_instance("x");
    for (line, out, call) in [
        ("state orders x down", "changed 1 instance\n", "set DOWN"),
        (
            "override set orders x --state draining --weight 0 --ttl 1h",
            "override set: DRAINING, weight 0, ends when cleared\n",
            "override x DRAINING Some(0) for 3600 s",
        ),
        ("override clear orders x", "override cleared\n", "clear the override of x"),
        (
            "protection end orders",
            "protection ended for 2 instances\n",
            "end protection of \"orders\" everywhere false",
        ),
        (
            "protection end --all",
            "protection ended for 2 instances\n",
            "end protection of \"\" everywhere true",
        ),
    ] {
        let words: Vec<&str> = line.split_whitespace().collect();
        let output = registryctl(mock.endpoint(), &words).await;
        assert_eq!((output.code, output.out.as_str()), (0, out), "{line}: {output:?}");
        assert_eq!(mock.calls().last().unwrap(), call);
    }
    let listed = registryctl(mock.endpoint(), &["override", "list", "-o", "name"]).await;
    assert_eq!(listed.out, "default/orders/a\ndefault/orders/b\n");
}

#[tokio::test]
async fn error_names_the_attempted_action() {
    let mock =
        Mock::with(Behavior { reject: Some(ErrorReason::InstanceNotFound), ..Behavior::default() }).await;
    for (line, action) in [
        ("drain orders x", "drain orders/x"),
        ("state orders x up", "set the state of orders/x"),
        ("override set orders x --weight 1", "override orders/x"),
        ("override clear orders x", "clear the override of orders/x"),
        ("override list", "list overrides"),
        ("protection end -n shop", "end the protection of namespace shop"),
    ] {
        let words: Vec<&str> = line.split_whitespace().collect();
        let output = registryctl(mock.endpoint(), &words).await;
        assert_eq!(output.code, 3, "{line}: {output:?}");
        let prefix = format!("registryctl: cannot {action}: rejected by the mock");
        assert!(output.err.starts_with(&prefix), "{line}: {output:?}");
    }
}
