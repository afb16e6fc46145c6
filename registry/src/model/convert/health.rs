//! Health checks and maintenance.

use std::time::Duration;

use registry_proto::v1;
use registry_state::{
    Check, CheckDefinition, CheckKind, CheckStatus, DeleteCheck, Operation, Pair, PutCheck, ReportCheck,
    SetMaintenance, check_reason, limits as bounds,
};

use super::check::{Checker, duration_ms};
use super::instance::{duration, timestamp_ms};
use super::target::{Checked, request_id, validate_target};
use crate::error::Error;

/// Validates ReportCheck.
///
/// # Errors
/// INVALID_FIELD with every bad field.
pub fn report_check(request: v1::ReportCheckRequest) -> Result<Checked, Error> {
    let mut checker = Checker::default();
    let target = Some(validate_target(&mut checker, &request));
    let report = ReportCheck {
        target,
        check_id: request.check_id,
        status: request.status,
        reason: check_reason(&request.reason),
    };
    finish(checker, None, Operation::ReportCheck(report))
}

/// Validates SetMaintenance.
///
/// # Errors
/// INVALID_FIELD with every bad field.
pub fn set_maintenance(request: &v1::SetMaintenanceRequest) -> Result<Checked, Error> {
    let mut checker = Checker::default();
    let reason = request.enabled.then(|| check_reason(&request.reason));
    let target = Some(validate_target(&mut checker, request));
    let set = SetMaintenance { target, reason };
    finish(checker, request.request_id.as_ref(), Operation::SetMaintenance(set))
}

/// Validates PutCheck.
///
/// # Errors
/// INVALID_FIELD with every bad field.
pub fn put_check(request: v1::PutCheckRequest) -> Result<Checked, Error> {
    let mut checker = Checker::default();
    let target = Some(validate_target(&mut checker, &request));
    let put = PutCheck { target, check: request.check.map(definition) };
    finish(checker, request.request_id.as_ref(), Operation::PutCheck(put))
}

/// Validates DeleteCheck.
///
/// # Errors
/// INVALID_FIELD with every bad field.
pub fn delete_check(request: v1::DeleteCheckRequest) -> Result<Checked, Error> {
    let mut checker = Checker::default();
    let target = Some(validate_target(&mut checker, &request));
    let delete = DeleteCheck { target, check_id: request.check_id };
    finish(checker, request.request_id.as_ref(), Operation::DeleteCheck(delete))
}

fn finish(mut checker: Checker, id: Option<&v1::RequestId>, operation: Operation) -> Result<Checked, Error> {
    request_id(&mut checker, id);
    checker.merge(operation.check());
    checker.finish(Checked::new(id, operation))
}

/// Fills in the defaults. The state machine's rules validate the result.
pub(super) fn definition(from: v1::CheckDefinition) -> CheckDefinition {
    // A malformed duration becomes a value that is out of every range.
    let ms = |given: Option<_>| given.map_or(0, |given| duration_ms(given).unwrap_or(u64::MAX));
    let mut to = CheckDefinition {
        check_id: from.check_id,
        name: from.name,
        notes: from.notes,
        kind: from.kind,
        host: bare_host(&from.host).to_owned(),
        port: from.port,
        path: from.path,
        method: from.method,
        headers: from.headers.into_iter().map(|h| Pair { key: h.name, value: h.value }).collect(),
        body: from.body,
        grpc_service: from.grpc_service,
        tls: from.tls,
        tls_skip_verify: from.tls_skip_verify,
        tls_server_name: from.tls_server_name,
        ttl_ms: ms(from.ttl),
        interval_ms: ms(from.interval),
        timeout_ms: ms(from.timeout),
        remove_after_ms: ms(from.remove_after),
        success_threshold: from.success_threshold,
        failure_threshold: from.failure_threshold,
        initial_status: from.initial_status,
    };
    let default_id = match to.kind() {
        CheckKind::Unspecified => return to,
        CheckKind::Http => "http",
        CheckKind::Tcp => "tcp",
        CheckKind::Grpc => "grpc",
        CheckKind::Ttl => "ttl",
    };
    default_to(&mut to.check_id, default_id.into());
    default_to(&mut to.initial_status, CheckStatus::Critical.into());
    if to.kind() != CheckKind::Ttl {
        default_to(&mut to.interval_ms, bounds::CHECK_INTERVAL_MS_DEFAULT);
        default_to(&mut to.timeout_ms, bounds::CHECK_TIMEOUT_MS_DEFAULT.min(to.interval_ms));
        default_to(&mut to.success_threshold, 1);
        default_to(&mut to.failure_threshold, 1);
    }
    if to.kind() == CheckKind::Http {
        default_to(&mut to.path, "/".into());
        default_to(&mut to.method, "GET".into());
    }
    to
}

fn default_to<T: Default + PartialEq>(field: &mut T, default: T) {
    if *field == T::default() {
        *field = default;
    }
}

/// The host without IPv6 brackets or a trailing dot.
fn bare_host(host: &str) -> &str {
    let bracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    bracketed.or(host.strip_suffix('.')).filter(|bare| !bare.is_empty()).unwrap_or(host)
}

/// A check as readers see it: without the headers, the body and the query.
pub(super) fn public_check(check: &Check) -> v1::Check {
    let from = &*check.definition;
    let ms = |ms: u64| (ms != 0).then(|| duration(Duration::from_millis(ms)));
    let definition = v1::CheckDefinition {
        check_id: from.check_id.clone(),
        name: from.name.clone(),
        notes: from.notes.clone(),
        kind: from.kind,
        host: from.host.clone(),
        port: from.port,
        path: from.public_path().to_owned(),
        method: from.method.clone(),
        headers: Vec::new(),
        body: String::new(),
        grpc_service: from.grpc_service.clone(),
        tls: from.tls,
        tls_skip_verify: from.tls_skip_verify,
        tls_server_name: from.tls_server_name.clone(),
        ttl: ms(from.ttl_ms),
        interval: ms(from.interval_ms),
        timeout: ms(from.timeout_ms),
        remove_after: ms(from.remove_after_ms),
        success_threshold: from.success_threshold,
        failure_threshold: from.failure_threshold,
        initial_status: from.initial_status,
    };
    v1::Check {
        definition: Some(definition),
        status: check.status.into(),
        reason: check.reason.to_string(),
        changed_at: Some(timestamp_ms(check.changed_at_unix_ms)),
    }
}

#[cfg(test)]
#[path = "health_test.rs"]
mod tests;
