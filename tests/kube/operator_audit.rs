//! Audits the operator's API requests and logs. `tests/kube/run` runs this module last.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use crate::support::fixture::on_test_cluster;
use crate::support::operator::{ACCOUNT, is_error};

/// Request budget of an idle operator with one cluster.
const REQUESTS_PER_MINUTE: usize = 30;

/// The operator's requests in the audit log, as verb, resource and status code. Excludes writes rejected in a
/// terminating namespace, because the operator cannot know that the namespace is being deleted.
fn requests(log: &str) -> Vec<(String, String, i64)> {
    log.lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .filter(|entry| entry["user"]["username"] == ACCOUNT)
        .filter(|entry| !entry["responseStatus"]["message"].to_string().contains("is being terminated"))
        .map(|entry| {
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let code = entry["responseStatus"]["code"].as_i64().unwrap_or_default();
            (text(&entry["verb"]), text(&entry["objectRef"]["resource"]), code)
        })
        .collect()
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn idle_operator_stays_within_its_request_budget() {
    on_test_cluster("idle", async |kube, faults| {
        kube.bootstrap("orders", 3).await;
        let before = std::fs::metadata(faults.audit_log()).expect("the audit log").len();
        // The measurement window.
        tokio::time::sleep(Duration::from_secs(60)).await;
        let log = std::fs::read(faults.audit_log()).expect("the audit log");
        let from = usize::try_from(before).expect("the offset fits in usize");
        let mut counts = BTreeMap::<_, usize>::new();
        for (verb, resource, _) in requests(&String::from_utf8_lossy(&log[from..])) {
            *counts.entry(format!("{verb} {resource}")).or_default() += 1;
        }
        let total: usize = counts.values().sum();
        println!("requests in an idle minute: {total}, {counts:?}");
        assert!(total <= REQUESTS_PER_MINUTE, "{total}: {counts:?}");
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn operator_had_no_forbidden_request_and_logged_no_error() {
    on_test_cluster("quiet", async |_, faults| {
        let log = std::fs::read_to_string(faults.audit_log()).expect("the audit log");
        let requests = requests(&log);
        // During `helm uninstall`, the operator releases its Lease after its Role has been deleted.
        let is_forbidden =
            |(_, resource, code): &&(String, String, i64)| *code == 403 && resource != "leases";
        let forbidden: Vec<_> = requests.iter().filter(is_forbidden).collect();
        assert!(forbidden.is_empty(), "{forbidden:?}");
        // A failed event write is not fatal, so only the audit log reveals it.
        let events: Vec<i64> =
            requests.iter().filter(|(_, resource, _)| resource == "events").map(|(.., code)| *code).collect();
        assert!(events.contains(&201), "no event was written");
        assert!(!events.iter().any(|code| matches!(code, 400 | 422)), "an event was rejected: {events:?}");
        let conflicts = requests.iter().filter(|(_, _, code)| *code == 409).count();
        println!("{} requests, {conflicts} of them conflicts", requests.len());
        // Concurrent writers conflict occasionally. An operator that conflicts with itself would do so on
        // every pass.
        assert!(conflicts * 50 <= requests.len(), "{conflicts} conflicts of {} requests", requests.len());

        // There are no exceptions: the operator logs the faults that the tests inject (API server outages,
        // crash points, uninstallation) as warnings at most.
        let logs = std::fs::read_dir(faults.operator_logs()).expect("tests/kube/run keeps the logs");
        let logs: Vec<_> = logs
            .map(|file| std::fs::read_to_string(file.expect("a file").path()).expect("a readable log"))
            .collect();
        let lines = || logs.iter().flat_map(|log| log.lines());
        assert!(lines().any(|line| line.contains(r#""level":"INFO""#)), "the logs exist and are JSON");
        let errors: Vec<_> = lines().filter(|line| is_error(line)).collect();
        assert!(errors.is_empty(), "{errors:#?}");
        println!("{} operators logged {} lines without an error", logs.len(), lines().count());
    })
    .await;
}
