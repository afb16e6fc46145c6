//! Health checks.

use registry_proto::v1::{self, CheckKind};

use super::{View, staleness};
use crate::args::instance::instance_id;
use crate::output::table::{Cell, Table};
use crate::output::text::clean;
use crate::output::{Rendering, human};

/// The checks of the instances in a response.
pub(crate) struct Checks(pub(crate) v1::ServiceDiscoveryResponse);

impl View for Checks {
    type Message = v1::ServiceDiscoveryResponse;
    const NAME: &'static str = "registry.v1.ServiceDiscoveryResponse";

    fn message(&self) -> &Self::Message {
        &self.0
    }

    fn table(&self, rendering: Rendering, wide: bool) -> String {
        if self.0.instances.is_empty() {
            return String::new();
        }
        let narrow = ["INSTANCE", "CHECK", "TARGET", "STATUS", "SINCE", "REASON"];
        let more = ["INTERVAL", "TIMEOUT", "SUCCESSES", "FAILURES", "REMOVE-AFTER", "NOTES"];
        let mut table = Table::new(narrow.into_iter().chain(more.into_iter().filter(|_| wide)));
        for instance in &self.0.instances {
            for (check, definition) in checks(instance) {
                let (status, tone) = human::check_status(check.status());
                let mut row = vec![
                    Cell::from(&instance.instance_id),
                    Cell::from(&definition.check_id),
                    Cell::from(target(instance, definition)),
                    Cell::toned(status, tone),
                    Cell::from(human::age(check.changed_at.as_ref(), rendering.now_unix_s)),
                    Cell::from(&check.reason),
                ];
                if wide {
                    row.extend(settings(definition).map(Cell::from));
                }
                table.row(row);
            }
        }
        table.render(rendering.style)
    }

    fn names(&self) -> Vec<String> {
        let names = self.0.instances.iter().flat_map(|instance| {
            checks(instance).map(|(_, check)| clean(&format!("{}/{}", instance.instance_id, check.check_id)))
        });
        names.collect()
    }

    fn remarks(&self, _: Rendering) -> Vec<String> {
        let empty = self.0.instances.is_empty().then(|| "no checks found".to_owned());
        empty.into_iter().chain(staleness(self.0.header.as_ref())).collect()
    }
}

/// Describes the instance's maintenance and each check that is not passing.
pub(super) fn problems(instance: &v1::Instance) -> Vec<String> {
    let explain = |problem: String, reason: &str| {
        if reason.is_empty() { problem } else { format!("{problem}: {reason}") }
    };
    let maintenance =
        instance.maintenance.iter().map(|maintenance| explain("maintenance".into(), &maintenance.reason));
    let failing = checks(instance).filter(|(check, _)| check.status() != v1::CheckStatus::Passing);
    let failing = failing.map(|(check, definition)| {
        explain(
            format!("check {} is {}", definition.check_id, human::check_status(check.status()).0),
            &check.reason,
        )
    });
    maintenance.chain(failing).collect()
}

fn checks(instance: &v1::Instance) -> impl Iterator<Item = (&v1::Check, &v1::CheckDefinition)> {
    instance.checks.iter().filter_map(|check| Some((check, check.definition.as_ref()?)))
}

fn target(instance: &v1::Instance, check: &v1::CheckDefinition) -> String {
    let host = if check.host.is_empty() { &instance.host } else { &check.host };
    let address = instance_id(host, if check.port == 0 { instance.port } else { check.port });
    let scheme = |plain, secure| if check.tls { secure } else { plain };
    match check.kind() {
        CheckKind::Http => format!("{}://{address}{}", scheme("http", "https"), check.path),
        CheckKind::Tcp => format!("{}://{address}", scheme("tcp", "tls")),
        CheckKind::Grpc => format!("{}://{address}/{}", scheme("grpc", "grpcs"), check.grpc_service),
        CheckKind::Ttl => format!("TTL {}", human::ttl(check.ttl.as_ref())),
        CheckKind::Unspecified => String::new(),
    }
}

fn settings(check: &v1::CheckDefinition) -> [String; 6] {
    let [interval, timeout, remove_after] =
        [check.interval, check.timeout, check.remove_after].map(|time| human::ttl(time.as_ref()));
    let [successes, failures] = [check.success_threshold, check.failure_threshold]
        .map(|count| if count == 0 { String::new() } else { count.to_string() });
    [interval, timeout, successes, failures, remove_after, check.notes.clone()]
}
