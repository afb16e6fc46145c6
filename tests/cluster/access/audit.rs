//! The audit log in each mode, override actors and the change history.

use super::*;

/// Stops the nodes, which flushes their logs, and summarizes the audit records.
pub(super) async fn records(cluster: &mut Cluster) -> Vec<String> {
    futures::future::join_all(cluster.nodes.iter_mut().map(|node| node.stop())).await;
    let log: String = cluster.nodes.iter().map(|node| node.log_text()).collect();
    assert!(!log.contains("regtok_") && !log.contains(ADMIN_TOKEN), "a secret was logged");
    assert!(!log.contains("\nforged") && !log.contains('\u{1b}'), "a line was injected");
    let summarize = |line: &str| {
        let record: Value = serde_json::from_str(line).unwrap();
        record["source"].as_str().unwrap().parse::<std::net::SocketAddr>().unwrap();
        record["timestamp"].as_str().unwrap().parse::<prost_types::Timestamp>().unwrap();
        let fields = ["/event", "/subject", "/method", "/targets/0", "/outcome"];
        fields.map(|field| record.pointer(field).and_then(Value::as_str).unwrap_or("-")).join(" ")
    };
    log.lines().filter(|line| line.contains(r#""target":"audit""#)).map(summarize).collect()
}

pub(super) fn assert_once(records: &[String], expected: &[&str]) {
    for expected in expected {
        assert_eq!(records.iter().filter(|record| record == expected).count(), 1, "{expected}: {records:#?}");
    }
}

#[tokio::test]
async fn forwarded_changes_and_denials_are_logged_once_with_actor() {
    let mut fixture = Fixture::start(3, json!({})).await;
    let follower = fixture.cluster.followers().await[0];
    let user = fixture.caller(follower, Some(&fixture.token("ops", &["admin shop"]).await));
    let lease = user.call("Register", instance("shop/cart")).await.unwrap()["leaseId"].take();
    let drain = with(instance("shop/cart"), json!({ "byOperator": true, "actor": "claimed" }));
    for (method, request) in [("Drain", drain), ("SetInstanceOverride", override_of("shop/cart"))] {
        user.call(method, request).await.unwrap();
        let found = user.call("Discover", service("shop/cart")).await.unwrap();
        assert_eq!(found["instances"][0]["operatorOverride"]["actor"], "token:ops", "{method}");
    }
    user.call("Deregister", json!({ "leaseId": lease })).await.unwrap();
    user.call("Register", instance("bank/vault")).await.unwrap_err();
    fixture.caller(0, Some("regtok_wrong")).call("Deregister", instance("shop/cart")).await.unwrap_err();
    let hostile = json!({ "name": "\"}\nforged\u{1b}[2J" });
    fixture.caller(0, Some(ADMIN_TOKEN)).once("RevokeToken", &hostile).await.unwrap_err();

    let records = records(&mut fixture.cluster).await;
    assert!(records.iter().any(|record| record.contains("forged")), "{records:#?}");
    assert!(!records.iter().any(|record| record.starts_with("change token:ops Discover")));
    let expected = [
        "change admin CreateToken ops OK",
        "change token:ops Register shop/cart/h:1 OK",
        "change token:ops Drain shop/cart/h:1 OK",
        "change token:ops SetInstanceOverride shop/cart/h:1 OK",
        "change token:ops Deregister shop/cart/h:1 OK",
        "deny token:ops Register bank/vault/h:1 PERMISSION_DENIED",
        "deny anonymous Deregister shop/cart/h:1 UNAUTHENTICATED",
    ];
    assert_once(&records, &expected);
}

#[tokio::test]
async fn permissive_mode_serves_counts_and_logs_violations() {
    let mut fixture = Fixture::start(1, json!({ "mode": "Permissive" })).await;
    let reader = fixture.user("reader", &["read shop"]).await;
    assert_eq!(reader.outcome("Discover", service("shop/cart")).await, OK);
    let lease = reader.call("Register", instance("shop/cart")).await.unwrap()["leaseId"].take();
    let violations = r#"registry_security_violations_total{reason="permission_denied"}"#;
    assert_eq!(fixture.cluster.nodes[0].metric(violations).await, Some(1.0));
    assert_eq!(reader.call("KeepAlive", json!({ "leaseIds": [lease] })).await.unwrap()["renewed"], 1);
    assert_eq!(fixture.caller(0, Some("regtok_wrong")).outcome("Discover", service("shop/cart")).await, OK);
    assert_eq!(reader.outcome("ListTokens", json!({})).await, DENIED);
    let expected = [
        "would_deny token:reader Register shop/cart/h:1 PERMISSION_DENIED",
        "change token:reader Register shop/cart/h:1 OK",
        "deny token:reader ListTokens * PERMISSION_DENIED",
    ];
    assert_once(&records(&mut fixture.cluster).await, &expected);
}

#[tokio::test]
async fn disabled_mode_audits_only_operators_but_keeps_full_history() {
    let mut cluster = Cluster::start(Options { nodes: 1, ..Options::mostly_idle() }).await;
    let user = Caller::new(&cluster.nodes[0], cluster.nodes[0].dial.clone());
    for name in ["shop/cart", "shop/other"] {
        user.call("Register", instance(name)).await.unwrap();
    }
    let set = user.call("SetInstanceOverride", override_of("shop/cart")).await.unwrap();
    assert_eq!(set["operatorOverride"]["actor"], "claimed");
    user.call("Deregister", instance("shop/cart")).await.unwrap();

    for (filter, causes, truncated) in [
        (json!({}), "DEREGISTERED OVERRIDE_SET REGISTERED", false),
        (json!({ "limit": 3, "instanceId": "H:1" }), "DEREGISTERED OVERRIDE_SET REGISTERED", false),
        (json!({ "limit": 2 }), "DEREGISTERED OVERRIDE_SET", true),
        (json!({ "instanceId": "absent" }), "", false),
    ] {
        let history = user.call("ListChanges", with(service("shop/cart"), filter)).await.unwrap();
        let changes = history["changes"].as_array().into_iter().flatten();
        let found: Vec<_> = changes.map(|change| change["event"]["cause"].as_str().unwrap()).collect();
        assert_eq!(found.join(" ").replace("EVENT_CAUSE_", ""), causes);
        assert_eq!(history["truncated"] == true, truncated);
    }
    assert_eq!(records(&mut cluster).await, ["change anonymous SetInstanceOverride shop/cart/h:1 OK"]);
}
