//! Requests and commands for health checks.

use registry_proto::v1;
use registry_state::{CheckUpdate, Operation, UpdateChecks};

use super::{Seed, request};

/// A request of `CheckService` for an instance that the state contains.
macro_rules! seed {
    ($method:literal, $request:ident { $($field:ident: $value:expr),* }) => {
        request("registry.v1.CheckService", $method, &v1::$request {
            service_name: "web".into(),
            instance_id: "10.0.0.1:80".into(),
            $($field: $value,)*
            ..Default::default()
        })
    };
}

pub(super) fn requests() -> Vec<Seed> {
    let check = v1::CheckDefinition {
        kind: v1::CheckKind::Http.into(),
        path: "/health?full=1".into(),
        headers: vec![v1::CheckHeader { name: "accept".into(), value: "*/*".into() }],
        interval: Some(prost_types::Duration { seconds: 5, nanos: 0 }),
        failure_threshold: 3,
        ..Default::default()
    };
    vec![
        seed!("PutCheck", PutCheckRequest { check: Some(check) }),
        seed!("DeleteCheck", DeleteCheckRequest { check_id: "http".into() }),
        seed!("ReportCheck", ReportCheckRequest { status: v1::CheckStatus::Passing.into() }),
        seed!("SetMaintenance", SetMaintenanceRequest { enabled: true, reason: "upgrade".into() }),
    ]
}

pub(super) fn operations() -> Vec<(&'static str, Operation)> {
    let update = CheckUpdate {
        namespace: "default".into(),
        service_name: "web".into(),
        instance_id: "10.0.0.1:80".into(),
        check_id: "http".into(),
        version: 1,
        status: v1::CheckStatus::Critical.into(),
        ..Default::default()
    };
    vec![("update-checks", Operation::UpdateChecks(UpdateChecks { updates: vec![update] }))]
}
