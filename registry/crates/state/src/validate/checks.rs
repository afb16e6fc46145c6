//! The rules for checks and agent registrations.

use std::ops::RangeInclusive;

use prost::Message;

use super::operation::{check_target, missing, require_feature};
use super::{Violations, fields};
use crate::agent::{AgentService, agent_instance_id};
use crate::check::{CheckDefinition, CheckKind, CheckStatus};
use crate::command::{Operation, Registration};
use crate::feature::Feature;
use crate::limits::*;

impl Operation {
    /// Validates the operations on checks and maintenance.
    pub(super) fn check_health_operation(&self, found: &mut Violations, level: u32) {
        require_feature(found, "checks", Feature::HealthChecks, level);
        match self {
            Self::UpdateChecks(command) => {
                fields::count(found, "updates", command.updates.len(), CHECK_UPDATES_MAX);
                for update in command.updates.iter().filter(|update| !update.remove) {
                    status(found, "updates.status", update.status());
                }
                return;
            }
            Self::ReportCheck(report) => {
                fields::text(found, "check_id", &report.check_id, CHECK_ID_BYTES_MAX);
                status(found, "status", report.status());
            }
            Self::SetMaintenance(set) => fields::text(found, "reason", set.reason(), REASON_BYTES_MAX),
            Self::PutCheck(put) => match &put.check {
                Some(check) => found.adopt(check.violations(), || "check.".into()),
                None => missing(found, "check"),
            },
            Self::DeleteCheck(delete) => id(found, "check_id", &delete.check_id, CHECK_ID_BYTES_MAX),
            _ => {}
        }
        check_target(found, self.target(), false, level);
    }
}

impl Registration {
    /// Validates the checks and the agent's data.
    pub fn check_extension(&self, found: &mut Violations, level: u32) {
        if self.checks.is_empty() && self.agent.is_none() {
            return;
        }
        require_feature(found, "checks", Feature::HealthChecks, level);
        fields::count(found, "checks", self.checks.len(), CHECKS_MAX);
        total(found, "checks", self.checks.iter().map(Message::encoded_len).sum(), CHECKS_TOTAL_BYTES_MAX);
        for (index, check) in self.checks.iter().take(CHECKS_MAX).enumerate() {
            let mut invalid = check.violations();
            let is_unique = self.checks[..index].iter().all(|other| other.check_id != check.check_id);
            invalid.require(is_unique, "check_id", || {
                "duplicates an earlier check; give each its own ID".into()
            });
            found.adopt(invalid, || format!("checks[{index}]."));
        }
        let Some(agent) = &self.agent else { return };
        agent.service.check(found);
        let is_derived =
            self.instance_id == agent_instance_id(&agent.service.agent, &agent.service.service_id);
        found.require(is_derived, "instance_id", || "must be derived from the agent and service ID".into());
        let is_permanent = self.ttl_ms == Some(0) && self.lease_id == 0;
        found.require(is_permanent, "ttl", || "an agent's instance needs its own permanent lease".into());
    }
}

impl AgentService {
    fn check(&self, found: &mut Violations) {
        let problem =
            fields::text_problem(&self.agent, AGENT_BYTES_MAX, |c| c.is_ascii_graphic() && c != '/');
        fields::report(found, "agent", problem);
        id(found, "service_id", &self.service_id, AGENT_SERVICE_ID_BYTES_MAX);
        fields::weight(found, "warning_weight", Some(self.warning_weight));
        fields::count(found, "tags", self.tags.len(), TAGS_MAX);
        total(found, "tags", self.tags.iter().map(String::len).sum(), TAGS_TOTAL_BYTES_MAX);
        fields::count(found, "tagged_addresses", self.tagged_addresses.len(), TAGGED_ADDRESSES_MAX);
        let is_sorted = self.tagged_addresses.is_sorted_by(|a, b| a.name < b.name);
        found.require(is_sorted, "tagged_addresses", || "must have unique, sorted names".into());
        for tagged in self.tagged_addresses.iter().take(TAGGED_ADDRESSES_MAX) {
            let mut invalid = Violations::new();
            fields::text(&mut invalid, "", &tagged.name, METADATA_KEY_BYTES_MAX);
            fields::text(&mut invalid, ".address", &tagged.address, TAGGED_ADDRESS_BYTES_MAX);
            optional_port(&mut invalid, ".port", tagged.port);
            found.adopt(invalid, || format!("tagged_addresses[{}]", fields::shown(&tagged.name)));
        }
    }
}

impl CheckDefinition {
    fn violations(&self) -> Violations {
        let mut violations = Violations::new();
        let found = &mut violations;
        if self.kind() == CheckKind::Unspecified {
            found.require(false, "kind", || "must be HTTP, TCP, GRPC or TTL".into());
            return violations;
        }
        id(found, "check_id", &self.check_id, CHECK_ID_BYTES_MAX);
        fields::text(found, "name", &self.name, CHECK_ID_BYTES_MAX);
        fields::metadata_value(found, "notes", &self.notes, Feature::HealthChecks.level());
        status(found, "initial_status", self.initial_status());
        if self.remove_after_ms != 0 {
            duration(found, "remove_after", self.remove_after_ms, CHECK_REMOVE_AFTER_MS, "1 s to 90 d");
        }
        self.check_unused(found);
        if self.kind() == CheckKind::Ttl {
            duration(found, "ttl", self.ttl_ms, CHECK_TTL_MS, "1 ms to 90 d");
        } else {
            self.check_probe(found);
        }
        if self.kind() == CheckKind::Http {
            self.check_request(found);
        }
        violations
    }

    fn check_unused(&self, found: &mut Violations) {
        let kind = self.kind();
        let (is_probe, is_http) = (kind != CheckKind::Ttl, kind == CheckKind::Http);
        for (field, applies, is_unset) in [
            ("host", is_probe, self.host.is_empty()),
            ("port", is_probe, self.port == 0),
            ("tls", is_probe, !self.tls),
            ("tls_skip_verify", is_probe, !self.tls_skip_verify),
            ("tls_server_name", is_probe, self.tls_server_name.is_empty()),
            ("interval", is_probe, self.interval_ms == 0),
            ("timeout", is_probe, self.timeout_ms == 0),
            ("success_threshold", is_probe, self.success_threshold == 0),
            ("failure_threshold", is_probe, self.failure_threshold == 0),
            ("path", is_http, self.path.is_empty()),
            ("method", is_http, self.method.is_empty()),
            ("headers", is_http, self.headers.is_empty()),
            ("body", is_http, self.body.is_empty()),
            ("grpc_service", kind == CheckKind::Grpc, self.grpc_service.is_empty()),
            ("ttl", !is_probe, self.ttl_ms == 0),
        ] {
            found.require(applies || is_unset, field, || "does not apply to this kind of check".into());
        }
    }

    fn check_probe(&self, found: &mut Violations) {
        for (field, host) in [("host", &self.host), ("tls_server_name", &self.tls_server_name)] {
            if !host.is_empty() {
                fields::host(found, field, host);
            }
        }
        optional_port(found, "port", self.port);
        fields::text(found, "grpc_service", &self.grpc_service, NAME_BYTES_MAX);
        duration(found, "interval", self.interval_ms, CHECK_INTERVAL_MS, "1 s to 24 h");
        duration(found, "timeout", self.timeout_ms, CHECK_TIMEOUT_MS, "1 ms to 5 min");
        for (field, value) in
            [("success_threshold", self.success_threshold), ("failure_threshold", self.failure_threshold)]
        {
            found.require((1..=CHECK_THRESHOLD_MAX).contains(&value), field, || {
                format!("must be 1 to {CHECK_THRESHOLD_MAX}, got {value}")
            });
        }
    }

    /// The leader validates the HTTP syntax before it proposes a check.
    fn check_request(&self, found: &mut Violations) {
        found.require(self.path.starts_with('/'), "path", || "must start with \"/\"".into());
        fields::text(found, "path", &self.path, CHECKS_TOTAL_BYTES_MAX);
        fields::name(found, "method", &self.method);
        fields::count(found, "headers", self.headers.len(), CHECK_HEADERS_MAX);
    }
}

fn id(found: &mut Violations, field: &str, value: &str, bytes_max: usize) {
    fields::report(found, field, fields::required_problem(value, bytes_max, |c| !c.is_control()));
}

fn status(found: &mut Violations, field: &str, value: CheckStatus) {
    found.require(value != CheckStatus::Unspecified, field, || "must be PASSING, WARNING or CRITICAL".into());
}

fn optional_port(found: &mut Violations, field: &str, value: u32) {
    if value != 0 {
        fields::port(found, field, value);
    }
}

fn duration(found: &mut Violations, field: &str, ms: u64, range: RangeInclusive<u64>, shown: &str) {
    found.require(range.contains(&ms), field, || format!("must be {shown}, in whole milliseconds"));
}

fn total(found: &mut Violations, field: &str, bytes: usize, max: usize) {
    found.require(bytes <= max, field, || format!("must be at most {max} bytes in total, got {bytes}"));
}
