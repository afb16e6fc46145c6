//! Health check definitions for [`ServiceRegisterRequest::checks`](crate::v1::ServiceRegisterRequest::checks).
//!
//! A check starts critical, and an instance that reports UP is DOWN while any check is critical. Probes go to the
//! instance's own host and port. Checks need feature level 4; servers that predate it ignore them.
//!
//! ```no_run
//! # use std::time::Duration;
//! use registry_client::{Client, check, v1};
//!
//! # async fn example(client: Client, mut request: v1::ServiceRegisterRequest) -> Result<(), registry_client::Error> {
//! request.checks = vec![
//!     v1::CheckDefinition { failure_threshold: 3, ..check::http("/healthz") },
//!     check::ttl(Duration::from_secs(30)),
//! ];
//! let registration = client.keep_registered(request).await?;
//! // At least every 30 seconds:
//! registration.report_check("ttl", v1::CheckStatus::Passing, "").await?;
//! # Ok(()) }
//! ```

use std::time::Duration;

use registry_proto::v1::{CheckDefinition, CheckKind};

/// A check with the ID `http` that passes if `GET path` returns a 2xx status.
pub fn http(path: impl Into<String>) -> CheckDefinition {
    CheckDefinition { path: path.into(), ..of_kind(CheckKind::Http) }
}

/// A check with the ID `tcp` that passes if the port accepts a connection.
pub fn tcp() -> CheckDefinition {
    of_kind(CheckKind::Tcp)
}

/// A check with the ID `grpc` that uses the gRPC health protocol. An empty `service` checks the whole server.
pub fn grpc(service: impl Into<String>) -> CheckDefinition {
    CheckDefinition { grpc_service: service.into(), ..of_kind(CheckKind::Grpc) }
}

/// A check with the ID `ttl` that becomes critical after `ttl` without a report.
pub fn ttl(ttl: Duration) -> CheckDefinition {
    CheckDefinition { ttl: ttl.try_into().ok(), ..of_kind(CheckKind::Ttl) }
}

fn of_kind(kind: CheckKind) -> CheckDefinition {
    CheckDefinition { kind: kind.into(), ..Default::default() }
}
