//! What the operator costs, and that it has nothing to complain about. `tests/kube/run` runs this last.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value;

use crate::support::operator::{ACCOUNT, is_error};
use crate::support::stage::on_test_cluster;

/// Requests of the operator at rest with one cluster, by the aim of the project.
const REQUESTS_PER_MINUTE: usize = 30;

/// The requests of the operator in the audit log: verb, resource, code. Without what nobody may write any more: the
/// operator cannot know that somebody deletes the namespace of a cluster.
fn requests(log: &str) -> Vec<(String, String, i64)> {
    log.lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .filter(|entry| entry["user"]["username"] == ACCOUNT)
        .filter(|entry| !entry["responseStatus"]["message"].to_string().contains("is being terminated"))
        .map(|entry| {
            let word = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            let code = entry["responseStatus"]["code"].as_i64().unwrap_or_default();
            (word(&entry["verb"]), word(&entry["objectRef"]["resource"]), code)
        })
        .collect()
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn an_operator_at_rest_asks_little() {
    on_test_cluster("rest", async |kube, faults| {
        kube.bootstrap("orders", 3).await;
        let before = std::fs::metadata(faults.audit_log()).expect("the audit log").len();
        // What is counted is a time.
        tokio::time::sleep(Duration::from_secs(60)).await;
        let log = std::fs::read(faults.audit_log()).expect("the audit log");
        let from = usize::try_from(before).expect("it fits");
        let mut counts = BTreeMap::<_, usize>::new();
        for (verb, resource, _) in requests(&String::from_utf8_lossy(&log[from..])) {
            *counts.entry(format!("{verb} {resource}")).or_default() += 1;
        }
        let total: usize = counts.values().sum();
        println!("requests in a minute at rest: {total}, {counts:?}");
        assert!(total <= REQUESTS_PER_MINUTE, "{total}: {counts:?}");
    })
    .await;
}

#[tokio::test]
#[ignore = "needs Kubernetes: tests/kube/run"]
async fn the_operator_was_never_refused_and_logged_no_error() {
    on_test_cluster("quiet", async |_, faults| {
        let log = std::fs::read_to_string(faults.audit_log()).expect("the audit log");
        let requests = requests(&log);
        // An operator whose release is uninstalled gives its lease back when its role is gone already.
        let refused = |(_, resource, code): &&(String, String, i64)| *code == 403 && resource != "leases";
        let forbidden: Vec<_> = requests.iter().filter(refused).collect();
        assert!(forbidden.is_empty(), "{forbidden:?}");
        // An event that cannot be written stops nothing, so only this tells of it.
        let events: Vec<i64> =
            requests.iter().filter(|(_, resource, _)| resource == "events").map(|(.., code)| *code).collect();
        assert!(events.contains(&201), "no event was written");
        assert!(!events.iter().any(|code| matches!(code, 400 | 422)), "an event was refused: {events:?}");
        let conflicts = requests.iter().filter(|(_, _, code)| *code == 409).count();
        println!("{} requests, {conflicts} of them conflicts", requests.len());
        // Two writers meet now and then; a loop meets itself each time.
        assert!(conflicts * 50 <= requests.len(), "{conflicts} conflicts of {} requests", requests.len());

        // Nothing is left out: what tests do to it (no API server for a minute, crash points, a release that is
        // uninstalled) is no error of the operator, which logs such things as warnings at most.
        let logs = std::fs::read_dir(faults.operator_logs()).expect("tests/kube/run keeps them");
        let logs: Vec<_> =
            logs.map(|file| std::fs::read_to_string(file.expect("a file").path()).expect("a text")).collect();
        let lines = || logs.iter().flat_map(|log| log.lines());
        assert!(lines().any(|line| line.contains(r#""level":"INFO""#)), "the logs are there, as JSON");
        let errors: Vec<_> = lines().filter(|line| is_error(line)).collect();
        assert!(errors.is_empty(), "{errors:#?}");
        println!("{} operators logged {} lines without an error", logs.len(), lines().count());
    })
    .await;
}
