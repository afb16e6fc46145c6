//! The Argo CD health check. The Kubernetes tests also run it on live objects.

use registry_tests::charts::argocd::health;
use serde_json::{Value, json};

fn status(observed: i64, conditions: &[(&str, &str, &str)]) -> Value {
    let conditions: Vec<_> = conditions
        .iter()
        .map(|(kind, status, reason)| json!({"type": kind, "status": status, "reason": reason, "message": reason}))
        .collect();
    json!({"observedGeneration": observed, "conditions": conditions})
}

#[test]
#[ignore = "needs Lua: tests/kube/tools"]
fn health_follows_the_conditions_of_the_current_generation() {
    let (ready, unready) = (("Ready", "True", "Idle"), ("Ready", "False", "Other"));
    let paused = ("Paused", "True", "PausedBySpec");
    let cases = [
        (Value::Null, "Progressing: Waiting for the operator"),
        (json!({"observedGeneration": -1}), "Progressing: Waiting for the operator"),
        (status(1, &[ready]), "Progressing: Waiting for the operator"),
        (json!({"observedGeneration": 2}), "Progressing: Waiting for the Ready condition"),
        (status(2, &[ready, ("Stalled", "False", "Other")]), "Healthy: Idle"),
        (status(2, &[unready, ("Reconciling", "True", "ScalingUp")]), "Progressing: ScalingUp"),
        (status(2, &[unready, ("Stalled", "True", "ImagePull")]), "Degraded: ImagePull"),
        (status(2, &[ready, paused]), "Suspended: PausedBySpec"),
        (status(2, &[paused, ("Available", "False", "QuorumLost")]), "Degraded: QuorumLost"),
    ];
    for (status, expected) in cases {
        let actual = health(&json!({"metadata": {"generation": 2}, "status": status}));
        assert!(actual.starts_with(expected), "{status}: {actual}");
    }
}
